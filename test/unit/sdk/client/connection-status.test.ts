import { getEventListeners } from 'node:events'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { test } from 'tap'
import { StatusTracker } from '../../../../src/sdk/client/connection-status.js'
import { message, openOffline, refusal } from './offline.js'

const connected = { type: 'connected', server: 'http://a', transport: 'ws' } as const
const waiting = { type: 'waiting', server: 'http://a', reason: 'down', ms: 5 } as const

test('the connection is up while any subscription is, and each change is reported once', (t) => {
  const types: string[] = []
  const tracker = new StatusTracker(({ type }) => types.push(type))
  const [first, second] = [tracker.add(), tracker.add()]
  first({ ...connected })
  second({ ...connected })
  second({ ...waiting })
  t.strictSame(types, ['connecting', 'connected'])
  first({ ...waiting })
  second({ ...waiting })
  first({ type: 'ended' })
  t.strictSame(tracker.current, waiting)
  second({ type: 'ended' })
  t.strictSame(types, ['connecting', 'connected', 'waiting', 'idle'])
  t.end()
})

test('a client reports its status until it is closed, also across a change of channel', async (t) => {
  const { bus, send } = openOffline(t)
  const types: string[] = []
  bus.onStatus(({ type }) => types.push(type))
  t.strictSame(bus.status, { type: 'idle' })

  const first = bus.subscribe('a', () => {})
  t.strictSame([bus.status, types], [{ type: 'connecting' }, []], 'listeners do not run inside subscribe')
  await send(message('c1'))
  const { status } = bus
  t.strictSame(status, connected)

  void first.close()
  bus.subscribe('b', () => {})
  await send(message('c2'))
  t.equal(bus.status, status)
  await bus.close()
  t.strictSame(types, ['connecting', 'connected', 'closed'])
})

test('an idle client says why its last subscription has failed', async (t) => {
  const { bus, send } = openOffline(t)
  bus.subscribe('a', () => {})
  await send(refusal)
  t.match(bus.status, { type: 'idle', error: { code: 'bad_channel' } })
})

test('a removed listener is not called any more, and a failing one is reported', async (t) => {
  const { bus, errors } = openOffline(t)
  const remove = bus.onStatus(() => t.fail('the removed listener was called'))
  bus.onStatus(() => Promise.reject(new Error('planted')))
  bus.subscribe('a', () => {})
  remove()
  await nextTurn()
  t.match(errors, [{ code: 'handler_failed', message: /planted/ }])
  t.throws(() => bus.onStatus('listener' as never), TypeError)
})

test('a client leaves no listener on the page until it is used', (t) => {
  const page = new EventTarget()
  Object.assign(globalThis, { addEventListener: page.addEventListener.bind(page) })
  t.teardown(() => void Reflect.deleteProperty(globalThis, 'addEventListener'))
  const { bus } = openOffline(t)
  t.equal(getEventListeners(page, 'online').length, 0)
  for (const channel of ['a', 'b']) bus.subscribe(channel, () => {})
  t.equal(getEventListeners(page, 'online').length, 1)
  t.end()
})
