// A deployment as the guides advise it: three members with a majority, an observer, nginx, and tokens that expire. It
// takes 10,000 messages a second from the client library. After four fifths of the run, a member is killed, and all
// nodes are restarted in turn. The load needs almost one core, and a node that starts under it needs another.
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { cpus } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import type { Test } from 'tap'
import { median } from '../../bench/histogram.js'
import { heapOption } from '../../src/server/runtime/supervised-process.js'
import { Site } from '../interop/tryton/site.js'
import { compare } from '../support/compare.js'
import { freePort, host } from '../support/free-port.js'
import { ProcessCluster, TestProcess } from '../support/node-processes.js'
import { readText } from '../support/paths.js'
import { until } from '../support/until.js'
import { chooseMinutes } from './form.js'
import type { SteadyPlan, SteadyResult } from './steady-clients.js'

const durationMs = 60_000 * chooseMinutes(3)
const fifthMs = durationMs / 5
/** The memory is full well before the second fifth, which is compared with the fourth. */
const retentionSeconds = Math.min(60, Math.round(fifthMs / 1500))
/**
 * Few subscribers and large batches need the least CPU time. Behind a round robin, a publisher's batch waits
 * until the one before it is replicated, so a single publisher would fall behind on a busy machine.
 */
const load = { subscribers: 100, publishers: 5, tickMs: 200, tokenSeconds: 20 }
/** A backlog of this many messages is one second. */
const caughtUp = 10_000
/** The requests that a node may shed if the restarts saturate the machine. Two busy cores have caused 4 to 11. */
const maxShed = 100

const [secret, apiKey] = [randomBytes(32).toString('hex'), randomBytes(24).toString('hex')]

const untilReady = (node: TestProcess): Promise<unknown> =>
  until(`${node.name} is ready`, () => sleep(1000).then(async () => (await node.status())?.ready))

/** Returns the observer, followed by the members. */
const startNodes = async (t: Test): Promise<readonly [TestProcess, TestProcess, ...TestProcess[]]> => {
  const env = { NODE_OPTIONS: heapOption, CARILLON_JWT_SECRET: secret, CARILLON_API_KEY: apiKey }
  const retention = ['--retention-seconds', `${retentionSeconds}`, '--retention-count', '100000']
  const flags = ['--auth', 'jwt', '--trust-proxy', host, ...retention]
  const cluster = await ProcessCluster.launch(3, [...flags, '--quorum', '2'], [], env)
  t.teardown(() => cluster.stop())
  const members = cluster.nodes as readonly [TestProcess, ...TestProcess[]]
  const [port, adminPort] = await Promise.all([freePort(), freePort()])
  const ports = ['--listen', `${host}:${port}`, '--peer-listen', `${host}:0`, '--admin-listen', `${host}:${adminPort}`]
  const sources = members.map(({ peerPort }) => `${host}:${peerPort}`).join(',')
  const args = [...flags, ...ports, '--name', 'observer', '--observe', sources]
  const observer = new TestProcess({ name: 'observer', port, args, env: members[0].env, adminPort })
  observer.start()
  t.teardown(() => observer.kill())
  await untilReady(observer)
  return [observer, ...members]
}

/** Starts the documented nginx with a fourth node, and returns its URL. */
const startProxy = (t: Test, urls: readonly string[]): Promise<string> => {
  const configuration = readText('docs/deploy/nginx.conf')
    .replace(/^.*:7402.*\n/gm, (line) => line + line.replace('7402', '7403'))
    // The workers of nginx may not write to the folder of the test.
    .replace('proxy_buffering', 'client_body_buffer_size 8m;\nproxy_buffering')
  return Site.bare(t).nginx(urls, '', configuration)
}

/** A node that does not respond has no figures. */
const measure = async (node: TestProcess) => {
  const status = await node.status()
  const mib = status && Math.round((status.gauges['resident_bytes'] ?? 0) / 2 ** 20)
  return { node, mib, streams: status?.gauges['streams'] }
}

/** Returns a function that tells whether the machine has had less than half a core to spare, on average since now. */
const watchSaturation = (): (() => boolean) => {
  const readIdleMs = (): number => cpus().reduce((sum, { times }) => sum + times.idle, 0)
  const [startMs, idleMs] = [performance.now(), readIdleMs()]
  return () => readIdleMs() - idleMs < (performance.now() - startMs) / 2
}

