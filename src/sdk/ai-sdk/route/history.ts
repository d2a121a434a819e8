// Every change that the route makes to a chat's history, as pure functions from the saved messages to the next ones.
//
// 1. A turn begins by saving the user's change together with the assistant's message, which is marked as running. That
//    mark is the turn's claim on the chat.
// 2. A turn ends by replacing only that message, and only if nobody else has changed it.
// 3. Only the last message has open tool calls, and only if its turn is running or complete.
import type { UIMessage } from 'ai'
import {
  findRunningTurn,
  getTurn,
  hasSameContent,
  isToolPart,
  type Part,
  type RunningTurn,
  type ToolPart,
  type Turn,
  withTurn,
} from '../messages.js'
import type { ChatChange, ToolResult } from '../protocol.js'
import { createRefusal } from './refusal.js'

/** The model reads these texts as the results of tool calls that never got their own. */
export const closingTexts = {
  unknown: 'The outcome of this tool call is unknown: it may or may not have taken effect. Do not repeat it unasked.',
  unanswered: 'The user did not respond to this approval request.',
}

export const createStaleRefusal = (): Error =>
  createRefusal('stale', 'The chat has changed in the meantime. Check it, and try again.')

/** The start of a turn, as it must be saved. */
export interface TurnStart extends RunningTurn {
  readonly messages: UIMessage[]
}

/**
 * Applies a tab's change, and adds the claim of the turn that will respond. Throws `Refusal` if the change is stale.
 */
export const beginTurn = (saved: readonly UIMessage[], change: ChatChange, turn: Turn): TurnStart => {
  if (findRunningTurn(saved)) throw createRefusal('stale', 'Another response is running. Wait for it, or stop it.')

  if (change.type === 'continue') {
    const message = withTurn(completeCalls(saved.at(-1), change.results), turn)
    return { turn, message, messages: [...saved.slice(0, -1), message] }
  }

  const earlier = applyToQuestions(saved, change).map((each) => closeOpenCalls(each))
  const message = withTurn({ id: turn.id, role: 'assistant', parts: [] }, turn)
  return { turn, message, messages: [...earlier, message] }
}

/** Returns the history up to the user's message that the new turn responds to. */
const applyToQuestions = (
  saved: readonly UIMessage[],
  change: Exclude<ChatChange, { type: 'continue' }>,
): readonly UIMessage[] => {
  const id = change.type === 'regenerate' ? change.after : change.message.id
  const index = saved.findIndex((message) => message.id === id)
  if (change.type === 'question') {
    if (index >= 0) throw createStaleRefusal()
    return [...saved, change.message]
  }

  if (saved[index]?.role !== 'user') throw createStaleRefusal()
  if (change.type === 'edit') return [...saved.slice(0, index), change.message]
  return saved.slice(0, index + 1)
}

/** Returns the assistant's message with the results of its open tool calls. Calls without a result are closed. */
const completeCalls = (message: UIMessage | undefined, results: readonly ToolResult[]): UIMessage => {
  const canContinue = message?.role === 'assistant' && getTurn(message) === undefined
  if (!canContinue) throw createStaleRefusal()

  const unused = new Map(results.map((result) => [result.toolCallId, result]))
  const parts = message.parts.flatMap((part) => {
    if (!isToolPart(part)) return part
    const result = unused.get(part.toolCallId)
    const completed = result && applyResult(part, result)
    if (!completed) return closeCall(part)
    unused.delete(part.toolCallId)
    return completed
  })

  // A result is left over if its call does not exist, or has been completed before.
  if (unused.size > 0) throw createStaleRefusal()
  return { ...message, parts }
}

