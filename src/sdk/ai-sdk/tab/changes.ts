// Compares the messages that a tab shows with the saved ones, to find what the user has added.
import type { UIMessage } from 'ai'
import { getTurn, isToolPart, type Part } from '../messages.js'
import type { ChatChange, ToolResult } from '../protocol.js'

/** What the SDK passes to a transport when the user sends something. */
export interface SdkRequest {
  readonly messages: readonly UIMessage[]
  readonly trigger: 'submit-message' | 'regenerate-message'
  readonly messageId: string | undefined
}

/** Returns the change that the SDK wants to send, or undefined if the chat has no message to respond to. */
export const describeChange = (
  { messages, trigger, messageId }: SdkRequest,
  saved: readonly UIMessage[],
): ChatChange | undefined => {
  const last = messages.at(-1)
  if (!last) return undefined
  const savedLast = saved.find(({ id }) => id === last.id)
  if (trigger === 'regenerate-message') {
    const question = messages.findLast(({ role }) => role === 'user')
    return question && { type: 'regenerate', after: question.id }
  }

  if (last.role !== 'assistant') {
    const isEdit = messageId === last.id && savedLast !== undefined
    return { type: isEdit ? 'edit' : 'question', message: last }
  }
  const results = savedLast?.parts.flatMap((part) => findResult(part, last)?.result ?? []) ?? []
  return { type: 'continue', results }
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
