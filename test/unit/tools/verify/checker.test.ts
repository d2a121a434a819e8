import { test } from 'tap'
import { formatPosition } from '../../../../src/core/log/cursor.js'
import { createNodeId } from '../../../../src/core/log/node-id.js'
import { formatVerdict, summarizeSuccess } from '../../../../src/tools/cli/verify.js'
import { type HistoryRecord, readHistory, type Start } from '../../../../src/tools/verify/checker/history.js'
import { checkHistory } from '../../../../src/tools/verify/checker/verdict.js'
import { Prng } from '../../../../src/tools/verify/prng.js'
import { fc } from '../../../support/seed.js'
import { corruptions, randomStory } from './random-story.js'
import { foundIn, nodes, Story } from './story.js'

/** Two subscribers of one channel, and a cluster in one view. */
const two = (): Story => new Story().whole().subscriber('r', 'a').subscriber('s', 'a')

test('a correct history has no findings', (t) => {
  const story = two()
    .publish('m')
    .give('r', 'm')
    .give('s', 'm')
    .publish('n')
    .give('s', 'n')
    .give('r', 'n')
    .end('r', 's')
  t.strictSame(story.found, {})
  t.match(story.judge(), {
    ok: true,
    complete: true,
    seed: '1',
    counts: { messages: 2, acknowledged: 2, deliveries: 4, subscribers: 2, gaps: 0 },
  })
  t.end()
})

test('a message that was acknowledged and never delivered is reported as lost', (t) => {
  const story = two().publish('m').publish('n').give('r', 'n').give('s', 'n').end('r', 's')
  t.strictSame(story.found, { lost: 2 })
  const [example] = story.judge().rows[0]?.examples ?? []
  t.match(
    example?.what,
    /^r never received m, acknowledged by node-1 at 0\.\d+ s \(3 replicas\), and no gap was reported$/,
  )
  t.match(example?.evidence, [/p publishes m to a at node-1 via http: acknowledged .* id of m/])
  t.end()
})

test('a message that was not acknowledged, or was not due to a subscriber, is not reported as lost', (t) => {
  t.strictSame(two().publish('m', { outcome: 'unknown' }).publish('n', { outcome: 'refused' }).end('r', 's').found, {})
  const before = new Story().whole().publish('m').subscriber('r', 'a').end('r')
  t.strictSame(before.found, {}, 'who comes later has not missed it')
  t.strictSame(two().publish('m', { channel: 'b' }).end('r', 's').found, {}, 'who does not read the channel neither')
  const broken = two().publish('m').add({ type: 'end', complete: false })
  t.strictSame(broken.found, {}, 'of what was broken off nothing can be said')
  t.equal(broken.judge().complete, false)
  t.end()
})

test('a subscriber that silently skips a message which another one has received has an unreported gap', (t) => {
  const story = (): Story => two().publish('m').give('r', 'm').publish('n').give('r', 'n').give('s', 'n')
  t.strictSame(story().end('r', 's').found, { 'unreported gap': 1 })
  t.strictSame(story().add({ type: 'end', complete: false }).found, { 'unreported gap': 1 }, 'also before the end')
  const shown = two().publish('m', { outcome: 'unknown' }).give('r', 'm').end('r', 's')
  t.strictSame(shown.found, { 'unreported gap': 1 }, 'what was shown to one is for all, acknowledged or not')
  t.end()
})

test('dozens of restarts excuse old messages only for a subscriber that begins afterwards', (t) => {
  const foundAfter = (restarts: number): object => {
    const story = two().publish('m').give('r', 'm')
    for (let i = 0; i < restarts; i++) story.fault('kill', 'node-1', 'begin').fault('kill', 'node-1', 'end').whole()
    story.add({ type: 'subscribe', subscriber: 'all', channels: ['a'], from: 'earliest' }).publish('n')
    return story.give('r', 'n').give('s', 'n').give('all', 'n').end('r', 's', 'all').found
  }
  t.strictSame([62, 63].map(foundAfter), [{ 'unreported gap': 2 }, { 'unreported gap': 1 }])
  t.end()
})

