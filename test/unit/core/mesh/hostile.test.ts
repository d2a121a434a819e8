import { test } from 'tap'
import { joinMessages, sizeOf } from '../../../../src/core/log/block.js'
import { ticksPerMs } from '../../../../src/core/log/hybrid-logical-clock.js'
import type { StampedBlock } from '../../../../src/core/log/record.js'
import type { HistoryId, Page, PeerMessage, RecordBatch, Sync } from '../../../../src/core/peer-messages.js'
import { missing } from '../../../../src/shared/missing.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message, nodeId } from '../../../support/single-node.js'

/** Two nodes in a view, or also `others`. `b` says what the test makes it say. */
const pair = (...others: string[]) => {
  const net = new ScriptedNetwork()
  const histories: HistoryId[] = []
  net.lose = (_, __, frame) => {
    if (frame.type === 'sync') histories.push(frame.roster.history)
    return false
  }
  const [a, b] = net.start(['a', 'b', ...others]) as [ScriptedNode, ScriptedNode]
  a.publish(message('a', 'mine'))
  net.pass(10)
  const say = (message: PeerMessage): void => net.step(a, { type: 'received', from: b.id, message })
  return { net, a, b, say, history: histories.at(-1) ?? missing() }
}

const view = { ballot: 1, proposer: nodeId(0) }

const record = (net: ScriptedNetwork, seq: number, aheadMs = 0): StampedBlock => ({
  ...message('a', `forged ${seq}`),
  seq,
  time: (net.now.wall + aheadMs) * ticksPerMs + seq,
})

const batch = (node: ScriptedNode, records: readonly StampedBlock[], ackVector: readonly number[]): RecordBatch => {
  const [ballot, proposer] = node.engine.status(node.net.now).view.id.split('.')
  const id = { ballot: Number(ballot), proposer: (proposer ?? '') as typeof view.proposer }
  return { type: 'batch', view: id, ackVector, first: records[0]?.seq ?? 1, records }
}

test('an invalid frame is rejected as a whole, and closes the link', (t) => {
  const { net, a, b, say } = pair()
  const good = record(net, 1)
  const cases: { readonly [what: string]: RecordBatch } = {
    'a row that is too short': batch(a, [good], [1]),
    'a row that is too long': batch(a, [good], [1, 1, 1]),
    'a row beyond what was ever sent': batch(a, [good], [99, 99]),
    'records with a hole': batch(a, [good, record(net, 3)], [0, 0]),
    'times that fall': batch(a, [record(net, 1, 10), record(net, 2, 0)], [0, 0]),
    'times that stand': batch(
      a,
      [
        { ...good, time: 5 },
        { ...record(net, 2), time: 5 },
      ],
      [0, 0],
    ),
    'a clock two hours ahead': batch(a, [record(net, 1, 7_200_000)], [0, 0]),
    'a time that is no number': batch(a, [{ ...good, time: Number.NaN }], [0, 0]),
  }
  for (const [what, message] of Object.entries(cases)) {
    a.hangups.length = 0
    say(message)
    t.match(a.hangups, [{ peer: b.id, code: 4400 }], what)
    t.strictSame(a.engine.audit(), [], what)
  }
  t.equal(a.gauge('unacknowledged_bytes'), 0)
  net.pass(50)
  t.strictSame(a.texts(), ['mine'])
  t.end()
})

test('a block may repeat records that a member holds, but each new record needs a later time', (t) => {
  const { net, a, say } = pair()
  const block = (seqs: readonly number[]): StampedBlock => {
    const records = seqs.map((seq) => record(net, seq))
    return joinMessages(records, Number.POSITIVE_INFINITY)[0] as StampedBlock
  }
  const early = (seq: number): StampedBlock => ({ ...record(net, seq), time: record(net, seq - 1).time })
  say(batch(a, [block([1, 2])], [0, 0]))
  say(batch(a, [block([1, 2, 3, 4])], [0, 0]))
  t.strictSame(a.hangups, [])
  say(batch(a, [{ ...block([4, 5]), time: early(4).time }], [0, 0]))
  t.equal(a.hangups.length, 1, 'as early as a record that is held')
  say(batch(a, [block([5, 6]), early(7)], [0, 0]))
  t.equal(a.hangups.length, 2, 'as early as the end of the previous block')
  t.equal(a.gauge('unacknowledged_bytes'), sizeOf(block([1, 2, 3, 4])))
  t.end()
})

