// The intended differences between the route and the SDK's own transport. They are applied to the SDK's side, after
// which both sides must be equal. Each has a row in docs/reference/chat-route.md. They share no logic with the route.
import { isDeepStrictEqual } from 'node:util'
import { isToolUIPart, type UIMessage, type UIMessageChunk } from 'ai'
import { closingTexts } from '../../../../src/sdk/ai-sdk/route/history.js'
import { maxFailedCharacters, omissionTexts } from '../../../../src/sdk/ai-sdk/route/prompt.js'
import type { Json } from './stand-in.js'

export const rows = [
  'Interrupted text',
  'Open tool calls',
  'Unsent results',
  'Error of the model',
  'Broken response',
  'Empty regeneration',
  'Empty edit',
  'Provider state',
  'Reasoning without an answer',
  'Failed question',
  'Long tool output',
] as const

type Row = (typeof rows)[number]

/** The rows that have changed something. */
export const usedRows = new Set<Row>()

const apply = (row: Row, messages: UIMessage[], changed: UIMessage[]): UIMessage[] => {
  if (!isDeepStrictEqual(messages, changed)) usedRows.add(row)
  return changed
}

const mapParts = (row: Row, messages: UIMessage[], change: (part: Json, message: UIMessage) => Json): UIMessage[] =>
  apply(
    row,
    messages,
    messages.map((message) => ({ ...message, parts: message.parts.flatMap((part) => change(part, message)) })),
  )

const isContent = (part: Json): boolean =>
  Boolean(part.type === 'text' ? part.text : part.type === 'file' || isToolUIPart(part))

export class Differences {
  /** The answers that did not complete, by their ids. */
  readonly interrupted = new Map<string, 'stopped' | 'failed'>()
  /** The ids of the tool calls that were part of a request. */
  readonly #sentCalls = new Set<string>()

  /** Returns the chunks of a response up to its first error, at which the model is stopped. */
  adjustResponse(chunks: ReadableStream<UIMessageChunk>, model: AbortController): ReadableStream<UIMessageChunk> {
    const reader = chunks.getReader()
    const onBroken = () => {
      usedRows.add('Broken response')
      return {
        done: false,
        value: { type: 'error', errorText: 'The response failed before it was complete.' },
      } as const
    }
    return new ReadableStream({
      async pull(output) {
        const next = await reader.read().catch(onBroken)
        if (next.done) return output.close()
        output.enqueue(next.value)
        if (next.value.type !== 'error') return
        usedRows.add('Error of the model')
        model.abort()
        output.close()
      },
    })
  }

  /** Returns what the page shows after an action of the user. */
  adjustPage(before: UIMessage[], after: UIMessage[]): UIMessage[] {
    let messages = mapParts('Interrupted text', after, (part) =>
      part.state === 'streaming' ? { ...part, state: 'done' } : part,
    )

    messages = mapParts('Unsent results', messages, (part, message) => {
      const isUnsent =
        part.type === 'tool-locate' && this.interrupted.has(message.id) && !this.#sentCalls.has(part.toolCallId)
      return isUnsent && part.state.startsWith('output-') ? { ...part, state: 'input-available' } : part
    })

    const [question, answer] = messages.slice(-2) as [UIMessage, UIMessage]
    const hasReplaced = before.length > 0 && !messages.some(({ id }) => id === before.at(-1)?.id)
    if (hasReplaced && !answer.parts.some(isContent)) {
      const isRegeneration = before.some(
        ({ id, parts }) => id === question.id && isDeepStrictEqual(parts, question.parts),
      )
      if (isRegeneration) messages = apply('Empty regeneration', messages, before)
      else messages = apply('Empty edit', messages, [...before, { ...question, id: 'edit' }, answer])
    }
    return this.#closeCalls(messages)
  }

  #closeCalls(messages: UIMessage[]): UIMessage[] {
    return mapParts('Open tool calls', messages, (part, message) => {
      const mayStayOpen = message === messages.at(-1) && !this.interrupted.has(message.id)
      if (!isToolUIPart(part) || mayStayOpen) return part
      const { state, approval, output: _, preliminary, ...call }: Json = part
      if (state === 'input-streaming') return []
      if (state === 'approval-requested')
        return {
          ...call,
          state: 'output-denied',
          approval: { ...approval, approved: false, reason: closingTexts.unanswered },
        }
      if (approval?.approved === false) return { ...part, state: 'output-denied' }
      if (state.startsWith('output-') && !preliminary) return part
      return { ...call, approval, state: 'output-error', errorText: closingTexts.unknown }
    })
  }

  /** Returns what `respond` gets. */
  adjustPrompt(sent: UIMessage[]): UIMessage[] {
    const hasFailed = (message: UIMessage | undefined): boolean => this.interrupted.get(message?.id ?? '') === 'failed'
    for (const call of sent.flatMap(({ parts }) => parts.filter(isToolUIPart))) this.#sentCalls.add(call.toolCallId)
    let messages = this.#closeCalls(sent)

    messages = mapParts('Failed question', messages, (part, message) => {
      const answer = messages[messages.indexOf(message) + 1]
      const hasBegun = answer?.parts.some((each) => isContent(each) || each.type === 'reasoning')
      if (message.role !== 'user' || !hasFailed(answer) || hasBegun) return part
      if (part.type === 'file') return { type: 'text', text: omissionTexts.file(part.filename) }
      if (!part.text?.trim()) return []
      if (part.text.length <= maxFailedCharacters) return part
      return { type: 'text', text: `${part.text.slice(0, maxFailedCharacters)}\n${omissionTexts.text}` }
    })
    messages = mapParts('Provider state', messages, (part, { id }) => {
      if (!this.interrupted.has(id)) return part
      const { providerMetadata: _a, callProviderMetadata: _b, resultProviderMetadata: _c, ...rest } = part
      return ['reasoning', 'custom'].includes(part.type) || part.providerExecuted || part.text === '' ? [] : rest
    })
    messages = mapParts('Long tool output', messages, (part, message) => {
      const { output, ...call } = part
      const isLong = hasFailed(message) && JSON.stringify(output ?? '').length > maxFailedCharacters
      return isLong ? { ...call, state: 'output-error', errorText: omissionTexts.output } : part
    })
    messages = mapParts('Reasoning without an answer', messages, (part, { parts }) =>
      part.type === 'reasoning' && part === parts.at(-1) ? [] : part,
    )
    return messages.filter(({ parts }) => parts.some(({ type }) => type !== 'step-start'))
  }
}
