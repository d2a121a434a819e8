// How a node asks for pages, and what its subscribers get of them. The test plays the sender.
import { test } from 'tap'
import { progressCheckMs } from '../../../../src/core/cluster/page-receiver.js'
import { queueMs, windowLimits } from '../../../../src/core/cluster/page-sender.js'
import { formatPosition } from '../../../../src/core/log/cursor.js'
import { ticksPerMs } from '../../../../src/core/log/hybrid-logical-clock.js'
import { install } from '../../../../src/core/mesh/install-view.js'
import { MeshLog } from '../../../../src/core/mesh/mesh-log.js'
import { trySync } from '../../../../src/core/mesh/view-sync.js'
import { coreDefaults } from '../../../../src/core/options.js'
import type { Page, PagePart, Sync } from '../../../../src/core/peer-messages.js'
import type { LogContext } from '../../../../src/core/replicated-log.js'
import { missing } from '../../../../src/shared/missing.js'
import { message, nodeId, SingleNode, wallMs } from '../../../support/single-node.js'

const [peer, origin] = [nodeId(1), nodeId(2)]
const { retransmitMs, proposeMs } = coreDefaults

const header = { type: 'page', history: peer, committedIn: { ballot: 1, proposer: peer }, retired: [] } as const

const positionAt = (seq: number) => ({ time: wallMs * ticksPerMs + seq, origins: [origin], seqs: [seq] })

/** The committed records above `after` and up to `to`. Each has its sequence number as its text. */
const part = (after: number, to: number, more: Partial<PagePart> = {}): PagePart => {
  const records = Array.from({ length: to - after }, (_, i) => {
    const seq = after + i + 1
    const position = positionAt(seq)
    return { ...message('a', seq), seq, time: position.time, position }
  })
  return { origin, since: 0, after, to, time: positionAt(to).time, lost: 0, floors: [], records, ...more }
}

const floorAt = (seq: number) => ({ floors: [{ kind: 'channel' as const, tenant: 'main', channel: 'b', seq }] })

/** Returns a node together with its log, through which members and observers use the receiver and the staging. */
const createNode = (): [SingleNode, MeshLog] => {
  let log: MeshLog | undefined
  class KnownLog extends MeshLog {
    constructor(context: LogContext) {
      super(context)
      log = this
    }
  }
  return [new SingleNode({}, 1000, KnownLog), log ?? missing()]
}

const start = (purpose: 'join' | 'sync' = 'join') => {
  const [node, log] = createNode()
  const { receiver, staging, orderedLog } = log
  const sent: string[] = []
  log.send = (_, frame) => frame.type === 'fetch' && sent.push(`taken ${frame.acked}, have ${frame.have.length}`)
  const open = (): void => receiver.open(peer, purpose, [[origin, 0]])
  const wait = (ms: number): void => {
    node.ms += ms
    log.begin(node.now)
    receiver.tick()
  }
  /** Delivers the next page of the open transfer. */
  const take = (parts: PagePart[], more: Partial<Page> = {}, isCommitting = false) => {
    const { acked = 0, request } = receiver.transfers.get(peer) ?? {}
    const next = {
      transfer: request?.transfer ?? 0,
      number: acked + 1,
      previous: acked,
      remaining: 0,
      isComplete: false,
    }
    return receiver.onPage(peer, { ...header, ...next, parts, ...more }, isCommitting)
  }
  const texts = (): unknown[] => node.poll('earliest', ['a'], { waitMs: 0 }).texts
  /** Returns the lowest sequence number from which a subscriber of this channel continues without a gap. */
  const completeFrom = (channel: string): number =>
    [0, 1, 2, 3, 4, 5, 6].findIndex(
      (seq) => !node.poll({ cursor: formatPosition(positionAt(seq)) }, [channel], { waitMs: 0 }).delivery?.gap,
    )
  /** Returns how far this node would tell a further receiver that records may be missing. */
  const lostUpTo = (): number => staging.lostUpTo(orderedLog.add(origin))
  open()
  return { node, log, receiver, staging, orderedLog, sent, open, wait, take, texts, completeFrom, lostUpTo }
}