test('a reported gap excuses exactly the messages in it', (t) => {
  const missing = (): Story =>
    two().publish('l').give('r', 'l').give('s', 'l').publish('m').give('r', 'm').publish('n').give('r', 'n')
  const told = missing().gap('s').give('s', 'n').end('r', 's')
  t.strictSame(told.found, {})
  t.strictSame(told.judge().excused, { 'missing, but a gap was reported': 1 })
  t.strictSame(missing().give('s', 'n').gap('s').end('r', 's').found, { 'unreported gap': 1 }, 'not what came before')
  const cut = missing().fault('cut', 'node-1', 'begin').give('s', 'n').gap('s').end('r', 's')
  t.strictSame(cut.found, { 'unreported gap': 1 }, 'not even in a partition')
  const after = missing().gap('s').give('s', 'm').give('s', 'n').publish('o').end('r', 's')
  t.strictSame(after.found, { lost: 2 }, 'nor what was published later')
  t.end()
})

test('the death of all nodes that held a message excuses no loss without a gap', (t) => {
  const died = (story: Story): Story => story.fault('kill', 'node-1', 'begin').fault('kill', 'node-1', 'end').whole()
  const apart = (): Story => two().fault('cut', 'node-1', 'begin').view('alone', 'node-1')
  const acknowledged = (): Story => died(apart().publish('m', { replicas: 1 }))
  t.strictSame(acknowledged().end('r', 's').found, { lost: 2 })
  t.strictSame(acknowledged().gap('r').gap('s').end('r', 's').found, {})
  const delivered = died(apart().publish('m', { outcome: 'unknown' }).give('r', 'm'))
  t.strictSame(delivered.end('r', 's').found, { 'unreported gap': 1 })
  t.end()
})

test('after all nodes died together, subscribers that miss a message must receive a gap', (t) => {
  const wiped = (story: Story): Story => {
    for (const node of nodes) story.fault('kill', node, 'begin')
    for (const node of nodes) story.fault('kill', node, 'end')
    return story.whole()
  }
  const gone = (): Story => wiped(two().publish('m').view('less', 'node-1'))
  t.strictSame(gone().gap('r').gap('s').end('r', 's').found, {})
  t.strictSame(gone().gap('r').end('r', 's').found, { lost: 1 })
  const read = two().publish('m').give('s', 'm').publish('n').give('s', 'n').give('r', 'n').view('less', 'node-1')
  t.strictSame(wiped(read).end('r', 's').found, { 'unreported gap': 1 })
  t.end()
})

test('a node that answers a poll without a message must not lack an old one', (t) => {
  const told = (afterMs: number): Story => {
    const end = {
      type: 'position',
      subscriber: 'r',
      node: 'node-2',
      transport: 'poll',
      cursor: 'c',
      isEnd: true,
    } as const
    return two().publish('m').give('s', 'm').wait(afterMs).add(end).give('r', 'm').end('r', 's')
  }
  t.strictSame(told(10_000).found, {})
  t.strictSame(told(20_000).found, { 'stale read': 1 })
  t.end()
})

test('a message that is delivered twice is reported, also under two ids after a partition', (t) => {
  t.strictSame(two().publish('m').give('r', 'm').give('s', 'm').give('r', 'm').end('r', 's').found, { duplicated: 1 })
  for (const story of [two(), two().fault('cut', 'node-1', 'begin')]) {
    story.publish('m', { outcome: 'unknown' }).publish('m', { id: 'other', node: 'node-2', replicas: 2, try: 1 })
    for (const subscriber of ['r', 's']) story.give(subscriber, 'm', { id: 'other' }).give(subscriber, 'm')
    t.strictSame(story.end('r', 's').found, { duplicated: 2, 'id mismatch': 1 })
  }
  t.end()
})

test('two subscribers that see different orders are reported as out of order', (t) => {
  const story = two().publish('m', { publisher: 'p' }).publish('n', { publisher: 'q' })
  const found = story.give('r', 'm').give('r', 'n').give('s', 'n').give('s', 'm').end('r', 's')
  t.strictSame(found.found, { 'out of order': 1 })
  t.match(found.judge().rows[3]?.examples[0]?.what, /^s received n before m; r received them in reverse order$/)
  t.end()
})

test('three subscribers whose orders form a cycle are reported as out of order', (t) => {
  const story = new Story().whole()
  for (const name of ['r', 's', 'u']) story.subscriber(name, 'a')
  for (const name of ['k', 'm', 'n']) story.publish(name, { publisher: name, outcome: 'unknown' })
  story.give('r', 'k').give('r', 'm').give('s', 'm').give('s', 'n').give('u', 'n').give('u', 'k')
  t.match(story.found, { 'out of order': 1 })
  t.end()
})

