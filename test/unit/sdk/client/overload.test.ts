// How a client treats a node that is overloaded or far away: its retries, its retry budget, and its queue of publishes.
import { type Test, test } from 'tap'
import type { CarillonError } from '../../../../src/sdk/client/core/errors.js'
import { type ClientInput, ClientMachine } from '../../../../src/sdk/client/core/machine.js'
import { retryBudget } from '../../../../src/sdk/client/core/network.js'
import { type ConnectOptions, withDefaults } from '../../../../src/sdk/client/core/options.js'
import { outboxLimits } from '../../../../src/sdk/client/core/outbox.js'
import { Prng } from '../../../../src/tools/verify/prng.js'
import { compare } from '../../../support/compare.js'
import { a, b, c, errorFrame, notSent, pauseMs, Script } from './script.js'
import { errorReply } from './world.js'

const never = Number.POSITIVE_INFINITY
const shed = (status = 503, seconds = 1) => errorReply(status, 'overloaded', { retry_after: seconds })

const setLimits = (t: Test, limits: Partial<typeof outboxLimits>): void => {
  const before = { ...outboxLimits }
  Object.assign(outboxLimits, limits)
  t.teardown(() => Object.assign(outboxLimits, before))
}

/** Makes each of the next attempts fail, and returns the pause after each. */
const measurePauses = (script: Script, length: number, fail: () => unknown): number[] =>
  Array.from({ length }, () => {
    fail()
    return script.awaitRetry()
  })

test('a shed publish waits for Retry-After and a random delay, but a restart behind a proxy does not', (t) => {
  for (const [reply, ms] of [
    [shed(503), 1500],
    [shed(429), 1500],
    [errorReply(503, 'draining', { retry_after: 1 }), 500],
    [errorReply(503, 'not_ready', { retry_after: 1 }), 500],
  ] as const) {
    const script = new Script({ servers: [a] })
    script.publish()
    script.last.reply(reply)
    t.equal(script.awaitRetry(), ms)
  }
  t.end()
})

test('Retry-After holds for its server only, also after a success elsewhere', (t) => {
  const script = new Script()
  script.publish()
  script.last.reply(shed(503, 20))
  t.equal(script.awaitRetry(), pauseMs)
  script.last.confirm()
  script.publish()
  t.strictSame(
    measurePauses(script, 7, () => script.last.fail(notSent)),
    [125, 250, 500, 1000, 2000, 4000, 5000],
  )
  t.strictSame([...new Set(script.calls.slice(1).map(({ server }) => server))], [b])
  t.end()
})

test('a publish fails as not stored if Retry-After ends after its deadline', (t) => {
  const script = new Script({ servers: [a] })
  const sent = script.publish('a', { timeoutMs: 900 })
  script.last.reply(shed())
  script.run(5000)
  t.equal(sent.error?.code, 'unreachable')
  t.equal(script.calls.length, 1)
  t.end()
})

test('a shed WebSocket is retried as a WebSocket, without end', (t) => {
  const script = new Script({ servers: [a] })
  const news = script.subscribe()
  const pauses = measurePauses(script, 50, () => script.last.open().send(errorFrame('overloaded', { retry_after: 1 })))
  t.equal(Math.min(...pauses), 1500)
  t.equal(script.callsTo('socket').length, 51)
  script.last.accept()
  t.equal(news.types().at(-1), 'connected')
  t.end()
})

test('a subscription that is shed alone waits for Retry-After', (t) => {
  const script = new Script()
  script.subscribe()
  const socket = script.last.accept()
  script.subscribe('more')
  socket.send(errorFrame('overloaded', { subscription: 1, retry_after: 1 }))
  t.equal(
    script.runUntil(() => socket.sent[2]),
    1500,
  )
  t.end()
})

test('retries after overload or timeouts have a budget, which time and successes refill', (t) => {
  const overloaded = errorReply(503, 'overloaded')
  for (const fail of [({ last }: Script) => last.reply(overloaded), (script: Script) => script.awaitEnd()]) {
    const script = new Script({
      servers: [a, b, c],
      publishTimeoutMs: never,
      attemptTimeoutMs: 1,
      backoff: { firstMs: 0, maxMs: 1e4 },
    })
    const countFreeRetries = (): number => {
      script.publish()
      const count = measurePauses(script, 5, () => fail(script)).filter((ms) => ms === 0).length
      script.last.confirm()
      return count
    }
    t.equal(countFreeRetries(), retryBudget.burst)
    t.equal(countFreeRetries(), 0)
    for (let n = 0; n < 20; n++) {
      script.publish()
      script.last.confirm()
    }
    t.equal(countFreeRetries(), 2)
    script.run(3_600_000)
    t.equal(countFreeRetries(), retryBudget.burst)
  }
  t.end()
})

