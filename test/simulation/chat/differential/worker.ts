// Runs the comparisons in a thread of their own. In the test's thread, tap tracks every promise, which doubles the time.
import { createHash, createHmac } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import { parentPort } from 'node:worker_threads'
import { createAnthropic } from './anthropic.js'
import { type Conversation, conversations } from './conversations.js'
import { Differences, usedRows } from './differences.js'
import { createGoogle } from './google.js'
import { createOpenAi } from './openai.js'
import { type Fault, faultTypes, runConversation } from './run.js'
import { RouteSide, SdkSide } from './sides.js'

const providers = { OpenAI: createOpenAi, Anthropic: createAnthropic, Google: createGoogle }

export type ProviderName = keyof typeof providers

// The SDK logs warnings, and an agent logs each error of its model.
Object.assign(globalThis, { AI_SDK_LOG_WARNINGS: false })
console.error = () => {}

// The SDK signs approvals with Web Crypto, which works on other threads. Virtual time would not wait for those.
const sign = (key: Uint8Array, data: Uint8Array): Buffer => createHmac('sha256', key).update(data).digest()
Object.assign(crypto.subtle, {
  importKey: (_format: unknown, key: Uint8Array) => key,
  digest: (_algorithm: unknown, data: Uint8Array) => createHash('sha256').update(data).digest(),
  sign: (_algorithm: unknown, key: Uint8Array, data: Uint8Array) => sign(key, data),
  verify: (_algorithm: unknown, key: Uint8Array, signature: Uint8Array, data: Uint8Array) =>
    sign(key, data).equals(signature),
})

const compareOnce = async (provider: ProviderName, conversation: Conversation, fault?: Fault) => {
  const createProvider = providers[provider]
  const sdk = await runConversation((app) => new SdkSide(app, new Differences()), createProvider, conversation, fault)
  const route = await runConversation((app) => new RouteSide(app), createProvider, conversation, fault)

  const refusals = conversation.mayBeRefused ? [] : route.refusals
  // A script that the provider's package cannot read would fail on both sides alike.
  const errors = fault || conversation.mayBeRefused ? [] : route.observed.pages.flatMap(({ error }) => error ?? [])
  const found = { ...route.observed, refusals, errors, answersLastQuestion: route.answersLastQuestion }
  const wanted = { ...sdk.observed, refusals: [], errors: [], answersLastQuestion: true }
  const title = fault ? `${fault.type} at step ${fault.step}` : 'without a fault'
  return { title, steps: sdk.steps, mismatch: isDeepStrictEqual(found, wanted) ? undefined : { found, wanted } }
}

const jobs = {
  /** Compares both sides without a fault, and then with each fault at each step. */
  async compare(provider: ProviderName, name: string) {
    const conversation = conversations[name] as Conversation
    const first = await compareOnce(provider, conversation)
    const results = [first]
    for (let step = 0; step < first.steps; step++) {
      for (const type of faultTypes) results.push(await compareOnce(provider, conversation, { type, step }))
    }
    return results
  },

  runPlainSdk: (provider: ProviderName, name: string, fault: Fault | undefined) =>
    runConversation(
      (app) => new SdkSide(app, undefined),
      providers[provider],
      conversations[name] as Conversation,
      fault,
    ),

  listUsedRows: () => Promise.resolve([...usedRows]),
}

export type Jobs = typeof jobs

parentPort?.on('message', async ([job, ...args]: [keyof Jobs, ...unknown[]]) => {
  parentPort?.postMessage(await Reflect.apply(jobs[job], jobs, args))
})
