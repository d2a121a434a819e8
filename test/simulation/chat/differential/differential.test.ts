// Runs each conversation through the SDK's default transport and through our route, with the real packages of three
// providers. Both must show the same page and send the same requests, apart from the documented differences.
import { once } from 'node:events'
import { Worker } from 'node:worker_threads'
import tap, { test } from 'tap'
import { readText } from '../../../support/paths.js'
import { conversations } from './conversations.js'
import { rows } from './differences.js'
import type { Jobs } from './worker.js'

const worker = new Worker(new URL('./worker.js', import.meta.url))
const crashed = once(worker, 'exit').then(() => Promise.reject(new Error('the worker has ended')))
crashed.catch(() => {})
tap.teardown(() => worker.terminate())

const run = async <Job extends keyof Jobs>(
  job: Job,
  ...args: Parameters<Jobs[Job]>
): Promise<Awaited<ReturnType<Jobs[Job]>>> => {
  worker.postMessage([job, ...args])
  const [result] = await Promise.race([once(worker, 'message'), crashed])
  return result
}

for (const provider of ['OpenAI', 'Anthropic', 'Google'] as const) {
  for (const name of Object.keys(conversations)) {
    test(`${provider}: ${name}`, async (t) => {
      for (const { title, mismatch } of await run('compare', provider, name))
        t.strictSame(mismatch?.found, mismatch?.wanted, title)
    })
  }
}

test('without the differences, the stand-ins refuse the next question', async (t) => {
  const cases = [
    ['OpenAI', 'two questions with reasoning', { type: 'stop', step: 1 }, /was not found/],
    ['OpenAI', 'reasoning up to the limit of tokens', undefined, /lacks its following item/],
    ['Anthropic', 'reasoning up to the limit of tokens', undefined, /last block of a message is thinking/],
    ['Anthropic', "sources from the provider's own search", { type: 'stop', step: 2 }, /lacks its result/],
    ['Google', 'a ZIP file', undefined, /is not supported/],
    ['Google', 'an output beyond the context', undefined, /too long/],
  ] as const
  for (const [provider, name, fault, refusal] of cases) {
    const result = await run('runPlainSdk', provider, name, fault)
    t.match([result.answersLastQuestion, result.refusals.at(-1)], [false, refusal], `${provider}: ${name}`)
  }
})

test('each difference is needed, and has a row in the reference', async (t) => {
  t.strictSame((await run('listUsedRows')).sort(), [...rows].sort())
  const reference = readText('docs/reference/chat-route.md')
  for (const row of rows) t.ok(reference.includes(`\n| ${row} |`), row)
})