test('many calls that are shed together delay a subscription by backoff.maxMs at most', (t) => {
  const script = new Script({ servers: [a] })
  for (let n = 0; n < 100; n++) script.revoke(100)
  for (const call of script.openCalls) call.reply(shed())
  script.subscribe()
  script.last.open().send(errorFrame('overloaded'))
  t.equal(script.awaitRetry(), 10_000)
  t.end()
})

test('a fallback after a timeout backs off, uses the budget, and asks for the list of nodes only with polls', (t) => {
  const script = new Script({ servers: [a], discover: true })
  script.subscribe()
  t.strictSame(
    measurePauses(script, 2, () => script.awaitEnd()),
    [125, 250],
  )
  t.strictSame(
    script.calls.map(({ route }) => route),
    ['socket', 'events', 'poll', 'cluster'],
  )
  const hasty = new Script({ servers: [a], attemptTimeoutMs: 10, backoff: { firstMs: 0, maxMs: 1e4 } })
  hasty.subscribe()
  hasty.run(60_000)
  compare(t, hasty.calls.length, '<=', 1 + retryBudget.burst + 60_000 / retryBudget.refillMs)
  t.end()
})

test('a polling client stays at a node that sheds its request for the list of nodes', (t) => {
  const script = new Script({ transport: 'poll', discover: true })
  script.subscribe()
  script.lastTo('poll').accept()
  script.lastTo('cluster').reply(shed())
  t.ok(script.lastTo('poll').isOpen)
  t.end()
})

test('the queue is bounded in size, and has capacity again when messages have ended', (t) => {
  setLimits(t, { queueSize: 2000 })
  const script = new Script()
  const json = JSON.stringify({ text: 'x'.repeat(1000) })
  for (const end of [() => script.last.confirm(), () => script.run(30_000), () => {}]) {
    const sent = script.together(() => [1, 2, 3].map(() => script.publish('a', {}, { payload: json })))
    t.strictSame(
      sent.map(({ error }) => error?.code),
      [undefined, undefined, 'queue_full'],
    )
    end()
  }
  t.end()
})

test('a client that is behind rejects a message without time for an attempt, in the second half of its time', (t) => {
  setLimits(t, { batchCount: 2, batchSize: 1000 })
  const large = JSON.stringify({ text: 'x'.repeat(1000) })
  for (const [timeoutMs, behind, code] of [
    [7000, ['{}', '{}'], 'unreachable'],
    [7000, [large], 'unreachable'],
    [7000, ['{}'], undefined],
    [8000, ['{}', '{}'], undefined],
  ] as const) {
    const script = new Script()
    script.publish('a', { key: 'k' })
    const sent = script.publish('a', { timeoutMs })
    for (const json of behind) script.publish('a', {}, { payload: json })
    script.run(4000)
    script.last.confirm()
    t.equal(sent.error?.code, code)
  }
  t.end()
})

test('a shed message is not repeated just before its deadline, unless it may be stored', (t) => {
  for (const [first, seconds, code] of [
    [shed(503, 16), 24, 'unreachable'],
    [shed(503, 12), 18, undefined],
    [{ ...shed(503, 16), status: 500 }, 24, undefined],
  ] as const) {
    const script = new Script({ servers: [a], backoff: { firstMs: 250, maxMs: never } })
    const sent = script.publish('a', { timeoutMs: 26_000 })
    script.last.reply(first)
    script.run(seconds * 1000)
    t.equal(sent.error?.code, code)
    t.equal(script.openCalls.length, code ? 0 : 1)
  }
  t.end()
})

test('after a success, a client that was shed uses all the time of a message again', (t) => {
  const script = new Script({ servers: [a] })
  script.publish()
  script.last.reply(shed())
  script.awaitRetry()
  const sent = script.publish('a', { timeoutMs: 100 })
  script.run(90)
  script.last.confirm()
  script.last.confirm()
  t.ok(sent.value)
  t.end()
})

