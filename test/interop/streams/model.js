// The mock model behind every model name. It produces words only as far as a test allows.
import { setTimeout as sleep } from 'node:timers/promises'
import { MockLanguageModelV4 } from 'ai/test'

export const model = { words: 60, allowed: Number.POSITIVE_INFINITY, isBroken: false, endsEarly: false }

export const textOf = (count) => Array.from({ length: count }, (_, i) => `word${i} `).join('')

const usage = { inputTokens: { total: 1 }, outputTokens: { total: 1 } }

async function* produce({ abortSignal }) {
  yield { type: 'text-start', id: 't' }
  for (let i = 0; i < model.words; i++) {
    do await sleep(5, undefined, { signal: abortSignal })
    while (i >= model.allowed)
    if (model.isBroken && i === 3) return yield { type: 'error', error: new Error('the model is overloaded') }
    if (model.endsEarly && i === 3) return yield { type: 'finish', finishReason: { unified: 'length' }, usage }
    yield { type: 'text-delta', id: 't', delta: `word${i} ` }
  }
  yield { type: 'text-end', id: 't' }
  yield { type: 'finish', finishReason: { unified: 'stop' }, usage }
}

const mock = new MockLanguageModelV4({ doStream: async (call) => ({ stream: ReadableStream.from(produce(call)) }) })

globalThis.AI_SDK_DEFAULT_PROVIDER = { specificationVersion: 'v4', languageModel: () => mock }