test('a request is repeated until a page answers it, and each page is acknowledged', (t) => {
  const { node, receiver, sent, wait, take } = start()
  wait(retransmitMs - 1)
  t.strictSame(sent.splice(0), ['taken 0, have 1'])
  receiver.open(origin, 'join', [])
  t.equal(receiver.nextMs, node.ms + 1)
  wait(1)
  take([])
  t.strictSame(sent, ['taken 0, have 0', 'taken 0, have 1', 'taken 1, have 0'])
  t.end()
})

test('a repeated page is ignored, and a missing page or record breaks the transfer', (t) => {
  const { receiver, open, take } = start()
  t.equal(take([part(0, 1)]), 'accepted')
  t.equal(take([], { number: 1, previous: 0 }), 'ignored')
  t.equal(take([], { number: 3, previous: 2 }), 'broken')
  t.equal(receiver.transfers.size, 0)
  open()
  t.equal(take([part(2, 3)]), 'broken')
  t.end()
})

test('a node is current after a complete page, but only for a moment once pages fall behind', (t) => {
  const { node, receiver, take } = start()
  const currentMs = (isComplete: boolean): number => {
    take([], { isComplete })
    return Math.max(0, (receiver.transfers.get(peer)?.currentUntilMs ?? 0) - node.ms)
  }
  t.strictSame([false, true, false].map(currentMs), [0, coreDefaults.suspectTimeoutMs / 2, queueMs])
  t.end()
})

test('a distant node copies everything before it measures again, and a view change copies at any distance', (t) => {
  for (const purpose of ['join', 'sync'] as const) {
    const { receiver, wait, take } = start(purpose)
    wait(proposeMs)
    take([])
    t.equal(take([], { isComplete: true }), 'accepted')
    t.equal(receiver.transfers.has(peer), purpose === 'sync')
  }
  t.end()
})

test('a node reports that it is falling behind only after a whole interval without progress', (t) => {
  const { receiver, wait, take } = start()
  const describeAfter = (ms: number, remaining: number): string => {
    wait(ms)
    take([], { remaining })
    return receiver.describe()
  }
  t.equal(describeAfter(0, 5), '5 messages behind')
  t.equal(describeAfter(100, 6), '6 messages behind')
  t.equal(describeAfter(progressCheckMs, 1), '1 message behind')
  t.match(describeAfter(progressCheckMs, 1), /copies more slowly/)
  t.equal(describeAfter(0, 0), '')
  t.end()
})

test('staged records stay out of the log until they are committed, and overlapping pages repeat none', (t) => {
  const { node, staging, orderedLog, take, texts } = start()
  take([part(0, 1)])
  staging.commit()
  for (const each of [part(1, 4), part(2, 3)]) take([each])
  t.equal(orderedLog.received(origin), 1)
  t.equal(staging.endOf(origin), 4)
  staging.move([[origin, 2]])
  staging.finish()
  staging.commit()
  t.strictSame(texts(), [1, 2, 3, 4])
  t.equal(node.gauge('staged_bytes'), 0)
  t.strictSame(node.engine.audit(), [])
  t.end()
})

test('a part of a batch does not enter the log, even at a node that commits as it copies', (t) => {
  const { staging, orderedLog, take, texts } = start()
  take([part(0, 1)], {}, true)
  staging.commit()
  const half = part(1, 3)
  take(
    [{ ...half, records: half.records.map((each, i) => (i === 0 ? { ...each, batchRemaining: 2 } : each)) }],
    {},
    true,
  )
  t.equal(staging.hasWholeBatches, false)
  t.equal(orderedLog.received(origin), 1)
  take([part(3, 4)], {}, true)
  t.equal(staging.hasWholeBatches, true)
  staging.commit()
  t.strictSame(texts(), [1, 2, 3, 4])
  t.end()
})

