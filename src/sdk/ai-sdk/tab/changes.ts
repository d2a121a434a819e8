// Compares the messages that a tab shows with the saved ones, to find what the user has changed.
import type { UIMessage } from 'ai'
import { getTurn, hasSameContent, isOpenCall, isSameJson, isToolPart, type Part } from '../messages.js'
import type { ChatChange, ToolResult } from '../protocol.js'

/** What the SDK passes to a transport when the user sends something. */
export interface SdkRequest {
  readonly messages: readonly UIMessage[]
  readonly trigger: 'submit-message' | 'regenerate-message'
}

/** What a tab has last shown, before the page could change it. */
export interface ShownChat {
  readonly messages: readonly UIMessage[]
  /** The id of an answer that was still running. It follows `messages`, or is the last of them. */
  readonly runningId: string | undefined
}

/**
 * Returns the change that turns the saved messages into those of the request. Returns undefined if there is none,
 * because the page has changed or removed an earlier message, or has added several.
 */
export const describeChange = (
  { messages, trigger }: SdkRequest,
  allSaved: readonly UIMessage[],
  shown: ShownChat,
): ChatChange | undefined => {
  const last = messages.at(-1)
  if (!last) return undefined
  // The tab has only the beginning of a running answer, or nothing of it.
  const { runningId } = shown
  const saved = allSaved.filter(({ id }) => id !== runningId || messages.some((message) => message.id === id))
  const isSaved = (message: UIMessage, index: number): boolean => {
    const other = saved[index]
    if (other?.id !== message.id || other.role !== message.role) return false
    // The route may have changed a message since it was shown, as by closing its calls.
    const original = shown.messages[index]?.id === message.id ? shown.messages[index] : other
    return message.id === runningId || hasSameParts(original, message)
  }
  if (!messages.slice(0, -1).every(isSaved)) return undefined

  const index = messages.length - 1
  const replaced = saved[index]
  if (last.role === 'assistant') {
    const isContinuation = trigger === 'submit-message' && messages.length === saved.length && isSaved(last, index)
    return isContinuation ? { type: 'continue', results: findResults(saved.at(-1), messages) } : undefined
  }
  if (replaced?.id === last.id && hasSameContent(replaced, last)) return { type: 'regenerate', after: last.id }
  if (replaced) return { type: 'edit', replaces: replaced.id, message: last }

  // An approved call runs only in a continuation, so a question closes it.
  const results = findResults(saved.at(-1), messages).filter((result) => !('approved' in result && result.approved))
  return { type: 'question', message: last, ...(results.length > 0 && { results }) }
}

/** True if a tab's message has the saved parts, apart from what the tab has done with open tool calls. */
const hasSameParts = (saved: UIMessage, local: UIMessage): boolean =>
  saved.parts.length === local.parts.length &&
  saved.parts.every((part, index) => isOpenCall(part) || isSameJson(part, local.parts[index]))

/** Returns the tab's results for the open tool calls of a saved message. */
export const findResults = (saved: UIMessage | undefined, messages: readonly UIMessage[]): ToolResult[] => {
  const local = messages.findLast(({ id }) => id === saved?.id)
  if (!saved || !local) return []
  return saved.parts.flatMap((part) => findResult(part, local)?.result ?? [])
}

/**
 * Returns the saved message with the tool results that the tab has not sent yet. For example, the user may have decided
 * on the first of two approvals.
 */
export const withLocalResults = (saved: UIMessage, local: UIMessage | undefined): UIMessage => {
  if (!local || getTurn(saved)) return saved
  return { ...saved, parts: saved.parts.map((part) => findResult(part, local)?.part ?? part) }
}

/** If a saved part is an open tool call that the tab has completed, returns the tab's part and its result. */
const findResult = (saved: Part, local: UIMessage): { part: Part; result: ToolResult } | undefined => {
  if (!isToolPart(saved)) return undefined
  const { toolCallId } = saved
  const part = local.parts.filter(isToolPart).findLast((each) => each.toolCallId === toolCallId)

  if (saved.state === 'approval-requested' && part?.state === 'approval-responded') {
    const { approved, reason } = part.approval
    return { part, result: { toolCallId, approved, reason } }
  }
  if (saved.state !== 'input-available') return undefined
  if (part?.state === 'output-available') return { part, result: { toolCallId, output: part.output } }
  if (part?.state === 'output-error') return { part, result: { toolCallId, errorText: part.errorText } }
  return undefined
}
