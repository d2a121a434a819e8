// The AI SDK and TanStack AI on a real node. `sdks.test.ts` puts the guide's code beside this file, and runs it.
import assert from 'node:assert/strict'
import { after, beforeEach, test } from 'node:test'
import { toServerSentEventsResponse } from '@tanstack/ai'
import { readStream } from 'carillon/streams'
import { createAdapter } from './adapter.js'
import { bus } from './bus.js'
import { bus as down } from './down.js'
import { model, textOf } from './model.js'

after(() => Promise.all([bus.close(), down.close()]))
beforeEach(() => Object.assign(model, { allowed: Number.POSITIVE_INFINITY, isBroken: false }))

test("the guide's writer and reader carry the whole text, or report the model's error", async (t) => {
  const [log, error] = ['log', 'error'].map((name) => t.mock.method(console, name, () => {}).mock)
  await Promise.all([import('./write.js'), import('./read.js')])
  assert.deepEqual([log.calls.map((call) => call.arguments[0]).join(''), error.calls.length], [textOf(60), 0])
  model.isBroken = true
  await import('./write-10.js')
  await assert.rejects(Array.fromAsync(readStream(bus, 'response:ann:10')), { code: 'stream_aborted' })
})

test("the guide's writer fails if the model's response ends early or times out", async (t) => {
  t.mock.method(console, 'error', () => {})
  model.endsEarly = true
  await import('./write-early.js')
  Object.assign(model, { endsEarly: false, allowed: 3 })
  await import('./write-timeout.js')
  for (const name of ['early', 'timeout'])
    await assert.rejects(Array.fromAsync(readStream(bus, `response:ann:${name}`)), { code: 'stream_aborted' })
})

test('TanStack AI resumes a run from any offset, and fails if its start is gone', async () => {
  const deltas = Array.from({ length: 50 }, (_, i) => `${i} `.repeat(i === 30 ? 9000 : 200))
  async function* run() {
    yield await { type: 'RUN_STARTED', runId: 'r', threadId: 't' }
    for (const delta of deltas) yield { type: 'TEXT_MESSAGE_CONTENT', messageId: 'm', delta }
    yield { type: 'RUN_FINISHED', runId: 'r', threadId: 't' }
  }
  const adapterOf = (channel, query = '') => createAdapter(bus, channel, new Request(`http://app/?${query}`))
  const respond = async (channel, query) => {
    const response = toServerSentEventsResponse(run(), {
      durability: { adapter: adapterOf(channel, query) },
      debug: false,
    })
    const events = (await response.text()).matchAll(/id: (.*)\ndata: (.*)|data: (.*)/g)
    return Array.from(events, ([, id, data, alone]) => ({ id, ...JSON.parse(data ?? alone) }))
  }
  const live = await respond('response:ann:run')
  assert.deepEqual(
    live.flatMap(({ delta }) => delta ?? []),
    deltas,
  )
  assert.deepEqual(await respond('response:ann:run', 'offset=-1'), live)
  assert.deepEqual(await respond('response:ann:run', `offset=${live[20].id}`), live.slice(21))
  assert.equal((await adapterOf('response:ann:run').snapshot()).length, live.length)
  assert.deepEqual(await adapterOf('response:ann:none').snapshot(), [])
  await respond('tight:run')
  assert.deepEqual(
    (await respond('tight:run', 'offset=-1')).map(({ type }) => type),
    ['RUN_ERROR'],
  )
  await assert.rejects(adapterOf('tight:run').snapshot(), /no longer retained/)
})

test('while all nodes are down, the writer stops the model, and the writer and the readers report errors', async (t) => {
  const error = t.mock.method(console, 'error', () => {}).mock
  // The model never ends by itself.
  Object.assign(model, { endsEarly: false, allowed: 3 })
  const adapter = createAdapter(down, 'response:ann:run', new Request('http://app/?offset=-1'))
  const response = toServerSentEventsResponse((async function* () {})(), { durability: { adapter }, debug: false })
  const [resumed] = await Promise.all([response.text(), import('./write-outage.js'), import('./read-outage.js')])
  assert.deepEqual(
    error.calls.map((call) => call.arguments.at(-1).code),
    ['unreachable', 'unreachable'],
  )
  assert.match(resumed, /RUN_ERROR/)
})
