// When a writer sends and when a reader gives up. Time moves by hand, and the test confirms each publish.
import { setImmediate as nextTurn } from 'node:timers/promises'
import { type Test, test } from 'tap'
import type { Bus, SubscribeOptions } from '../../../../src/sdk/client/index.js'
import type { StreamMessage } from '../../../../src/sdk/streams/format.js'
import { readStream, writeStream } from '../../../../src/sdk/streams/index.js'
import { readerLimits } from '../../../../src/sdk/streams/read.js'
import { writerLimits } from '../../../../src/sdk/streams/write.js'
import { maxEarlyCancellations } from '../../../../src/sdk/streams/writer-group.js'
import { stopClock } from '../../../support/clock.js'
import { Reading } from '../../../support/streams.js'

const { messageSize, maxUnconfirmed, heartbeatMs } = writerLimits
const { silenceMs, checkMs } = readerLimits

const setUp = (t: Test) => {
  const clock = stopClock(t)
  const timers = new Set<() => void>()
  const real = { setInterval, clearInterval }
  const start = (ring: () => void) => timers.add(ring) && ring
  Object.assign(globalThis, { setInterval: start, clearInterval: (ring: () => void) => timers.delete(ring) })
  t.teardown(() => void Object.assign(globalThis, real))
  const sent: StreamMessage[] = []
  /** The channel of each message that a writer has published. */
  const channels = new Map<StreamMessage, string>()
  const unconfirmed: (() => void)[] = []
  const state = {
    isDelivering: true,
    isReachable: true,
    delivered: 0,
    options: {} as SubscribeOptions,
    onCancel: (_event: object): void => {},
  }
  const bus = {
    publishText(channel: string, json: string) {
      const message: StreamMessage = JSON.parse(json)
      sent.push(message)
      channels.set(message, channel)
      return new Promise<void>((resolve) => unconfirmed.push(resolve))
    },
    history(channel: string, { from }: SubscribeOptions) {
      if (!state.isReachable) return Promise.reject()
      const messages = from?.startsWith('last:') ? sent : sent.slice(state.delivered)
      const ofChannel = messages.filter((message) => (channels.get(message) ?? channel) === channel)
      return Promise.resolve({ messages: ofChannel.map((message) => ({ message })) })
    },
    subscribe(_: unknown, first: SubscribeOptions | ((event: object) => void), second?: SubscribeOptions) {
      if (typeof first === 'function') {
        state.onCancel = first
        return queueMicrotask(() => second?.onStatus?.({ type: 'connected', server: '', transport: 'ws' }))
      }
      state.options = first
      return (async function* () {
        while (!first.signal?.aborted)
          if (state.isDelivering && sent[state.delivered]) yield { type: 'message', message: sent[state.delivered++] }
          else await nextTurn()
        first.onStatus?.({ type: 'ended' })
      })()
    },
  } as unknown as Bus
  const settle = async (): Promise<void> => {
    for (let i = 0; i < 3; i++) await nextTurn()
  }
  const pass = async (ms: number): Promise<void> => {
    await settle()
    clock.ms += ms
    for (const ring of timers) ring()
    await settle()
  }
  const confirm = (): Promise<void> => {
    for (const resolve of unconfirmed.splice(0)) resolve()
    return settle()
  }
  const texts = () => sent.map(({ chunks = [], end }) => `${chunks.join('|')}${end ? `(${end})` : ''}`)
  return { bus, sent, state, timers, pass, confirm, texts }
}

test('the first chunk leaves at once, later ones are merged, and no write waits for a confirmation', async (t) => {
  const { bus, pass, confirm, texts, timers } = setUp(t)
  const writer = writeStream(bus, 'a').getWriter()
  for (const text of ['', 'a', 'b', 'c']) await writer.write(text)
  t.strictSame(texts(), ['a'])
  await pass(100)
  for (const text of 'def') await writer.write(text).then(() => pass(100))
  t.strictSame(texts(), ['a', 'bc'], `at most ${maxUnconfirmed} messages are unconfirmed`)
  let isClosed = false
  void writer.close().then(() => {
    isClosed = true
  })
  await pass(0)
  t.strictSame([texts(), isClosed], [['a', 'bc', 'def(done)'], false], 'the end waits for nothing')
  await confirm()
  t.strictSame([isClosed, timers.size], [true, 0])
})

