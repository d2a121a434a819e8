// How a saved message shows the state of its turn. While a turn is running, and for good if it did not complete, the
// assistant's message has a data part with the turn's id and status. Models and UIs ignore unknown data parts, and any
// database that stores the SDK's messages stores this part too.
import type { UIMessage } from 'ai'

/**
 * - `running`: the response is being generated.
 * - `complete`: the response has ended normally.
 * - `stopped`: a user has stopped the response.
 * - `failed`: the model or `respond` has failed, or the model's response has ended early.
 * - `lost`: the process that generated the response has died, or could not save it.
 */
export type TurnStatus = 'running' | 'complete' | 'stopped' | 'failed' | 'lost'

export interface Turn {
  readonly id: string
  readonly status: Exclude<TurnStatus, 'complete'>
  /** When the turn began, in milliseconds since 1970. */
  readonly startedMs: number
  /** Why a turn has failed, in words that the user may see. */
  readonly errorText?: string | undefined
}

export const turnPartType = 'data-carillon-turn'

export type Part = UIMessage['parts'][number]
export type ToolPart = Extract<Part, { toolCallId: string }>

export const isToolPart = (part: Part): part is ToolPart =>
  part.type === 'dynamic-tool' || part.type.startsWith('tool-')

/** Returns the turn of a message. A message whose turn is complete has none. */
export const getTurn = (message: UIMessage | undefined): Turn | undefined => {
  const part = message?.parts.find(({ type }) => type === turnPartType)
  return part && 'data' in part ? (part.data as Turn) : undefined
}

/** Returns whether a message is complete, or why it is not. Use it to label a partial answer. */
export const turnStatusOf = (message: UIMessage): TurnStatus => getTurn(message)?.status ?? 'complete'

/** Returns a copy of the message with this turn, or without any turn if `turn` is undefined. */
export const withTurn = (message: UIMessage, turn: Turn | undefined): UIMessage => {
  const parts = message.parts.filter(({ type }) => type !== turnPartType)
  if (turn) parts.push({ type: turnPartType, data: turn })
  return { ...message, parts }
}

/** A turn that holds the claim on its chat, and the assistant's message as it was saved at the start of that turn. */
export interface RunningTurn {
  readonly turn: Turn
  readonly message: UIMessage
}

export const findRunningTurn = (messages: readonly UIMessage[]): RunningTurn | undefined => {
  for (const message of messages) {
    const turn = getTurn(message)
    if (turn?.status === 'running') return { turn, message }
  }
  return undefined
}

/** True if both messages have the same parts and metadata. A database may reorder keys, and drop empty values. */
export const hasSameContent = (a: UIMessage, b: UIMessage): boolean => toCanonicalJson(a) === toCanonicalJson(b)

const toCanonicalJson = ({ parts, metadata }: UIMessage): string =>
  JSON.stringify({ parts, metadata }, (_key, value) => {
    const isObject = typeof value === 'object' && value !== null && !Array.isArray(value)
    if (!isObject) return value
    const entries = Object.entries(value).filter(([, field]) => field !== null)
    return Object.fromEntries(entries.sort(([a], [b]) => (a < b ? -1 : 1)))
  })
