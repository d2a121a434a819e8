// What a hook with `latestBy` shows, at a real node.
import { type Test, test } from 'tap'
import type { Bus } from '../../../../src/sdk/client/public.js'
import { Feeds } from '../../../../src/sdk/react/feeds.js'
import { RecentLoads } from '../../../../src/sdk/react/loader.js'
import type { Names } from '../../../../src/sdk/react/names.js'
import { Rooms } from '../../../../src/sdk/react/rooms.js'
import type { UseSubscriptionOptions } from '../../../../src/sdk/react/subscription.js'
import { Progress, SubscriptionSource } from '../../../../src/sdk/react/subscription-source.js'
import { clientAt, jwtSecret } from '../../../support/kinds-of-nodes.js'
import { startNode } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const start = async (t: Test) => {
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret })
  const connectAs = (sub: string): Bus =>
    clientAt(t, { name: '', url, transport: 'ws' }, { sub, sender: true, patterns: true, publish: '*', subscribe: '*' })
  const bus = connectAs('viewer')
  const shared = { bus, feeds: new Feeds(bus), rooms: new Rooms(bus), recentLoads: new RecentLoads(), report: t.error }
  const progress = new Progress()

  /** Renders one hook with these arguments, and returns its messages once it has loaded. The hook then pauses. */
  const load = async (names: Names, options: UseSubscriptionOptions) => {
    const source = new SubscriptionSource(shared, { names, options, hasHandler: false }, progress)
    let state = source.initial
    const close = source.open((next) => {
      state = next
    })
    await until('the hook has loaded', () => !state.isLoading)
    close()
    return state.messages
  }
  return { connectAs, load }
}

test('a dashboard lists the values of 1,200 channels', async (t) => {
  const { connectAs, load } = await start(t)
  const backend = connectAs('backend')
  await Promise.all(Array.from({ length: 1200 }, (_, index) => backend.publish(`metric:${index}`, {})))
  const messages = await load({ channels: [], patterns: ['metric:*'] }, { from: 'last', latestBy: 'channel' })
  t.equal(messages.length, 1200)
})

test("the replay of an added channel replaces a sender's message only with a newer one", async (t) => {
  const { connectAs, load } = await start(t)
  const options = { from: 'last:50', latestBy: 'sender' } as const
  /** Publishes an old and then a new message of a sender. */
  const publishPair = async (sender: string, oldTo: string, newTo: string | readonly string[]): Promise<void> => {
    const bus = connectAs(sender)
    await bus.publish(oldTo, { text: 'old' })
    await bus.publish(newTo, { text: 'new' })
  }

  await publishPair('newer in the hook', 'room:2', 'room:1')
  await publishPair('newer in the replay', 'room:1', 'room:2')
  await publishPair('in both', 'room:2', ['room:1', 'room:2'])
  await publishPair('only in the replay', 'room:2', 'room:2')
  await load({ channels: ['room:1'], patterns: [] }, options)
  await publishPair('newer while paused', 'room:2', 'room:1')
  await publishPair('older while paused', 'room:1', 'room:2')

  const messages = await load({ channels: ['room:1', 'room:2'], patterns: [] }, options)
  t.strictSame(
    messages.map(({ message }) => message['text']),
    Array(6).fill('new'),
  )
  t.strictSame(messages.find(({ sender }) => sender === 'in both')?.channels, ['room:1', 'room:2'])
})

test('a hook from `last` lists the remembered ephemeral messages, and once only after a pause', async (t) => {
  const { connectAs, load } = await start(t)
  const vehicle = connectAs('vehicle')
  const publish = (channel: string) => vehicle.publish(channel, {}, { ephemeral: true, ttlMs: 600_000 })
  const listChannels = async (): Promise<string[]> =>
    (await load({ channels: [], patterns: ['pos:*'] }, { from: 'last' })).map(({ channel }) => channel)

  await publish('pos:1')
  t.strictSame(await listChannels(), ['pos:1'])
  await publish('pos:2')
  t.strictSame(
    await until('the second has come', async () => {
      const channels = await listChannels()
      return channels.includes('pos:2') ? channels : undefined
    }),
    ['pos:1', 'pos:2'],
  )
})
