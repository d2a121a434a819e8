// What an observer's subscribers get of the frames of its source. The test plays the source.
import { test } from 'tap'
import { formatPosition } from '../../../../src/core/log/cursor.js'
import { ticksPerMs } from '../../../../src/core/log/hybrid-logical-clock.js'
import type { NodeId } from '../../../../src/core/log/node-id.js'
import type { LogEnd } from '../../../../src/core/log/record.js'
import type { MeshLog } from '../../../../src/core/mesh/mesh-log.js'
import { ObserverLog } from '../../../../src/core/observer/observer-log.js'
import type { Committed, Following } from '../../../../src/core/peer-messages.js'
import type { LogContext } from '../../../../src/core/replicated-log.js'
import { missing } from '../../../../src/shared/missing.js'
import { message, nodeId, SingleNode, wallMs } from '../../../support/single-node.js'

const [a, b, c] = [nodeId(1), nodeId(2), nodeId(3)]

const timeAt = (tick: number): number => wallMs * ticksPerMs + tick

/** Returns the ends of the logs `a`, `b` and `c`, as far as they are given. */
const ends = (...seqs: number[]): LogEnd[] => seqs.map((seq, i) => [[a, b, c][i] ?? missing(), seq])

const cursorAt = (tick: number, position: readonly LogEnd[]): string =>
  formatPosition({ time: timeAt(tick), origins: position.map(([id]) => id), seqs: position.map(([, seq]) => seq) })

/** Starts an observer that follows the empty logs `a` and `b`. */
const start = () => {
  let known: ObserverLog | undefined
  class KnownLog extends ObserverLog {
    constructor(context: LogContext) {
      super(context)
      known = this
    }

    override get behindMs(): number {
      return 0
    }
  }
  const node = new SingleNode({}, 1000, KnownLog as unknown as typeof MeshLog)
  const observer: ObserverLog = known ?? missing()
  const following = (committed: readonly LogEnd[], more: Partial<Following> = {}): Following => {
    const none = {
      lost: committed.map(() => 0),
      time: 0,
      forgotten: [],
      horizon: 0,
      lossHorizon: 0,
      deadEnds: [],
      retired: [],
      members: [],
    }
    return { committed, ...none, ...more } as Following
  }
  /** Runs a change of the log within a step, so that its effects are collected. */
  const within = (change: () => boolean): boolean => {
    let result = false
    const receive = (): void => {
      result = change()
      observer.log.wake()
    }
    Object.assign(observer, { receive })
    node.step({ type: 'receiving', from: a })
    return result
  }
  const begin = (committed: readonly LogEnd[], more?: Partial<Following>): boolean =>
    within(() => observer.log.begin(following(committed, more)))
  /** Delivers one record with this Lamport time, which is also its text. The source was at `before` until then. */
  const take = (before: readonly LogEnd[], origin: NodeId, tick: number, more = {}): boolean => {
    const seq = (new Map(before).get(origin) ?? 0) + 1
    const records = [{ ...message('a', tick), seq, time: timeAt(tick), ...more }]
    return within(() =>
      observer.log.onCommitted({ before, runs: [{ origin, first: seq, records }] } as unknown as Committed, node.ms),
    )
  }
  const read = (cursor?: string) => node.poll(cursor ? { cursor } : 'earliest', ['a'], { waitMs: 0 })
  begin(ends(0, 0))
  observer.isCaughtUp = true
  return { node, observer, begin, take, read }
}

test('an observer takes neither a state nor a commit that follows records which it lacks', (t) => {
  const { begin, take, read } = start()
  t.equal(begin(ends(1, 0)), false)
  t.equal(take(ends(1, 0), b, 1), false)
  t.equal(take(ends(0, 0), c, 1), false)
  t.strictSame(read().texts, [])
  t.end()
})

test('a commit wakes the waiting subscribers, and a duplicate only moves their cursor', (t) => {
  const { node, take, read } = start()
  const poll = node.poll('now', ['a'])
  take(ends(0, 0), a, 1, { tail: '' })
  t.equal(poll.delivery, undefined)
  take(ends(1, 0), a, 2)
  t.strictSame(poll.texts, [2])
  t.strictSame(read().texts, [2])
  t.equal(node.engine.status(node.now).counters['committed'], 1)
  t.strictSame(node.engine.audit(), [])
  t.end()
})

