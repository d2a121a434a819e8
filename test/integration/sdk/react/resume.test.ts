// Hooks that leave their subscription and resume, at a real node.
import { connect } from 'carillon/client'
import { type Test, test } from 'tap'
import type { Bus } from '../../../../src/sdk/client/public.js'
import { Feeds } from '../../../../src/sdk/react/feeds.js'
import { RecentLoads } from '../../../../src/sdk/react/loader.js'
import { parseTarget } from '../../../../src/sdk/react/names.js'
import { Rooms } from '../../../../src/sdk/react/rooms.js'
import type { UseSubscriptionOptions } from '../../../../src/sdk/react/subscription.js'
import { Progress, SubscriptionSource } from '../../../../src/sdk/react/subscription-source.js'
import { startNode } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

const start = async (t: Test) => {
  const node = await startNode(t)
  const bus = connect({ ...unhurried, servers: [node.url] }) as unknown as Bus
  t.teardown(() => bus.close())
  const shared = { bus, feeds: new Feeds(bus), rooms: new Rooms(bus), recentLoads: new RecentLoads(), report: t.error }

  /** Returns a hook. Each `show` is a rendering with other arguments, and resolves when the hook has loaded. */
  const createHook = () => {
    const progress = new Progress()
    const hook = {
      texts: '',
      hide: (): void => {},
      show: async (target: string[] | { patterns: string }, options: UseSubscriptionOptions = {}): Promise<void> => {
        const args = { names: parseTarget(target), options, hasHandler: false }
        let isLoading = true
        hook.hide()
        hook.hide = new SubscriptionSource(shared, args, progress).open((state) => {
          isLoading = state.isLoading
          hook.texts = state.messages.map(({ message }) => message['text']).join()
        })
        await until('the hook has loaded', () => !isLoading)
      },
    }
    t.teardown(() => hook.hide())
    return hook
  }
  return { bus, createHook }
}

test('a hook that has joined a resumed subscription on a quiet channel has a position too', async (t) => {
  const { bus, createHook } = await start(t)
  const [first, second] = [createHook(), createHook()]
  await first.show(['a'])
  await first.show(['a'], { limit: 10 })
  await second.show(['a'])

  second.hide()
  await bus.publish('a', { text: 'missed' })
  await until('the first hook has the message', () => first.texts === 'missed')
  await second.show(['a', 'b'])
  t.equal(second.texts, 'missed')
})

test('a hook that has started at a cursor resumes there without `from`', async (t) => {
  const { bus, createHook } = await start(t)
  const hook = createHook()
  const { cursor } = await bus.history('a')
  await hook.show(['a'], { from: cursor })
  hook.hide()
  await bus.publish('a', { text: 'missed' })
  await hook.show(['a'])
  t.equal(hook.texts, 'missed')
})

test('a message to two channels stays while either of them is in the target', async (t) => {
  const { bus, createHook } = await start(t)
  await bus.publish(['a', 'b'], { text: 'both' })
  await bus.publish('a', { text: 'one' })
  for (const [last, expected] of [
    ['a', 'both,one'],
    ['b', 'both'],
  ] as const) {
    const hook = createHook()
    await hook.show(['a'], { from: 'last:50' })
    await hook.show(['a', 'b'], { from: 'last:50' })
    t.equal(hook.texts, 'both,one', 'the replay of the added channel does not repeat it')
    await hook.show([last], { from: 'last:50' })
    t.equal(hook.texts, expected)
  }
})

test('a message to two channels is the latest value of each', async (t) => {
  const { bus, createHook } = await start(t)
  const options = { from: 'last', latestBy: 'channel' } as const
  const [early, late] = [createHook(), createHook()]
  await early.show(['a', 'b'], options)
  await bus.publish('a', { text: 'a1' })
  await bus.publish('b', { text: 'b1' })
  await bus.publish(['a', 'b'], { text: 'both' })
  await bus.publish('a', { text: 'a2' })
  await until('the hook has the last message', () => early.texts.includes('a2'))
  await late.show(['a', 'b'], options)
  t.strictSame([early.texts, late.texts], ['a2,both', 'a2,both'])
})

test("an added pattern replays a message for its other channels, also if one of the message's channels stays", async (t) => {
  const { bus, createHook } = await start(t)
  await bus.publish('x:b', { text: 'old' })
  await bus.publish(['x:a', 'x:b'], { text: 'both' })
  for (const from of ['last', 'last:50']) {
    const hook = createHook()
    await hook.show(['x:a'], { from, latestBy: 'channel' })
    await hook.show({ patterns: 'x:*' }, { from, latestBy: 'channel' })
    t.equal(hook.texts, 'both,both', from)
  }
})

test('a change of the target keeps the order of the latest values', async (t) => {
  const { bus, createHook } = await start(t)
  const hook = createHook()
  await hook.show(['a', 'b'], { latestBy: 'channel' })
  for (const text of ['a1', 'b1', 'a2']) await bus.publish(text.charAt(0), { text })
  await until('the hook has all values', () => hook.texts === 'a2,b1')
  await hook.show(['a', 'b', 'c'], { latestBy: 'channel' })
  t.equal(hook.texts, 'a2,b1')
})
