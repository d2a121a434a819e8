// Every change that the route makes to a chat's history, as pure functions from the saved messages to the next ones.
//
// 1. A turn begins by saving the user's change together with the assistant's message, which is marked as running. That
//    mark is the turn's claim on the chat.
// 2. A turn ends by replacing only that message, and only if nobody else has changed it.
// 3. Only the last message has open tool calls, and only if its turn is running or complete.
// 4. An edit or a regeneration is appended like any other turn. The messages that it replaces are hidden while it runs,
//    and are deleted only when its answer is saved with some output.
import { getToolName, type UIMessage } from 'ai'
import {
  findRunningTurn,
  getTurn,
  hasOutput,
  hasSameContent,
  isOpenCall,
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
 * Applies a tab's change, and adds the claim of the turn that will respond. Throws `Refusal` if the change is stale, or
 * has the result of a tool that is not among `browserTools`.
 */
export const beginTurn = (
  saved: readonly UIMessage[],
  change: ChatChange,
  turn: Turn,
  browserTools: readonly string[],
): TurnStart => {
  if (findRunningTurn(saved)) throw createRefusal('stale', 'Another response is running. Wait for it, or stop it.')

  if (change.type === 'continue') {
    const message = withTurn(completeCalls(saved.at(-1), change.results, browserTools, isDeferred), turn)
    return { turn, message, messages: [...saved.slice(0, -1), message] }
  }

  if (change.type === 'regenerate') {
    const index = saved.findLastIndex(({ id }) => id === change.after)
    if (saved[index]?.role !== 'user') throw createStaleRefusal()
    // The replaced messages stay exactly as they are, because they may come back.
    const replaced = saved.slice(index + 1)
    const kept = saved.slice(0, index + 1).map((each) => closeOpenCalls(each))
    return appendAnswer([...kept, ...replaced], turn, replaced)
  }

  if (saved.some(({ id }) => id === change.message.id)) throw createStaleRefusal()
  const earlier = saved.map((each) => closeOpenCalls(each))
  if (change.type === 'question') {
    if (change.results?.length) earlier.splice(-1, 1, completeCalls(saved.at(-1), change.results, browserTools))
    return appendAnswer([...earlier, change.message], turn, [])
  }

  const index = saved.findIndex(({ id }) => id === change.replaces)
  const isUnique = index >= 0 && index === saved.findLastIndex(({ id }) => id === change.replaces)
  if (!isUnique || saved[index]?.role === 'system') throw createStaleRefusal()
  return appendAnswer([...earlier, change.message], turn, saved.slice(index))
}

const appendAnswer = (earlier: readonly UIMessage[], claim: Turn, replaced: readonly UIMessage[]): TurnStart => {
  const turn = replaced.length > 0 ? { ...claim, replaces: replaced.map(({ id }) => id) } : claim
  const message = withTurn({ id: turn.id, role: 'assistant', parts: [] }, turn)
  return { turn, message, messages: [...earlier, message] }
}

/** Returns the history that users and the model see: without the messages that a running turn is about to replace. */
export const withoutReplaced = (saved: readonly UIMessage[]): UIMessage[] => {
  const replaced = findReplaced(saved, findRunningTurn(saved)?.message)
  return saved.filter((message) => !replaced.has(message))
}

/**
 * Returns the messages that the turn of `answer` replaces. Each id stands for only one message, the last possible one,
 * because the SDK gives all answers the same empty id unless an application generates ids.
 */
const findReplaced = (saved: readonly UIMessage[], answer: UIMessage | undefined): ReadonlySet<UIMessage> => {
  const replaced = new Set<UIMessage>()
  const counts = new Map<string, number>()
  for (const id of getTurn(answer)?.replaces ?? []) counts.set(id, (counts.get(id) ?? 0) + 1)
  for (const message of saved.toReversed()) {
    const count = counts.get(message.id) ?? 0
    if (count === 0) continue
    counts.set(message.id, count - 1)
    replaced.add(message)
  }
  return replaced
}

/** True for a call of a provider's own tool whose result the provider sends when the same answer continues. */
const isDeferred = (call: ToolPart): boolean => call.providerExecuted === true && call.state === 'input-available'

/**
 * Returns the assistant's message with the results of its open tool calls. Calls without a result are closed, except
 * for those that `mayStayOpen` spares.
 */
const completeCalls = (
  message: UIMessage | undefined,
  results: readonly ToolResult[],
  browserTools: readonly string[],
  mayStayOpen = (_call: ToolPart): boolean => false,
): UIMessage => {
  const canContinue = message?.role === 'assistant' && getTurn(message) === undefined
  if (!canContinue) throw createStaleRefusal()

  const unused = new Map(results.map((result) => [result.toolCallId, result]))
  const parts = message.parts.flatMap((part) => {
    if (!isToolPart(part)) return part
    const result = unused.get(part.toolCallId)
    const completed = result && applyResult(part, result, browserTools)
    if (!completed) return mayStayOpen(part) ? part : closeCall(part)
    unused.delete(part.toolCallId)
    return completed
  })

  // A result is left over if its call does not exist, or has been completed before.
  if (unused.size > 0) throw createStaleRefusal()
  return { ...message, parts }
}

/** Returns the call with its result, or undefined if the call is not waiting for this kind of result. */
const applyResult = (call: ToolPart, result: ToolResult, browserTools: readonly string[]): ToolPart | undefined => {
  if ('approved' in result) {
    if (call.state !== 'approval-requested') return undefined
    const { approved, reason } = result
    const approval = { ...call.approval, approved, ...(reason !== undefined && { reason }) }
    return { ...call, state: 'approval-responded', approval }
  }

  if (call.state !== 'input-available' || call.providerExecuted) return undefined
  // A call of the backend's own tools may be open too, as when its step has ended at the limit of tokens.
  const name = getToolName(call)
  if (!browserTools.includes(name))
    throw createRefusal(
      'bad_request',
      `The tool ${name} does not run in the browser. If it should, add it to browserTools.`,
    )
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

/** Returns a message as it is saved if its turn ends without completing. */
export const interrupt = (message: UIMessage, { replaces: _, ...turn }: Turn): UIMessage => {
  const parts = message.parts.map((part) => {
    const isUnfinishedText = (part.type === 'text' || part.type === 'reasoning') && part.state === 'streaming'
    return isUnfinishedText ? { ...part, state: 'done' as const } : part
  })
  return withTurn(closeOpenCalls({ ...message, parts }), turn)
}

const toLost = ({ message, turn }: RunningTurn): UIMessage => interrupt(message, { ...turn, status: 'lost' })

/** Ends the claim of a turn whose producer has died. */
export const markLost = (saved: readonly UIMessage[], running: RunningTurn): UIMessage[] =>
  putAnswer(saved, saved.indexOf(running.message), toLost(running))

/** Replaces the message of a turn with its answer, and decides on the messages that the turn was to replace. */
const putAnswer = (saved: readonly UIMessage[], index: number, answer: UIMessage): UIMessage[] => {
  const replaced = findReplaced(saved, saved[index])
  const messages = saved.with(index, answer)
  const isCompleteData = !getTurn(answer) && answer.parts.some(({ type }) => type.startsWith('data-'))
  if (hasOutput(answer) || isCompleteData) return messages.filter((message) => !replaced.has(message))

  // A regeneration leaves no trace. An edit stays as the last question, so that its text is not lost either.
  const previous = saved[index - 1]
  const isRegeneration = previous !== undefined && replaced.has(previous)
  return isRegeneration ? saved.toSpliced(index, 1) : messages
}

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
    return hasClaim ? putAnswer(saved, index, interrupt(current, { ...start.turn, status: 'stopped' })) : undefined
  }

  const isLast = index === saved.length - 1
  const closed = isLast ? closeOpenCalls(answer, isOpenCall) : closeOpenCalls(answer)
  return putAnswer(saved, index, { ...current, ...closed })
}
