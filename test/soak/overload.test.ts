// Tests the guarantee "overload does not cause a collapse" with real processes, which are limited to a small share of a
// core. Each test compares two measurements, so that the speed of the machine matters little.
import { once } from 'node:events'
import { connect as connectTcp } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { outboxLimits } from '../../src/sdk/client/core/outbox.js'
import { connect, UnknownOutcomeError } from '../../src/sdk/client/index.js'
import { startNats } from '../interop/jetstream/nats.js'
import { eventSource, trytonClient } from '../interop/proxies/plain-clients.js'
import { startProxy } from '../interop/proxies/proxy.js'
import { Site } from '../interop/tryton/site.js'
import { mint, secret } from '../support/auth-server.js'
import { compare } from '../support/compare.js'
import { cpuMsOf, limitCpu } from '../support/cpu-share.js'
import { host } from '../support/free-port.js'
import { ProcessCluster, startProcess, type TestProcess } from '../support/node-processes.js'
import { ask, askAnew, expectStatus } from '../support/request.js'
import { until } from '../support/until.js'
import { chooseCases } from './form.js'
import { attemptTimeoutMs, Publishers } from './open-loop.js'

interface Target {
  readonly urls: readonly string[]
  readonly pids: readonly number[]
  /** Behind a proxy, a node sheds with 429. So 503 means that the proxy has taken all nodes out of rotation. */
  readonly isProxied?: boolean
  /** True if the overload is the first connection flood of these nodes, as after a restart. */
  readonly isCold?: boolean
  /** What the nodes have logged. */
  said(): string
}

const launch = async (t: Test, count: number, flags: readonly string[] = []) => {
  const cluster = await ProcessCluster.launch(
    count,
    flags,
    [],
    flags.includes('jwt') ? { CARILLON_JWT_SECRET: secret } : {},
  )
  t.teardown(() => cluster.stop())
  const { urls, nodes } = cluster
  const said = (): string => nodes.map((node) => node.said).join('')
  return { urls, pids: nodes.map(({ pid }) => pid), said, first: nodes[0] as TestProcess }
}

const targets: { readonly [name: string]: (t: Test) => Promise<Target> } = {
  'one node': (t) => launch(t, 1),
  'three nodes': (t) => launch(t, 3),
  'three nodes behind HAProxy': async (t) => {
    const nodes = await launch(t, 3, ['--trust-proxy', host])
    return { ...nodes, urls: [await startProxy(Site.bare(t), 'haproxy', nodes.urls)], isProxied: true }
  },
  'a node with a worker': async (t) => {
    const node = await startProcess(t, ['--workers', '1'])
    const pids = [node.cli.pid, ...(await node.workers(1))]
    return { urls: [`http://${host}:${node.port}`], pids, said: () => node.cli.stderr }
  },
  'a node on JetStream': async (t) => {
    const node = await startProcess(t, ['--jetstream', (await startNats(t))[0]?.url ?? ''])
    await node.answers('/readyz', 200)
    return { urls: [`http://${host}:${node.port}`], pids: [node.cli.pid], said: () => node.cli.stderr }
  },
}

/**
 * Opens a few thousand short connections before the CPU is limited. A node that has accepted few connections has a
 * lower goodput at first, probably because V8 has yet to optimize that code.
 */
const warmUpAccepting = async ({ urls }: Target): Promise<void> => {
  for (let round = 0; round < 60; round++) {
    const publishers = new Publishers(urls)
    await publishers.measureCapacity(0.01)
    publishers.close()
  }
}

interface Bounds {
  /** The least share of the capacity that must be served, over the whole overload. */
  readonly goodput: number
  /** The same, without the first `onsetSeconds`. */
  readonly sustained?: number
  /** The most seconds for which publishes may fail afterwards. */
  readonly recovery: number
}

/**
 * When an overload begins, the publishers open over a thousand connections, and V8 compiles the code that sheds load.
 * That costs about half a second of CPU time once, which a node at a tenth of a core pays over 15 s.
 */
const onsetSeconds = 20

/**
 * Offers three times the capacity for a minute, and then half of it until the target has recovered. The speed of a
 * machine varies from second to second, so a twin of the target shows what the capacity is meanwhile.
 */
