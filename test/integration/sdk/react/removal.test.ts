// What the state of a hook with several channels is after the user has lost one of them, at a real node.
import { connect } from 'carillon/client'
import { type Test, test } from 'tap'
import type { Bus } from '../../../../src/sdk/client/public.js'
import { LiveDataSource } from '../../../../src/sdk/react/live-data.js'
import { SubscriptionSource } from '../../../../src/sdk/react/subscription.js'
import { createTokenRoute } from '../../../../src/sdk/token/index.js'
import { secret } from '../../../support/auth-server.js'
import { startNode } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

const apiKey = 'k'.repeat(32)

/** Starts a node and the tab of Ann, who may use the channels `a` and `b`. */
const start = async (t: Test) => {
  const node = await startNode(t, { auth: 'jwt', jwtSecret: secret, apiKey })
  const permitted = new Set(['a', 'b'])
  const route = createTokenRoute({ secret, user: () => 'ann', authorize: () => permitted })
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
  return { bus: bus as unknown as Bus, backend, permitted, remove }
}

test('a retry keeps the other channels while one is still forbidden', async (t) => {
  const { bus, backend, permitted, remove } = await start(t)
  const source = new SubscriptionSource(bus, ['a', 'b'], {}, false)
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

test('a response that was requested before a removal does not bring the data back', async (t) => {
  const { bus, remove } = await start(t)
  const responders: ((response: Response) => void)[] = []
  const source = new LiveDataSource(bus, ['a', 'b'], '/data')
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
