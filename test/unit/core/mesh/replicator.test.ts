import { test } from 'tap'
import { countAll } from '../../../../src/core/log/block.js'
import { OriginLog, RecordStore } from '../../../../src/core/log/record-store.js'
import { Replicator } from '../../../../src/core/mesh/replicator.js'
import { coreDefaults } from '../../../../src/core/options.js'
import type { RecordBatch } from '../../../../src/core/peer-messages.js'
import { entry, nodeId } from '../../../support/single-node.js'

const [self, other] = [nodeId(1), nodeId(2)]
const gatherMs = 40

interface Line {
  readonly outbox: Replicator
  /** Appends records. */
  add(count: number): void
  /** Returns how many records each frame has that is sent at this time. */
  at(ms: number): number[]
}

const start = (): Line => {
  const origin = new OriginLog(self, new RecordStore())
  const view = { id: { ballot: 1, proposer: self }, members: [self, other] }
  const outbox = new Replicator(view, origin, 0, { ...coreDefaults, gatherMs }, 0)
  const at = (ms: number): number[] => {
    const sent: RecordBatch[] = []
    outbox.flush([origin.received, 0], ms, (_, batch) => sent.push(batch))
    return sent.map(({ records }) => countAll(records))
  }
  const add = (count: number): void => {
    for (let i = 0; i < count; i++) entry(origin, origin.received + 1, origin.received + 1)
  }
  at(0)
  return { outbox, add, at }
}

test('a single record is sent immediately', (t) => {
  const { outbox, add, at } = start()
  t.equal(outbox.nextMs, Number.POSITIVE_INFINITY, 'there is nothing to send')
  add(1)
  t.equal(outbox.nextMs, 0)
  t.strictSame(at(1), [1])
  outbox.confirm(other, 1, 2)
  add(1)
  t.strictSame(at(2), [1])
  t.end()
})

test('records wait for the confirmation of the last frame, but not for long', (t) => {
  const { outbox, add, at } = start()
  add(1)
  at(1)
  add(2)
  t.equal(outbox.nextMs, 1 + gatherMs)
  t.strictSame(at(gatherMs), [])
  t.strictSame(at(1 + gatherMs), [2], 'a slow member does not hold them up')
  t.end()
})

test('the records that have waited are sent as soon as the last frame is confirmed', (t) => {
  const { outbox, add, at } = start()
  add(3)
  at(1)
  add(2)
  outbox.confirm(other, 3, 5)
  t.strictSame(at(5), [2])
  t.end()
})

test('an acknowledgement is sent immediately, also if this node awaits one', (t) => {
  const { outbox, add, at } = start()
  outbox.scheduleAck()
  t.strictSame(at(1), [0])
  add(1)
  at(2)
  add(2)
  outbox.scheduleAck()
  t.strictSame(at(2), [2], 'new records go with it')
  t.end()
})

test('a frame holds at most 2,000 records', (t) => {
  const { add, at } = start()
  add(2001)
  t.strictSame(at(1), [2000, 1])
  t.end()
})

test('unconfirmed records are sent again after pauses that double, up to a second', (t) => {
  const { outbox, add, at } = start()
  add(2)
  at(0)
  const sent: string[] = []
  for (let ms = 0; ms < 4000; ms += 50) {
    outbox.confirm(other, ms < 3700 ? 0 : 1, ms)
    outbox.retransmit([2, 0], ms, (_, { first }) => sent.push(`${first} at ${ms}`))
  }
  t.strictSame(sent, ['1 at 100', '1 at 300', '1 at 700', '1 at 1500', '1 at 2500', '1 at 3500', '2 at 3800'])
  t.end()
})

test('a new route gets the unconfirmed records again, and no record is sent twice otherwise', (t) => {
  const { outbox, add, at } = start()
  add(3)
  at(1)
  outbox.confirm(other, 1, 2)
  outbox.scheduleAck()
  t.strictSame(at(100), [0])
  outbox.onRerouted(other, 101)
  outbox.confirm(other, 2, 101)
  t.strictSame(at(200), [1])
  t.end()
})

test('a node outside the view changes nothing', (t) => {
  const { outbox, at } = start()
  outbox.confirm(nodeId(9), 1, 1)
  outbox.onRerouted(nodeId(9), 1)
  t.strictSame(at(100), [])
  t.end()
})

/** Sends 100 records at time 0 to these other members. A member is stalled after 1000 ms. */
const startStalling = (count: number) => {
  const origin = new OriginLog(self, new RecordStore())
  const peers = Array.from({ length: count }, (_, i) => nodeId(2 + i))
  const view = { id: { ballot: 1, proposer: self }, members: [self, ...peers] }
  const outbox = new Replicator(view, origin, 0, coreDefaults, 0)
  for (let seq = 1; seq <= 100; seq++) entry(origin, seq, seq)
  outbox.flush([], 0, () => {})
  /** Lets each member confirm up to its entry in `seqs`. */
  const confirm = (ms: number, ...seqs: number[]): void => {
    for (const [i, peer] of peers.entries()) outbox.confirm(peer, seqs[i] ?? 0, ms)
  }
  const stalled = (ms: number): number[] => outbox.findStalled(ms, 1000).map((peer) => peers.indexOf(peer))
  return { outbox, confirm, stalled }
}

test('a member is stalled if it confirms nothing for long, unless it has confirmed everything', (t) => {
  const { confirm, stalled } = startStalling(4)
  confirm(10, 100)
  t.strictSame(stalled(999), [])
  t.strictSame(stalled(2000), [1, 2, 3])
  t.end()
})

test('a member that confirms slowly is stalled only if it lags long behind half of the view', (t) => {
  const { confirm, stalled } = startStalling(3)
  confirm(1000, 1, 1, 1)
  t.strictSame(stalled(1500), [], 'this node may be the slow one')
  confirm(1000, 100)
  t.strictSame(stalled(1050), [1, 2])
  confirm(1000, 100, 90)
  t.strictSame(stalled(1050), [2])
  t.end()
})

test('a pause of this node, and the first change of a route, are not held against a member', (t) => {
  const { outbox, stalled } = startStalling(1)
  outbox.resetTimers(900)
  t.strictSame(stalled(1800), [])
  for (const ms of [1800, 2700]) {
    outbox.onRerouted(other, ms)
    outbox.flush([], ms, () => {})
  }
  t.strictSame([2700, 2800].map(stalled), [[], [0]])
  t.end()
})
