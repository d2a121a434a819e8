// What an application sees of a client and its subscriptions: handlers, loops, stores, signals and closing.
import { AsyncLocalStorage } from 'node:async_hooks'
import { getEventListeners } from 'node:events'
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import { promiseHooks } from 'node:v8'
import { test } from 'tap'
import { createDeferred } from '../../../../src/sdk/client/deferred.js'
import type { Subscription } from '../../../../src/sdk/client/index.js'
import { compare } from '../../../support/compare.js'
import { message, openOffline, refusal, stateOf } from './offline.js'

const caughtUp = { type: 'caught_up', cursor: 'c1' }
const countTimers = (): number => process.getActiveResourcesInfo().filter((name) => name === 'Timeout').length

test('close waits for the running handler, also without a time limit, and the handler may still publish', async (t) => {
  const { bus, send, published } = openOffline(t)
  const work = createDeferred()
  const subscription = bus.subscribe('a', () => work.promise.then(() => bus.publish('b', {})))
  await send(message('c1'), message('c2'))
  const closed = bus.close()
  await sleep(5)
  t.equal(await stateOf(closed), 'pending')
  work.settle()
  await closed
  t.equal(subscription.cursor, 'c1')
  t.equal(published.length, 1)
})

test('a handler may await the close of its own subscription', async (t) => {
  const { bus, send } = openOffline(t)
  const subscription: Subscription = bus.subscribe('a', () => subscription.close())
  await send(message('c1'))
  t.equal(await stateOf(subscription.done), 'resolved')
})

test('close gives up on a handler that hangs', async (t) => {
  const { bus, send } = openOffline(t, { attemptTimeoutMs: 50, transport: 'ws' })
  bus.subscribe('a', () => createDeferred().promise)
  await send(message('c1'))
  await t.resolves(bus.close())
})

test('close waits for the body of a loop only if there is a cursor to save', async (t) => {
  for (const store of [undefined, { load: () => undefined, save: () => {} }]) {
    const { bus, send } = openOffline(t)
    const subscription = bus.subscribe('a', { store })
    const loop = subscription[Symbol.asyncIterator]()
    await Promise.all([loop.next(), send(message('c1'))])
    await t.rejects(subscription[Symbol.asyncIterator]().next(), /being read already/)
    t.equal(await stateOf(subscription.close()), store ? 'pending' : 'resolved')
    await loop.return()
    t.equal(subscription.cursor, 'now', 'a loop that is left has not processed its last event')
  }
})

test('onCaughtUp comes once, between old and new events, and not after close', async (t) => {
  for (const closes of [false, true]) {
    const { bus, send } = openOffline(t)
    const seen: unknown[] = []
    const options = { from: 'earliest', onCaughtUp: () => seen.push('caught up') }
    bus.subscribe('a', ({ id }) => seen.push(id) && closes && void bus.close(), options)
    await send(message('c1'), caughtUp, message('c2'))
    t.strictSame(seen, closes ? ['c1'] : ['c1', 'caught up', 'c2'])
  }
})

test('a subscription pauses at its backlog, which is at least 1, and resumes by itself', async (t) => {
  for (const backlog of [0, 1, 2]) {
    const { bus, send, sent } = openOffline(t)
    bus.subscribe('a', () => {}, { backlog })
    await send(message('c1'))
    t.strictSame(
      sent.map(({ from }) => from),
      backlog < 2 ? ['now', undefined, 'c1'] : ['now'],
    )
  }
})

test('a loop gets the events before a refusal, then the error, and one last status', async (t) => {
  const { bus, send, errors } = openOffline(t)
  const statuses: string[] = []
  const subscription = bus.subscribe('a', { onStatus: ({ type }) => statuses.push(type) })
  const loop = subscription[Symbol.asyncIterator]()
  await Promise.all([loop.next(), send(message('c1'), message('c2'), refusal)])
  t.equal((await loop.next()).value?.id, 'c2')
  await t.rejects(loop.next(), { code: 'bad_channel' })
  t.strictSame(statuses, ['connected', 'ended'])
  t.equal(errors.length, 1)
})