test('a late message with a number is not rejected behind a request in flight, which would break the order', (t) => {
  setLimits(t, { batchCount: 3 })
  const script = new Script({ servers: [a] })
  script.together(() => [...'abcdef'].map((name) => script.publish(name, name === 'f' ? { timeoutMs: 1000 } : {})))
  for (const call of script.openCalls) call.fail(notSent)
  script.awaitRetry()
  // With smaller batches, `f` waits for the next request.
  outboxLimits.batchCount = 2
  script.last.confirm()
  script.run(500)
  script.together(() => [...'gh'].map((name) => script.publish(name)))
  t.strictSame(
    script.openCalls.map(({ channels }) => channels.join('')),
    ['de'],
  )
  t.end()
})

test('a new producer gives keys to all numbered messages, also behind those without a number', (t) => {
  const script = new Script({ servers: [a] })
  const [cancelled] = script.together(() => [script.publish('x'), script.publish('a')] as const)
  script.last.fail(notSent)
  script.step({ type: 'cancel', publish: cancelled, reason: 'enough' })
  script.publish('b', { key: 'k' })
  for (const name of 'cd') script.publish(name)
  script.awaitRetry()
  const { producer } = script.last.body
  const errors = ['key_conflict', 'bad_channel'].map((code, n) => ({ index: 2 * n, code, message: code, status: 400 }))
  script.last.reply(errorReply(400, 'bad_channel', { error: { code: 'bad_channel', errors } }))
  t.strictSame(
    script.last.body.messages.map(({ key }: { key?: string }) => key),
    [undefined, 'k', `carillon:${producer}:1`],
  )
  t.end()
})

/** A client, and a node that works on one request after the other, also if the client has given up on it. */
class Pipeline {
  ms = 0
  /** What the node needs for each message, what the link needs for each character, and the round-trip time. */
  messageMs = 0
  characterMs = 0
  roundTripMs = 2
  /** Every so many requests one is shed, after two seconds. */
  shedEvery = never
  readonly stored: number[] = []
  readonly batches: number[] = []
  readonly results: { readonly atMs: number; endMs?: number; code?: string }[] = []
  readonly #machine: ClientMachine
  readonly #known = new Set<number>()
  #responses: { readonly atMs: number; readonly input: ClientInput }[] = []
  #freeMs = 0
  #shedUntilMs = 0

  constructor(options: Partial<ConnectOptions> = {}) {
    const all = withDefaults({ servers: [a], discover: false, ...options })
    this.#machine = new ClientMachine(all, new Prng('1').next, () => 'producer')
  }

  publish(count: number, text = ''): void {
    for (let i = 0; i < count; i++) {
      const result = { atMs: this.ms }
      const json = `{"n":${this.results.push(result) - 1},"text":"${text}"}`
      const end = (code: string): void => void Object.assign(result, { code, endMs: this.ms })
      const ends = { resolve: () => end('stored'), reject: (error: unknown) => end((error as CarillonError).code) }
      this.#step({ type: 'publish', publish: { channel: 'a', payload: json, options: {}, ...ends } })
    }
  }

  /** Publishes `count` messages every 10 ms. */
  offer(count: number, ms: number): void {
    for (let passed = 0; passed < ms; passed += 10) {
      this.publish(count)
      this.run(10)
    }
  }

