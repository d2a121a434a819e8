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
  /** While an edit or a regeneration is running, the ids of the saved messages that its answer will replace. */
  readonly replaces?: readonly string[] | undefined
}

export const turnPartType = 'data-carillon-turn'

export type Part = UIMessage['parts'][number]
export type ToolPart = Extract<Part, { toolCallId: string }>

export const isToolPart = (part: Part): part is ToolPart =>
  part.type === 'dynamic-tool' || part.type.startsWith('tool-')

/** True for a tool call that waits for the user's decision, or for its result. */
export const isOpenCall = (part: Part): boolean =>
  isToolPart(part) && (part.state === 'approval-requested' || part.state === 'input-available')

/** True if a message has text, a file or a tool call. Reasoning and data parts only accompany those. */
export const hasOutput = ({ parts }: UIMessage): boolean =>
  parts.some((part) => (part.type === 'text' ? part.text.trim() !== '' : part.type === 'file' || isToolPart(part)))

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

/** True if both messages have the same parts and metadata. */
export const hasSameContent = (a: UIMessage, b: UIMessage): boolean =>
  isSameJson(a.parts, b.parts) && isSameJson(a.metadata, b.metadata)

type Fields = Readonly<Record<string, unknown>>

/** Returns what `JSON.stringify` would serialize in the place of a value, such as the text of a date. */
const toJsonValue = (value: unknown): unknown => {
  const toJSON = (value as Fields | null | undefined)?.['toJSON']
  return typeof toJSON === 'function' ? toJSON.call(value) : (value ?? null)
}

/** True if two values have the same JSON, apart from what a database may change: the order of keys, and empty fields. */
export const isSameJson = (first: unknown, second: unknown): boolean => {
  const a = toJsonValue(first)
  const b = toJsonValue(second)
  if (a === b) return true
  if (typeof a !== 'object' || typeof b !== 'object' || a === null || b === null) return false
  if (Array.isArray(a) && Array.isArray(b))
    return a.length === b.length && a.every((element, index) => isSameJson(element, b[index]))
  if (Array.isArray(a) || Array.isArray(b)) return false
  return Object.keys({ ...a, ...b }).every((key) => isSameJson((a as Fields)[key], (b as Fields)[key]))
}

/** Returns a deep copy that shares its strings, so that attached files take neither memory nor time to compare. */
export const copyJson = <Value>(original: Value): Value => {
  if (typeof original !== 'object' || original === null) return original
  if (Array.isArray(original)) return original.map(copyJson) as Value
  const value = toJsonValue(original)
  if (value !== original) return value as Value
  return Object.fromEntries(Object.entries(original).map(([key, field]) => [key, copyJson(field)])) as Value
}
