// What the state of a hook with several channels is after the user has lost one of them, at a real node.
import { connect } from 'carillon/client'
import { type Test, test } from 'tap'
import type { Bus } from '../../../../src/sdk/client/public.js'
import { Feeds } from '../../../../src/sdk/react/feeds.js'
import { LiveDataSource } from '../../../../src/sdk/react/live-data.js'
import { createLoadHistory, RecentLoads } from '../../../../src/sdk/react/loader.js'
import { Rooms } from '../../../../src/sdk/react/rooms.js'
import { Progress, SubscriptionSource } from '../../../../src/sdk/react/subscription-source.js'
import { createTokenRoute } from '../../../../src/sdk/token/index.js'
import { secret } from '../../../support/auth-server.js'
import { startNode } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

const apiKey = 'k'.repeat(32)
const names = { channels: ['a', 'b'], patterns: [] }

/** Starts a node and the tab of Ann, who may use the channels `a` and `b`, and the patterns in `patterns`. */
const start = async (t: Test) => {
  const node = await startNode(t, { auth: 'jwt', jwtSecret: secret, apiKey })
  const permitted = new Set(['a', 'b'])
  const patterns = new Set<string>()
  const user = () => ({ sub: 'ann', patterns: true, subscribe: [...patterns] })
  const route = createTokenRoute({ secret, user, authorize: () => permitted })
  const options = { ...unhurried, servers: [node.url] }
  const backend = connect({ ...options, token: apiKey })
  const bus = connect({
    ...options,
    token: async ({ channels }) => {
      const response = await route(new Request(node.url, { method: 'POST', body: JSON.stringify({ channels }) }))
      return (await response.json()) as { token: string }
    },
  })
  t.teardown(() => Promise.all([bus.close(), backend.close()]))
  const remove = async (channels: string): Promise<void> => {
    permitted.delete(channels)
    await backend.revoke('ann', { channels })
  }
  const hooksBus = bus as unknown as Bus
  const shared = {
    bus: hooksBus,
    feeds: new Feeds(hooksBus),
    rooms: new Rooms(hooksBus),
    recentLoads: new RecentLoads(),
    report: t.error,
  }
  return { bus, shared, backend, permitted, patterns, remove }
}

test('a retry keeps the other channels while one is still forbidden', async (t) => {
  const { shared, backend, permitted, remove } = await start(t)
  const source = new SubscriptionSource(shared, { names, options: {}, hasHandler: false }, new Progress())
  let state = source.initial
  t.teardown(
    source.open((next) => {
      state = next
    }),
  )
  const shows = (channels: string) =>
    until(`the hook shows ${channels}`, () => state.messages.map(({ channel }) => channel).join() === channels)
  await until('the hook has loaded', () => !state.isLoading)
  await backend.publish('a', {})
  await backend.publish('b', {})
  await shows('a,b')

  await remove('a')
  await shows('b')
  state.retry()
  await backend.publish('b', {})
  await shows('b,b')
  t.match(state.error, { code: 'forbidden', channels: ['a'] })

  permitted.add('a')
  state.retry()
  await backend.publish('a', {})
  await shows('b,b,a')
  t.equal(state.error, undefined)
})

test('a message that was also published to a remaining channel stays', async (t) => {
  const { shared, backend, remove } = await start(t)
  const source = new SubscriptionSource(shared, { names, options: {}, hasHandler: false }, new Progress())
  let state = source.initial
  t.teardown(
    source.open((next) => {
      state = next
    }),
  )
  await until('the hook has loaded', () => !state.isLoading)
  await backend.publish(['a', 'b'], {})
  await until('the hook shows the message', () => state.messages.length === 1)

  await remove('a')
  await until('the hook has lost a channel', () => state.error !== undefined)
  t.strictSame(
    state.messages.map(({ channel, channels }) => channels ?? channel),
    ['b'],
  )
})