test('a write waits while a full message cannot be sent, and fails when the stream does', async (t) => {
  const { bus, pass, confirm, sent } = setUp(t)
  const stream = writeStream(bus, 'a')
  const writing = stream.getWriter().write('x'.repeat(10 * messageSize))
  await pass(100)
  t.equal(sent.length, maxUnconfirmed)
  await confirm()
  t.equal(sent.length, 2 * maxUnconfirmed)
  stream.fail(new Error('a secret'))
  await t.rejects(writing, /a secret/)
  t.match([stream.signal.reason, sent.at(-1)], [{ message: 'a secret' }, { end: 'aborted' }])
  t.notMatch(JSON.stringify(sent), /secret/)
})

test('an abort resolves only once readers can learn of it, and a stored stream can no longer fail', async (t) => {
  const { bus, pass, confirm, texts } = setUp(t)
  const [aborted, closed] = [writeStream(bus, 'a'), writeStream(bus, 'b')]
  const ended: string[] = []
  void aborted.abort().then(() => ended.push('aborted'))
  void closed.close().then(() => ended.push('closed'))
  await pass(0)
  t.strictSame([texts().sort(), ended], [['(aborted)', '(done)'], []])
  await confirm()
  closed.fail()
  t.strictSame([ended.sort(), closed.signal.aborted], [['aborted', 'closed'], false])
})

test('an invalid chunk aborts the stream, and invalid arguments are refused', async (t) => {
  const { bus, texts, timers } = setUp(t)
  await t.rejects(writeStream(bus, 'a').getWriter().write(new Uint8Array(1)), /TextDecoderStream/)
  t.strictSame(texts(), ['(aborted)'])
  for (const mergeMs of [0, Number.NaN, writerLimits.maxMergeMs + 1])
    t.throws(() => writeStream(bus, 'a', { mergeMs }), /mergeMs must be/)
  t.throws(() => readStream(bus, 'a', { startTimeoutMs: 0 }), /startTimeoutMs must be/)
  for (const open of [writeStream, readStream]) t.throws(() => open(bus, ['a'] as never), /channel must be/)
  t.equal(timers.size, 0)
})

test('a limited number of cancellations is remembered for streams that have not begun', (t) => {
  const { bus, state } = setUp(t)
  const streams = [writeStream(bus, 'other')]
  for (let i = 0; i <= maxEarlyCancellations; i++) state.onCancel({ channel: `cancel:${i}`, message: { cancel: true } })
  state.onCancel({ channel: 'cancel:other', message: {} })
  streams.push(writeStream(bus, '0'), writeStream(bus, '1'))
  t.strictSame(
    streams.map(({ signal }) => signal.reason?.code),
    [undefined, undefined, 'stream_cancelled'],
  )
  t.end()
})

test('a writer that is silent for ten minutes is not dead, but one without heartbeats is', async (t) => {
  const { bus, pass, confirm, timers } = setUp(t)
  const writer = writeStream(bus, 'a').getWriter()
  const [tick = () => {}] = timers
  const reading = new Reading(readStream(bus, 'a'))
  await writer.write('text')
  for (let ms = 0; ms < 600_000; ms += heartbeatMs) await confirm().then(() => pass(heartbeatMs))
  timers.delete(tick)
  await pass(silenceMs - checkMs)
  t.equal(reading.outcome, undefined)
  await pass(checkMs)
  t.strictSame([await reading.ended, timers.size], [['text', 'stream_abandoned'], 0])
})

