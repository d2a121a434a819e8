// What the model gets of a chat's history. That is what the user sees, except for what a turn that went wrong has left
// behind and a provider may refuse. It would otherwise be part of every later prompt, and break the chat for good.
import type { UIMessage } from 'ai'
import { hasOutput, isToolPart, type Part, turnStatusOf, withTurn } from '../messages.js'

/** The longest text or tool output of a failed turn that later prompts repeat. A longer one may be why it failed. */
export const maxFailedCharacters = 100_000

/** The model reads these texts in the place of what is left out. */
export const omissionTexts = {
  file: (name: string): string => `[The attached file ${name} is left out, because the request with it has failed.]`,
  text: '[The rest of this text is left out, because the request with it has failed.]',
  output: 'The tool has run, but its output is left out, because it is long and the request with it has failed.',
}

/** Returns the chat's history as the model gets it: without the route's own parts about turns, or empty answers. */
export const toPrompt = (messages: readonly UIMessage[]): UIMessage[] => {
  const rejected = findRejected(messages)
  const toPromptMessage = (message: UIMessage): UIMessage => {
    if (message.role === 'assistant') return repairAnswer(message, rejected.has(message))
    return rejected.has(message) ? { ...message, parts: message.parts.flatMap(reduceQuestionPart) } : message
  }
  const prompt = messages.map(toPromptMessage).filter(({ parts }) => parts.some(({ type }) => type !== 'step-start'))
  return prompt.map((message) => ({ ...message, parts: toWellFormed(message.parts) as Part[] }))
}

/** Replaces each half of a character, as `slice` may leave it, in all texts of a JSON value. Providers refuse it. */
const toWellFormed = (value: unknown): unknown => {
  if (typeof value === 'string') return value.replace(/\p{Surrogate}/gu, '\ufffd')
  if (Array.isArray(value)) return value.map(toWellFormed)
  if (typeof value !== 'object' || value === null || value instanceof Date) return value
  return Object.fromEntries(Object.entries(value).map(([key, field]) => [key, toWellFormed(field)]))
}

/**
 * Returns the messages that were in a prompt that has failed, before any model had begun to respond to them. Those are
 * questions, and the answer before them, which may end with results of tools.
 */
const findRejected = (messages: readonly UIMessage[]): ReadonlySet<UIMessage> => {
  const rejected = new Set<UIMessage>()
  let unanswered: UIMessage[] = []
  for (const message of messages) {
    if (message.role === 'user') unanswered.push(message)
    if (message.role !== 'assistant') continue

    const status = turnStatusOf(message)
    const hasResponded = status === 'complete' || hasOutput(message) || message.parts.some(isReasoning)
    if (hasResponded) unanswered = [message]
    if (status === 'failed') for (const each of unanswered.splice(0)) rejected.add(each)
  }
  return rejected
}

/** Keeps only what every model accepts: text that is neither blank nor very long. */
const reduceQuestionPart = (part: Part): Part | [] => {
  if (part.type === 'file') {
    const name = (part.filename ?? part.mediaType).slice(0, maxFileNameLength)
    return { type: 'text', text: omissionTexts.file(name) }
  }
  if (part.type !== 'text' || part.text.trim() === '') return []
  return { ...part, text: shorten(part.text) }
}

const shorten = (text: string): string => {
  if (text.length <= maxFailedCharacters) return text
  return `${text.slice(0, maxFailedCharacters)}\n${omissionTexts.text}`
}

const maxFileNameLength = 255

const repairAnswer = (message: UIMessage, isRejected: boolean): UIMessage => {
  const status = turnStatusOf(message)
  let { parts } = withTurn(message, undefined)
  if (status !== 'complete' && status !== 'running') parts = parts.flatMap(withoutProviderState)
  if (isRejected) {
    // If only a later turn has failed, a model has accepted all results before the last step.
    const start = status === 'failed' ? 0 : parts.findLastIndex(({ type }) => type === 'step-start')
    parts = parts.map((part, index) => (index < start ? part : withoutLongResult(part)))
  }
  return { ...message, parts: withoutTrailingReasoning(parts) }
}

const isReasoning = ({ type }: Part): boolean => type === 'reasoning' || type === 'reasoning-file'

/**
 * Removes what refers to the provider's own record of a response. After an interruption, that record is incomplete or
 * missing. Reasoning, custom parts and the provider's own tools mean nothing without it.
 */
const withoutProviderState = (part: Part): Part | [] => {
  const needsRecord = isReasoning(part) || part.type === 'custom' || (isToolPart(part) && part.providerExecuted)
  const isBlank = part.type === 'text' && part.text.trim() === ''
  if (needsRecord || isBlank) return []
  return Object.fromEntries(Object.entries(part).filter(([name]) => !providerFields.includes(name))) as Part
}

const providerFields = ['providerMetadata', 'callProviderMetadata', 'resultProviderMetadata']

const withoutLongResult = (part: Part): Part => {
  if (!isToolPart(part) || part.providerExecuted) return part
  if (part.state === 'output-error') return { ...part, errorText: shorten(part.errorText) }
  if (part.state === 'output-denied' && part.approval.reason)
    return { ...part, approval: { ...part.approval, reason: shorten(part.approval.reason) } }
  if (part.state !== 'output-available') return part
  const { output, ...call } = part
  const isLong = JSON.stringify(output ?? null).length > maxFailedCharacters
  return isLong ? ({ ...call, state: 'output-error', errorText: omissionTexts.output } as Part) : part
}

/** Removes reasoning that nothing follows in its step, as at the limit of tokens. Providers refuse it. */
const withoutTrailingReasoning = (parts: readonly Part[]): Part[] => {
  const kept: Part[] = []
  let isFollowed = false
  for (const part of parts.toReversed()) {
    if (part.type === 'step-start') isFollowed = false
    if (part.type === 'text' || part.type === 'file' || isToolPart(part)) isFollowed = true
    if (isFollowed || !isReasoning(part)) kept.push(part)
  }
  return kept.reverse()
}