const overload = async (t: Test, start: (t: Test) => Promise<Target>, attempts: number, bounds: Bounds) => {
  const [target, twin] = [await start(t), await start(t)]
  const [publishers, reference] = [new Publishers(target.urls), new Publishers(twin.urls)]
  t.teardown(() => [publishers, reference].forEach((each) => void each.close()))
  if (!target.isCold) await Promise.all([target, twin].map(warmUpAccepting))
  await Promise.all([publishers, reference].map((each) => each.measureCapacity(8)))
  t.teardown(limitCpu([target.pids, twin.pids], 0.1 * target.pids.length))
  await publishers.offer(0.5, reference, 5, 1)
  const failed = (await publishers.finish()).filter(({ confirmedMs }) => !confirmedMs)
  t.equal(failed.length, 0, 'half the capacity passes')
  const [roseMs, before] = [performance.now(), reference.countConfirmed()]
  const onset = sleep(onsetSeconds * 1000).then(() => [performance.now(), reference.countConfirmed()] as const)
  const capacity = await publishers.offer(3, reference, 60, attempts)
  const [fellMs, after] = [performance.now(), reference.countConfirmed()]
  // The load must not pause, because a backlog that sustains itself would drain meanwhile.
  await until('attempts have stopped failing', async () => {
    await publishers.offer(0.5, reference, 1, attempts)
    return performance.now() - Math.max(fellMs, publishers.lastFailureMs) > 2 * attemptTimeoutMs
  })
  const batches = await publishers.finish()
  const goodputSince = (sinceMs: number, confirmed: number): number =>
    batches.filter(({ confirmedMs = 0 }) => confirmedMs >= sinceMs && confirmedMs < fellMs).length / (after - confirmed)
  const [goodput, sustained] = [goodputSince(roseMs, before), goodputSince(...(await onset))]
  const lastFailed = batches.findLast(({ confirmedMs }) => !confirmedMs)?.startMs ?? fellMs
  const recovery = (lastFailed - fellMs) / 1000
  t.comment(
    `capacity ${capacity}; goodput ${goodput}, ${sustained} sustained; recovery ${recovery} s`,
    publishers.statuses,
  )
  compare(t, goodput, '>=', bounds.goodput)
  if (bounds.sustained) compare(t, sustained, '>=', bounds.sustained, 'the goodput after the onset')
  compare(t, recovery, '<=', bounds.recovery, 'the target has recovered')
  t.notMatch(target.said(), /member_lost|member_stalled|not_ready/, 'no node has looked dead')
  // HAProxy takes a node out of rotation for up to a second if a connection times out. That breaks a connection flood:
  // with backup servers that were always in rotation, the goodput fell to 0.4.
  if (target.isProxied) compare(t, (publishers.statuses.get(503) ?? 0) / batches.length, '<=', 0.1)
}

const overloadByLibrary = async (t: Test): Promise<void> => {
  const { urls, pids } = await launch(t, 1)
  const bus = connect({ servers: urls, publishTimeoutMs: 6000 })
  t.teardown(() => bus.close())
  const counts = { confirmed: 0, unknown: 0, rejected: 0 }
  const publish = (i: number): Promise<number> =>
    bus.publish(`c${i % 100}`, { text: 'x'.repeat(180) }).then(
      () => counts.confirmed++,
      (error) => counts[error instanceof UnknownOutcomeError ? 'unknown' : 'rejected']++,
    )
  const measure = async (seconds: number): Promise<number> => {
    const [startMs, { confirmed }] = [performance.now(), counts]
    while (performance.now() < startMs + seconds * 1000)
      await Promise.all(Array.from({ length: 4000 }, (_, i) => publish(i)))
    return ((counts.confirmed - confirmed) * 1000) / (performance.now() - startMs)
  }
  const offer = async (rate: number, seconds: number): Promise<number> => {
    const [startMs, { confirmed }] = [performance.now(), counts]
    for (let i = 0; i < rate * seconds; await sleep(10))
      while (i < ((performance.now() - startMs) * rate) / 1000) void publish(i++)
    return (counts.confirmed - confirmed) / seconds
  }
  await measure(3)
  // At a smaller share, one batch or garbage collection counts as a pause (`stalePauseMs`), and publishes are refused.
  t.teardown(limitCpu([pids], 0.05))
  const capacity = await measure(10)
  await offer(2 * capacity, 20)
  const goodput = (await offer(2 * capacity, 20)) / capacity
  await offer(capacity / 2, 10)
  const { rejected } = counts
  await offer(capacity / 2, 10)
  t.comment(`capacity ${capacity}, goodput ${goodput}`, counts)
  compare(t, goodput, '>=', 0.8)
  // A full garbage collection takes seconds at this share, so the two requests in flight may miss their deadline.
  compare(t, counts.unknown, '<=', 2 * outboxLimits.batchCount)
  t.equal(counts.rejected, rejected, 'it has recovered')
}

