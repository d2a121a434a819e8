// 3,000 clients of all transports behind the documented proxies. It prints how long the load takes to even out.
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import { type Test, test } from 'tap'
import { type Edit, type ProxyName, startProxy } from '../interop/proxies/proxy.js'
import { Site } from '../interop/tryton/site.js'
import { ProcessCluster, type TestProcess } from '../support/node-processes.js'
import { until } from '../support/until.js'
import type { CrowdPlan, CrowdResult } from './crowd-thread.js'
import { chooseCases } from './form.js'

const clients = 3000

const asDocumented: Edit = (text) => text
const roundRobin: Edit = (text) => text.replace('least_conn;', '').replaceAll('leastconn', 'roundrobin')
const ipHash: Edit = (text) => text.replace('least_conn;', '').replace(/^upstream \w+ \{$/gm, '$& ip_hash;')

const countsAt = async (nodes: readonly TestProcess[]): Promise<readonly number[]> => {
  const members = (await nodes[0]?.status())?.members ?? []
  return nodes.map((node) => members.find(({ name }) => name === node.name)?.subscribers ?? 0)
}

const movedAt = async (nodes: readonly TestProcess[]): Promise<number> => {
  const statuses = await Promise.all(nodes.map((node) => node.status()))
  return statuses.reduce((sum, status) => sum + (status?.counters['moved'] ?? 0), 0)
}

/** Waits until every node is within 15 % of the mean, with nearly all clients connected. */
const evensOut = async (t: Test, when: string, nodes: readonly TestProcess[]): Promise<void> => {
  const [startMs, before] = [performance.now(), await countsAt(nodes)]
  const check = async (): Promise<readonly number[] | false> => {
    await sleep(500)
    const counts = await countsAt(nodes)
    const mean = counts.reduce((a, b) => a + b) / counts.length
    return (
      mean * counts.length > 0.95 * clients && counts.every((count) => Math.abs(count - mean) <= 0.15 * mean) && counts
    )
  }
  const after = await until(`the load is even ${when}`, check)
  t.pass(`${when}: from ${before} to ${after} in ${Math.round((performance.now() - startMs) / 1000)} s`)
}

/** Three running nodes and a fourth that the proxy knows already. Messages flow until `finish`. */
const setUp = async (t: Test, proxy: ProxyName, edit: Edit) => {
  const cluster = await ProcessCluster.launch(4)
  t.teardown(() => cluster.stop())
  const [three, fourth] = [cluster.nodes.slice(0, 3), cluster.nodes[3] as TestProcess]
  await fourth.stop()
  const addFourth = (line: string): string =>
    `${line}\n${line.replace('7402', `${fourth.port}`).replaceAll('node-3', 'node-4')}`
  const url = await startProxy(Site.bare(t), proxy, cluster.urls, (text) =>
    edit(text).replace(/^.*:7402 ?.*$/gm, addFourth),
  )
  const workerData: CrowdPlan = { url, nodes: cluster.urls, clients }
  const crowd = new Worker(new URL('./crowd-thread.js', import.meta.url), { workerData })
  t.teardown(() => crowd.terminate())
  await once(crowd, 'message')
  const finish = async (): Promise<CrowdResult> => {
    crowd.postMessage('finish')
    const [result] = (await once(crowd, 'message')) as [CrowdResult]
    t.comment(`the clients have stalled for ${result.stallMs} ms at most`)
    t.strictSame(result.left, [], 'no member has left a room')
    return result
  }
  return { three, fourth, finish }
}

const checkEvenLoad = async (t: Test, proxy: ProxyName, edit: Edit): Promise<void> => {
  const { three, fourth, finish } = await setUp(t, proxy, edit)
  for (const node of three) {
    await node.stop()
    node.start()
    await until(`${node.name} is back`, () => node.joined(3))
  }
  await evensOut(t, 'after a rolling restart', three)
  await sleep(10_000)
  fourth.start()
  await until('the fourth node has joined', () => fourth.joined(4))
  await evensOut(t, 'after a fourth node has joined', [...three, fourth])
  await sleep(20_000)
  const { maxMoves } = await finish()
  t.ok(maxMoves <= 3, `a client has moved ${maxMoves} times at most`)
}

const checkFewMoves = async (t: Test, edit: Edit): Promise<void> => {
  const { three, finish } = await setUp(t, 'nginx', edit)
  await sleep(120_000)
  const before = await movedAt(three)
  await sleep(60_000)
  const moved = (await movedAt(three)) - before
  t.ok(moved < clients / 100, `${moved} moved in the third minute, ${before} before; ${await countsAt(three)}`)
  const { skew } = await until('the first node reports its status', () => three[0]?.status())
  t.equal(skew !== undefined, edit === ipHash, skew ?? 'no skew is shown')
  await finish()
}

const cases = {
  'the load evens out behind nginx as documented': (t: Test) => checkEvenLoad(t, 'nginx', asDocumented),
  'the load evens out behind nginx with round robin': (t: Test) => checkEvenLoad(t, 'nginx', roundRobin),
  'the load evens out behind HAProxy as documented': (t: Test) => checkEvenLoad(t, 'haproxy', asDocumented),
  'the load evens out behind HAProxy with round robin': (t: Test) => checkEvenLoad(t, 'haproxy', roundRobin),
  'few clients move if `ip_hash` sends them straight back': (t: Test) => checkFewMoves(t, ipHash),
  'few clients move if the load is even': (t: Test) => checkFewMoves(t, asDocumented),
}

for (const [title, check] of chooseCases(Object.entries(cases))) test(title, check)