test('messages with equal times have one order, also in a partition', (t) => {
  const idAt = (time: number, by: number): string =>
    formatPosition({ time, origins: [createNodeId(by, () => 0)], seqs: [time] })
  const course = (time: number, isSplit: boolean): Story => {
    const story = new Story().whole().subscriber('r', 'a').subscriber('s', 'a')
    if (isSplit) story.fault('cut', 'node-1', 'begin')
    const [m, n] = [{ id: idAt(7, 1) }, { id: idAt(time, 2) }]
    story.publish('m', { publisher: 'p', node: 'node-1', ...m }).publish('n', { publisher: 'q', node: 'node-2', ...n })
    if (isSplit) story.fault('cut', 'node-1', 'end').whole()
    return story.give('r', 'm', m).give('r', 'n', n).give('s', 'n', n).give('s', 'm', m).end('r', 's')
  }
  t.strictSame(course(7, true).found, { 'out of order': 1 })
  t.strictSame(course(8, true).found, { 'out of order': 1 })
  t.strictSame(course(7, false).found, { 'out of order': 1 })
  t.end()
})

test('consecutive messages of one publisher that arrive in reverse are reported as out of order', (t) => {
  const story = (): Story => new Story().whole().subscriber('r', 'a')
  t.strictSame(story().publish('m').publish('n').give('r', 'n').give('r', 'm').end('r').found, { 'out of order': 1 })
  const split = (node: 'node-1' | 'node-2'): Story =>
    story().fault('cut', 'node-1', 'begin').publish('m').publish('n', { node }).fault('cut', 'node-1', 'end')
  for (const node of ['node-1', 'node-2'] as const)
    t.strictSame(
      split(node).whole().give('r', 'n').give('r', 'm').end('r').found,
      { 'out of order': 1 },
      'in a partition',
    )
  t.end()
})

test('a partition without a fault at a member excuses nothing', (t) => {
  const foundAfter = (story: Story) =>
    story.member('ann', 'connected').list('ann').view('alone', 'node-1').list().whole().list('ann').end('r', 's').found
  const fault = { type: 'fault', fault: 'cut', node: 'node-2', phase: 'begin' } as const
  const unexcused = { 'false leave': 1 }
  t.strictSame(foundAfter(two()), unexcused)
  t.strictSame(foundAfter(two().add({ ...fault, mild: true })), unexcused, 'a slow network')
  t.strictSame(foundAfter(two().add({ ...fault, fault: 'kill', node: 'observer' })), unexcused, 'a killed observer')
  const earlier = two().fault('kill', 'node-2', 'begin').fault('kill', 'node-2', 'end').whole().wait(5000)
  t.strictSame(foundAfter(earlier), unexcused, 'a fault from which the cluster has recovered')
  t.strictSame(foundAfter(two().fault('kill', 'node-2', 'begin')), {}, 'a kill that also separates node-3')
  t.end()
})

test('the verdict says which share of the run was excused', (t) => {
  const percentOf = (story: Story): readonly number[] =>
    Object.values(story.publish('last').end().judge().excusedShares).map((share) => Math.round(share * 100))
  const begun = (): Story => two().publish('first').wait(60_000)
  t.strictSame(percentOf(begun()), [0, 0])
  const paused = begun().fault('pause', 'node-1', 'begin').view('less', 'node-2', 'node-3').wait(20_000)
  paused.fault('pause', 'node-1', 'end').whole().view('election', 'node-1').wait(10_000).whole().wait(10_000)
  t.strictSame(percentOf(paused), [20, 30], 'periods that overlap count once')
  t.match(
    formatVerdict(paused.judge()).join(' '),
    /Relaxed presence checks: 2[01]% of the run for a possible network\s+partition,\s+3[01]%/,
  )
  t.end()
})

test('a message that was refused, or never published to its channel, is reported as a phantom', (t) => {
  t.strictSame(two().give('r', 'm').end('r', 's').found, { phantom: 1 }, 'nobody published it')
  const refused = two().publish('m', { outcome: 'refused' }).give('r', 'm').give('s', 'm').end('r', 's')
  t.strictSame(refused.found, { phantom: 2 }, 'it was refused')
  const again = two().publish('m', { outcome: 'refused' }).publish('m', { try: 1 })
  t.strictSame(again.give('r', 'm').give('s', 'm').end('r', 's').found, {}, 'and then was not')
  const elsewhere = two().publish('m', { channel: 'b' }).give('r', 'm').end('r', 's')
  t.match(elsewhere.found, { phantom: 1 }, 'it was for another channel')
  const early = two().give('r', 'm').publish('m').give('s', 'm').end('r', 's')
  t.match(early.found, { phantom: 1 }, 'it came before it was published')
  t.end()
})

