// How much unconfirmed work one user may have, and what happens to its further publishes.
import { test } from 'tap'
import { joinNames, leaseTenantOf } from '../../../src/core/channels/names.js'
import { PublishWindows, type WindowCharge, windowLimits } from '../../../src/core/publish-window.js'
import {
  lightUserOvertakes,
  publishBatches,
  startCluster,
  waitingPublishesKeepOrder,
  windowFillsSlowLinks,
} from '../../scenarios/publish-window.js'
import { playAll } from '../../scenarios/support/play.js'
import { compare } from '../../support/compare.js'
import { message } from '../../support/single-node.js'

playAll({ lightUserOvertakes, waitingPublishesKeepOrder, windowFillsSlowLinks })

/**
 * Keeps a user's window full until `untilMs`, at a cluster that needs 10 ms for each publish and then `roundTripMs` to
 * confirm it. Returns how many were in flight at each confirmation.
 */
const saturate = (windows: PublishWindows, roundTripMs: number, fromMs: number, untilMs: number): number[] => {
  const inFlight: { charge: WindowCharge; doneMs: number }[] = []
  const counts: number[] = []
  let busyUntilMs = fromMs
  for (let nowMs = fromMs; nowMs < untilMs || inFlight.length > 0;) {
    while (nowMs < untilMs && windows.hasRoomForWaiting('ann', nowMs)) {
      const charge = windows.createCharge('ann', [message('a', 1)], true, nowMs)
      windows.add(charge)
      busyUntilMs = Math.max(busyUntilMs, nowMs) + 10
      inFlight.push({ charge, doneMs: busyUntilMs + roundTripMs })
    }
    counts.push(inFlight.length)
    const [{ charge, doneMs }] = inFlight.splice(0, 1) as [(typeof inFlight)[number]]
    nowMs = doneMs
    windows.remove(charge, nowMs)
  }
  return counts
}

test('the window keeps the cluster busy, without a long queue', (t) => {
  const windows = new PublishWindows(2)
  const periodMs = 3 * windowLimits.probeMs
  const far = saturate(windows, 100, 0, periodMs)
  compare(t, far.length, '>', (0.9 * periodMs) / 10)
  compare(t, Math.max(...far), '<', 30)

  const near = saturate(windows, 1, 2 * periodMs, 3 * periodMs)
  compare(t, near.length, '>', (0.99 * periodMs) / 10)
  compare(t, Math.max(...near.slice(100)), '<=', 3)
  t.end()
})

test('a large window ends when its measurement is old', (t) => {
  const windows = new PublishWindows(2)
  saturate(windows, 100, 0, 2000)
  for (const _ of [1, 2]) windows.add(windows.createCharge('bob', [message('a', 1)], false, 3000))
  t.strictSame([windows.hasRoom('bob', 3000), windows.hasRoom('bob', 3000 + windowLimits.probeMs)], [true, false])
  t.end()
})

test('a slow probe does not open the window for long', (t) => {
  const windows = new PublishWindows(2)
  const probe = windows.createCharge('ann', [message('a', 1)], true, 0)
  windows.add(probe)
  windows.remove(probe, 1000)
  compare(t, Math.max(...saturate(windows, 1, 1000, 5000)), '<=', 4)
  t.end()
})

test('channels and bytes count as work', (t) => {
  const workOf = (channel: string, text: string): number =>
    new PublishWindows(2).createCharge('ann', [message(channel, text)], false, 0).work
  const long = 'x'.repeat(5 * windowLimits.bytesPerUnit)
  t.strictSame([workOf('a', ''), workOf(joinNames(['a', 'b', 'c']), ''), workOf('a', long)], [1, 3, 6])
  t.end()
})

test('waiting publishes count as unacknowledged bytes, and end without being stored when their time is up', (t) => {
  const { net, node } = startCluster({ maxUnacknowledgedBytes: 40_000, publishTimeoutMs: 500 })
  net.lose = (_from, _to, { type }) => type === 'batch'
  const batches = publishBatches(node, 32)
  t.match(node.outcomes.get(batches[31] ?? {}), { code: 'overloaded', limit: 'unacknowledged_bytes' })
  t.ok(node.gauge('publishing') > 2 && node.gauge('queued_bytes') > 0)
  net.pass(600)
  t.match(node.outcomes.get(batches[2] ?? {}), { code: 'overloaded', limit: 'publish_queue', unknown: false })
  t.strictSame([node.gauge('publishing'), node.gauge('queued_bytes')], [0, 0])
  t.end()
})

test("a presence update does not wait for its user's window", (t) => {
  const { node } = startCluster()
  publishBatches(node, 2)
  node.publish(message('room\0heavy\0\0update', 1, { tenant: leaseTenantOf('main') }), { principal: 'heavy' })
  t.equal(node.gauge('queued_bytes'), 0)
  t.end()
})
