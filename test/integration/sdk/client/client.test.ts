// The client library against a real node. test/unit/sdk/client/world.ts simulates the faults of nodes and proxies.
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { type Options, signToken } from '../../../../src/index.js'
import {
  type Bus,
  type BusEvent,
  type CarillonError,
  type Client,
  type ConnectOptions,
  connect,
  type Subscription,
  type SubscriptionStatus,
} from '../../../../src/sdk/client/index.js'
import { Inbox } from '../../../support/push-clients.js'
import { serve } from '../../../support/serve.js'
import { embed, startNode } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

const jwtSecret = 'k'.repeat(32)
const numbers = (count: number, first = 0): number[] => Array.from({ length: count }, (_, n) => first + n)

const open = (t: Test, options: ConnectOptions): Client => {
  const bus = connect({ ...unhurried, ...options })
  t.teardown(() => bus.close())
  return bus
}

/** A client on each transport, the same through a program's own server, and a node inside the program. */
const ways = ['ws', 'sse', 'poll', 'attached ws', 'attached sse', 'attached poll', 'embedded'] as const

const busOn = async (
  t: Test,
  way: (typeof ways)[number],
  { onError, ...options }: Partial<Options> & Pick<ConnectOptions, 'onError'> = {},
): Promise<Bus> => {
  if (way === 'embedded') return embed(t, { ...options, onError })
  const transport = way.replace('attached ', '') as ConnectOptions['transport']
  if (way === transport) return open(t, { servers: [(await startNode(t, options)).url], transport, onError })
  const { server, host } = await serve(t)
  ;(await embed(t, { ...options, insecure: true })).attach(server)
  return open(t, { servers: [`http://${host}/push`], transport, onError })
}

const publishAll = (bus: Bus, channel: string, all: readonly number[]) =>
  Promise.all(all.map((n) => bus.publish(channel, { n })))

for (const transport of ['ws', 'sse', 'poll'] as const) {
  test(`${transport}: subscriptions come and go on one connection, while its token is replaced`, async (t) => {
    const node = await startNode(t, { auth: 'jwt', jwtSecret })
    let granted = ''
    const token = () => signToken({ sub: 'ann', subscribe: ['a', granted], publish: 'a' }, `${jwtSecret}\n`)
    const bus = open(t, { servers: [node.url], transport, token })
    const all = numbers(10).map(() => new Inbox<number>())
    const statuses: SubscriptionStatus[] = []
    const onStatus = (status: SubscriptionStatus) => statuses.push(status)
    for (const [n, got] of all.entries()) {
      bus.subscribe('a', ({ message }) => got.put(message?.['n']), { from: 'earliest', onStatus })
      // Only a new token permits this channel. Tokens that expire are tested in virtual time.
      granted = `b${n}`
      const brief = bus.subscribe(['a', granted], () => {})
      await Promise.all([brief.ready, bus.publish('a', { n })])
      await brief.close()
    }
    await Promise.all(all.map((got) => got.first(all.length)))
    for (const got of all) t.strictSame(got.items, numbers(all.length))
    t.strictSame(statuses, Array(all.length).fill({ type: 'connected', server: node.url, transport }))
  })
}