type Check = (t: Test) => Promise<void>

/**
 * What rejecting a batch may cost, as a share of storing it. A single node stores so cheaply that a rejection has cost up
 * to 0.23 of that. See "Measured limits" in src/server/http/README.md.
 */
const maxRejectionCost = 0.25

/** The goodput `g` at three times the capacity that leaves time to reject the rest: `g + (3 - g) * cost = 1`. */
const singleNodeGoodput = (1 - 3 * maxRejectionCost) / (1 - maxRejectionCost)
const singleNodeBounds: Bounds = { goodput: singleNodeGoodput, recovery: 5 }

const overloads: (readonly [title: string, check: Check])[] = [
  ...Object.entries(targets).map(([name, start]): [string, Check] => [
    `goodput holds at three times the capacity: ${name}`,
    (t) =>
      overload(t, start, 1, name === 'one node' ? singleNodeBounds : { goodput: 0.6, sustained: 0.7, recovery: 5 }),
  ]),
  [
    'goodput holds at three times the capacity: a newly started node',
    (t) => overload(t, async (t) => ({ ...(await launch(t, 1)), isCold: true }), 1, singleNodeBounds),
  ],
  // With five attempts each, the node gets 13 times its capacity, and rejecting a batch costs a tenth of storing it.
  [
    'publishers that retry without a budget lower the goodput, but the node recovers',
    (t) => overload(t, (t) => launch(t, 1), 5, { goodput: 0.3, recovery: 40 }),
  ],
  ['a library client that offers too much keeps its goodput, and knows what was not stored', overloadByLibrary],
]

for (const [title, check] of chooseCases(overloads)) test(title, check)

/**
 * Returns the share of a core at which a new node would need 15 s to admit these clients, without any retry. A fixed
 * share does not work on a slow machine, where the node needs most of it just to idle and to refuse.
 */
const calibrateShare = async (t: Test, tokens: readonly string[]): Promise<number> => {
  const { urls, first } = await launch(t, 1, ['--auth', 'jwt'])
  const beforeMs = cpuMsOf(first.pid)
  const clients = tokens.map((token) => connect({ servers: urls, token }))
  await Promise.all(clients.map((client) => client.subscribe(['news'], () => {}).ready))
  const share = (cpuMsOf(first.pid) - beforeMs) / 15_000
  await Promise.all([...clients.map((client) => client.close()), first.kill()])
  return share
}

const floodWithLibraries = async (t: Test): Promise<void> => {
  const withTokens = await launch(t, 1, ['--auth', 'jwt'])
  const open = await launch(t, 1)
  const tokens = await Promise.all(Array.from({ length: 800 }, (_, i) => mint({ sub: `${i}`, subscribe: ['news'] })))
  await expectStatus(ask(open.first.url, 'POST', '/main/bus/publish', { channel: 'news', message: { n: 'first' } }))
  const share = await calibrateShare(t, tokens)
  t.teardown(limitCpu([withTokens.pids, open.pids], share))
  const startMs = performance.now()
  const clients = tokens.map((token) => connect({ servers: withTokens.urls, token }))
  const sources = Array.from({ length: 200 }, () => eventSource(open.urls[0] ?? '', 'news', 'earliest'))
  t.teardown(async () => {
    for (const source of sources) source.close()
    await Promise.all(clients.map((client) => client.close()))
  })
  const served = new Set<number>()
  for (const [i, client] of clients.entries()) void client.subscribe(['news'], () => {}).ready.then(() => served.add(i))
  await until('each client is served', () => served.size === clients.length)
  await until('each EventSource has the message', () => sources.every(({ seen }) => seen.length === 1))
  t.comment(`all were served after ${Math.round(performance.now() - startMs)} ms, at ${share} of a core`)
  t.pass('all are served')
}

