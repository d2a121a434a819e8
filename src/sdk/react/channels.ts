// The types by which the hooks know an application's channels and their messages.
import type { AnyChannels, Message, Selection } from '../client/public.js'

/**
 * Declare the message type of each channel here, once, and all hooks check their channel names and messages:
 *
 * ```ts
 * declare module 'carillon/react' {
 *   interface Register {
 *     channels: { orders: Order; [user: `user:${string}`]: Notification }
 *   }
 * }
 * ```
 *
 * Once you declare a channel, declare every channel that a hook uses. Any other name is "not assignable to parameter of
 * type 'Target'". Names must not overlap: `doc:${string}` also matches `doc:7:typing`, so give the shorter name the
 * type `object`, or a suffix such as `:changes`. A pattern gets the types of the channels that it matches.
 */
// biome-ignore lint/suspicious/noEmptyInterface: applications add to this interface
export interface Register {}

/** The application's map from channel names to message types. By default, any channel carries any JSON object. */
export type Channels = Register extends { channels: infer Declared extends object } ? Declared : AnyChannels

export type ChannelName = keyof Channels & string

/** What a hook subscribes to: a channel, a list of channels, or channels and patterns. Nothing if null or undefined. */
export type Target = ChannelName | readonly ChannelName[] | Selection<ChannelName> | null | undefined

/** The strings that a pattern matches. For example, `metric:*` gives `metric:${string}`. */
type Matches<Pattern extends string> = Pattern extends `${infer Start}*${infer Rest}`
  ? `${Start}${string}${Matches<Rest>}`
  : Pattern

/** The declared channels that a pattern can match. Either of the two may be the more general one. */
type NamesMatching<Pattern> = Pattern extends string
  ? Extract<ChannelName, Matches<Pattern>> | Extract<Matches<Pattern>, ChannelName>
  : never

type Each<OneOrList> = OneOrList extends readonly (infer Item)[] ? Item : OneOrList

type NamesOf<Given> = Given extends string | readonly string[]
  ? Each<Given>
  : Each<Given['channels' & keyof Given]> | NamesMatching<Each<Given['patterns' & keyof Given]>>

type MessageOn<Name> = Name extends ChannelName ? Message<Channels[Name], Name> : never

/** The message events of a target. Checking `channel` narrows the type of `message`. */
export type MessageOf<Given extends Target> = MessageOn<NamesOf<NonNullable<Given>>>
