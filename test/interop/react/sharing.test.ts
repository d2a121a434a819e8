// Hooks that share a subscription, change their channels, or wait for the user, in Chromium.

import tap, { type Test } from 'tap'
import { maxQueuedEvents } from '../../../src/sdk/react/handler-queue.js'
import { loadLimits } from '../../../src/sdk/react/loader.js'
import { compare } from '../../support/compare.js'
import type { TestOptions } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { launch } from '../browser/view.js'
import { bundleScript } from './site.js'
import { openWidgets, type Widget, type WidgetRecord } from './widgets.js'

const browser = await launch(tap)
const script = await bundleScript(19, 'widgets.jsx')

/** Opens the page, and counts the subscriptions on its WebSocket. */
const open = async (t: Test, options: TestOptions = {}) => {
  const site = await openWidgets(t, { browser, script }, { ...options, expiresIn: 3600, nodeCount: 1 })
  const socket = { opened: 0, subscriptions: 0 }
  site.page.on('websocket', (each) => {
    socket.opened++
    socket.subscriptions = 0
    each.on('framesent', ({ payload }) => {
      const { type } = JSON.parse(`${payload}`)
      if (type === 'subscribe') socket.subscriptions++
      if (type === 'unsubscribe') socket.subscriptions--
    })
  })
  const untilSubscriptions = (count: number) => until(`${count} subscriptions`, () => socket.subscriptions === count)
  return { ...site, socket, untilSubscriptions }
}

const countTo = (last: number, first = 1): number[] => Array.from({ length: last - first + 1 }, (_, i) => first + i)
const isLoaded = ({ isLoading }: WidgetRecord): boolean => !isLoading
const has =
  (channel: string, numbers: readonly number[]) =>
  ({ stays }: WidgetRecord): boolean =>
    `${stays[channel]?.events}` === `${numbers}`

tap.test('1,200 components on a channel, and 1,200 in a room, need one subscription each', async (t) => {
  const { show, post, untilAll, untilSubscriptions, listProblems } = await open(t)
  const readers = countTo(1200).map((i): Widget => ({ id: `a${i}`, kind: i % 2 ? 'list' : 'handler', target: ['a'] }))
  const members = countTo(1200).map((i): Widget => ({ id: `room${i}`, kind: 'room', target: ['lobby'] }))
  await show({ widgets: [...readers, ...members], isStrict: false })
  await untilAll(readers, isLoaded)
  await post('a')
  await untilAll(readers, has('a', [1]))
  await untilAll(members, ({ data }) => data === 'ann')
  await untilSubscriptions(2)

  for (const reader of readers) reader.target = ['a', 'b']
  await Promise.all([post('a'), show({ widgets: readers }), post('a')])
  await untilAll(readers, has('a', [1, 2, 3]))
  await untilSubscriptions(1)
  t.strictSame(await listProblems(), [])
})

tap.test('a late component gets its own replay, and then shares the subscription', async (t) => {
  const { show, post, untilAll, untilSubscriptions } = await open(t, { channelRetention: ['metric=newest:1h'] })
  for (const channel of ['chat', 'chat', 'chat', 'metric', 'metric']) await post(channel)
  const widgets: Widget[] = []
  for (const i of countTo(3)) {
    const chat: Widget = { id: `chat${i}`, kind: 'list', target: ['chat'], options: { from: `last:${i}` } }
    const metric: Widget = { id: `metric${i}`, kind: 'handler', target: ['metric'], options: { from: 'last' } }
    widgets.push(chat, metric)
    await post('other')
    await show({ widgets })
    await untilAll([chat], has('chat', countTo(3, 4 - i)))
    await untilAll([metric], has('metric', [2]))
    await untilSubscriptions(2)
  }
  t.pass()
})

