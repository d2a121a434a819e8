// A failure of one subscription or publish must not affect the others of its client, or a token that is still valid.
import { setImmediate as nextTurn } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { signToken } from '../../../../src/index.js'
import {
  type Client,
  type ConnectOptions,
  connect,
  type Room,
  type SubscriptionStatus,
} from '../../../../src/sdk/client/index.js'
import { Inbox } from '../../../support/push-clients.js'
import { startNode } from '../../../support/test-nodes.js'

const jwtSecret = 'k'.repeat(32)

const open = (t: Test, options: ConnectOptions): Client => {
  const bus = connect({ onError: () => {}, backoff: { firstMs: 10, maxMs: 50 }, ...options })
  t.teardown(() => bus.close())
  return bus
}

/** Subscribes to `news`. The result checks that this subscription still works, and was never told to wait. */
const addBystander = async (t: Test, bus: Client): Promise<() => Promise<void>> => {
  const [news, statuses] = [new Inbox<unknown>(), [] as SubscriptionStatus['type'][]]
  await bus.subscribe('news', ({ id }) => news.put(id), { onStatus: ({ type }) => statuses.push(type) }).ready
  return async () => {
    const { id } = await bus.publish('news', {})
    t.equal(await news.find((each) => each === id), id)
    t.strictSame(new Set(statuses), new Set(['connected']))
  }
}

for (const transport of ['ws', 'sse', 'poll'] as const) {
  test(`a forbidden channel waits for an issuer that is down, and stops nothing else: ${transport}`, async (t) => {
    const { url } = await startNode(t, { auth: 'jwt', jwtSecret })
    let isIssuerDown = false
    const token = () => {
      if (isIssuerDown) throw new Error('the issuer is down')
      return signToken({ sub: 'ann', subscribe: 'news', publish: 'news' }, jwtSecret)
    }
    const bus = open(t, { servers: [url], transport, token })
    const checkBystander = await addBystander(t, bus)

    isIssuerDown = true
    const statuses = new Inbox<SubscriptionStatus['type']>()
    const secret = bus.subscribe('secret', () => {}, { onStatus: ({ type }) => statuses.put(type) })
    const attempts: Promise<unknown>[] = [secret.ready, bus.publish('secret', {})]
    const refusals = attempts.map((each) => t.rejects(each, { code: 'forbidden' }))
    await statuses.find((type) => type === 'waiting')
    await checkBystander()

    isIssuerDown = false
    await Promise.all(refusals)
    await checkBystander()
  })

  test(`a token that was requested before a permission was granted does not refuse it: ${transport}`, async (t) => {
    const { url } = await startNode(t, { auth: 'jwt', jwtSecret })
    const granted = ['news']
    const calls = new Inbox<() => void>()
    const token = async () => {
      const signed = await signToken({ sub: 'ann', subscribe: [...granted], publish: [...granted] }, jwtSecret)
      if (calls.items.length === 1) await new Promise<void>((resolve) => calls.put(resolve))
      else calls.put(() => {})
      return signed
    }
    const bus = open(t, { servers: [url], transport, token })
    const checkBystander = await addBystander(t, bus)
    const refused = t.rejects(bus.subscribe('secret').ready, { code: 'forbidden' })
    const returnOldToken = await calls.nth(1)
    granted.push('document')
    const [{ ready }, published] = [bus.subscribe('document'), bus.publish('document', {})]
    await checkBystander().then(returnOldToken, returnOldToken)
    await Promise.all([refused, ready, published])
  })

  test(`a subscription beyond the limit does not displace an older one: ${transport}`, async (t) => {
    const { url } = await startNode(t, { limits: { http: { maxSubscriptionsPerConnection: 2 } } })
    const bus = open(t, { servers: [url], transport })
    const checkBystander = await addBystander(t, bus)
    const first = bus.subscribe('a')
    // This one arrives while the request for the first is on its way.
    await nextTurn()
    await t.rejects(bus.subscribe('b').ready, /at most 2 subscriptions/)
    await first.ready
    await checkBystander()
  })

  test(`an invalid subscription ends alone: ${transport}`, async (t) => {
    const { url } = await startNode(t)
    const bus = open(t, { servers: [url], transport })
    const checkBystander = await addBystander(t, bus)
    const tooLarge = Array.from({ length: 50_000 }, (_, i) => `${i}`.padEnd(200, 'x'))
    const invalid = [
      [bus.subscribe('a', { from: 'last:0' }), /bad_cursor/],
      [bus.subscribe('a', { from: `last:${Number.NaN}` }), /bad_cursor/],
      [bus.subscribe(''), /bad_channel/],
      [bus.subscribe(tooLarge), /too_large/],
    ] as const
    const valid = ['b', 'c', 'd'].map((channel) => bus.subscribe(channel).ready)
    for (const [{ ready }, code] of invalid) await t.rejects(ready, { code })
    await Promise.all(valid)
    await checkBystander()
  })
}

