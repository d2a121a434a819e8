import { test } from 'tap'
import { countAll } from '../../../src/core/log/block.js'
import { OriginLog, RecordStore } from '../../../src/core/log/record-store.js'
import { Replicator } from '../../../src/core/mesh/replicator.js'
import { coreDefaults } from '../../../src/core/options.js'
import type { RecordBatch } from '../../../src/core/peer-messages.js'
import { entry, nodeId } from '../../support/single-node.js'

const [self, other] = [nodeId(1), nodeId(2)]
const [coalesceMs, gatherMs] = [10, 40]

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
  const outbox = new Replicator(view, origin, 0, { ...coreDefaults, coalesceMs, gatherMs }, 0)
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

test('a record alone is sent at once', (t) => {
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

test('after a confirmation, records wait for the next ones of the same publishers', (t) => {
  const { outbox, add, at } = start()
  add(3)
  at(1)
  add(2)
  outbox.confirm(other, 3, 5)
  t.equal(outbox.nextMs, 5 + coalesceMs)
  add(2)
  t.strictSame(at(5), [])
  add(1)
  t.strictSame(at(5), [5])
  outbox.confirm(other, 8, 6)
  add(1)
  t.strictSame(at(6 + coalesceMs), [1], 'no longer than this')
  t.end()
})

test('a row goes at once, or a little later if this node waits, too', (t) => {
  const { outbox, add, at } = start()
  outbox.touch()
  t.strictSame(at(1), [0])
  add(1)
  at(2)
  outbox.touch()
  t.equal(outbox.nextMs, 2 + coalesceMs / 2)
  add(2)
  t.strictSame(at(2 + coalesceMs / 2), [2], 'new records go with it')
  t.end()
})
