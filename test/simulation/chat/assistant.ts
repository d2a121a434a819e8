// The application's `respond`: the SDK's real `streamText`, with a model that follows the words of the question. Every
// word and every tool call is unique, so the checker can tell where each has gone.

import { convertToModelMessages, jsonSchema, streamText, tool, toUIMessageStream, type UIMessage } from 'ai'
import { MockLanguageModelV4 } from 'ai/test'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import type { Clock } from '../clock.js'

/**
 * What a question can ask for: plain text, a long text, a tool that needs approval, two of those, a tool of the
 * browser, a tool of the backend, an error of the model, and a response that ends early.
 */
export const intents = ['text', 'long', 'refund', 'refunds', 'locate', 'lookup', 'error', 'cut'] as const

export type Intent = (typeof intents)[number]

const toolsOf: Partial<Record<string, readonly string[]>> = {
  refund: ['refund'],
  refunds: ['refund', 'refund'],
  locate: ['locate'],
  lookup: ['lookup'],
}

type Call = Parameters<MockLanguageModelV4['doStream']>[0]

const usage = { inputTokens: { total: 1 }, outputTokens: { total: 1 } }

export class Assistant {
  /** The share of the model's calls that fail before any output. */
  overloadRate = 0
  #count = 0

  constructor(
    private readonly clock: Clock,
    private readonly prng: Prng,
    private readonly onRefund: (toolCallId: string) => void,
  ) {}

  async respond(messages: UIMessage[], signal: AbortSignal, onError: (error: unknown) => void) {
    const { clock, prng } = this
    await clock.sleep(prng.chance(0.2) ? 3000 : 5)

    const inputSchema = jsonSchema({ type: 'object' })
    const refund = async (_input: unknown, { toolCallId }: { toolCallId: string }): Promise<string> => {
      this.onRefund(toolCallId)
      await clock.sleep(logUniform(prng, 50, 6000))
      return 'refunded'
    }
    const tools = {
      refund: tool({ inputSchema, needsApproval: true, execute: refund }),
      locate: tool({ inputSchema, outputSchema: jsonSchema({}) }),
      lookup: tool({ inputSchema, execute: () => 'found' }),
    }

    const doStream = (call: Call) => Promise.resolve({ stream: toStream(this.#generate(call)) })
    const { stream } = streamText({
      model: new MockLanguageModelV4({ doStream }),
      prompt: await convertToModelMessages(messages),
      tools,
      abortSignal: signal,
      onError: ({ error }) => onError(error),
    })
    return toUIMessageStream({ stream })
  }

  async *#generate({ prompt, abortSignal }: Call): AsyncGenerator<object> {
    const last = prompt.at(-1)
    const intent = last?.role === 'user' ? /"text":"(\w+)/.exec(JSON.stringify(last.content))?.[1] : 'text'

    if (this.prng.chance(this.overloadRate)) return yield { type: 'error', error: new Error('the model is overloaded') }
    yield { type: 'text-start', id: 't' }
    const wordCount = intent === 'long' ? 40 : this.prng.integer(2, 6)
    for (let i = 0; i < wordCount; i++) {
      await this.clock.sleep(logUniform(this.prng, 50, 1200))
      abortSignal?.throwIfAborted()
      yield { type: 'text-delta', id: 't', delta: `w${this.#next()}; ` }
    }
    if (intent === 'cut') return
    if (intent === 'error') return yield { type: 'error', error: new Error('the model is overloaded') }
    yield { type: 'text-end', id: 't' }

    const toolNames = toolsOf[intent ?? ''] ?? []
    for (const toolName of toolNames) {
      const id = `c${this.#next()}`
      yield { type: 'tool-input-start', id, toolName }
      await this.clock.sleep(logUniform(this.prng, 20, 600))
      yield { type: 'tool-input-end', id }
      yield { type: 'tool-call', toolCallId: id, toolName, input: '{}' }
    }
    await this.clock.sleep(logUniform(this.prng, 20, 600))
    yield { type: 'finish', finishReason: { unified: toolNames.length > 0 ? 'tool-calls' : 'stop' }, usage }
  }

  #next(): number {
    this.#count++
    return this.#count
  }
}

const toStream = (parts: AsyncGenerator<object>): ReadableStream =>
  new ReadableStream({
    async pull(controller) {
      const { done, value } = await parts.next()
      if (done) controller.close()
      else controller.enqueue(value)
    },
  })