test('a field of the wrong type refuses only its own subscription', async (t) => {
  const { url } = await startNode(t)
  const wrong = [{ from: 5 }, { channels: 'a' }, { patterns: [{ deep: [1] }] }, { member: 1 }, { info: [] }]
  const subscriptions = [...wrong, { channels: ['a'] }].map((fields, subscription) => ({ ...fields, subscription }))
  const body = JSON.stringify({ subscriptions, timeout: 0 })
  const response = await fetch(`${url}/main/bus/poll`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body,
  })
  t.equal(response.status, 200)
  const { frames } = (await response.json()) as { frames: { type: string; subscription: number }[] }
  const types = frames.toSorted((a, b) => a.subscription - b.subscription).map(({ type }) => type)
  t.strictSame(types, [...wrong.map(() => 'error'), 'heartbeat'])
})

test('an unknown option is an error that names the known ones', async (t) => {
  const servers = ['http://127.0.0.1:1']
  const bus = open(t, { servers })
  t.throws(() => connect({ servers, tokn: 'x' } as never), /connect has no option tokn: it has servers, token/)
  t.throws(() => connect({ servers, backoff: { first: 1 } } as never), /backoff has no option first/)
  t.throws(() => bus.subscribe('a', { cursor: 'x' } as never), /subscribe has no option cursor: it has from/)
  t.throws(() => bus.subscribe('a', 'earliest' as never), /options of subscribe must be an object/)
  t.throws(() => bus.subscribe({ channels: 'a', pattern: 'b*' } as never), /has no option pattern/)
  await t.rejects(bus.publish('a', {}, { ttl: 5 } as never), /publish has no option ttl: .*ttlMs/)
  await t.rejects(bus.history('a', { limit: 5 } as never), /history has no option limit/)
})

test('outside a page, a client with a path can be created, and fails when it is used', async (t) => {
  const bus = open(t, { servers: ['/push'] })
  t.throws(() => bus.subscribe('a'), /only in a browser can a server be a path/)
  await t.rejects(bus.publish('a', {}), /only in a browser can a server be a path/)
})

test('a message that is evicted before its time to live is over leaves a gap', async (t) => {
  const { url } = await startNode(t, { retentionCount: 1, channelRetention: ['state=newest'] })
  const bus = open(t, { servers: [url] })
  const { cursor: from } = await bus.history('a')
  for (const channel of ['a', 'state']) for (const n of [1, 2]) await bus.publish(channel, { n }, { ttlMs: 3_600_000 })
  t.match(await bus.history('a', { from }), { gap: { reason: 'evicted' }, messages: { length: 1 } })
  t.equal((await bus.history('state', { from })).gap, undefined, 'a replaced state is not a loss')
})

for (const transport of ['ws', 'sse'] as const)
  test(`a room shows the info of its member's newest token: ${transport}`, async (t) => {
    const { url } = await startNode(t, { auth: 'jwt', jwtSecret })
    let name = 'Ann'
    const token = () =>
      signToken({ sub: 'ann', info: { name }, subscribe: '*', publish: '*' }, jwtSecret, { expiresIn: 2 })
    const names = new Inbox<unknown>()
    const onChange = ({ members }: Room) => names.put(members[0]?.info?.['name'] ?? 'nobody')
    open(t, { servers: [url], transport, token }).presence('office', { member: 'ann', onChange })
    await names.find((each) => each === 'Ann')
    name = 'Dr. Ann'
    t.equal(await names.find((each) => each === name), name)
  })
