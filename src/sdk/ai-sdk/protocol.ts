// What a tab and the chat route exchange: HTTP requests, and notices on the chat's channel.
// docs/reference/chat-route.md specifies them.
import type { UIMessage } from 'ai'

/** Identifies one saved state of a chat. The application chooses it. It is null for a chat that was never saved. */
export type Version = string | number | null

/** The user's decision on a pending approval, or the result of a pending browser tool. */
export type ToolResult = { readonly toolCallId: string } & (
  | { readonly approved: boolean; readonly reason?: string | undefined }
  | { readonly output: unknown }
  | { readonly errorText: string }
)

/** What a tab wants to add to a chat. Each change starts a turn, in which the assistant responds. */
export type ChatChange<Message extends UIMessage = UIMessage> =
  /** Appends a message of the user. `results` complete open tool calls of the last message, but approve none. */
  | { readonly type: 'question'; readonly message: Message; readonly results?: readonly ToolResult[] | undefined }
  /** Puts a new message of the user in the place of the message with the id `replaces`, and of all later ones. */
  | { readonly type: 'edit'; readonly message: Message; readonly replaces: string }
  /** Removes all messages after the user's message with the id `after`. */
  | { readonly type: 'regenerate'; readonly after: string }
  /** Completes the open tool calls of the last message, which the assistant then continues. */
  | { readonly type: 'continue'; readonly results: readonly ToolResult[] }

/** The body of a POST. */
export interface TurnRequest {
  /** The version of the chat that the tab was showing when the user made the change. */
  readonly version: Version
  readonly change: ChatChange
  /** Further fields for the application, from the option `body` of `sendMessage`. */
  readonly body?: Readonly<Record<string, unknown>> | undefined
}

/** The response to a POST: the assistant's message as it was saved at the start of the turn, and the chat's channel. */
export interface TurnResponse {
  readonly channel: string
  readonly message: UIMessage
}

/** A chat as a tab knows it. */
export interface ChatState {
  readonly channel: string
  readonly version: Version
  readonly messages: readonly UIMessage[]
  /** For each message, a text that identifies it together with all earlier messages. */
  readonly digests: readonly string[]
}

/** The response to a GET. Its messages and digests follow the first `kept` of those that the tab has. */
export interface ChatUpdate extends ChatState {
  readonly kept: number
}

/** True if a response with this status would not be different if its request were repeated. */
export const isFinalStatus = (status: number): boolean => status < 500 && status !== 408 && status !== 429

/** A message on a chat's channel. No notice carries content, which tabs always load through the route. */
export type Notice =
  /** The turn's producer is about to send heartbeats. This is the only notice without a TTL. */
  | { readonly type: 'began'; readonly turn: string }
  /** The turn's producer is alive. */
  | { readonly type: 'heartbeat'; readonly turn: string }
  /** The turn's producer has given up, because it could not save the chat. */
  | { readonly type: 'not_saved'; readonly turn: string }
  /** The saved chat has changed. */
  | { readonly type: 'changed' }

export const claimLimits = {
  heartbeatMs: 5000,
  /**
   * The TTL of a heartbeat, and so how long a turn's claim on its chat outlasts the producer. It leaves the producer's
   * client time to fail over from a node that hangs.
   */
  ttlMs: 25_000,
}

/** Returns the channel of a chat's notices. */
export const chatChannel = (user: string, chatId: string): string => `response:${user}:${chatId}`

/** Returns the channel of the resumable stream that carries a turn's response. */
export const turnChannel = (chatChannel: string, turn: string): string => `${chatChannel}:${turn}`
