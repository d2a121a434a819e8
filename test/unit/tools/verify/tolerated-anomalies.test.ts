// The edges of the checker's excuses. An excuse that is too wide lets `carillon verify` pass a broken cluster, and one
// that is too narrow fails a correct one.
import { test } from 'tap'
import { readHistory } from '../../../../src/tools/verify/checker/history.js'
import { nodes, Story } from './story.js'

const one = (...channels: string[]): Story => new Story().whole().subscriber('r', 'a', ...channels)
const split = (): Story => one().fault('cut', 'node-3', 'begin')
const at = { subscriber: 'r', node: 'node-1', transport: 'poll' }

const textsOf = (story: Story): string[] =>
  story.judge().rows.flatMap(({ examples }) => examples.map(({ what }) => what))

test('each kind of wrong delivery has its own description', (t) => {
  const both = (): Story => one('b').publish('m', { also: 'b' })
  const cases = {
    'which was never published': one().give('r', 'm'),
    'before it was published': one().give('r', 'm').publish('m', { outcome: 'unknown' }),
    'on b, but it was published to a': one().publish('m').give('r', 'm', { channel: 'b' }),
    'on b, to which it is not subscribed': one().publish('m', { channel: 'b' }).give('r', 'm', { channel: 'b' }),
    'on a of a, instead of a,b': both().give('r', 'm'),
    'on b of a,b, instead of a,b': both().give('r', 'm', { channel: 'b', channels: ['a', 'b'] }),
    'with changed content: {}': one().publish('m').give('r', 'm', { sum: 'other', text: '{}' }),
  }
  for (const [text, story] of Object.entries(cases)) t.strictSame(textsOf(story), [`r received m, ${text}`])
  t.end()
})

test('a retry during a partition excuses no second delivery', (t) => {
  const retried = (story: Story): Story =>
    story.publish('m', { outcome: 'unknown' }).publish('m', { try: 1, node: 'node-3' }).give('r', 'm')
  t.match(textsOf(retried(split()).give('r', 'm')).join(), /2 times, first at/)
  t.match(textsOf(retried(split()).give('r', 'm', { id: 'other' })).join(), /2 times, under several ids/)
  t.end()
})

test('a partition excuses no other id of a delivery', (t) => {
  for (const story of [one(), split()])
    t.strictSame(story.publish('m').give('r', 'm', { id: 'other' }).found, { 'id mismatch': 1 })
  t.end()
})

test('a publisher’s order holds across nodes, retries and faults', (t) => {
  const swapped = (story: Story) => story.give('r', 'n').give('r', 'm').found
  const unknown = { outcome: 'unknown' } as const
  t.strictSame(swapped(split().publish('m').publish('n')), { 'out of order': 1 })
  const cases = {
    'another node': split().publish('m').publish('n', { node: 'node-3' }),
    'a retry of the first': split().publish('m', unknown).publish('m', { try: 1 }).publish('n'),
    'a retry of the second': split().publish('m').publish('n', unknown).publish('n', { try: 1 }),
    'no acknowledgement': split().publish('m').publish('n', unknown),
    'a kill': split().publish('m').fault('kill', 'node-1', 'begin').publish('n'),
  }
  for (const [why, story] of Object.entries(cases)) t.strictSame(swapped(story), { 'out of order': 1 }, why)
  t.strictSame(swapped(one().publish('m', unknown).publish('n')), {}, 'an unacknowledged message may come later')
  t.strictSame(swapped(one().publish('m').publish('n', { node: 'node-2' })), { 'out of order': 1 })
  t.end()
})

test('a member may be missing from a list only while the cluster can be partitioned', (t) => {
  const withLeave = (story: Story): Story =>
    story.member('ann', 'connected').list('ann').wait(30_000).list().wait(1000).list('ann')
  const healed = (): Story => split().fault('cut', 'node-3', 'end')
  const killed = (): Story => one().fault('kill', 'node-3', 'begin')
  const excused = {
    'another node has recovered': split().fault('cut', 'node-2', 'end'),
    'another fault has ended': split().fault('pause', 'node-3', 'end'),
    'the cut has come back': healed().fault('cut', 'node-3', 'begin'),
    'the views have different names': split()
      .view('x', ...nodes)
      .add({ type: 'view', node: 'node-3', since: 0, view: 'y', members: nodes, ready: true })
      .fault('cut', 'node-3', 'end'),
    'a view lacks a running node': killed().view('x', 'node-1'),
  }
  for (const [why, story] of Object.entries(excused)) t.strictSame(withLeave(story).end('r').found, {}, why)
  const unexcused = {
    'the cut has healed': withLeave(healed()),
    'the cut comes later': withLeave(one()).fault('cut', 'node-3', 'begin'),
    'a view lacks only a dead node': withLeave(killed().view('x', 'node-1', 'node-2')),
    'a lone node is not ready': withLeave(
      killed().add({ type: 'view', node: 'node-3', since: 0, view: 'y', members: [], ready: false }),
    ),
  }
  for (const [why, story] of Object.entries(unexcused)) t.strictSame(story.end('r').found, { 'false leave': 1 }, why)
  t.end()
})