test('a listed channel keeps its messages when the user loses a pattern that covers it', async (t) => {
  const { shared, backend, patterns, remove } = await start(t)
  patterns.add('a*')
  const args = { names: { ...names, patterns: ['a*'] }, options: {}, hasHandler: false }
  const source = new SubscriptionSource(shared, args, new Progress())
  let state = source.initial
  t.teardown(
    source.open((next) => {
      state = next
    }),
  )
  const listShown = () => state.messages.map(({ channel }) => channel)
  await until('the hook has loaded', () => !state.isLoading)
  for (const channel of ['a', 'a1', 'b']) await backend.publish(channel, {})
  await until('the hook shows the messages', () => state.messages.length === 3)

  patterns.clear()
  await remove('a1')
  const first = await until('the hook has lost the pattern', () => state.error)
  t.strictSame(listShown(), ['a', 'b'])

  await remove('a')
  await until('the hook has lost the channel', () => state.error !== first)
  t.strictSame(listShown(), ['b'], 'the lost pattern does not keep them')
})

test('a hook that has lost a pattern, and then its last channel, shows nothing', async (t) => {
  const { shared, backend, patterns, remove } = await start(t)
  patterns.add('a*')
  const args = { names: { channels: ['a'], patterns: ['a*'] }, options: {}, hasHandler: false }
  const source = new SubscriptionSource(shared, args, new Progress())
  let state = source.initial
  const states = [state]
  t.teardown(
    source.open((next) => {
      state = next
      // React renders only the last of the states that are set together.
      queueMicrotask(() => states.push(state))
    }),
  )
  await until('the hook has loaded', () => !state.isLoading)
  await backend.publish('a', {})
  await until('the hook shows the message', () => state.messages.length === 1)

  patterns.clear()
  await remove('a1')
  const first = await until('the hook has lost the pattern', () => state.error)
  await remove('a')
  const next = await until('the hook has lost the channel', () => states.find(({ error }) => error && error !== first))
  t.match(next.error, { code: 'forbidden', channels: ['a'] })
  t.strictSame(next.messages, [], 'already in the rendering that reports it')
})

test('adding a forbidden pattern keeps the messages of a listed channel that it covers', async (t) => {
  const { shared, backend } = await start(t)
  const progress = new Progress()
  const createSource = (patterns: string[]) =>
    new SubscriptionSource(shared, { names: { channels: ['a'], patterns }, options: {}, hasHandler: false }, progress)
  const first = createSource([])
  let state = first.initial
  const render = (next: typeof state): void => {
    state = next
  }
  const closeFirst = first.open(render)
  await until('the hook has loaded', () => !state.isLoading)
  await backend.publish('a', {})
  await until('the hook shows the message', () => state.messages.length === 1)
  closeFirst()

  t.teardown(createSource(['a*']).open(render))
  await until('the hook shows an error', () => state.error)
  t.match(state.error, { code: 'forbidden', channels: ['a*'] })
  t.equal(state.messages.length, 1)
})

test('adding a forbidden channel costs the others no message', async (t) => {
  const { shared, backend } = await start(t)
  const progress = new Progress()
  const createSource = (channels: string[]) =>
    new SubscriptionSource(shared, { names: { channels, patterns: [] }, options: {}, hasHandler: false }, progress)
  const first = createSource(['a'])
  let state = first.initial
  const render = (next: typeof state): void => {
    state = next
  }
  const closeFirst = first.open(render)
  await until('the hook has loaded', () => !state.isLoading)
  closeFirst()
  await backend.publish('a', {})

  t.teardown(createSource(['a', 'secret']).open(render))
  await until('the hook shows the message and an error', () => state.messages.length === 1 && Boolean(state.error))
  t.match(state.error, { code: 'forbidden', channels: ['secret'] })
  await backend.publish('a', {})
  await until('the hook continues', () => state.messages.length === 2)
})

test('a response that was requested before a removal does not bring the data back', async (t) => {
  const { bus, shared, remove } = await start(t)
  const responders: ((response: Response) => void)[] = []
  const source = new LiveDataSource(shared, { names, url: '/data' }, createLoadHistory())
  source.callbacks = { fetch: () => new Promise((resolve) => responders.push(resolve)) }
  let state = source.initial
  t.teardown(
    source.open((next) => {
      state = next
    }),
  )
  await until('the hook is connected', () => bus.status.type === 'connected')

  await remove('a')
  await until('the hook has lost a channel', () => state.error !== undefined)
  responders[0]?.(Response.json('private'))
  await until('the hook loads again', () => responders.length === 2)
  t.equal(state.data, undefined)
  responders[1]?.(Response.json('rest'))
  await until('the hook shows the rest', () => state.data === 'rest')
})