/** Returns the call with its result, or undefined if the call is not waiting for this kind of result. */
const applyResult = (call: ToolPart, result: ToolResult): ToolPart | undefined => {
  if ('approved' in result) {
    if (call.state !== 'approval-requested') return undefined
    const { approved, reason } = result
    const approval = { ...call.approval, approved, ...(reason !== undefined && { reason }) }
    return { ...call, state: 'approval-responded', approval }
  }

  const isBrowserTool = call.state === 'input-available' && !call.providerExecuted
  if (!isBrowserTool) return undefined
  if ('errorText' in result) return { ...call, state: 'output-error', errorText: result.errorText }
  return { ...call, state: 'output-available', output: result.output }
}

/**
 * Gives a call a final state, because a model refuses a prompt with a call that has no result. That also keeps the SDK
 * from running an approved call again. Returns an empty list for a call whose input is incomplete.
 */
const closeCall = (call: ToolPart): Part | [] => {
  const withoutOutput = { ...call, output: undefined, preliminary: undefined }
  const unknown = { ...withoutOutput, state: 'output-error', errorText: closingTexts.unknown } as unknown as Part
  switch (call.state) {
    case 'input-streaming':
      return []
    case 'input-available':
      return unknown
    case 'approval-requested': {
      const approval = { ...call.approval, approved: false, reason: closingTexts.unanswered } as const
      return { ...call, state: 'output-denied', approval }
    }
    case 'approval-responded':
      return call.approval.approved ? unknown : ({ ...call, state: 'output-denied' } as Part)
    case 'output-available':
      return call.preliminary ? unknown : call
    default:
      return call
  }
}

/** Closes the open tool calls of a message, except for those that `mayStayOpen` spares. */
const closeOpenCalls = (message: UIMessage, mayStayOpen = (_call: ToolPart): boolean => false): UIMessage => {
  const parts = message.parts.flatMap((part) => (isToolPart(part) && !mayStayOpen(part) ? closeCall(part) : part))
  return { ...message, parts }
}

const awaitsBrowser = ({ state }: ToolPart): boolean => state === 'approval-requested' || state === 'input-available'

/** Returns a message as it is saved if its turn ends without completing. */
export const interrupt = (message: UIMessage, turn: Turn): UIMessage => {
  const parts = message.parts.map((part) => {
    const isUnfinishedText = (part.type === 'text' || part.type === 'reasoning') && part.state === 'streaming'
    return isUnfinishedText ? { ...part, state: 'done' as const } : part
  })
  return withTurn(closeOpenCalls({ ...message, parts }), turn)
}

const toLost = ({ message, turn }: RunningTurn): UIMessage => interrupt(message, { ...turn, status: 'lost' })

/** Ends the claim of a turn whose producer has died. */
export const markLost = (saved: readonly UIMessage[], running: RunningTurn): UIMessage[] =>
  saved.map((message) => (message === running.message ? toLost(running) : message))

/**
 * Puts a turn's answer into the history as it is saved now. Returns undefined if there is nothing to save.
 *
 * If the producer was paused, its turn may be marked as lost, and later turns may follow. The answer then still takes
 * its own place. If the application has deleted or changed the message in that place, the answer is dropped.
 */
export const endTurn = (
  saved: readonly UIMessage[],
  start: RunningTurn,
  answer: UIMessage,
): UIMessage[] | undefined => {
  const index = saved.findIndex((message) => getTurn(message)?.id === start.turn.id)
  const current = saved[index]
  if (!current) return undefined

  const isUnchanged = hasSameContent(current, start.message) || hasSameContent(current, toLost(start))
  if (!isUnchanged) {
    const hasClaim = getTurn(current)?.status === 'running'
    return hasClaim ? saved.with(index, interrupt(current, { ...start.turn, status: 'stopped' })) : undefined
  }

  const isLast = index === saved.length - 1
  const closed = isLast ? closeOpenCalls(answer, awaitsBrowser) : closeOpenCalls(answer)
  return saved.with(index, { ...current, ...closed })
}

/** Returns the messages that the model should see: without the parts for turns, and without empty answers. */
export const toPrompt = (messages: readonly UIMessage[]): UIMessage[] =>
  messages.map((message) => withTurn(message, undefined)).filter(({ parts }) => parts.length > 0)