test('a complete transfer gives a gap only on the channels that have floors', (t) => {
  const { staging, take, completeFrom, lostUpTo } = start()
  take([part(0, 4, { lost: 2 })])
  staging.commit()
  t.equal(lostUpTo(), 2)
  take([part(4, 4, floorAt(2))], { isComplete: true })
  t.equal(lostUpTo(), 2)
  staging.commit()
  staging.finish()
  t.strictSame(['b', 'c'].map(completeFrom), [2, 0])
  t.equal(lostUpTo(), 0)
  t.end()
})

const endings: Record<string, (copy: ReturnType<typeof start>) => void> = {
  'ends before its floors': () => {},
  'is replaced before its floors': ({ open, take }) => {
    for (let i = 0; i < 2; i++) {
      open()
      take([part(4, 4, { since: 4 })], { isComplete: true })
    }
  },
  'has no floors for a loss': ({ take }) => {
    take([part(4, 4, { lost: 2 })], { isComplete: true })
    take([part(4, 4, { since: 4 })], { isComplete: true })
  },
}

for (const [ending, end] of Object.entries(endings))
  test(`a transfer that ${ending} gives a gap on all channels, even if later records are dropped`, (t) => {
    for (const isDropped of [false, true]) {
      const copy = start()
      const { staging, take, completeFrom, lostUpTo } = copy
      take([part(0, 3, { lost: 2 })])
      staging.commit()
      take([part(3, 4, { lost: 2 })])
      end(copy)
      if (isDropped) staging.drop()
      t.equal(lostUpTo(), 2)
      staging.commit()
      staging.finish()
      t.equal(completeFrom('c'), 2)
    }
    t.end()
  })

test('transfers from two nodes that take turns give a gap only if one of them ends before its floors', (t) => {
  for (const [finished, expected] of [
    [[1, 2], 0],
    [[1], 2],
    [[2], 2],
  ] as const) {
    const { staging, completeFrom } = start()
    const add = (transfer: number, more: Partial<PagePart>, isComplete: boolean): boolean => {
      const page = { ...header, transfer, number: 1, previous: 0, remaining: 0, isComplete } as const
      return staging.add({ ...page, parts: [part(0, 4, more)] }, nodeId(transfer), false)
    }
    for (const transfer of [1, 2, 1]) add(transfer, { lost: 2 }, false)
    for (const transfer of finished) add(transfer, floorAt(2), true)
    staging.commit()
    staging.finish()
    t.strictSame(['b', 'c'].map(completeFrom), [2, expected])
  }
  t.end()
})

test('the floors of a broken transfer may come in a later one, if that covers the whole range', (t) => {
  for (const [later, expected] of [
    [part(4, 4), 0],
    [part(4, 4, { since: 1 }), 2],
    [part(0, 1), 2],
  ] as const) {
    const { staging, open, take, completeFrom } = start()
    take([part(0, 4, { lost: 2 })])
    open()
    take([later], { isComplete: true })
    staging.commit()
    staging.finish()
    t.equal(completeFrom('c'), expected)
  }
  t.end()
})

test('a loss that the receiver had passed before the transfer began is no gap', (t) => {
  const { staging, take, completeFrom } = start()
  take([part(0, 2)])
  take([part(2, 4, { since: 2, lost: 2 })])
  staging.commit()
  staging.finish()
  t.equal(completeFrom('c'), 0)
  t.end()
})

test('floors and losses never reach beyond the committed records', (t) => {
  const { node, staging, take, completeFrom, lostUpTo } = start()
  take([part(0, 2)])
  staging.commit()
  take([part(2, 5, { lost: 3, ...floorAt(4) })])
  t.equal(lostUpTo(), 2)
  staging.finish()
  t.strictSame(node.engine.audit(), [])
  staging.commit()
  staging.finish()
  t.strictSame(['b', 'c'].map(completeFrom), [4, 3])
  t.end()
})

