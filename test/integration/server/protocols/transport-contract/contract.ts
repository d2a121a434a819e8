// What every transport must do, on any backend: deliver in order, report gaps and positions, end, and refuse. The
// public features are tested in test/interop/conformance, and the log in test/unit/server/cluster/log-contract.
import type { Test } from 'tap'
import type { NodeRuntime } from '../../../../../src/server/node/node.js'
import { type Backend, startAlone } from '../../../../support/backends.js'
import { poll, publish, type TestOptions } from '../../../../support/test-nodes.js'
import { until } from '../../../../support/until.js'
import { type From, type Item, type Reading, type Transport, transports } from './transports.js'

type Pair = [NodeRuntime, NodeRuntime]

/** Tryton's clients start with the messages of the last few minutes. In these tests, that window never closes. */
export const wideWindow = { firstPollWindowMs: 600_000 }

const options: TestOptions = { limits: { http: wideWindow } }

/** One subscription on one transport. It closes when the test ends. */
export class Subscriber {
  readonly #reading: Reading

  constructor(
    t: Test,
    readonly transport: Transport,
    from: From,
  ) {
    this.#reading = transport.read(from)
    t.teardown(() => this.close())
  }

  /** The items of this type that have arrived so far. */
  received<Type extends Item['type']>(type: Type) {
    return this.#reading.items.items.filter((item): item is Extract<Item, { type: Type }> => item.type === type)
  }

  /** Waits for the first `count` items of this type. Throws if the subscription is refused or ends before. */
  async first<Type extends Item['type']>(type: Type, count = 1) {
    for (let i = 0; this.received(type).length < count; i++) {
      const item = await this.#reading.items.nth(i)
      if (item.type !== type && (item.type === 'refused' || item.type === 'end'))
        throw new Error(`${this.transport.name}: ${JSON.stringify(item)} after ${i} items`)
    }
    return this.received(type).slice(0, count)
  }

  /** Waits for `count` messages, and returns their field `n`. */
  async numbers(count: number): Promise<unknown[]> {
    return (await this.first('message', count)).map(({ n }) => n)
  }

  /** Waits for the first item that is not a position. */
  firstEvent(): Promise<Item> {
    return this.#reading.items.find(({ type }) => type !== 'at')
  }

  close(): void {
    this.#reading.close()
  }
}

/** Opens the same subscription on each transport. */
export const subscribeAll = (t: Test, from: From, chosen = transports): Subscriber[] =>
  chosen.map((transport) => new Subscriber(t, transport, from))

/** Publishes `{ n }`, and returns the id of the message. */
export const send = async (node: NodeRuntime, channel: string, n: unknown): Promise<string> =>
  JSON.parse((await publish(node, channel, { n })).text).message_id

const range = (count: number): number[] => Array.from({ length: count }, (_, n) => n)

const withCursors = transports.filter(({ bare }) => !bare)

