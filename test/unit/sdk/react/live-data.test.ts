// When `useLiveData` sends its requests, in virtual time. The test plays the client.
import { setImmediate as nextTurn } from 'node:timers/promises'
import { type Test, test } from 'tap'
import type { Bus, BusEvent, SubscribeOptions } from '../../../../src/sdk/client/public.js'
import { Feeds } from '../../../../src/sdk/react/feeds.js'
import { type LiveDataOptions, type LiveDataResult, LiveDataSource } from '../../../../src/sdk/react/live-data.js'
import { createLoadHistory, loadLimits, RecentLoads } from '../../../../src/sdk/react/loader.js'
import { Rooms } from '../../../../src/sdk/react/rooms.js'
import { stopClock } from '../../../support/clock.js'

/** Replaces the clock, the timers and the dice. Each random delay is half of its upper bound. */
const useVirtualTime = (t: Test) => {
  const clock = stopClock(t)
  const startMs = clock.ms
  const timers = new Set<{ readonly atMs: number; readonly callback: () => void }>()
  const real = { setTimeout, clearTimeout }
  const { random } = Math
  Object.assign(globalThis, {
    setTimeout: (callback: () => void, ms: number) => {
      const timer = { atMs: clock.ms + Math.max(0, ms), callback }
      timers.add(timer)
      return timer
    },
    clearTimeout: (timer: never) => timers.delete(timer),
  })
  Math.random = () => 0.5
  t.teardown(() => {
    Object.assign(globalThis, real)
    Math.random = random
  })

  const pass = async (durationMs: number): Promise<void> => {
    const endMs = clock.ms + durationMs
    for (;;) {
      await nextTurn()
      const [next] = [...timers].filter(({ atMs }) => atMs <= endMs).sort((a, b) => a.atMs - b.atMs)
      clock.ms = next?.atMs ?? endMs
      if (!next) return
      timers.delete(next)
      next.callback()
    }
  }
  return { pass, getElapsedMs: () => clock.ms - startMs }
}

const start = (t: Test, options: LiveDataOptions = {}) => {
  const { pass, getElapsedMs } = useVirtualTime(t)
  const subscription = { cursor: 'now' }
  let client: SubscribeOptions & { handler?: (event: BusEvent) => void } = {}
  const subscribe = (_names: unknown, handler: (event: BusEvent) => void, given: SubscribeOptions) => {
    client = { ...given, handler }
    return subscription
  }
  const bus = { status: { type: 'idle' }, subscribe } as unknown as Bus
  const shared = { bus, feeds: new Feeds(bus), rooms: new Rooms(bus), recentLoads: new RecentLoads(), report: t.error }
  const api = { respond: async (_signal: AbortSignal) => new Response('1') }

  const hook: { state?: LiveDataResult<unknown> } = {}

  /** Opens a source, as a hook does for each URL. Returns the function that closes it. */
  const open = (times: number[], history = createLoadHistory(), url = '/data', isSignedOut = false): (() => void) => {
    const source = new LiveDataSource(shared, { names: { channels: ['a'], patterns: [] }, url, isSignedOut }, history)
    const fetch = (_url: string, { signal }: RequestInit): Promise<Response> => {
      times.push(getElapsedMs())
      return api.respond(signal as AbortSignal)
    }
    source.callbacks = { ...options, fetch }
    return source.open((state) => Object.assign(hook, { state }))
  }

  /** Mounts a hook. Returns the times of its requests. */
  const mount = (): number[] => {
    const times: number[] = []
    open(times)
    return times
  }
  return {
    pass,
    api,
    hook,
    open,
    mount,
    connect: () => {
      subscription.cursor = 'cursor'
      client.onStatus?.({ type: 'connected', server: 'a', transport: 'ws' })
      client.onCaughtUp?.()
    },
    disconnect: () => client.onStatus?.({ type: 'waiting', server: 'a', reason: 'killed', ms: 0 }),
    sendMessage: () => client.handler?.({ type: 'message', id: '1', channel: 'a' } as BusEvent),
    sendGap: () => client.handler?.({ type: 'gap', reason: 'evicted' }),
  }
}

/** Returns a connected hook at the time 100,000, and the times of its later requests. */
const startConnected = async (t: Test, options?: LiveDataOptions) => {
  const world = start(t, options)
  const times = world.mount()
  world.connect()
  await world.pass(100_000)
  times.length = 0
  return { ...world, times }
}

test('a hook loads again when its subscription begins, unless it joins one that has begun', async (t) => {
  const { mount, connect, pass } = start(t)
  const first = mount()
  await pass(100)
  connect()
  await pass(5000)
  const second = mount()
  await pass(60_000)
  t.strictSame([first, second], [[0, loadLimits.intervalMs], [5100]])
})

test('20 messages a second cause one request a second, and the last request follows the last message', async (t) => {
  const { times, sendMessage, pass } = await startConnected(t)
  for (let i = 0; i < 60; i++) {
    sendMessage()
    await pass(50)
  }
  await pass(60_000)
  t.strictSame(times, [100_500, 101_500, 102_500, 103_500])
})

test('the options set the interval and the jitter', async (t) => {
  const { times, sendMessage, pass } = await startConnected(t, { intervalMs: 30_000, jitterMs: 20_000 })
  sendMessage()
  await pass(11_000)
  sendMessage()
  await pass(60_000)
  t.strictSame(times, [110_000, 140_000])
})