test('dropped records take their floors with them, except for the records before them', (t) => {
  for (const [floor, lost, expected] of [
    [1, 0, [1, 0]],
    [4, 0, [2, 0]],
    [4, 4, [2, 2]],
  ] as const) {
    const { staging, take, completeFrom } = start()
    take([part(0, 2)])
    staging.commit()
    take([part(2, 5, { lost, ...floorAt(floor) })])
    t.equal(staging.dropUnlessCommittedUpTo(origin, 5), false)
    t.equal(staging.dropUnlessCommittedUpTo(origin, 4), true)
    t.equal(staging.endOf(origin), 2)
    take([part(2, 5)])
    staging.commit()
    staging.finish()
    t.strictSame(['b', 'c'].map(completeFrom), expected)
  }
  t.end()
})

test('uncommitted records take over what another node has decided: their ids, duplicates and evictions', (t) => {
  const { staging, take, texts } = start()
  const { records } = part(0, 3)
  take([part(0, 3, { records: records.map(({ position, ...undecided }) => undecided) })])
  t.equal(staging.dropUnlessCommittedUpTo(origin, 0), false)
  staging.move([[origin, 3]])
  t.equal(new Map(staging.logEnds()).get(origin), 3)
  t.equal(new Map(staging.logEnds(true)).get(origin), 0)
  take([part(0, 3, { records: records.slice(1).map((each) => (each.seq === 2 ? { ...each, tail: '' } : each)) })])
  staging.commit()
  t.strictSame(texts(), [3])
  t.end()
})

test('a node that empties its log keeps nothing staged', (t) => {
  const { node, log, staging, receiver, take, texts } = start()
  take([part(0, 2)])
  staging.commit()
  take([part(2, 4, floorAt(1))])
  log.clear()
  t.strictSame(texts(), [])
  t.equal(new Map(staging.logEnds()).has(origin), false)
  t.equal(node.gauge('staged_bytes'), 0)
  t.equal(receiver.transfers.size, 0)
  t.end()
})

test('a node that knows of fewer losses does not cancel a gap', (t) => {
  const { log, orderedLog, take, completeFrom } = start()
  take([part(0, 5)], {}, true)
  for (const lost of [3, 1]) log.store.skip(orderedLog.add(origin), [], lost)
  t.equal(completeFrom('b'), 3)
  t.end()
})

/** The same records, as a node sends them that has not committed them. */
const undecided = (after: number, to: number): PagePart => {
  const whole = part(after, to)
  return { ...whole, records: whole.records.map(({ position: _position, ...record }) => record) }
}

test('records that are committed as they arrive never pass a staged batch of another origin', (t) => {
  const { staging, orderedLog, take } = start()
  take([part(0, 1)], {}, true)
  staging.commit()
  const half = { ...undecided(0, 1), origin: nodeId(3) }
  take([{ ...half, records: half.records.map((each) => ({ ...each, batchRemaining: 1 })) }], {}, true)
  take([part(1, 2)], {}, true)
  t.equal(orderedLog.received(origin), 1)
  t.end()
})

test('records that are committed as they arrive do not count as staged', (t) => {
  const { node, staging, take, texts } = start()
  for (const after of [0, 2]) {
    take([part(after, after + 2)], {}, true)
    staging.commit()
  }
  t.strictSame(texts(), [1, 2, 3, 4])
  t.equal(node.gauge('staged_bytes'), 0)
  t.equal(staging.dropUnlessCommittedUpTo(origin, 0), false)
  t.end()
})

test('staged records are dropped if their sender had not committed one that is decided', (t) => {
  const { staging, take } = start()
  for (const each of [part(0, 2), undecided(2, 4)]) take([each])
  t.equal(staging.dropUnlessCommittedUpTo(origin, 2), false)
  t.equal(staging.dropUnlessCommittedUpTo(origin, 3), true)
  t.equal(staging.endOf(origin), 0)
  t.end()
})

/** The `sync` of a view that requires the log `origin` up to `to`, of which `peer` has committed `decided` records. */
const syncOf = (log: MeshLog, to: number, decided: number, hasLoss = false): Sync => {
  const id = { ballot: 2, proposer: peer }
  return {
    type: 'sync',
    id,
    members: [peer, log.self],
    logs: [{ id: origin, to, holder: peer, decided, decider: peer }],
    committedIn: header.committedIn,
    roster: { history: peer, view: id, nodes: [], hasLoss },
    time: positionAt(to).time,
    ...{ starts: [], forget: [], returned: [], ends: [], retired: [], horizon: 0, lossHorizon: 0 },
  }
}

