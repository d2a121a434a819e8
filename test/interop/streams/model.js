// The mock model behind every model name. It produces words only as far as a test allows.
import { setTimeout as sleep } from 'node:timers/promises'
import { MockLanguageModelV4 } from 'ai/test'

export const model = { words: 60, allowed: Number.POSITIVE_INFINITY, aborts: 0, isBroken: false, endsEarly: false }

export const textOf = (count) => Array.from({ length: count }, (_, i) => `word${i} `).join('')

const usage = { inputTokens: { total: 1 }, outputTokens: { total: 1 } }

async function* produce({ abortSignal, tools, prompt }) {
  abortSignal?.addEventListener('abort', () => model.aborts++)
  if (tools?.length > 0 && prompt.at(-1).role === 'user') {
    yield { type: 'reasoning-start', id: 'r' }
    for (const delta of ['I ', 'must ', 'look.']) yield { type: 'reasoning-delta', id: 'r', delta }
    yield { type: 'reasoning-end', id: 'r' }
    yield { type: 'tool-input-start', id: 'c', toolName: 'weather' }
    for (const delta of ['{"city"', ':"Gh', 'ent"}']) yield { type: 'tool-input-delta', id: 'c', delta }
    yield { type: 'tool-input-end', id: 'c' }
    yield { type: 'tool-call', toolCallId: 'c', toolName: 'weather', input: '{"city":"Ghent"}' }
    return yield { type: 'finish', finishReason: { unified: 'tool-calls' }, usage }
  }
  yield { type: 'text-start', id: 't' }
  for (let i = 0; i < model.words; i++) {
    do await sleep(5, undefined, { signal: abortSignal })
    while (i >= model.allowed)
    if (model.isBroken && i === 3) return yield { type: 'error', error: new Error('the model is overloaded') }
    if (model.endsEarly && i === 3) return yield { type: 'finish', finishReason: { unified: 'interrupted' }, usage }
    yield { type: 'text-delta', id: 't', delta: `word${i} ` }
  }
  yield { type: 'text-end', id: 't' }
  yield { type: 'finish', finishReason: { unified: 'stop' }, usage }
}

const mock = new MockLanguageModelV4({ doStream: async (call) => ({ stream: ReadableStream.from(produce(call)) }) })

globalThis.AI_SDK_DEFAULT_PROVIDER = { specificationVersion: 'v4', languageModel: () => mock }