test('a failover causes no request, but a gap and a long outage do, with more jitter', async (t) => {
  const { times, connect, disconnect, sendGap, pass } = await startConnected(t)
  const { outageMs, recoveryJitterMs } = loadLimits
  disconnect()
  await pass(outageMs - 1)
  connect()
  await pass(100_001 - outageMs)
  t.strictSame(times, [])

  sendGap()
  await pass(100_000)
  for (const _ of [1, 2]) {
    disconnect()
    await pass(outageMs / 2)
  }
  connect()
  await pass(100_000)
  t.strictSame(times, [200_000 + recoveryJitterMs / 2, 300_000 + outageMs + recoveryJitterMs / 2])
})

test('messages do not shorten the back-off after failed requests', async (t) => {
  const { times, api, sendMessage, pass } = await startConnected(t, { jitterMs: 0 })
  api.respond = async () => new Response(null, { status: 503 })
  for (let i = 0; i < 100; i++) {
    sendMessage()
    await pass(500)
  }
  t.strictSame(
    times.map((ms) => (ms - 100_000) / 1000),
    [0, 1, 2, 4, 8, 16, 31, 46],
  )
})

const createLoginPage = (): Response => {
  const response = new Response('<h1>Sign in</h1>', { headers: { 'content-type': 'text/html' } })
  return Object.defineProperty(response, 'redirected', { value: true })
}

for (const [name, refuse] of Object.entries({
  'status 401': () => new Response(null, { status: 401 }),
  'status 403': () => new Response(null, { status: 403 }),
  'a login page': createLoginPage,
}))
  test(`${name} drops the data, and is not repeated before a message, a reconnect or a retry`, async (t) => {
    const { times, api, hook, sendMessage, connect, disconnect, pass } = await startConnected(t)
    t.equal(hook.state?.data, 1)
    api.respond = () => Promise.resolve(refuse())
    sendMessage()
    await pass(100_000)
    t.strictSame([hook.state?.data, hook.state?.error?.message], [undefined, `/data responded with ${name}`])
    t.equal(times.length, 1)

    disconnect()
    connect()
    await pass(100_000)
    t.equal(times.length, 2)

    api.respond = () => Promise.resolve(new Response('2'))
    hook.state?.retry()
    await pass(100_000)
    t.strictSame([hook.state?.data, hook.state?.error], [2, undefined])
  })

test("a signed-out user's hook sends no request, which would have the next user's cookie", async (t) => {
  const { open, hook, connect, sendMessage, pass } = start(t)
  const times: number[] = []
  open(times, createLoadHistory(), '/data', true)
  connect()
  sendMessage()
  await pass(100_000)
  t.strictSame([times, hook.state?.error?.message], [[], 'the user is signed out'])
})

test('a request that hangs is aborted, and no other is sent meanwhile', async (t) => {
  const { times, api, sendMessage, pass } = await startConnected(t, { jitterMs: 0 })
  api.respond = (signal) => new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)))
  sendMessage()
  await pass(5000)
  sendMessage()
  await pass(loadLimits.timeoutMs)
  t.strictSame(times, [100_000, 100_500 + loadLimits.timeoutMs])
})

test('a URL that keeps changing causes one request a second, however long the interval is', async (t) => {
  const { open, pass } = start(t, { intervalMs: 20_000 })
  const times: number[] = []
  const history = createLoadHistory()
  let close = (): void => {}
  for (let i = 0; i < 50; i++) {
    close()
    close = open(times, history, `/data/${i}`)
    await pass(50)
  }
  await pass(60_000)
  t.strictSame(
    times,
    [0, 1, 2, 3].map((count) => count * loadLimits.restartMs),
  )
})

test('a component that keeps remounting causes one request a second for each of its URLs', async (t) => {
  const { open, pass } = start(t, { intervalMs: 20_000 })
  const times = { '/a': [], '/b': [] }
  for (let i = 0; i < 50; i++) {
    const closes = Object.entries(times).map(([url, each]) => open(each, createLoadHistory(), url))
    await pass(50)
    for (const close of closes) close()
  }
  const expected = [0, 1, 2].map((count) => count * loadLimits.restartMs)
  t.strictSame(times, { '/a': expected, '/b': expected })
})

test('a hook loads immediately beside another one, and after one that had another URL', async (t) => {
  const { open, pass } = start(t)
  const times: number[] = []
  const close = open(times)
  await pass(10)
  open(times)
  await pass(10)
  close()
  open(times, createLoadHistory(), '/other')
  await pass(10)
  t.strictSame(times, [0, 10, 20])
})

test('the history of an unmounted hook is forgotten once it can no longer delay a request', async (t) => {
  const { pass } = useVirtualTime(t)
  const recentLoads = new RecentLoads()
  const isKnown = (url: string): boolean => {
    const history = createLoadHistory()
    recentLoads.restore(url, history)
    return Number.isFinite(history.firstStartedMs)
  }
  for (const url of ['/busy', '/old', '/busy', '/new']) {
    recentLoads.record(url, { firstStartedMs: performance.now() })
    await pass(loadLimits.restartMs / 2)
  }
  t.strictSame(['/old', '/busy', '/new'].map(isKnown), [false, true, true])
})

test('a change of the URL aborts the running request', async (t) => {
  const { api, open, pass } = start(t)
  const signals: AbortSignal[] = []
  api.respond = (signal) => new Promise(() => signals.push(signal))
  const close = open([])
  await pass(100)
  close()
  t.strictSame(
    signals.map(({ aborted }) => aborted),
    [true],
  )
})
