// `Names`: the channels and patterns of a hook, in a form that can be compared and combined.
import { covers } from '../client/core/claims.js'
import { parseSelection } from '../client/core/selection.js'
import type { Message } from '../client/public.js'
import type { Target } from './channels.js'

/** Both lists are sorted and have no duplicates. At least one has an entry: "no names" is `undefined`. */
export interface Names {
  readonly channels: readonly string[]
  readonly patterns: readonly string[]
}

const createNames = (channels: readonly string[], patterns: readonly string[]): Names | undefined => {
  if (channels.length + patterns.length === 0) return undefined
  return { channels: [...new Set(channels)].sort(), patterns: [...new Set(patterns)].sort() }
}

/** Returns undefined for an empty target, as for a user without rooms. Throws TypeError for an invalid target. */
export const parseTarget = (target: Target): Names | undefined => {
  if (!target) return undefined
  const isBlank = typeof target === 'object' && !Array.isArray(target) && JSON.stringify(target) === '{}'
  if (isBlank) return undefined
  const { channels, patterns = [] } = parseSelection(target)
  return createNames(channels, patterns)
}

/** Returns a function that tells whether a subscription to `names` receives the messages of a channel. */
export const createMatcher = ({ channels, patterns }: Names): ((channel: string) => boolean) => {
  const listed = new Set(channels)
  return (channel) => listed.has(channel) || covers(patterns, channel)
}

/** Returns those of `names` that `others` covers entirely, or, if `isCovered` is false, the remaining ones. */
const select = (names: Names, others: Names, isCovered: boolean): Names => {
  const matches = createMatcher(others)
  return {
    channels: names.channels.filter((channel) => matches(channel) === isCovered),
    patterns: names.patterns.filter((pattern) => covers(others.patterns, pattern) === isCovered),
  }
}

/** Returns the channels and patterns that both cover. For the channel `a1` and the pattern `a*`, that is `a1`. */
export const intersect = (first: Names, second: Names): Names | undefined => {
  const fromFirst = select(first, second, true)
  const fromSecond = select(second, first, true)
  return createNames([...fromFirst.channels, ...fromSecond.channels], [...fromFirst.patterns, ...fromSecond.patterns])
}

/** Returns those of `names` that `others` does not cover entirely. */
export const subtract = (names: Names, others: Names): Names | undefined => {
  const { channels, patterns } = select(names, others, false)
  return createNames(channels, patterns)
}

/** Returns `names` without the channels and patterns that a refusal lists. */
export const omit = ({ channels, patterns }: Names, refused: readonly string[]): Names | undefined => {
  const isKept = (name: string): boolean => !refused.includes(name)
  return createNames(channels.filter(isKept), patterns.filter(isKept))
}

/** Returns a message as a subscription to fewer channels would have received it, or undefined if it would not have. */
export const narrowMessage = (message: Message, matches: (channel: string) => boolean): Message | undefined => {
  const { channels: before = [message.channel], ...fields } = message
  const channels = before.filter(matches)
  const [channel] = channels
  if (channel === undefined) return undefined
  if (channels.length === before.length) return message
  return { ...fields, channel, ...(channels.length > 1 && { channels }) }
}

/** Returns a message as the subscription to each one of its channels would have received it. */
export const splitByChannel = (message: Message): readonly Message[] => {
  if (!message.channels) return [message]
  const { channels, ...fields } = message
  return channels.map((channel) => ({ ...fields, channel }))
}

export const listChannels = (message: Message): readonly string[] => message.channels ?? [message.channel]

/** Combines two deliveries of one message, which subscriptions to different channels have received. */
export const mergeChannels = (first: Message, second: Message): Message => {
  const channels = [...new Set([first, second].flatMap(listChannels))]
  return channels.length > 1 ? { ...first, channels } : first
}