  run(ms: number): void {
    const endMs = this.ms + ms
    for (;;) {
      const [response] = this.#responses
      this.ms = Math.min(response?.atMs ?? never, this.#machine.wakeAt, endMs)
      if (this.ms === endMs) return
      if (response?.atMs === this.ms) this.#responses.shift()
      this.#step(response?.atMs === this.ms ? response.input : { type: 'tick' })
    }
  }

  get codes(): readonly unknown[] {
    return [...new Set(this.results.map(({ code }) => code))].sort()
  }

  #step(input: ClientInput): void {
    for (const effect of this.#machine.step(input, { ms: this.ms, wall: this.ms }))
      if (effect.type === 'notify') effect.notify()
      else if (effect.type === 'fetch') this.#serve(effect.io, effect.body ?? '')
  }

  #serve(io: number, body: string): void {
    const numbers = [...body.matchAll(/"n":(\d+)/g)].map(([, n]) => Number(n))
    if (this.batches.push(numbers.length) % this.shedEvery === 0) this.#shedUntilMs = this.ms + 2000
    // A node also refuses the request behind a shed one, to keep the order.
    const isShed = this.ms < this.#shedUntilMs
    if (!isShed) {
      this.#freeMs = Math.max(this.#freeMs, this.ms) + numbers.length * this.messageMs + body.length * this.characterMs
      for (const n of numbers) if (!this.#known.has(n) && this.#known.add(n)) this.stored.push(n)
    }
    const reply = isShed
      ? shed()
      : { status: 200, text: JSON.stringify({ message_ids: numbers.map(String), replicas: 1 }) }
    const atMs = isShed ? this.#shedUntilMs : this.#freeMs + this.roundTripMs
    this.#responses = [...this.#responses, { atMs, input: { type: 'response', io, reply } } as const]
    this.#responses.sort((x, y) => x.atMs - y.atMs)
  }
}

for (const shedEvery of [never, 20])
  test(`goodput holds at three times the capacity, with every ${shedEvery}th request shed`, (t) => {
    setLimits(t, { batchCount: 50 })
    const node = Object.assign(new Pipeline({ publishTimeoutMs: 6000 }), { messageMs: 10, shedEvery })
    node.offer(3, 60_000)
    const confirmed = node.results.filter(({ code, endMs = 0 }) => code === 'stored' && endMs > 30_000).length
    compare(t, confirmed, '>=', (shedEvery === never ? 0.95 : 0.65) * 3000)
    node.shedEvery = never
    for (let n = 0; n < 1000; n++) {
      node.publish(1)
      node.run(20)
    }
    node.run(6000)
    t.strictSame(node.codes, ['stored', 'unreachable'], 'the excess is known not to be stored')
    t.ok(
      node.results.every(({ atMs, code }) => atMs < 61_000 || code === 'stored'),
      'at half the capacity, all is confirmed',
    )
    t.equal(node.stored.join(), node.results.flatMap(({ code }, n) => (code === 'stored' ? n : [])).join())
    t.end()
  })

test('the work for each message does not grow with the queue', (t) => {
  const { values } = Map.prototype
  let visits = 0
  const countVisits = (act: () => void): number => {
    visits = 0
    Map.prototype.values = function* (this: Map<unknown, unknown>) {
      for (const value of values.call(this)) yield ++visits && value
    } as typeof values
    try {
      act()
    } finally {
      Map.prototype.values = values
    }
    return visits
  }
  const script = new Script({ servers: [a] })
  const sent = script.together(() =>
    Array.from({ length: 10_000 }, (_, n) => script.publish('a', { timeoutMs: 900 + n })),
  )
  const cancel = (): void => script.step({ type: 'cancel', publish: sent[0] as never, reason: 'enough' })
  compare(t, countVisits(cancel), '<', 3000, 'a new producer')
  script.run(1000)
  const expiring = countVisits(() => script.run(100))
  compare(t, expiring, '<', 2 * 100 * outboxLimits.scanRate, 'messages that expire one after the other')
  t.end()
})

const kilobyte = 'x'.repeat(1000)

test('a long round trip does not keep batches small', (t) => {
  const node = Object.assign(new Pipeline(), { roundTripMs: 1200 })
  node.publish(5000, kilobyte)
  node.run(30_000)
  t.strictSame(node.codes, ['stored'])
  t.end()
})

test('a slow response does not shrink batches, but a timeout does', (t) => {
  const node = new Pipeline()
  const measureBatch = (roundTripMs: number): number => {
    node.roundTripMs = roundTripMs
    const before = node.batches.length
    node.publish(3000, kilobyte)
    node.run(30_000)
    return node.batches[before + 2] ?? 0
  }
  compare(t, measureBatch(2), '>', 900)
  compare(t, measureBatch(4000), '>', 900)
  compare(t, measureBatch(never), '<', 50)
  t.end()
})

test('batches start smaller again when only small requests have measured the link since', (t) => {
  const node = new Pipeline()
  node.publish(3000, kilobyte)
  node.run(1000)
  node.roundTripMs = 100
  node.offer(1, 10)
  node.run(1000)
  node.publish(1000, kilobyte)
  node.run(1)
  compare(t, Number(node.batches.at(-1)), '<', 250)
  t.end()
})

for (const rate of [15, 30, 100, 400])
  test(`a link with ${rate} kB/s is used well`, (t) => {
    const node = Object.assign(new Pipeline({ publishTimeoutMs: never }), { characterMs: 1 / rate })
    node.publish(rate * 10, kilobyte)
    node.run(25_000)
    t.strictSame(node.codes, ['stored'])
    t.end()
  })