for (const way of ways) {
  test(`${way}: subscriptions come and go, and each gets all messages once and in order`, async (t) => {
    const bus = await busOn(t, way)
    const all = numbers(20).map(() => new Inbox<number>())
    for (const [n, got] of all.entries()) {
      bus.subscribe('a', ({ message }) => got.put(message?.['n']), { from: 'earliest' })
      const brief = bus.subscribe(['a', 'ab'], () => {})
      await bus.publish('a', { n })
      await brief.close()
    }
    await Promise.all(all.map((got) => got.first(all.length)))
    for (const got of all) t.strictSame(got.items, numbers(all.length))
  })

  test(`${way}: history finds messages by pattern, and presence lists a member`, async (t) => {
    const bus = await busOn(t, way)
    await publishAll(bus, 'a:1', numbers(3))
    await bus.publish(['a:2', 'b'], { n: 3 })
    const { messages } = await bus.history({ patterns: ['a:*'] }, { from: 'last' })
    t.match(messages, { length: 2, 0: { channel: 'a:1', message: { n: 2 } }, 1: { channel: 'a:2', message: { n: 3 } } })
    const counts = new Inbox<number>()
    const room = bus.presence('room', {
      member: 'ann',
      info: { name: 'Ann' },
      onChange: ({ count }) => counts.put(count),
    })
    await counts.find((count) => count === 1)
    t.strictSame(room.members, [{ id: 'ann', info: { name: 'Ann' } }])
  })

  test(`${way}: a key deduplicates a large message, and refusals are errors`, async (t) => {
    const bus = await busOn(t, way, { onError: () => {} })
    const text = 'é'.repeat(400_000)
    const { id } = await bus.publish('a', { text }, { key: 'k' })
    t.match(await bus.publish('a', { text }, { key: 'k' }), { id, duplicate: true })
    await t.rejects(bus.publish('a', {}, { key: 'k' }), { name: 'RefusedError', code: 'key_conflict', status: 409 })
    await t.rejects(bus.publish('a', { text: text + text }), { name: 'RefusedError', code: 'too_large' })
    await t.rejects(bus.publish('', {}), { name: 'RefusedError', status: 400 })
    await t.rejects(bus.subscribe('a', { from: 'nowhere' }).ready, { name: 'RefusedError', code: 'bad_cursor' })
    const first = await bus.subscribe('a', { from: 'earliest' })[Symbol.asyncIterator]().next()
    t.equal(first.value?.message?.['text'], text)
  })

  test(`${way}: a gap and the exact text arrive through a backlog that is smaller than the history`, async (t) => {
    const bus = await busOn(t, way, { retentionCount: 600 })
    const first = await bus.publish('a', { n: -1 })
    await publishAll(bus, 'a', numbers(700))
    await bus.publishText('a', '{"n":12345678901234567890,\n"é":1}')
    const got: unknown[] = []
    for await (const event of bus.subscribe('a', { from: first.id, backlog: 7, text: true })) {
      got.push(event.type === 'gap' ? event.reason : event.message['n'])
      if (event.type === 'gap' || event.message['n'] < 700) continue
      t.match(event.text, /"n":12345678901234567890,\n"é":1/)
      break
    }
    t.strictSame(got.slice(0, -1), ['evicted', ...numbers(599, 101)])
  })
}

for (const way of ['ws', 'embedded'] as const) {
  test(`${way}: errors of handlers are reported, and the subscription continues`, async (t) => {
    const errors = new Inbox<CarillonError>()
    const bus = await busOn(t, way, { onError: (error) => errors.put(error) })
    const got = new Inbox<number>()
    const fail = (): never => {
      throw new Error('typo')
    }
    const handler = ({ message }: BusEvent) => {
      got.put(message?.['n'] ?? -1)
      return message?.['n'] === 0 ? fail() : Promise.resolve().then(fail)
    }
    await bus.subscribe('a', handler, { onStatus: fail }).ready
    await publishAll(bus, 'a', numbers(3))
    t.strictSame(await got.first(3), [0, 1, 2])
    t.match(await errors.first(4), Array(4).fill({ code: 'handler_failed', cause: { message: 'typo' } }))
  })

  test(`${way}: a store that cannot load ends the subscription; one that cannot save is reported`, async (t) => {
    const errors = new Inbox<CarillonError>()
    const bus = await busOn(t, way, { onError: (error) => errors.put(error) })
    const broken = () => Promise.reject(new Error('disk full'))
    await t.rejects(bus.subscribe('a', { store: { load: broken, save: broken } }).done, { code: 'store_failed' })
    const got = new Inbox<unknown>()
    await bus.subscribe('a', (event) => got.put(event), { store: { load: () => null, save: broken } }).ready
    await bus.publish('a', {})
    await got.nth(0)
    t.match(await errors.nth(1), { code: 'store_failed', message: /saved: disk full/ })
  })
}

test('the end of a subscription is reported to onStatus, onError, its loop, or else the console', async (t) => {
  const node = await startNode(t, { auth: 'jwt', jwtSecret })
  const bus = open(t, { servers: [node.url], token: await signToken({ subscribe: 'a' }, jwtSecret) })
  const logged = t.capture(console, 'error')
  const reported: unknown[] = []
  const error = { name: 'RefusedError', code: 'forbidden' }
  const record = (what: unknown) => reported.push(what)
  await t.rejects(bus.subscribe('b', () => {}, { onStatus: record, onError: record }).done, error)
  t.match(reported, [{ type: 'ended', error }, error])
  await t.rejects(bus.subscribe('b')[Symbol.asyncIterator]().next(), error)
  t.strictSame(logged(), [])
  bus.subscribe('b', () => {}, { onStatus: () => {} })
  t.match(await until('a line in the console', () => logged()[0]), { args: ['carillon:', error] })
})