test("a message has its source's id, even at an observer that is further on or knows other logs", (t) => {
  const idAfter = (prepare: (observer: ReturnType<typeof start>) => void, before = ends(0, 0)): unknown => {
    const observer = start()
    prepare(observer)
    observer.take(before, a, 5, { channel: 'b' })
    return observer.node.poll('earliest', ['b']).delivery?.messages[0]?.id
  }
  const cases: Parameters<typeof idAfter>[0][] = [
    () => {},
    ({ take }) => take(ends(0, 0), b, 1),
    ({ begin }) => begin(ends(0, 0), { time: timeAt(9) }),
    ({ begin }) => begin(ends(0, 0, 0)),
  ]
  for (const prepare of cases) t.equal(idAfter(prepare), cursorAt(5, ends(1, 0)))
  t.end()
})

test("an observer takes over its source's losses, but only for records that it has", (t) => {
  const { begin, take, read } = start()
  for (const seq of [0, 1]) take(ends(seq, 0), a, seq + 1)
  begin(ends(2, 0), { lost: [5, 0] })
  t.equal(read(cursorAt(1, ends(1, 0))).delivery?.gap?.reason, 'evicted')
  t.equal(read(cursorAt(2, ends(2, 0))).delivery?.gap, undefined)
  t.end()
})

test("an observer takes over its source's time, horizon and dead ends", (t) => {
  const { observer, begin, take, read } = start()
  take(ends(0, 0), a, 1)
  const deadEnds = [{ id: b, seq: 0, after: ends(1) }]
  begin(ends(1, 0), { time: timeAt(9), horizon: timeAt(5), deadEnds })
  t.equal(read().cursor, cursorAt(9, ends(1, 0)))
  t.ok(read(cursorAt(1, ends(1, 0))).delivery?.gap)
  t.strictSame(observer.tombstones.deadEnds, deadEnds)
  t.end()
})

test('an observer says data_lost only for cursors from before the loss of a quorum', (t) => {
  const { begin, take, read } = start()
  take(ends(0, 0), a, 1)
  begin(ends(1, 0), { time: timeAt(9), horizon: timeAt(7), lossHorizon: timeAt(5) })
  const reasons = [4, 5, 7].map((time) => read(cursorAt(time, ends(1, 0))).delivery?.gap?.reason)
  t.strictSame(reasons, ['data_lost', 'evicted', undefined])
  t.end()
})

test('copied records wake the waiting subscribers, and bring their floors', (t) => {
  const { node, observer, begin, read } = start()
  const poll = node.poll('now', ['a'])
  const position = { time: timeAt(2), origins: [a, b], seqs: [2, 0] }
  const records = [{ ...message('a', 2), seq: 2, time: position.time, position }]
  const part = { origin: a, since: 0, after: 0, to: 2, time: position.time, lost: 1, floors: [], records }
  const page = {
    type: 'page',
    ...observer.pageHeader,
    retired: [],
    transfer: 1,
    number: 1,
    previous: 0,
    remaining: 0,
    isComplete: true,
  } as const
  observer.staging.add({ ...page, parts: [part] }, a, false)
  begin(ends(2, 0))
  t.ok(poll.delivery)
  t.match(read(cursorAt(0, ends(0, 0))), { texts: [2], delivery: { gap: { reason: 'evicted' } } })
  t.end()
})

test('an observer discards a log as far as its source has, and keeps the later records', (t) => {
  const afterForgetting = (seq: number, committed: readonly LogEnd[]): unknown[] => {
    const { node, observer, begin, take, read } = start()
    for (const before of [0, 1]) take(ends(0, before), b, before + 1)
    begin(committed, { forgotten: [[b, seq]] })
    node.pass(300)
    return [read().texts, observer.orderedLog.has(b)]
  }
  t.strictSame(afterForgetting(2, ends(0)), [[], false])
  t.strictSame(afterForgetting(1, ends(0)), [[2], true])
  t.strictSame(afterForgetting(2, ends(0, 2)), [[], true])
  t.end()
})

test('a log that the source has discarded before the observer knew it is only remembered', (t) => {
  const { observer, begin } = start()
  begin(ends(0, 0), { forgotten: [[c, 7]] })
  t.strictSame(observer.tombstones.forgotten, [[c, 7]])
  t.end()
})
