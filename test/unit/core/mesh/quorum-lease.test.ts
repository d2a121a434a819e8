// An excluded member stops serving users before the others confirm a revocation without it.
import { test } from 'tap'
import { describeCluster, findServingMs } from '../../../../src/core/coverage.js'
import { coreDefaults } from '../../../../src/core/options.js'
import { digestSettings } from '../../../../src/server/config/shared-settings.js'
import { resolveOptions } from '../../../../src/server/config/validate.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message } from '../../../support/single-node.js'

const withUsers = { quorum: 2, hasUsers: true }

const start = (options: object = withUsers) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c'], options) as [ScriptedNode, ScriptedNode, ScriptedNode]
  net.pass(1000)
  return { net, a, b, c }
}

/** Returns for how long the node `c` may serve users, according to these nodes. */
const servingMsOfC = (...confirmed: ScriptedNode[]): number | undefined => {
  const reports = confirmed.map((node) => describeCluster(node, node.status))
  return findServingMs(reports, reports).get('c')
}

const servesReads = (node: ScriptedNode): boolean => node.deliveries.has(node.poll('earliest', ['a']))

test('a paused member serves nothing once it is written off, although old heartbeats wait in its sockets', (t) => {
  const { net, a, b, c } = start()
  const worker = net.observe('worker', [c], { ...withUsers, isWorker: true })
  net.until(() => worker.engine.ready)
  t.equal(servingMsOfC(a, b), Number.POSITIVE_INFINITY, 'a member of the view')

  const resumeMs = net.ms + 8000
  net.delay = (_, to) => (to === c ? Math.max(0, resumeMs - net.ms) : 0)
  net.pass(2)
  c.up = false
  net.until(() => a.view === 'ab' && b.view === 'ab')
  t.ok((servingMsOfC(a, b) ?? 0) > coreDefaults.suspectTimeoutMs)
  net.until(() => servingMsOfC(a, b) === 0)
  t.equal(servesReads(worker), false)

  // From now on, only the heartbeats that still list the member reach it.
  net.lose = (_, to) => to === c
  net.pass(resumeMs - net.ms - 1)
  c.up = true
  net.pass(3)
  t.equal(servesReads(c), false)
  t.match(c.outcomes.get(c.publish(message('a', 1))), { code: 'not_ready' })
  t.match(c.outcomes.get(c.publishEphemeral(message('a', 2))), { code: 'not_ready' })
  t.end()
})

test('a member that is cut off keeps no publish waiting beyond its lease', (t) => {
  const { net, a, b, c } = start({ ...withUsers, publishTimeoutMs: 60_000 })
  for (const other of [a, b]) net.cut(c, other)
  const publisher = c.publish(message('a', 1))
  net.until(() => servingMsOfC(a, b) === 0)
  t.match(c.outcomes.get(publisher), { ok: false })
  for (const other of [a, b]) net.heal(c, other)
  net.until(() => c.view === 'abc' && c.engine.ready)
  t.strictSame([servesReads(c), c.texts()], [true, []])
  t.end()
})

test('a node shares its suspect timeout, from which the others compute its lease', (t) => {
  const settings = digestSettings(resolveOptions({ suspectTimeout: 7 }), { secrets: [], apiKeys: [] }, true)
  t.equal(settings.suspectTimeoutMs, 7000)
  t.end()
})

test('the other members keep their leases while one is silent', (t) => {
  const { net, a, b, c } = start()
  for (const other of [a, b]) net.cut(c, other)
  let refusals = 0
  for (let i = 0; i < 100; i++) {
    net.pass(100)
    refusals += [a, b].filter((node) => !servesReads(node)).length
  }
  t.equal(refusals, 0)
  t.end()
})

test('the lease of a dead member ends, even if the minimum is less than a majority', (t) => {
  const net = new ScriptedNetwork()
  const nodes = net.start(['a', 'b', 'c', 'd'], withUsers)
  const [dead] = nodes.splice(2, 1)
  if (dead) net.kill(dead)
  net.pass(10_000)
  t.equal(servingMsOfC(...nodes), 0)
  t.end()
})

test('an observer of a dead member is missing only until it must have stopped serving', (t) => {
  const { net, a, b, c } = start({ ...withUsers, maxObserverLagMs: 5000 })
  const observer = net.observe('observer', [c], { maxObserverLagMs: 5000 })
  net.until(() => a.status.observers?.length === 1)
  for (const other of [a, b]) net.cut(c, other)
  net.until(() => a.status.absent_observers?.length === 1)
  net.until(() => a.status.absent_observers === undefined)
  t.equal(servesReads(observer), false)
  t.end()
})
