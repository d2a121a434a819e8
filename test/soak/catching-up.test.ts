// A third node copies from two healthy members under load: from far away, on a slow link, with many channels, after a
// pause, and with a small heap. How long publishes have waited is only printed, because it depends on the machine.
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import { type Test, test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { heapOption } from '../../src/server/runtime/supervised-process.js'
import { compare } from '../support/compare.js'
import { freePort, host } from '../support/free-port.js'
import { TestProcess } from '../support/node-processes.js'
import { ask } from '../support/request.js'
import { until } from '../support/until.js'
import { chooseCases, isLong } from './form.js'
import type { PacedPlan, PacedResult } from './paced-publisher.js'
import type { LinkPlan } from './slow-link.js'

const call = async <Result>(worker: Worker): Promise<Result> => {
  worker.postMessage('report')
  return (await once(worker, 'message'))[0]
}

const startWorker = (t: Test, file: string, workerData: LinkPlan | PacedPlan): Worker => {
  const worker = new Worker(new URL(file, import.meta.url), { workerData })
  t.teardown(() => worker.terminate())
  return worker
}

const joined = (node: TestProcess, size: number): Promise<unknown> =>
  until(`${node.name} is in a view of ${size}`, () => sleep(200).then(() => node.joined(size)))

/** Starts two members. The third node is not started yet, and reaches them over the given link. */
const startMembers = async (t: Test, link?: Omit<LinkPlan, 'ports'>, flags: readonly string[] = [], heapMib = 512) => {
  const ports = await Promise.all([1, 2, 3].map(() => Promise.all([freePort(), freePort(), freePort()])))
  const addresses = ports.map(([, peer, proxy]) => `${host}:${link ? proxy : peer}`)
  const env = {
    NODE_OPTIONS: `--max-old-space-size=${heapMib} ${heapOption}`,
    CARILLON_SECRET: 'a secret that only the tests know',
  }
  const [a, b, c] = ports.map(([port, peer], i) => {
    const listen = ['--listen', `${host}:${port}`, '--peer-listen', `${host}:${peer}`, '--advertise', `${addresses[i]}`]
    const cluster = ['--join', addresses.slice(0, 2).join(), '--name', `node-${i + 1}`]
    return new TestProcess({
      name: `node-${i + 1}`,
      port,
      peerPort: peer,
      args: [...listen, ...cluster, ...(i === 2 ? flags : [])],
      env,
    })
  }) as [TestProcess, TestProcess, TestProcess]
  const proxies =
    link && startWorker(t, './slow-link.js', { ...link, ports: ports.map(([, peer, proxy]) => [proxy, peer]) })
  if (proxies) await once(proxies, 'message')
  t.teardown(() => Promise.all([a, b, c].map((node) => node.kill())))
  for (const node of [a, b]) node.start()
  for (const node of [a, b]) await joined(node, 2)
  const countBytes = async (): Promise<number> => (proxies ? await call<number>(proxies) : 0)
  await countBytes()
  return { a, b, c, countBytes }
}

/** Starts a publisher, and waits until it has published this many messages. */
const startLoad = async (t: Test, node: TestProcess, plan: Omit<PacedPlan, 'servers'>, count: number) => {
  const publisher = startWorker(t, './paced-publisher.js', { ...plan, servers: [node.url] })
  const report = (): Promise<PacedResult> => call(publisher)
  while ((await report()).confirmed < count) await sleep(500)
  return report
}

const fill = async (node: TestProcess, count: number, bytes: number): Promise<void> => {
  const client = connect({ servers: [node.url], discover: false })
  const text = 'x'.repeat(bytes)
  const step = Math.min(count, Math.ceil(2 ** 21 / bytes))
  for (let n = 0; n < count; n += step)
    await Promise.all(Array.from({ length: step }, (_, i) => client.publish(`user:${(n + i) % 1000}`, { text })))
  await client.close()
}

const countViews = async (node: TestProcess): Promise<number> => (await node.status())?.counters['views'] ?? Number.NaN
const countRetained = async (node: TestProcess) => (await node.status())?.gauges['retained_messages']

const unlimited = Number.POSITIVE_INFINITY
const settings = {
  '50 ms away': [
    { roundTripMs: 50, bytesPerSecond: unlimited },
    { perSecond: 1500, bytes: 4000, channels: 1000 },
  ],
  '160 ms away': [
    { roundTripMs: 160, bytesPerSecond: unlimited },
    { perSecond: 4000, bytes: 200, channels: 1000 },
  ],
  'with 200,000 channels': [undefined, { perSecond: 10_000, bytes: 200, channels: 200_000 }],
} as const

for (const [name, [link, plan]] of chooseCases(Object.entries(settings)))
  test(`a node joins under load, and returns after it has missed 160 MB: ${name}`, async (t) => {
    const { a, c } = await startMembers(t, link)
    const report = await startLoad(t, a, plan, 30 * plan.perSecond)
    const admit = async (how: string): Promise<void> => {
      const [startMs, views] = [performance.now(), await countViews(a)]
      await joined(c, 3)
      const tookMs = Math.round(performance.now() - startMs)
      await sleep(5000)
      const { faults, longestMs } = await report()
      t.comment(`${how} after ${tookMs} ms; the longest publish took ${longestMs} ms`)
      t.strictSame(faults, [])
      t.equal(await countViews(a), views + 1, 'one view change admits it')
      t.notMatch(a.said, /view.abandoned/)
    }
    c.start()
    await admit('joined')
    c.pause()
    await joined(a, 2)
    await sleep((1000 * 160e6) / (plan.perSecond * plan.bytes))
    t.strictSame((await report()).faults, [])
    c.resume()
    await until('it says that it lags', async () => /fallen behind/.test((await ask(c.url, 'GET', '/readyz')).text))
    await admit('returned')
  })

test('a node that can never catch up stays unready, says why, and changes no view', async (t) => {
  const { a, c } = await startMembers(t, { roundTripMs: 20, bytesPerSecond: 500_000 })
  const report = await startLoad(t, a, { perSecond: 1000, bytes: 1000, channels: 1000 }, 5000)
  const views = await countViews(a)
  c.start()
  await until('it responds', async () => (await c.status()) !== undefined)
  const statuses = new Set<number>()
  for (const endMs = performance.now() + (isLong ? 300_000 : 45_000); performance.now() < endMs; await sleep(250))
    statuses.add((await ask(c.url, 'GET', '/readyz')).status)
  const { faults, longestMs } = await report()
  t.comment(`the longest publish took ${longestMs} ms`)
  t.strictSame([...statuses], [503])
  t.strictSame(faults, [])
  t.equal(await countViews(a), views)
  t.match((await ask(c.url, 'GET', '/readyz')).text, /\d+ messages behind, and copies more slowly than the cluster/)
})

for (const [bytes, bytesPerSecond] of chooseCases([
  [200, 500_000],
  [1_000_000, 500_000],
  [1_000_000, 200_000],
] as const))
  test(`a link of ${bytesPerSecond} B/s carries each byte once: messages of ${bytes} bytes`, async (t) => {
    const { a, c, countBytes } = await startMembers(t, { roundTripMs: 2, bytesPerSecond })
    await fill(a, 6e6 / bytes, bytes - 11)
    c.start()
    await joined(c, 3)
    const carried = await countBytes()
    t.ok(carried <= 8e6, `6 MB have taken ${carried} bytes`)
    t.equal(await countRetained(c), await countRetained(a))
  })

for (const bytes of chooseCases([200, 4000]))
  test(`a worker with a heap of 192 MiB copies 240 MB: messages of ${bytes} bytes`, async (t) => {
    const { a, c } = await startMembers(t, undefined, ['--workers', '1'], 192)
    await fill(a, 240e6 / (bytes + 220), bytes)
    c.start()
    await joined(c, 3)
    const findWorker = async () => (await c.status())?.workers?.find(({ ready }) => ready)?.pid
    const first = await until('a worker serves', findWorker)
    process.kill(first, 'SIGKILL')
    await until('its successor serves', async () => ((await findWorker()) ?? first) !== first)
    const client = connect({ servers: [c.url], discover: false })
    t.teardown(() => client.close())
    compare(t, (await client.history('user:0')).messages.length, '>=', 50)
    t.notMatch(c.said, /heap out of memory/)
  })