test('a refusal that no loop receives is logged', async (t) => {
  const logged = t.capture(console, 'error')
  const { bus, send } = openOffline(t, { onError: undefined })
  const { ready, done } = bus.subscribe('a')
  await send(refusal)
  t.equal(await stateOf(ready), 'rejected')
  t.equal(await stateOf(done), 'rejected')
  t.equal(logged().length, 1)
})

test('a store saves one cursor at a time, skips to the latest, and gets another chance at close', async (t) => {
  const { bus, send, sent, errors } = openOffline(t)
  const saved: string[] = []
  let saving = createDeferred()
  const save = (cursor: string): Promise<void> => {
    saved.push(cursor)
    saving = createDeferred()
    return saving.promise
  }
  const subscription = bus.subscribe('a', () => {}, { store: { load: () => 'c0', save } })
  await send({ type: 'subscribed', cursor: 'c0' })
  t.equal(sent[0].from, 'c0')
  await send({ type: 'heartbeat', cursor: 'c1' })
  await send(message('c2'), message('c3'))
  t.strictSame(saved, ['c1'])
  for (const error of [undefined, new Error('disk full')]) {
    saving.settle(error)
    await nextTurn()
    t.strictSame(saved, ['c1', 'c3'])
  }
  t.equal(errors[0]?.code, 'store_failed')
  t.equal(await stateOf(subscription.close()), 'pending')
  saving.settle()
  await subscription.done
  t.strictSame(saved, ['c1', 'c3', 'c3'])
})

test('a cursor is saved as soon as its event is processed', async (t) => {
  const { bus, send } = openOffline(t)
  const saved: string[] = []
  bus.subscribe('a', () => {}, { store: { load: () => null, save: (cursor) => saved.push(cursor) } })
  await send(message('c1'))
  t.strictSame(saved, ['c1'])
})

test('a subscription that is closed while its store loads does nothing more', async (t) => {
  for (const load of [() => 'c0', () => Promise.reject(new Error('disk full'))]) {
    const { bus, sent, errors } = openOffline(t)
    const statuses: unknown[] = []
    const store = { load: () => nextTurn().then<string>(load), save: t.fail }
    const subscription = bus.subscribe('a', { store, onStatus: (status) => statuses.push(status) })
    await subscription.close()
    await nextTurn()
    t.equal(await stateOf(subscription.ready), 'resolved')
    t.strictSame(statuses, [{ type: 'ended' }])
    t.strictSame(sent, [])
    t.strictSame(errors, [])
  }
})

test('a closed client leaves no connection, timer or listener behind, and stays closed', async (t) => {
  const { signal } = new AbortController()
  const timers = countTimers()
  const { bus, sockets, send } = openOffline(t, { signal, idleTimeoutMs: 600_000 })
  await bus.publish('a', {}, { signal })
  bus.subscribe('a', () => void bus.close(), { signal })
  await send(message('c1'))
  t.equal(sockets.size, 0)
  compare(t, countTimers(), '<=', timers)
  t.strictSame(getEventListeners(signal, 'abort'), [])
  await t.rejects(bus.revoke('ann'), { name: 'ClosedError' })
})

test('a signal that has already aborted stops a client, a subscription and a publish', async (t) => {
  const signal = AbortSignal.abort(new Error('enough'))
  t.throws(() => openOffline(t, { signal }).bus.subscribe('a'), { name: 'ClosedError' })
  const { bus } = openOffline(t)
  t.equal(await stateOf(bus.subscribe('a', { signal }).done), 'resolved')
  await t.rejects(bus.publish('a', {}, { signal }), /enough/)
})

test('a failing token function is reported, and close rejects the publishes that wait for it', async (t) => {
  const { bus, errors } = openOffline(t, { token: () => Promise.reject(new Error('no issuer')) })
  const sent = bus.publish('a', {})
  t.equal(await stateOf(sent), 'pending')
  t.match(errors[0], { code: 'token_failed', message: /no issuer/ })
  await bus.close()
  await t.rejects(sent, { name: 'ClosedError' })
})

