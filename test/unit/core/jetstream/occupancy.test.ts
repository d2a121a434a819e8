// Occupancy while its stream has no leader. The other rules of occupancy are tested in
// test/slow-unit/core/occupancy.
import { test } from 'tap'
import { occupancyTenant } from '../../../../src/core/channels/names.js'
import { bucketCount } from '../../../../src/core/occupancy/table.js'
import type { OccupancyTracker } from '../../../../src/core/occupancy/tracker.js'
import { type JetStreamNode, ScriptedJetStreamCluster } from '../../../scenarios/support/jetstream-cluster.js'

const trackerOf = (node: JetStreamNode) => node.engine.occupancy as OccupancyTracker

/** True if a watcher at this node would be told that all users are offline. */
const showsNobody = (node: JetStreamNode): boolean => {
  const { table } = trackerOf(node)
  const digests = Array.from({ length: bucketCount }, (_, index) => table.digest('users:main', index, '*'))
  return table.isSettled(node.now.ms) && digests.every((digest) => digest === 0)
}

for (const electionMs of [3000, 6000, 13_000])
  test(`a user who reconnects at another node during an election of ${electionMs} ms stays online`, (t) => {
    const cluster = new ScriptedJetStreamCluster()
    const [a, b] = [cluster.start('a', { trackUsers: true }), cluster.start('b', { trackUsers: true })]
    const first = trackerOf(a).enter('main', [], 'ann')
    cluster.pass(35_000)
    trackerOf(a).leave(first, false)
    cluster.pass(7000)
    cluster.log.leaderless.add(occupancyTenant)
    const second = trackerOf(b).enter('main', [], 'ann')
    cluster.pass(electionMs)
    cluster.log.leaderless.delete(occupancyTenant)
    // Node b reaches the new leader two seconds after node a.
    b.storeOutcomes.push(...Array<'lost'>(1000).fill('lost'))
    while (!trackerOf(a).table.isCurrent(a.now.ms)) cluster.pass(100)
    let offlineMs = 0
    for (let ms = 0; ms < 40_000; ms += 100) {
      if (ms === 2000) b.storeOutcomes.length = 0
      cluster.pass(100)
      if (showsNobody(a)) offlineMs += 100
    }
    t.equal(offlineMs, 0)
    trackerOf(b).leave(second, false)
    cluster.pass(11_000)
    t.ok(showsNobody(a), 'it goes offline when it leaves')
    t.end()
  })

for (const fate of ['done', 'lost', 'unanswered'] as const)
  test(`a node that stops leaves nobody unknown, if the fate of its next two writes is "${fate}"`, (t) => {
    const cluster = new ScriptedJetStreamCluster()
    const options = { trackUsers: true }
    const a = cluster.start('a', options)
    cluster.pass(35_000)
    for (let offsetMs = 0; offsetMs < 1000; offsetMs += 100) {
      const b = cluster.start('b', options)
      cluster.pass(3000 + offsetMs)
      b.storeOutcomes.push(fate, fate)
      cluster.pass(100)
      trackerOf(b).isStopping = true
      for (let i = 0; i < 40 && !trackerOf(b).mayLeave; i++) cluster.pass(100)
      for (const type of ['drain', 'leave'] as const) b.step({ type })
      cluster.kill(b)
    }
    cluster.pass(3000)
    t.ok(trackerOf(a).table.isCertain(a.now.ms))
    t.end()
  })