/** A node is right to shed load on a saturated machine. The library retries, so the application must not notice. */
const checkLimits = async (t: Test, node: TestProcess, mayShed = false): Promise<void> => {
  const { counters } = await until(`${node.name} responds`, () => node.status())
  // A request that has overtaken a failed one is sent back to keep the order, and the library repeats both.
  const { limit_publish_queue: sentBack, limit_queue_delay: shed = 0, ...others } = counters
  if (sentBack) t.comment(`${node.name} has made a publisher repeat ${sentBack} requests`)
  compare(t, shed, '<=', mayShed ? maxShed : 0, `${node.name} has shed ${shed} requests`)
  const reached = Object.entries(others).filter(([name, n]) => /^limit_|^(keys|producers)_evicted/.test(name) && n > 0)
  t.strictSame(reached, [], `${node.name} has reached no other limit`)
}

export const loadDeployment = async (t: Test): Promise<void> => {
  const nodes = await startNodes(t)
  const [observer, oldest] = nodes
  const urls = nodes.map(({ url }) => url)
  const servers = [await startProxy(t, urls)]
  const backlog = new Int32Array(new SharedArrayBuffer(4))
  const windows = [
    { fromMs: 0, toMs: 4 * fifthMs },
    { fromMs: 4 * fifthMs, toMs: Number.POSITIVE_INFINITY },
  ]
  const workerData: SteadyPlan = { ...load, servers, secret, apiKey, backlog, windows }
  const clients = new Worker(new URL('./steady-clients.js', import.meta.url), { workerData })
  t.teardown(() => clients.terminate())
  await once(clients, 'message')
  const startMs = performance.now()
  const elapsedMs = (): number => performance.now() - startMs
  const say = (text: string): void => t.comment(`minute ${(elapsedMs() / 60_000).toFixed(1)}: ${text}`)
  let hasEnded = false
  const ended = once(clients, 'message').finally(() => {
    hasEnded = true
  }) as Promise<[SteadyResult]>
  const progress = setInterval(async () => {
    const all = await Promise.all(nodes.map(measure))
    const figures = all.map(({ node, mib = '-', streams = '-' }) => `${node.name} ${mib} MiB, ${streams} streams`)
    if (!hasEnded) say(`${Atomics.load(backlog, 0)} messages on their way; ${figures.join('; ')}`)
  }, 60_000)
  t.teardown(() => clearInterval(progress))

  /** Waits for the end of this fifth of the run, and returns the median resident memory of each node in it. */
  const passFifth = async (fifth: number): Promise<readonly number[]> => {
    const samples: Awaited<ReturnType<typeof measure>>[] = []
    for (; elapsedMs() < fifth * fifthMs && !hasEnded; await sleep(3000))
      samples.push(...(await Promise.all(nodes.map(measure))))
    return nodes.map((each) => median(samples.flatMap(({ node, mib }) => (node === each && mib ? [mib] : []))))
  }
  let wasSaturated = false
  const restart = async (node: TestProcess, how: 'stop' | 'kill'): Promise<void> => {
    if (hasEnded) return
    await checkLimits(t, node, wasSaturated)
    const isSaturated = watchSaturation()
    if (node.said) say(`${node.name} has logged:\n${node.said}`)
    await node[how]()
    node.start()
    await untilReady(node)
    say(`${node.name} is back after a ${how}`)
    await until('the clients have caught up', () => hasEnded || Atomics.load(backlog, 0) < caughtUp)
    wasSaturated ||= isSaturated()
  }

  await passFifth(1)
  compare(t, (await measure(observer)).streams ?? 0, '>', 0, 'the observer serves subscribers')
  const early = await passFifth(2)
  await passFifth(3)
  const late = await passFifth(4)
  for (const node of nodes) await checkLimits(t, node)
  // The faults come last, because a restart would hide a leak.
  await restart(oldest, 'kill')
  for (const node of nodes) await restart(node, 'stop')
  await passFifth(5)
  clients.postMessage('stop')
  const [{ published, tokens, faults, missing, delays }] = await ended

  say(`${published} messages, ${tokens} tokens; delays before and after the kill: ${JSON.stringify(delays)}`)
  t.strictSame(faults, [], 'no refusal, gap, duplicate or disorder', { logs: nodes.map(({ said }) => said) })
  t.equal(missing, 0, 'every message has arrived')
  compare(t, tokens, '>=', 2 * load.subscribers, 'tokens were renewed')
  for (const [i, node] of nodes.entries()) {
    await checkLimits(t, node, wasSaturated)
    compare(t, Number(late[i]), '<=', 1.2 * Number(early[i]), `${node.name} went from ${early[i]} to ${late[i]} MiB`)
  }
}