test('a view change copies records again that an abandoned one has staged without their ids', (t) => {
  const { node, log, receiver, take } = start('sync')
  t.equal(trySync(log, syncOf(log, 2, 0)), false)
  take([undecided(0, 2)])

  // A member of the next proposal has committed these records.
  const sync = syncOf(log, 2, 2)
  receiver.endSyncs()
  t.equal(trySync(log, sync), false)
  t.strictSame(receiver.transfers.get(peer)?.request.have, [[origin, 0]])
  take([part(0, 2)], { isComplete: true })
  t.equal(trySync(log, sync), true)
  const ids = node.poll('earliest', ['a'], { waitMs: 0 }).delivery?.messages.map(({ id }) => id)
  t.strictSame(ids, [1, 2].map(positionAt).map(formatPosition))
  t.end()
})

test('a node stops if an id that it has copied covers a record that its view lacks (I13)', (t) => {
  const other = nodeId(3)
  const listViolations = (coveredSeq: number, hasLoss: boolean): unknown[] => {
    const { log, staging, orderedLog, take } = start()
    const stops = t.capture(log.results, 'stopBroken')
    const position = { ...positionAt(1), origins: [origin, other], seqs: [1, coveredSeq] }
    orderedLog.add(other)
    take([part(0, 1, { records: part(0, 1).records.map((record) => ({ ...record, position })) })])
    staging.commit()
    install(log, syncOf(log, 1, 1, hasLoss), true)
    return stops().map(({ args }) => args[0])
  }
  t.strictSame(listViolations(1, false), [`I13: an id covers ${other} 1, but the view ends at 0`])
  t.strictSame(listViolations(0, false), [])
  t.strictSame(listViolations(1, true), [], 'a view that gives every cursor a gap is exempt')
  t.end()
})

test('a copy is committed to its end, even if its last records have been evicted', (t) => {
  const { staging, take } = start()
  take([part(0, 4, { records: part(0, 2).records })])
  staging.commit()
  t.equal(new Map(staging.logEnds(true)).get(origin), 4)
  t.end()
})

test('moved records do not count as staged', (t) => {
  const { node, staging, orderedLog, take } = start()
  take([part(0, 4)])
  const bytes = node.gauge('staged_bytes')
  staging.move([[origin, 2]])
  t.equal(node.gauge('staged_bytes'), bytes / 2)
  staging.move([[origin, 1]])
  staging.move([[origin, 9]])
  t.equal(orderedLog.received(origin), 4)
  t.end()
})

test('staged records that the log has passed or no longer reaches are not counted, and not moved', (t) => {
  const { staging, orderedLog, take } = start()
  take([undecided(0, 2)])
  staging.move([[origin, 2]])
  take([part(2, 3)])
  t.equal(staging.endOf(origin, 5), 5)
  orderedLog.add(origin).truncate(0)
  t.equal(staging.endOf(origin), 0)
  staging.move([[origin, 3]])
  t.equal(orderedLog.received(origin), 0)
  staging.commit()
  t.equal(orderedLog.add(origin).committed, 0)
  t.end()
})

test('a copy that continues beyond the staged records replaces them', (t) => {
  const { node, staging, orderedLog, take } = start()
  take([part(0, 1)])
  orderedLog.add(origin).skip(3, positionAt(3).time, node.ms)
  take([part(3, 4)])
  staging.commit()
  t.strictSame(node.poll('earliest', ['a'], { waitMs: 0 }).texts, [4])
  t.end()
})

test('a transfer that begins earlier than the one before it brings the floors of the earlier records', (t) => {
  const { staging, open, take, completeFrom } = start()
  take([part(0, 3)])
  staging.commit()
  staging.finish()
  take([part(3, 3, { since: 3 })])
  open()
  take([part(3, 3, { since: 1, ...floorAt(2) })], { isComplete: true })
  staging.finish()
  t.equal(completeFrom('b'), 2)
  t.end()
})