tap.test('an added channel starts at `from`, on the same connection, and the others continue', async (t) => {
  const { show, post, untilAll, socket, listProblems } = await open(t)
  const widgets = ['now', 'last:2'].flatMap((from) =>
    (['list', 'handler'] as const).map((kind): Widget => ({ id: kind + from, kind, target: ['a'], options: { from } })),
  )
  await show({ widgets })
  await untilAll(widgets, isLoaded)
  for (const channel of ['a', 'b', 'b', 'b']) await post(channel)
  await untilAll(widgets, has('a', [1]))

  for (const widget of widgets) widget.target = ['a', 'b']
  await show({ widgets })
  await untilAll(widgets, (record) => 'b' in record.stays && isLoaded(record))
  await Promise.all([post('a'), post('b')])
  await untilAll(widgets, has('a', [1, 2]))
  await untilAll(widgets.slice(0, 2), has('b', [4]))
  await untilAll(widgets.slice(2), has('b', [2, 3, 4]))
  t.strictSame([socket.opened, await listProblems()], [1, []])
})

tap.test('a slow or failing handler delays no other hook, and a slow one holds a limited queue', async (t) => {
  const { page, show, post, untilAll, untilSubscriptions, listProblems } = await open(t)
  await page.evaluate('void (gate = new Promise((resolve) => { openGate = resolve }))')
  const slow: Widget = { id: 'slow', kind: 'handler', target: ['a'], wait: 'gate' }
  const fast: Widget = { id: 'fast', kind: 'handler', target: ['a'] }
  const other: Widget = { id: 'other', kind: 'list', target: ['b'] }
  await show({ widgets: [slow, fast, other] })
  await untilAll([slow, fast], isLoaded)
  const numbers = countTo(2 * maxQueuedEvents)
  await Promise.all(numbers.map((number) => post('a', { isPoison: number === 2 })))
  await untilAll([fast], has('a', numbers))
  await untilAll([slow], has('a', [1]))

  await show({ widgets: [slow, other] })
  await untilSubscriptions(1)
  await post('a')
  await page.evaluate('openGate()')
  await untilAll([slow], has('a', countTo(numbers.length + 1)))
  t.strictSame(await listProblems(), ['the handler failed: poison', 'the handler failed: poison'])
})

tap.test('useLiveData misses no change between its first load and its subscription', async (t) => {
  const { page, show, post, api, untilAll } = await open(t)
  const tokenRequest = new Promise<() => Promise<void>>((hold) => {
    void page.route('**/api/token', (route) => hold(() => route.continue()), { times: 1 })
  })
  const widgets: Widget[] = [{ id: 'first', kind: 'live', target: ['a'], options: { jitterMs: 0 } }]
  await show({ widgets })
  await untilAll(widgets, ({ data }) => data === 'first')
  t.equal(api.loads, 1, 'StrictMode causes no second request')
  api.data = 'second'
  await post('a')
  await (await tokenRequest)()
  await untilAll(widgets, ({ data }) => data === 'second')
})

tap.test('useLiveData keeps its least interval while its component keeps remounting', async (t) => {
  const { show, api, untilAll } = await open(t)
  const live = (id: string): Widget[] => [{ id, kind: 'live', target: ['a'] }]
  const startMs = performance.now()
  for (let i = 0; i < 30; i++) await show({ widgets: live(`mount${i}`) })
  await untilAll(live('mount29'), ({ data }) => data === 'first')
  // The last mount may load once more, when its subscription is established.
  const intervals = Math.ceil((performance.now() - startMs) / loadLimits.restartMs)
  compare(t, api.loads, '<=', intervals + 1)
})

tap.test('the provider waits for the user, and remounts its children only for another user', async (t) => {
  const { page, show, post, api, socket, untilAll } = await open(t)
  const list: Widget = { id: 'list', kind: 'list', target: ['a'] }
  const room: Widget = { id: 'room', kind: 'room', target: ['lobby'] }
  const widgets: Widget[] = [list, room, { id: 'live', kind: 'live', target: ['a'] }]
  await show({ widgets, user: null, isUserLoading: true })
  await page.fill('input', 'typed')
  await untilAll(widgets, ({ isLoading }) => isLoading)
  t.strictSame([api.tokens, api.loads, socket.opened], [0, 0, 0])

  await show({ isUserLoading: false, tenant: 'main' })
  await untilAll(widgets, isLoaded)
  await untilAll([room], ({ data }) => data === 'ann')
  await show({ user: null, tenant: 'other', isUserLoading: true })
  await post('a')
  await untilAll([list], has('a', [1]))
  t.equal(await page.inputValue('input'), 'typed')

  await show({ user: null, tenant: 'main', isUserLoading: false })
  await until('the children are mounted anew', async () => (await page.inputValue('input')) === '')
})
