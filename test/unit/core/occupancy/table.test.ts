// What the occupancy table concludes from a heartbeat that follows no recent one.
import { test } from 'tap'
import type { Channel } from '../../../../src/core/channels/channel.js'
import { type Heartbeat, timesOf } from '../../../../src/core/occupancy/leases.js'
import { OccupancyTable } from '../../../../src/core/occupancy/table.js'
import { coreDefaults } from '../../../../src/core/options.js'

const times = timesOf(coreDefaults)

const receive = (table: OccupancyTable, id: string, heartbeat: Heartbeat, nowMs: number): void => {
  const tail = JSON.stringify(heartbeat)
  const record = { origin: { id }, time: nowMs, tail, acceptedAtMs: nowMs, expiresMs: nowMs + times.ttlMs }
  table.apply({ name: id, ring: [record] } as unknown as Channel, nowMs)
}

test('a new node trusts the first heartbeat of a settled node', (t) => {
  const table = new OccupancyTable('a', times)
  receive(table, 'a', 'running', 0)
  receive(table, 'b', 'settled', 0)
  t.ok(table.isSettled(0))
  t.end()
})

test('a node that stops after it has missed heartbeats does not make occupancy uncertain', (t) => {
  const table = new OccupancyTable('a', times)
  receive(table, 'b', 'settled', 0)
  receive(table, 'b', 'stopped', times.silenceMs)
  receive(table, 'a', 'settled', 2 * times.silenceMs)
  t.ok(table.isCertain(2 * times.silenceMs))
  t.end()
})

test('a node that stops vouches for the cluster for a moment, but only if it was settled', (t) => {
  const isSettled = (before: Heartbeat, nowMs: number): boolean => {
    const table = new OccupancyTable('a', times)
    receive(table, 'b', before, 0)
    receive(table, 'b', 'stopped', 0)
    receive(table, 'a', 'running', nowMs)
    return table.isSettled(nowMs)
  }
  t.ok(isSettled('settled', times.silenceMs - 1))
  t.notOk(isSettled('settled', times.silenceMs))
  t.notOk(isSettled('running', 0))
  t.end()
})