test('a message that arrives with another payload or id is reported', (t) => {
  const one = (given: object): Story => two().publish('m').give('r', 'm', given).give('s', 'm').end('r', 's')
  t.strictSame(one({ sum: 'other' }).found, { altered: 1 })
  t.strictSame(one({ id: 'other' }).found, { 'id mismatch': 1 })
  const shared = two().publish('m').publish('n', { id: 'id of m' })
  for (const subscriber of ['r', 's']) shared.give(subscriber, 'm').give(subscriber, 'n', { id: 'id of m' })
  t.match(shared.end('r', 's').found, { 'id mismatch': 1 })
  t.end()
})

test('an id that is ahead of the acknowledged one is another id', (t) => {
  const origins = [1, 2].map((ms) => createNodeId(ms, () => 0))
  const id = formatPosition({ time: 7, origins, seqs: [3, 4] })
  const ahead = formatPosition({ time: 7, origins, seqs: [3, 5] })
  for (const outcome of ['acknowledged', 'unknown'] as const) {
    const story = two().publish('m', { id, outcome }).give('r', 'm', { id }).give('s', 'm', { id: ahead })
    t.strictSame(story.end('r', 's').found, { 'id mismatch': 1 }, outcome)
  }
  t.end()
})

test('a run says where it has checked less than planned', (t) => {
  const story = two().fault('pause', 'node-2', 'begin').fault('pause', 'node-2', 'end')
  for (const name of 'abcdefghi') story.publish(name).give('r', name).give('s', name)
  const [start, ...rest] = story.end('r', 's').lines as [Start, ...HistoryRecord[]]
  const judge = (planned: NonNullable<Start['planned']>) => checkHistory([{ ...start, planned }, ...rest])

  const full = judge({ messages: 10, faults: ['pause'] })
  t.equal(summarizeSuccess(full), 'no violations found')
  t.notMatch(formatVerdict(full).join(' '), 'Less than planned')
  t.equal(judge({ messages: 11, faults: [] }).shortfalls.length, 1)

  const short = judge({ messages: 3000, faults: ['kill', 'pause', 'cut'] })
  const lacks = 'published only 9 of 3,000 planned messages, and injected no kill and no cut'
  t.equal(summarizeSuccess(short), `no violations found, but the run ${lacks}`)
  t.match(formatVerdict(short).join(' '), 'Less than planned: the run published only 9')
  t.end()
})

test('a wrong duplicate flag or too few replicas are reported as a wrong outcome', (t) => {
  const read = (story: Story): Story => story.give('r', 'm').give('s', 'm').end('r', 's')
  const again = (given: object): Story =>
    read(
      two()
        .publish('m')
        .publish('m', { try: 1, node: 'node-2', ...given }),
    )
  t.strictSame(again({ duplicate: true }).found, {})
  t.strictSame(again({}).found, { 'wrong outcome': 1 }, 'it was there before')
  t.match(again({ duplicate: true, id: 'other' }).found, { 'id mismatch': 1 })
  t.strictSame(read(two().publish('m', { duplicate: true })).found, { 'wrong outcome': 1 }, 'it was not there before')
  const unknown = two().publish('m', { outcome: 'unknown' }).publish('m', { try: 1, duplicate: true })
  t.strictSame(read(unknown).found, {}, 'an unknown originStatus is decided')
  t.strictSame(
    read(two().publish('m', { replicas: 1, minReplicas: 2 })).found,
    { 'wrong outcome': 1 },
    'too few replicas',
  )
  t.end()
})

test('a stuck subscriber, a stuck cluster and a crashed node are reported', (t) => {
  const story = two().publish('m').give('r', 'm').add({ type: 'done', subscriber: 's', complete: false }).end('r')
  t.strictSame(story.found, { stuck: 1 })
  const apart = two().add({ type: 'end', complete: true, stuck: 'the nodes are not in one view' })
  t.strictSame(apart.found, { stuck: 1 })
  t.strictSame(two().fault('crash', 'node-2', 'begin').end('r', 's').found, { 'node failed': 1 })
  t.end()
})