test('whenever a client is closed, the saved cursor is that of the last handled event', async (t) => {
  const node = await startNode(t)
  await publishAll(open(t, { servers: [node.url] }), 'a', numbers(100))
  let saved: string | undefined
  const save = async (cursor: string): Promise<void> => {
    await sleep(3)
    saved = cursor
  }
  const store = { load: () => saved, save }
  const got: number[] = []
  for (let round = 0; got.length < 100; round++) {
    const bus = connect({ ...unhurried, servers: [node.url] })
    const work = async ({ message }: BusEvent): Promise<void> => {
      await (round % 2 === 0 ? nextTurn() : sleep(1))
      got.push(message?.['n'] ?? -1)
    }
    const options = { store, from: 'earliest' }
    const subscription = round % 3 === 0 ? bus.subscribe('a', options) : bus.subscribe('a', work, options)
    const loop = async (): Promise<void> => {
      for await (const event of subscription) await work(event)
    }
    if (round % 3 === 0) void loop()
    if (round % 5 > 0) await subscription.ready
    for (let turns = round % 7; turns > 0; turns--) await nextTurn()
    await bus.close()
    t.strictSame(got, numbers(got.length))
  }
})

test('a handler is not called after close, even if its event was on the way', async (t) => {
  const bus = open(t, { servers: [(await startNode(t)).url], transport: 'poll' })
  const got: BusEvent[] = []
  const first = bus.subscribe('a', () => second.close())
  const second: Subscription = bus.subscribe('a', (event) => got.push(event))
  await Promise.all([first.ready, second.ready])
  const { cursor } = second
  await bus.publish('a', {})
  await second.done
  t.strictSame(got, [])
  t.strictSame(second.cursor, cursor)
})

test('signals and `await using` close what they belong to', async (t) => {
  const node = await startNode(t)
  const [whole, part] = [new AbortController(), new AbortController()]
  const bus = connect({ servers: [node.url], signal: whole.signal })
  const [first, second] = [bus.subscribe('a', { signal: part.signal }), bus.subscribe('a')]
  const unsent = bus.publish('a', {}, { signal: part.signal })
  part.abort(new Error('enough'))
  await t.rejects(unsent, { message: 'enough' })
  await first.done
  await second.ready
  const third = bus.subscribe('a')
  await third[Symbol.asyncDispose]()
  await third.done
  whole.abort()
  await second.done
  await bus[Symbol.asyncDispose]()
  await t.rejects(bus.publish('a', {}), { name: 'ClosedError' })
  t.throws(() => bus.subscribe('a'), { name: 'ClosedError' })
})

test('invalid options are explained immediately', async (t) => {
  const servers = ['http://127.0.0.1:1']
  const wrong: readonly (readonly [unknown, RegExp])[] = [
    [undefined, /servers must be a list/],
    [{ servers: servers[0] }, /servers must be a list/],
    [{ servers: [] }, /at least one/],
    [{ servers: ['push'] }, /is not a URL/],
    [{ servers, transport: 'websocket' }, /auto, ws, sse or poll/],
    [{ servers, attemptTimeoutMs: Number.NaN }, /attemptTimeoutMs must be a number/],
    [{ servers, token: Promise.resolve('a') }, /or a function/],
  ]
  for (const [options, words] of wrong) t.throws(() => connect(options as ConnectOptions), words)
  await t.rejects(open(t, { servers }).publish('a', { data: Buffer.from('{}') }), { code: 'bad_message' })
  await t.rejects(open(t, { servers, publishTimeoutMs: 0 }).publish('a', { at: new Date('soon') }), {
    code: 'bad_message',
  })
})

test('history ends with an error when it cannot reach the present', async (t) => {
  const bus = open(t, { servers: ['http://127.0.0.1:2'] })
  await t.rejects(bus.history('a', { connectTimeoutMs: 50 }), { name: 'UnreachableError' })
  await t.rejects(bus.history('a', { signal: AbortSignal.abort(new Error('enough')) }), { message: 'enough' })
  await t.rejects(bus.history({ patterns: [1 as never] }), /patterns must be/)
  await Promise.all([t.rejects(bus.history('a'), { name: 'ClosedError' }), bus.close()])
})