const checks: Readonly<Record<string, (t: Test, backend: Backend) => Promise<void>>> = {
  'no message is lost between the history and the live messages': async (t, backend) => {
    const [one, two] = (await backend.startNodes(t, 2, options)) as Pair
    const total = 60
    const subscribers: Subscriber[] = []
    for (const n of range(total)) {
      await send(n % 3 === 0 ? two : one, n % 2 === 0 ? 'a' : 'b', n)
      if (n % 10 === 0) subscribers.push(...subscribeAll(t, { node: one, channels: ['a', 'b'], from: 'earliest' }))
    }
    for (const each of subscribers) t.strictSame(await each.numbers(total), range(total), each.transport.name)
  },

  'a subscriber receives only its channels, whatever characters their names have': async (t, backend) => {
    const node = await startAlone(t, backend, options)
    const channels = ['b', 'ä/🔔 ?&=+%']
    for (const channel of ['a', ...channels]) await send(node, channel, channel)
    const expected = channels.map((channel) => ({ channel, n: channel }))
    for (const each of subscribeAll(t, { node, channels, from: 'earliest' }))
      t.has(await each.first('message', 2), expected, each.transport.name)
  },

  'a gap is reported before the messages that follow it': async (t, backend) => {
    const node = await startAlone(t, backend, { ...options, retentionCount: 3 })
    const from = await send(node, 'a', 0)
    for (let n = 1; n < 6; n++) await send(node, 'a', n)
    await backend.trim(node, 3)
    for (const each of subscribeAll(t, { node, channels: ['a'], from })) {
      const { name, bare } = each.transport
      t.strictSame(await each.numbers(3), [3, 4, 5], name)
      const details = bare ? {} : { reason: 'evicted', oldest: each.received('message')[0]?.id }
      t.has(await each.firstEvent(), { type: 'gap', ...details }, name)
    }
  },

  'a cursor of an unknown cluster causes a gap, and skips no message': async (t, backend) => {
    // The node delays the gap by its suspect timeout, because the cursor might name a member that has just joined.
    const core = { suspectTimeoutMs: 200, proposeMs: 100, heartbeatMs: 100 }
    const [foreign, node] = await Promise.all([
      startAlone(t, backend, { name: 'foreign' }),
      startAlone(t, backend, { limits: { http: wideWindow, core } }),
    ])
    const subscribers = subscribeAll(t, { node, channels: ['a'], from: await send(foreign, 'a', 'elsewhere') })
    let count = 0
    await until('each subscriber has a gap', async () => {
      await send(node, 'a', count++)
      return subscribers.every((each) => each.received('gap').length > 0)
    })
    for (const each of subscribers) {
      const { name, bare } = each.transport
      if (!bare) t.has(each.received('gap')[0], { reason: 'unknown_cursor' }, name)
      t.strictSame(await each.numbers(count), range(count), name)
    }
  },

  'a stopping node ends its subscriptions, and another node resumes them': async (t, backend) => {
    const [one, two] = (await backend.startNodes(t, 3, options)) as Pair
    const subscribers = subscribeAll(t, { node: one, channels: ['a'], from: 'earliest' })
    const from = await send(one, 'a', 0)
    for (const each of subscribers) await each.numbers(1)
    await one.close()
    for (const each of subscribers) await each.first('end')
    await send(two, 'a', 1)
    for (const each of subscribeAll(t, { node: two, channels: ['a'], from }))
      t.strictSame(await each.numbers(1), [1], each.transport.name)
    for (const each of subscribers) t.equal(each.received('message').length, 1, each.transport.name)
  },

  'too many channels and too many subscribers are refused': async (t, backend) => {
    const limits = { http: { maxChannelsPerRequest: 2 }, core: { maxSubscribers: 1 } }
    for (const transport of transports) {
      const node = await startAlone(t, backend, { limits })
      const subscribe = (...channels: string[]) => new Subscriber(t, transport, { node, channels, from: 'earliest' })
      t.has(await subscribe('a', 'b', 'c').firstEvent(), { type: 'refused', code: 'bad_request' }, transport.name)
      const first = subscribe('a')
      await until('the first subscriber waits', () => node.status().gauges['subscribers'] === 1)
      // The first subscriber may have been counted while its tenant was loading, and then lose its next poll.
      const refusal = await Promise.race([first, subscribe('a')].map((each) => each.firstEvent()))
      t.has(refusal, { type: 'refused', code: 'overloaded' }, transport.name)
    }
  },

  'invalid channels and cursors are refused': async (t, backend) => {
    const node = await startAlone(t, backend)
    const expectRefusal = async (code: string, channels: readonly string[], from: string, chosen = transports) => {
      for (const each of subscribeAll(t, { node, channels, from }, chosen))
        t.has(await each.firstEvent(), { type: 'refused', code }, `${each.transport.name}: ${code}`)
    }
    for (const channel of ['', 'x'.repeat(257), 'a\u0000']) await expectRefusal('bad_channel', [channel], 'earliest')
    await expectRefusal('bad_request', [], 'earliest')
    const id = await send(node, 'a', 1)
    for (const from of [id.slice(0, -1), `${id}x`, 'x'.repeat(1600), '1.5'])
      await expectRefusal('bad_cursor', ['a'], from, withCursors)
  },

  'a subscription from now reports a position that another node accepts': async (t, backend) => {
    const [one, two] = (await backend.startNodes(t, 2, options)) as Pair
    await send(one, 'a', 'before')
    const subscribers = subscribeAll(t, { node: one, channels: ['a'], from: 'now' }, withCursors)
    for (const each of subscribers) await each.first('at')
    await send(one, 'a', 'after')
    for (const each of subscribers) {
      const from = each.received('at')[0]?.cursor ?? ''
      const resumed = new Subscriber(t, each.transport, { node: two, channels: ['a'], from })
      for (const subscriber of [each, resumed])
        t.strictSame(await subscriber.numbers(1), ['after'], each.transport.name)
    }
  },

  'a message id from one transport resumes on every other, also at another node': async (t, backend) => {
    const nodes = await backend.startNodes(t, 3, options)
    const [total, channels] = [120, ['a', 'b']]
    let published = 0
    const publishing = nodes.map(async (node, index) => {
      while (published < total) await send(node, index % 2 ? 'a' : 'b', published++)
    })
    const readByHopping = async (start: number): Promise<string[]> => {
      const ids: string[] = []
      for (let hop = start; ids.length < total; hop++) {
        const node = nodes[hop % nodes.length] as NodeRuntime
        const transport = transports[(hop * 7) % transports.length] as Transport
        const subscriber = new Subscriber(t, transport, { node, channels, from: ids.at(-1) ?? 'earliest' })
        const some = await subscriber.first('message', Math.min(1 + ((hop * 5) % 17), total - ids.length))
        ids.push(...some.map(({ id }) => id))
        subscriber.close()
      }
      return ids
    }
    const [all] = await Promise.all([Promise.all(range(5).map(readByHopping)), ...publishing])
    const { messages } = await poll(nodes[0] as NodeRuntime, { channels, cursor: 'earliest', limit: 1000 })
    const order = messages.map(({ message }) => message['message_id'])
    for (const ids of all) t.strictSame(ids, order)
  },
}

export const checkTransports = async (t: Test, backend: Backend): Promise<void> => {
  for (const [title, check] of Object.entries(checks)) await t.test(title, (t) => check(t, backend))
}