test('a missing duplicate flag is excused only by the death of all nodes', (t) => {
  const retriedAfterKills = (killed: readonly (typeof nodes)[number][]) => {
    const story = one().publish('m', { replicas: 1 }).view('x', 'node-1')
    for (const phase of ['begin', 'end'] as const) for (const node of killed) story.fault('kill', node, phase)
    return story.whole().publish('m', { try: 1 }).found
  }
  t.strictSame(retriedAfterKills(nodes), {})
  t.strictSame(retriedAfterKills(['node-1']), { 'wrong outcome': 1 })
  t.strictSame(split().publish('m').publish('m', { try: 1 }).found, { 'wrong outcome': 1 }, 'a partition is no excuse')
  t.end()
})

test('after the death of all nodes, only a subscriber without a cursor may miss messages silently', (t) => {
  const wipe = (story: Story): Story => {
    story.view('x', 'node-1')
    for (const phase of ['begin', 'end'] as const) for (const node of nodes) story.fault('kill', node, phase)
    return story.whole()
  }
  const begin = (story = new Story().whole()): Story =>
    story
      .add({ type: 'subscribe', subscriber: 'r', channels: ['a'], from: 'earliest' })
      .add({ type: 'position', ...at, cursor: 'c' })
  t.strictSame(wipe(one().view('x', 'node-1').publish('m')).end('r').found, { lost: 1 })
  t.strictSame(begin(wipe(new Story().whole().publish('m'))).end('r').found, {})
  t.strictSame(begin(wipe(new Story().whole()).publish('m')).end('r').found, { lost: 1 })
  t.strictSame(
    wipe(begin().publish('m'))
      .add({ type: 'position', ...at, cursor: 'd' })
      .end('r').found,
    { lost: 1 },
  )
  t.strictSame(begin(new Story(false).whole().publish('m')).end('r').found, {}, 'shared nodes may have evicted it')
  t.end()
})

test('a subscriber is owed nothing before a node has answered it', (t) => {
  const story = new Story().whole().add({ type: 'subscribe', subscriber: 'r', channels: ['a'], from: 'now' })
  story.add({ type: 'read', ...at, cursor: 'now' }).add({ type: 'failed', ...at, why: 'refused' })
  t.strictSame(story.publish('m').end('r').found, {})
  t.end()
})

test('a stale read is reported only if a node has nothing long after a publish, also in a partition', (t) => {
  const answered = (story: Story, afterMs: number, more: object = { isEnd: true }) =>
    story
      .publish('m')
      .wait(afterMs)
      .add({ type: 'position', ...at, cursor: 'c', ...more })
      .wait(20_000)
      .give('r', 'm').found
  t.strictSame(answered(one(), 20_000), { 'stale read': 1 })
  t.strictSame(answered(one(), 1000), {})
  t.strictSame(answered(one(), 20_000, {}), {})
  t.strictSame(answered(split(), 20_000), { 'stale read': 1 })
  t.end()
})

test('a file that is no history of this format is refused', (t) => {
  const [start] = new Story().lines
  const first = JSON.stringify(start)
  t.strictSame(readHistory(`${first}\n\n \n`), [start])
  for (const line of ['null', '7', '{"at":1}', '{"type":"end","at":"1"}', '{"type":"other","at":1}'])
    t.throws(() => readHistory(`${first}\n${line}\n`), /line 2 is not a history record/)
  t.throws(() => readHistory(JSON.stringify({ ...start, format: 2 })), /the first record must/)
  t.end()
})

test('a run with a single publish has no excused share', (t) => {
  t.strictSame(one().publish('m').judge().excusedShares, { split: 0, disturbed: 0 })
  t.end()
})