const floodWithTryton = async (t: Test): Promise<void> => {
  const node = await startProcess(t, [])
  await node.answers('/readyz', 200)
  // A Tryton client that has had no message gets no old ones, so the test keeps publishing. The node may shed some.
  const timer = setInterval(() => askAnew(node.port, '/main/bus/publish', { channel: 'news', message: {} }), 30_000)
  t.teardown(() => clearInterval(timer))
  t.teardown(limitCpu([[node.cli.pid]], 0.05))
  // Tryton ignores Retry-After, and doubles its pause without jitter.
  const retryMs = (failures: number): number => 500 * 2 ** failures
  const startMs = performance.now()
  const clients = Array.from({ length: 800 }, (_, i) =>
    trytonClient(`http://${host}:${node.port}`, 'news', i % 2 === 0, retryMs),
  )
  t.teardown(() => clients.forEach((client) => void client.close()))
  const statuses = new Set<number>()
  const areServed = async (): Promise<boolean> => {
    for (const path of ['/livez', '/readyz']) statuses.add((await askAnew(node.adminPort, path)).status)
    return clients.every(({ seen }) => seen.length > 0)
  }
  await until('each client has a message', areServed)
  t.comment(`all were served after ${Math.round(performance.now() - startMs)} ms`)
  t.strictSame([...statuses], [200])
}

const floods = {
  '800 library clients and 200 EventSources that connect together are all served': floodWithLibraries,
  '800 Tryton clients that connect together are all served, and the probes pass meanwhile': floodWithTryton,
}

for (const [title, check] of chooseCases(Object.entries(floods))) test(title, check)

test('subscribers at an observer keep up as well as those at a member', async (t) => {
  const { urls, first } = await launch(t, 2)
  const secretFile = `${t.testdir({ secret: String(first.env['CARILLON_SECRET']) })}/secret`
  const observer = await startProcess(t, ['--observe', `${host}:${first.peerPort}`, '--secret-file', secretFile])
  await observer.answers('/readyz', 200)
  const bus = connect({ servers: urls.slice(1), discover: false })
  t.teardown(() => bus.close())
  /** Returns by how many messages the subscribers have lagged at most. */
  const measureLag = async (port: number, pid: number): Promise<number> => {
    let [latest, lag] = [0, 0]
    const request = `GET /main/bus/events?channel=at${port} HTTP/1.1\r\nHost: ${host}\r\n\r\n`
    const sockets = Array.from({ length: 300 }, () => connectTcp(port, host).setEncoding('latin1'))
    await Promise.all(sockets.map((socket) => socket.write(request) && once(socket, 'data')))
    sockets[0]?.on('data', (text: string) => {
      latest = Number([...text.matchAll(/"n":(\d+)/g)].at(-1)?.[1] ?? latest)
    })
    const release = limitCpu([[pid]], 0.04)
    const published: Promise<unknown>[] = []
    for (let n = 1; n <= 1200; n++, await sleep(25)) {
      published.push(bus.publish(`at${port}`, { n }))
      lag = Math.max(lag, n - latest)
    }
    await release()
    await Promise.all(published)
    for (const socket of sockets) socket.destroy()
    return lag
  }
  // Warm up both nodes. Until V8 has optimized its code, a node lags several times as much, so the one that is measured
  // first would lose.
  await measureLag(observer.port, observer.cli.pid)
  await measureLag(first.port, first.pid)
  const atObserver = await measureLag(observer.port, observer.cli.pid)
  const atMember = await measureLag(first.port, first.pid)
  t.comment(`the highest lag was ${atMember} messages at the member, and ${atObserver} at the observer`)
  compare(t, atObserver, '<=', 2 * atMember)
  t.notMatch(observer.cli.stderr, 'not_ready')
})