test('a time limit beyond the range of timers causes no warning', async (t) => {
  const warnings = t.capture(process, 'emitWarning')
  await openOffline(t, { attemptTimeoutMs: 2 ** 32 }).bus.publish('a', {})
  t.strictSame(warnings(), [])
})

test('history has a gap only if messages are missing', async (t) => {
  const { bus, send } = openOffline(t)
  const read = async (...frames: readonly object[]) =>
    (await Promise.all([bus.history({ channels: 'a' }), send(...frames, caughtUp)]))[0]
  const gap = { type: 'gap', reason: 'evicted' }
  t.strictSame(await read(), { messages: [], cursor: 'c1' })
  t.strictSame(await read({ ...gap, cursor: 'c1' }), { messages: [], cursor: 'c1', gap })
})

test('arguments of the wrong type are explained', async (t) => {
  const { bus } = openOffline(t, { pollTimeoutMs: undefined })
  t.throws(() => bus.subscribe(7 as never), /channels must be a name or/)
  t.throws(() => bus.subscribe('a', { from: 7 as never }), /from must be/)
  for (const connectTimeoutMs of [-1, '7' as never])
    t.throws(() => bus.subscribe('a', { connectTimeoutMs }), /must be a number/)
  await t.rejects(bus.subscribe('a', { store: { load: () => 7 as never, save: t.fail } }).done, /a cursor is a string/)
  await t.rejects(bus.liftBan('ann', { ban: 'forever' } as never), /has no option ban/)
  await t.resolves(bus.liftBan('ann'))
  await t.rejects(openOffline(t, { servers: ['/push'] }).bus.revoke('ann'), /only in a browser/)
})

test('in a page, a path names its host, and the client follows the life of the page until it is closed', async (t) => {
  const page = new EventTarget()
  const globals = { location: { href: 'https://site/shop' }, addEventListener: page.addEventListener.bind(page) }
  Object.assign(globalThis, globals)
  const { bus, sockets, sent } = openOffline(t, { servers: ['/push'] })
  bus.presence('room', { member: 'ann' })
  for (const name in globals) Reflect.deleteProperty(globalThis, name)
  const fire = async (type: string): Promise<string> => {
    page.dispatchEvent(new Event(type))
    await nextTurn()
    return sockets.size > 0 ? sent.at(-1).type : 'disconnected'
  }
  t.strictSame(bus.servers, ['https://site/push'])
  t.equal(await fire('pageshow'), 'subscribe')
  t.equal(await fire('freeze'), 'unsubscribe')
  t.equal(await fire('resume'), 'subscribe')
  for (const type of ['pagehide', 'freeze', 'resume']) t.equal(await fire(type), 'disconnected')
  t.equal(await fire('pageshow'), 'subscribe')
  await bus.close()
  t.strictSame(getEventListeners(page, 'pagehide'), [])
})

test('a synchronous handler costs no promise, whatever it returns', async (t) => {
  const { bus, send } = openOffline(t)
  const counts: number[] = []
  let promises = 0
  bus.subscribe('a', () => counts.push(promises))
  await send(message('c1'))
  const stop = promiseHooks.onInit(() => promises++)
  t.teardown(() => void stop())
  await send(message('c2'), message('c3'), message('c4'))
  t.equal(counts[3], counts[1])
})

test('a handler runs in the async context of its own subscribe call, not in that of the connection', async (t) => {
  const { bus, send } = openOffline(t)
  const user = new AsyncLocalStorage<string>()
  t.teardown(() => user.disable())
  const seen: unknown[] = []
  user.run('ann', () => bus.subscribe('a', () => Promise.resolve(seen.push(user.getStore()))))
  await user.run('bob', () => send(message('c1'), message('c2')))
  t.strictSame(seen, ['ann', 'ann'])
})