test('a batch that skips records, or belongs to another view, is ignored without closing the link', (t) => {
  const { net, a, say } = pair()
  say(batch(a, [record(net, 5)], [0, 0]))
  say({ ...batch(a, [record(net, 1)], [0, 0]), view: { ballot: 77, proposer: nodeId(3) } })
  t.strictSame(a.hangups, [])
  t.equal(a.gauge('unacknowledged_bytes'), 0)
  t.strictSame(a.texts(), ['mine'])
  t.end()
})

test('a batch from a node outside the view is ignored', (t) => {
  const { net, a } = pair()
  const message = batch(a, [record(net, 1)], [9, 9])
  net.step(a, { type: 'received', from: nodeId(77), message })
  t.strictSame(a.hangups, [])
  t.equal(a.gauge('unacknowledged_bytes'), 0)
  t.end()
})

test('unrequested pages are ignored, and impossible ones close the link', (t) => {
  const { net, a, b, say, history } = pair()
  const copy = record(net, 1)
  const part = { origin: nodeId(5), since: 0, after: 0, to: 1, time: copy.time, lost: 0, floors: [], records: [copy] }
  const page: Page = {
    type: 'page',
    history,
    committedIn: view,
    retired: [],
    transfer: 9,
    number: 1,
    previous: 0,
    remaining: 0,
    isComplete: true,
    parts: [part],
  }
  say(page)
  t.equal(a.gauge('staged_bytes'), 0)
  t.strictSame(a.hangups, [])
  for (const wrong of [{ time: copy.time + 7_200_000 * ticksPerMs }, { origin: a.id, to: 2 }]) {
    a.hangups.length = 0
    say({ ...page, parts: [{ ...part, ...wrong }] })
    t.match(a.hangups, [{ peer: b.id, code: 4400 }])
  }
  t.end()
})

test('frames of a view change that their sender may not make are ignored', (t) => {
  const { net, a, b, say, history } = pair()
  const id = { ballot: 50, proposer: nodeId(9) }
  const roster = { history, view: { ballot: 0, proposer: b.id }, nodes: [], hasLoss: false }
  const sync: Sync = {
    type: 'sync',
    roster,
    id,
    members: [a.id, b.id].sort(),
    logs: [],
    committedIn: id,
    starts: [],
    time: 0,
    forget: [],
    horizon: 0,
    lossHorizon: 0,
    returned: [],
    ends: [],
    retired: [],
  }
  say({ type: 'propose', history, id, members: [a.id, b.id].sort() })
  say({ type: 'propose', history, id: { ballot: 51, proposer: b.id }, members: [b.id] })
  say(sync)
  say({ type: 'install', id })
  say({ type: 'synced', id })
  say({
    type: 'state',
    id,
    view: id,
    committedIn: id,
    highestSeq: 0,
    have: [[nodeId(9), 1e9]],
    committed: [0],
    time: 0,
    expired: [],
    retired: [],
    horizon: 0,
    lossHorizon: 0,
    forgotten: [],
    roster,
  })
  say({ type: 'nack', id, ballot: 1e9 })
  t.equal(a.state, 'ready')
  net.pass(1000)
  t.equal(a.view, 'ab')
  t.strictSame(a.texts(), ['mine'])
  t.end()
})

test('another node finishes the view change if its proposer dies', (t) => {
  const { net, a, b, say, history } = pair()
  say({ type: 'propose', history, id: { ballot: 60, proposer: b.id }, members: [a.id, b.id].sort() })
  t.equal(a.state, 'frozen')
  const publisher = a.publish(message('a', 'more'))
  net.until(() => a.outcomes.has(publisher))
  t.match(a.outcomes.get(publisher), { ok: true })
  net.until(() => b.texts().length === 2)
  t.end()
})

test('a relay is forwarded one hop, and only on behalf of the neighbour that sent it', (t) => {
  const { net, a, b } = pair()
  const c = net.add('c', { founder: false })
  net.link(a, c)
  net.until(() => c.engine.ready)
  const effects = (from: ScriptedNode, message: PeerMessage): string[] =>
    a.engine.step({ type: 'received', from: from.id, message }, net.now).map(({ type }) => type)
  const leave = { type: 'leave', accepted: { ballot: 0, proposer: b.id } } as const
  t.strictSame(effects(b, { type: 'relay', from: b.id, to: c.id, message: leave }), ['send'])
  t.strictSame(effects(b, { type: 'relay', from: c.id, to: b.id, message: leave }), [], 'in the name of another')
  t.strictSame(effects(b, { type: 'relay', from: b.id, to: nodeId(99), message: leave }), [], 'to nobody')
  t.end()
})