test("silence does not count if it is the reader's own", async (t) => {
  const { bus, pass, sent, state } = setUp(t)
  const publish = (more = {}) => sent.push({ writer: 'w', seq: sent.length, chunks: [`${sent.length}`], ...more })
  const stream = readStream(bus, 'a')
  const reader = stream.getReader()
  publish()
  await reader.read()
  await pass(2 * silenceMs)
  reader.releaseLock()
  const reading = new Reading(stream)
  await pass(checkMs)
  t.equal(reading.outcome, undefined, 'the application was not reading')
  state.options.onStatus?.({ type: 'waiting', server: '', reason: '', ms: 0 })
  await pass(2 * silenceMs)
  state.options.onStatus?.({ type: 'connected', server: '', transport: 'ws' })
  await pass(readerLimits.graceMs - 1)
  t.equal(reading.outcome, undefined, 'it was offline')
  state.isReachable = false
  await pass(checkMs)
  state.isReachable = true
  await pass(readerLimits.graceMs - 1)
  t.equal(reading.outcome, undefined, 'no node has answered')
  state.isDelivering = false
  publish({ end: 'done' })
  await pass(2 * silenceMs)
  state.isDelivering = true
  t.strictSame(await reading.ended, ['1', 'done'], 'its connection hung')
})

test('a stream that does not begin in time is not found', async (t) => {
  const { bus, pass } = setUp(t)
  const reading = new Reading(readStream(bus, 'a', { startTimeoutMs: 2 * silenceMs }))
  await pass(2 * silenceMs - 1)
  t.equal(reading.outcome, undefined)
  await pass(1)
  t.strictSame(await reading.ended, ['', 'stream_not_found'])
})

test('a short startTimeoutMs does not shorten the time that a reader has to connect', async (t) => {
  const { bus, pass, state } = setUp(t)
  const reading = new Reading(readStream(bus, 'a', { startTimeoutMs: 1 }))
  await pass(0)
  t.equal(state.options.connectTimeoutMs, silenceMs)
  await pass(checkMs)
  await reading.ended
})

test('a message that arrives while a node confirms the silence keeps the stream open', async (t) => {
  const { bus, pass, sent } = setUp(t)
  const publish = (more = {}) => sent.push({ writer: 'w', seq: sent.length, chunks: [`${sent.length}`], ...more })
  let answer = (): void => {}
  const history = () =>
    new Promise((resolve) => {
      answer = () => resolve({ messages: [] })
    })
  const reading = new Reading(readStream(Object.assign(bus, { history }), 'a'))
  publish()
  await pass(silenceMs)
  publish()
  await pass(0)
  answer()
  await pass(0)
  publish({ end: 'done' })
  t.strictSame(await reading.ended, ['012', 'done'])
})

test('a reader reports a writer that died long ago at its first check', async (t) => {
  const { bus, pass, sent } = setUp(t)
  sent.push({ writer: 'w', seq: 0, chunks: ['half'] })
  Object.assign(bus, { history: () => Promise.resolve({ messages: [] }) })
  const reading = new Reading(readStream(bus, 'a'))
  await pass(checkMs)
  t.strictSame([reading.text, reading.outcome], ['half', 'stream_abandoned'])
})

test('a reader that has received a live message sends no request during a pause', async (t) => {
  const { bus, pass, sent, state } = setUp(t)
  const lookups = t.capture(bus, 'history', bus.history)
  const reading = new Reading(readStream(bus, 'a'))
  await pass(0)
  state.options.onCaughtUp?.()
  sent.push({ writer: 'w', seq: 0, chunks: ['a'] })
  await pass(silenceMs - 1)
  sent.push({ writer: 'w', seq: 1, end: 'done' })
  t.strictSame([await reading.ended, lookups().length], [['a', 'done'], 0])
})

test('in workerd, a failed writer rejects its next write or close, because only that rejects a pipe', async (t) => {
  const { bus } = setUp(t)
  const original = Object.getOwnPropertyDescriptor(globalThis, 'navigator') ?? { value: undefined }
  Object.defineProperty(globalThis, 'navigator', { value: { userAgent: 'Cloudflare-Workers' }, configurable: true })
  t.teardown(() => void Object.defineProperty(globalThis, 'navigator', original))
  for (const method of ['write', 'close'] as const) {
    const stream = writeStream(bus, method)
    const writer = stream.getWriter()
    await writer.write('a')
    stream.fail(new Error('failed'))
    t.not(writer.desiredSize, null, 'the stream is not errored between two calls')
    await t.rejects(writer[method]('b'), /failed/)
  }
})