test('a reported gap is not a finding on a shared cluster', (t) => {
  const story = new Story(false).subscriber('r', 'a').subscriber('s', 'a').publish('l').give('r', 'l').give('s', 'l')
  story.publish('m').give('r', 'm').publish('n').give('r', 'n').gap('s').give('s', 'n').end('r', 's')
  t.strictSame(story.found, {}, 'what is evicted is told')
  t.end()
})

test('delivery delays are measured separately for each kind of fault', (t) => {
  const story = two().publish('m').give('r', 'm').wait(300).give('s', 'm').wait(10_000)
  story.fault('kill', 'node-1', 'begin').publish('n').wait(400).give('r', 'n').give('s', 'n')
  story.fault('kill', 'node-1', 'end').whole().end('r', 's')
  t.match(story.judge().waits, [
    { during: 'no fault', count: 1, most: 330 },
    { during: 'kill', count: 1, median: 430, most: 430 },
  ])
  t.end()
})

test('a malformed history is refused, but a truncated last line is ignored', (t) => {
  const text = two()
    .publish('m')
    .lines.map((line) => JSON.stringify(line))
    .join('\n')
  const { length } = readHistory(text)
  t.equal(readHistory(`${text}\n{"at":1,"ty`).length, length)
  t.throws(() => readHistory(`${text}\n{"at":1,"ty\n`), { message: /line \d+ is not a history record/ })
  t.throws(() => readHistory('{"at":0,"type":"end"}\n'), { message: /the first record must have the type start/ })
  t.throws(() => readHistory(''), { message: /the first record must have the type start/ })
  t.end()
})

test('a random correct history is accepted, and each corruption of it is detected', async (t) => {
  await fc.assert(
    fc.property(fc.integer(), (seed) => {
      const prng = new Prng(`${seed}`)
      const lines = randomStory(prng)
      const found = foundIn(checkHistory(lines))
      if (Object.keys(found).length > 0) throw new Error(`a good course: ${JSON.stringify(found)}`)
      for (const [name, corrupt] of Object.entries(corruptions)) {
        const spoilt = corrupt(lines, prng)
        if (spoilt && checkHistory(spoilt).ok) throw new Error(`${name} is not noticed`)
      }
    }),
    { numRuns: 300 },
  )
  t.pass()
})

test('a message on two channels is due to the subscribers of each, under the names that they have', (t) => {
  const shared = (): Story =>
    new Story().whole().subscriber('r', 'b').subscriber('s', 'a', 'b').publish('m', { also: 'b' })
  const both = { channels: ['a', 'b'] }
  t.strictSame(shared().give('r', 'm', { channel: 'b' }).give('s', 'm', both).end('r', 's').found, {})
  t.strictSame(shared().give('s', 'm', both).end('r', 's').found, { 'unreported gap': 1 })
  const revealing = shared().give('r', 'm', { channel: 'b', ...both })
  t.strictSame(revealing.give('s', 'm').end('r', 's').found, { phantom: 2 })
  t.end()
})

/** Ann is present, and the watcher sees her. */
const room = (): Story => new Story().whole().list().member('ann', 'connected').wait(1000).list('ann').wait(30_000)

test('a member that has left must vanish in time', (t) => {
  const left = (story: Story, ms: number, transport = 'ws') =>
    story.member('ann', 'left', transport).wait(ms).list().end().found
  const killed = (story: Story) => story.fault('kill', 'node-1', 'begin').fault('kill', 'node-1', 'end').whole()
  t.strictSame(left(room(), 16_000), {})
  t.strictSame(left(room(), 18_000), { 'stale member': 1 })
  t.strictSame(left(room(), 66_000, 'poll'), {})
  t.strictSame(left(room(), 68_000, 'poll'), { 'stale member': 1 })
  t.strictSame(left(killed(room()), 66_000), {})
  t.strictSame(left(killed(room()), 68_000), { 'stale member': 1 })
  const late = (ms: number) => killed(room().member('ann', 'left').wait(10_000)).wait(ms).end().found
  t.strictSame(late(17_000), {}, 'a new presence leader waits')
  t.strictSame(late(19_000), { 'stale member': 1 }, 'a new presence leader waits')
  const changed = (ms: number) => room().member('ann', 'left').wait(10_000).whole().wait(ms).end().found
  t.strictSame(changed(17_000), {}, 'also after a change of views without a fault')
  t.strictSame(changed(19_000), { 'stale member': 1 }, 'also after a change of views without a fault')
  const stuttering = room().member('ann', 'left')
  for (let i = 0; i < 14; i++)
    stuttering.wait(7300).fault('pause', 'node-1', 'begin').wait(1700).fault('pause', 'node-1', 'end')
  t.strictSame(stuttering.end().found, { 'stale member': 1 }, 'pauses in a row are no excuse')
  t.strictSame(
    room().member('ann', 'left').list().wait(60_000).list('ann').end().found,
    { 'stale member': 1 },
    'and must not return',
  )
  t.end()
})