test('a node tells further receivers of the highest floor that it has not applied', (t) => {
  const { staging, take, lostUpTo } = start()
  take([part(0, 4)])
  staging.commit()
  take([part(4, 4, { floors: [...floorAt(3).floors, { kind: 'channel', tenant: 'main', channel: 'c', seq: 1 }] })])
  t.equal(lostUpTo(), 3)
  staging.commit()
  t.equal(lostUpTo(), 0)
  t.end()
})

test('a copy that is dropped before it has brought anything leaves no trace, and causes no gap', (t) => {
  const { staging, take, completeFrom, lostUpTo } = start()
  take([part(0, 2)])
  staging.commit()
  staging.finish()
  take([part(2, 5, { since: 2, lost: 4, ...floorAt(4) })])
  t.equal(lostUpTo(), 0)
  staging.finish()
  t.strictSame(['b', 'c'].map(completeFrom), [0, 0])
  staging.drop()
  t.equal(staging.endOf(origin), 2)
  take([part(2, 5, { since: 2 })])
  staging.commit()
  staging.finish()
  t.strictSame(['b', 'c'].map(completeFrom), [0, 0])
  t.end()
})

test('floors wait for the commit of records that have only been moved into the log', (t) => {
  const { node, staging, take, completeFrom } = start()
  take([part(0, 1)])
  staging.commit()
  take([part(1, 4, floorAt(3))])
  staging.move([[origin, 4]])
  staging.finish()
  t.strictSame(node.engine.audit(), [])
  t.equal(completeFrom('b'), 1)
  t.end()
})

test('a copy of a log that this node does not know yet waits', (t) => {
  const { staging, take, texts } = start()
  take([part(0, 2, floorAt(1))])
  staging.finish()
  staging.commit()
  t.strictSame(texts(), [1, 2])
  t.end()
})

test('a later copy changes no record that is committed, or that lies before it', (t) => {
  const { staging, take, texts } = start()
  take([undecided(0, 2)])
  staging.move([[origin, 2]])
  take([part(2, 3)])
  staging.commit()
  t.strictSame(texts(), [1, 2, 3])
  take([part(0, 4, { records: part(3, 4).records })])
  staging.commit()
  t.strictSame(texts(), [1, 2, 3, 4])
  t.end()
})

test('staging is full beyond what a sender can retain and have in flight', (t) => {
  const { staging } = start()
  staging.bytes = coreDefaults.retentionBytes + windowLimits.most
  t.equal(staging.isFull, false)
  staging.bytes++
  t.equal(staging.isFull, true)
  t.end()
})

test('a log that was discarded continues where it ended, when its origin returns', (t) => {
  const { log, staging, take, texts } = start()
  log.tombstones.forget(origin, 2)
  take([part(2, 3, { since: 2 })])
  staging.commit()
  t.strictSame(texts(), [3])
  t.end()
})

test('a copied retirement applies once the log holds a record that follows the retired log', (t) => {
  const { staging, orderedLog, take } = start()
  const retirement = { id: peer, seq: 0, after: [[origin, 2] as const], lastTime: 1, time: 2 }
  take([part(0, 2)], { retired: [retirement] })
  orderedLog.add(peer)
  staging.commit()
  t.equal(orderedLog.get(peer)?.retirement, undefined, 'no id could imply the retired log yet')
  take([part(2, 3)])
  staging.commit()
  t.equal(orderedLog.get(peer)?.retirement, retirement)
  t.end()
})

test('a copied retirement is discarded together with the copy', (t) => {
  const { staging, orderedLog, take } = start()
  take([part(0, 1)], { retired: [{ id: peer, seq: 0, after: [[origin, 0]], lastTime: 1, time: 2 }] })
  staging.clear()
  take([part(0, 1)])
  orderedLog.add(peer)
  staging.commit()
  t.equal(orderedLog.received(origin), 1)
  t.equal(orderedLog.get(peer)?.retirement, undefined)
  t.end()
})