test('records of a former member, or of an unknown node, are ignored', (t) => {
  const { net, a, b } = pair('c')
  b.publish(message('a', 'theirs'))
  net.pass(10)
  net.kill(b)
  net.until(() => a.view === 'ac' && a.state === 'ready')
  for (const from of [b.id, nodeId(9)])
    net.step(a, { type: 'received', from, message: batch(a, [record(net, 2)], [0, 0]) })
  t.equal(a.gauge('unacknowledged_bytes'), 0)
  t.strictSame(a.texts(), ['mine', 'theirs'])
  t.end()
})

test('a batch of another view with the same ballot is ignored', (t) => {
  const { net, a, say } = pair()
  const frame = batch(a, [record(net, 1)], [1, 1])
  say({ ...frame, view: { ...frame.view, proposer: nodeId(9) } })
  t.strictSame(a.texts(), ['mine'])
  t.equal(a.gauge('unacknowledged_bytes'), 0)
  t.end()
})

test('a lost frame of records is sent again, without a view change', (t) => {
  const { net, a, b } = pair()
  const { id } = a.status.view
  let lost = 0
  net.lose = (from, _, frame) => from === a && frame.type === 'batch' && frame.records.length > 0 && lost++ === 0
  a.publish(message('a', 'again'))
  net.pass(1000)
  t.strictSame(b.texts(), ['mine', 'again'])
  t.equal(lost, 2, 'a confirmed record is not sent a third time')
  t.equal(a.status.view.id, id)
  t.end()
})

test("an acknowledgement counts only once its sender's own earlier records have arrived", (t) => {
  const { net, a, b } = pair()
  net.pass(100)
  net.lose = (from, _, frame) => from === b && frame.type === 'batch' && frame.records.length > 0
  b.publish(message('a', 'earlier'))
  net.pass(5)
  a.publish(message('a', 'later'))
  net.pass(50)
  t.strictSame(a.texts(), ['mine'])
  net.lose = () => false
  net.pass(1000)
  for (const node of [a, b]) t.strictSame(node.texts(), ['mine', 'earlier', 'later'])
  t.end()
})

test('an acknowledgement that arrives late does not take back a newer one', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode, ScriptedNode]
  net.lose = (from) => from === c
  const publisher = a.publish(message('a', 1))
  net.pass(20)
  t.notOk(a.outcomes.has(publisher), 'only b has acknowledged the message')
  net.lose = (from) => from === b
  net.step(a, { type: 'received', from: b.id, message: batch(a, [], [0, 0, 0]) })
  net.pass(500)
  t.match(a.outcomes.get(publisher), { ok: true, replicas: 3 })
  t.end()
})

test('a member orders its next message after a record from a clock that is ahead', (t) => {
  const { net, a, say } = pair()
  const ahead = record(net, 1, 5000)
  say(batch(a, [ahead], [0, 0]))
  const times: number[] = []
  net.lose = (from, _, frame) =>
    from === a && frame.type === 'batch' && times.push(...frame.records.map(({ time }) => time)) >= 0
  a.publish(message('a', 'next'))
  net.pass(20)
  t.equal(Math.min(...times) > ahead.time, true)
  t.equal(times.length, 1)
  t.end()
})

test('batches that two members accept together are committed in one order', (t) => {
  const { net, a, b } = pair()
  net.pass(100)
  for (const node of [a, b]) node.publish([1, 2, 3].map((n) => message('a', node.name + n)))
  net.pass(50)
  t.equal(a.texts().length, 7)
  t.strictSame(a.texts(), b.texts())
  t.strictSame(
    [a, b].flatMap(({ reports }) => reports.filter(({ event }) => event === 'invariant_broken')),
    [],
  )
  t.end()
})

test('a node stops rather than commit a record that sorts before a committed one', (t) => {
  const { net, a, b } = pair()
  const message = batch(a, [record(net, 1, -1000)], [1, 1])
  const inputs = [{ type: 'received', from: b.id, message }, { type: 'tick' }] as const
  const effects = inputs.flatMap((input) => a.engine.step(input, a.now))
  t.match(
    effects.filter(({ type }) => type === 'report' || type === 'stop'),
    [{ report: { event: 'invariant_broken' } }, { type: 'stop', reason: /I4/, isBroken: true }],
  )
  t.end()
})