test('a leave must be seen sooner than a close, and only a failover or a fault of its own node may hide a close', (t) => {
  const killed = () => room().fault('kill', 'node-1', 'begin').fault('kill', 'node-1', 'end').whole()
  const left = (story: Story, ms: number, more: object, transport = 'ws') =>
    story.member('ann', 'left', transport, more).wait(ms).list().end().found
  const leave = { sendsLeave: true }
  t.strictSame(left(room(), 6000, leave, 'poll'), {})
  t.strictSame(left(room(), 8000, leave, 'poll'), { 'stale member': 1 })
  t.strictSame(left(killed(), 60_000, leave, 'poll'), {}, 'a fault may lose a leave')
  const closedAt = (node: string) => left(killed(), 30_000, { node })
  t.strictSame(['node-1', 'node-2', 'observer-1'].map(closedAt), [{}, { 'stale member': 1 }, {}])
  const afterFailover = (ms: number) => left(room(), ms, { node: undefined })
  t.strictSame([66_000, 68_000].map(afterFailover), [{}, { 'stale member': 1 }], 'a reconnect may hide it too')
  const closedAfter = (sinceFailoverMs: number) => left(room(), 18_000, { node: 'node-2', sinceFailoverMs })
  t.strictSame([10_000, 10_001].map(closedAfter), [{}, { 'stale member': 1 }], 'but only for ten seconds')
  const changesTabs = (story: Story) =>
    story.member('ann', 'closed', 'ws', leave).member('ann', 'connected').list().wait(1000).list('ann').end().found
  t.strictSame([room(), killed()].map(changesTabs), [{ 'false leave': 1 }, {}], 'only a fault may hold up the next tab')
  t.end()
})

test('a present member must be listed without a break', (t) => {
  const blinks = (story: Story) => story.list().wait(1000).list('ann').end().found
  const reloaded = (ms: number) => room().member('ann', 'closed').wait(ms).member('ann', 'connected')
  const fault = (name: 'kill' | 'cut') => room().fault(name, 'node-1', 'begin').fault(name, 'node-1', 'end').whole()
  t.strictSame(
    [room(), reloaded(7000), fault('kill'), fault('cut').wait(9000)].map(blinks),
    Array(4).fill({ 'false leave': 1 }),
  )
  t.strictSame([reloaded(9000), fault('cut')].map(blinks), [{}, {}], 'a late reconnect and a partition excuse a leave')
  t.strictSame(fault('cut').list().wait(20_000).end().found, { 'false leave': 1 }, 'but not for long')
  t.strictSame(
    room().member('bo', 'connected').wait(8000).end().found,
    { 'false leave': 1 },
    'a member that never appears',
  )
  t.end()
})

test('a watcher of occupancy must follow the subscribers of a channel', (t) => {
  const sees = (story: Story, ...members: string[]) =>
    story.add({ type: 'members', isOccupancy: true, watcher: 'w', members })
  const killed = (story: Story) => story.fault('kill', 'node-1', 'begin').fault('kill', 'node-1', 'end').whole()
  const left = () => sees(room(), 'ann').member('ann', 'left').list()
  const wrong = { 'wrong occupancy': 1 }
  t.strictSame(
    [66_000, 68_000].map((ms) => left().wait(ms).end().found),
    [{}, wrong],
  )
  t.strictSame(
    [66_000, 68_000].map((ms) => killed(left().wait(9000)).wait(ms).end().found),
    [{}, wrong],
  )
  t.strictSame(sees(sees(killed(sees(room(), 'ann'))), 'ann').end().found, wrong, 'a false event')
  t.strictSame(sees(room()).wait(8000).end().found, wrong, 'a missing event')
  t.end()
})
