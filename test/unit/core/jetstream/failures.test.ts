// What clients see when NATS refuses, loses, repeats or deletes messages, and when nodes stop.
import { test } from 'tap'
import { JetStreamLog } from '../../../../src/core/jetstream/jetstream-log.js'
import { missingMs } from '../../../../src/core/jetstream/reader.js'
import { endOf } from '../../../../src/core/jetstream/tenant-log.js'
import type { LogEvent } from '../../../../src/core/jetstream-messages.js'
import { formatPosition } from '../../../../src/core/log/cursor.js'
import type { MeshLog } from '../../../../src/core/mesh/mesh-log.js'
import { type CoreOptions, coreDefaults } from '../../../../src/core/options.js'
import { noInfo } from '../../../../src/core/status.js'
import { missing } from '../../../../src/shared/missing.js'
import { membership, room } from '../../../scenarios/presence.js'
import { type JetStreamNode, ScriptedJetStreamCluster } from '../../../scenarios/support/jetstream-cluster.js'
import { message, SingleNode, textsOf } from '../../../support/single-node.js'

const { publishTimeoutMs } = coreDefaults

/** Starts a ready node with one open stream on the channel `a`, and a function that stores messages in NATS. */
const begin = (options: Partial<CoreOptions> = {}, replicas = 3) => {
  const site = new ScriptedJetStreamCluster()
  site.log.replicas = replicas
  const stream = site.log.stream('main')
  const node = site.start('one', options)
  site.pass(1000)
  const subscriber = node.poll('now', ['a'], { isPush: true, waitMs: 60_000 })
  const store = (text: unknown, aheadMs = 0): void => {
    const batch = { token: 'other', seen: 0, messages: [message('a', text)] }
    stream.store(`${text}`, site.now.wall + aheadMs, 0, { batch })
  }
  /** Returns what NATS sends to the node next, without delivering it. */
  const intercept = (): LogEvent[] => {
    site.log.deliver(node.link)
    return node.link.events.splice(0)
  }
  const received = (): unknown[] => node.pushes.get(subscriber)?.flatMap(textsOf) ?? []
  return { site, node, stream, subscriber, store, intercept, received }
}

const statusOf = (node: JetStreamNode) => node.engine.status(node.now)

const membersOf = (node: JetStreamNode): string[] => statusOf(node).members.map(({ name, state }) => `${name} ${state}`)

for (const isLast of [true, false])
  test(`a lost delivery is read again, ${isLast ? 'even if it was the last one' : 'before the next one'}`, (t) => {
    const { node, store, intercept, received } = begin()
    store(1)
    intercept()
    if (!isLast) store(2)
    node.receiveEvents()
    t.strictSame(received(), isLast ? [1] : [1, 2])
    t.equal(statusOf(node).counters['stream_restarts'], 1)
    t.end()
  })

test('a repeated delivery is ignored', (t) => {
  const { node, store, intercept, received } = begin()
  store(1)
  const first = intercept()
  store(2)
  node.link.events.push(...first, ...intercept(), ...first)
  node.receiveEvents()
  // This time, NATS counts the repeats as new deliveries.
  for (const reading of node.link.readings.values()) reading.next = 1
  node.receiveEvents()
  t.strictSame(received(), [1, 2])
  t.equal(statusOf(node).counters['stream_restarts'], 0)
  t.end()
})

for (const [how, checks] of [
  ['purge', 1],
  ['remove', 2],
] as const)
  test(`a message that is deleted before its delivery is a gap: ${how}`, (t) => {
    const { site, node, stream, store } = begin()
    store(1)
    node.receiveEvents()
    const cursor = node.readPage('now', ['a'])?.cursor ?? ''
    store(2)
    stream[how](2)
    site.pass(checks * 5000)
    t.equal(node.readPage({ cursor }, ['a'])?.gap?.reason, 'evicted')
    t.equal(statusOf(node).counters['stream_holes'], 1)
    t.end()
  })

test("another program's message in the JetStream stream is passed without a gap", (t) => {
  const { site, node, stream, store } = begin()
  const cursor = node.readPage('now', ['a'])?.cursor ?? ''
  stream.store('foreign', site.now.wall, 0, { batch: undefined })
  node.receiveEvents()
  t.strictSame(node.readPage({ cursor }, ['a']), {
    messages: [],
    cursor: formatPosition({ time: endOf(1), origins: [stream.id], seqs: [endOf(1)] }),
  })
  store(1)
  node.receiveEvents()
  t.strictSame(node.texts(), [1])
  t.end()
})

test('a single NATS server that has lost its newest messages causes a gap', (t) => {
  const { site, node, stream, store } = begin({}, 1)
  for (const n of [1, 2]) store(n)
  node.receiveEvents()
  const cursor = node.readPage('now', ['a'])?.cursor ?? ''
  stream.remove(stream.last--)
  site.pass(5000)
  t.strictSame(node.reports, ['stream_replaced'])
  t.match(node.readPage({ cursor }, ['a']), { gap: { reason: 'unknown_cursor' }, messages: { length: 1 } })
  t.end()
})

test('a cursor that is only ahead of its node causes no gap on a single NATS server', (t) => {
  const { site, node, store } = begin({}, 1)
  store(1)
  const cursor = site.start('two').readPage('now', ['a'])?.cursor ?? ''
  t.strictSame(node.readPage({ cursor }, ['a']), { messages: [], cursor })
  t.end()
})

test('a JetStream stream counts as deleted only when NATS has said so for a while', (t) => {
  const { site, node, stream, store, received } = begin()
  const hide = (): void => {
    site.log.drop('main', [node.link])
    node.heal()
    node.receiveEvents()
  }
  hide()
  site.pass(missingMs - 1500)
  site.log.streams.set('main', stream)
  store(1)
  site.pass(1000)
  t.strictSame(received(), [1])
  hide()
  site.pass(missingMs + 1500)
  t.strictSame(node.reports, ['stream_lost', 'stream_lost', 'stream_replaced'])
  t.strictSame(node.texts(), [])
  t.equal(node.engine.waiting, 0, 'the subscriber is sent away to fetch its gap')
  t.equal(statusOf(node).gauges['memory_bytes'], 0)
  t.end()
})

test("a jump of the servers' clock neither expires a new message nor prolongs its life", (t) => {
  for (const aheadMs of [-3_600_000, 3_600_000]) {
    const { site, node, store } = begin({ retentionMs: 5000 })
    store(1, aheadMs)
    site.pass(500)
    t.equal(statusOf(node).gauges['retained_messages'], 1)
    site.pass(5500)
    t.equal(statusOf(node).gauges['retained_messages'], 0)
  }
  t.end()
})

test('a cursor of a mesh gets a gap that says so', (t) => {
  const { node } = begin()
  const { cursor } = new SingleNode().poll('now', ['a'], { waitMs: 0 })
  t.equal(node.readPage({ cursor }, ['a'])?.gap?.reason, 'log_replaced')
  t.match(statusOf(node).counters, { gaps: 1, gaps_log_replaced: 1, gaps_unknown_cursor: 0 })
  t.end()
})

test('a publish that NATS keeps refusing has a known outcome, unless one attempt may have been stored', (t) => {
  const { site, node } = begin()
  node.storeOutcomes.push('lost')
  const doubtful = node.publish(message('a', 1))
  site.log.refusals.store.set('main', 'the disk is full')
  const refused = node.publish(message('a', 2))
  site.pass(publishTimeoutMs)
  t.match(node.outcomes.get(refused), { code: 'not_ready', unknown: false, reason: /\(the disk is full\)/ })
  t.match(node.outcomes.get(doubtful), { code: 'outcome_unknown', unknown: true })
  t.equal(statusOf(node).gauges['unacknowledged_bytes'], 0)
  site.log.refusals.store.clear()
  site.pass(1000)
  t.strictSame(node.texts(), [], 'neither is sent again')
  t.end()
})

test('a message that is too large for NATS is refused immediately, unless it may have been stored', (t) => {
  for (const sure of [true, false]) {
    const { node } = begin()
    node.storeOutcomes.push('lost')
    const publisher = node.publish(message('a', 1))
    Object.assign(node.link.events.at(-1) ?? missing(), { sure, code: 'too_large' })
    node.receiveEvents()
    t.strictSame(
      node.outcomes.get(publisher),
      sure ? { ok: false, code: 'too_large', reason: 'lost', unknown: false } : undefined,
    )
  }
  t.end()
})

test('a request that may be stored is repeated only while NATS would recognize the repeat', (t) => {
  const { site, node } = begin()
  site.log.duplicateMs = 100
  site.pass(5000)
  node.storeOutcomes.push('lost')
  node.publish(message('a', 'doubtful'))
  site.log.refusals.store.set('main', 'no leader')
  node.publish(message('a', 'refused'))
  site.log.refusals.store.clear()
  site.pass(1000)
  t.strictSame(node.texts(), ['refused'])
  t.end()
})

test('a node opens no tenant while NATS is unreachable', (t) => {
  const { node } = begin()
  node.cut()
  const refusal = { code: 'not_ready', reason: 'NATS is unreachable: the link is cut' }
  t.match(node.outcomes.get(node.publish(message('a', 1, { tenant: 'other' }))), refusal)
  t.match(node.refusals.get(node.poll('now', [room], { tenant: 'other', memberships: [membership('ann')] })), refusal)
  t.strictSame(node.tenants, ['main'])
  t.end()
})

test('a stopping node answers every request that it still has', (t) => {
  const { node, store } = begin({ retentionBytes: 1 })
  store(1)
  node.receiveEvents()
  const polls = [node.poll('earliest', ['a']), node.poll('now', ['a'], { tenant: 'other' })]
  const publisher = node.publish(message('a', 2))
  node.step({ type: 'drain' })
  t.strictSame(
    polls.map((poll) => node.refusals.get(poll)?.code),
    ['draining', 'draining'],
  )
  t.match(statusOf(node), { state: 'draining', unready: 'this node is stopping' })
  t.equal(node.engine.serves, false)
  node.step({ type: 'leave' })
  t.match(node.outcomes.get(publisher), { code: 'outcome_unknown' })
  t.end()
})

test('a node that has left is shown as such for a while, and is not reported as lost', (t) => {
  const { site, node } = begin({ leftMs: 5000 })
  const other = site.start('two')
  other.step({ type: 'leave' })
  site.kill(other)
  site.pass(1500)
  t.strictSame(membersOf(node), ['one alive', 'two left'])
  t.strictSame(statusOf(node).view.members, ['one'])
  site.pass(5000)
  t.strictSame(membersOf(node), ['one alive'])
  t.strictSame(node.reports, [])
  t.end()
})

test('a silent node is reported once, and is shown until an operator removes it', (t) => {
  const { site, node } = begin()
  const other = site.start('two')
  site.kill(other)
  site.pass(10_000)
  t.strictSame(membersOf(node), ['one alive', 'two suspect'])
  t.strictSame(node.reports, ['member_lost'])
  node.step({ type: 'info', info: { ...noInfo, removed: [other.engine.id] } })
  site.pass(1000)
  t.strictSame(membersOf(node), ['one alive'])
  t.end()
})

test('a restarted node replaces its former incarnation', (t) => {
  const { site, node } = begin()
  site.kill(site.start('two'))
  site.pass(100)
  site.start('two')
  site.pass(2000)
  t.strictSame(membersOf(node), ['one alive', 'two alive'])
  t.strictSame(node.reports, ['member_lost'])
  t.end()
})

test('a node that cannot reach NATS says so once, and does not blame the other nodes', (t) => {
  const { site, node } = begin()
  site.start('two')
  site.pass(100)
  t.match(statusOf(node), { state: 'ready', log: { state: 'connected' } })
  node.cut()
  site.pass(10_000)
  t.strictSame(node.reports, ['stream_lost'])
  t.match(statusOf(node), { state: 'frozen', log: { state: 'away', reason: /the link is cut/ } })
  t.end()
})

test('a poll that is cancelled while its tenant opens gets no answer', (t) => {
  const { site, node, subscriber } = begin()
  const queued = node.poll('now', ['a'], { tenant: 'other' })
  t.match(statusOf(node).gauges, { subscribers: 2, publishing: 0 })
  for (const each of [queued, subscriber]) node.step({ type: 'cancel', subscriber: each })
  t.match(statusOf(node).gauges, { subscribers: 0, publishing: 0 })
  site.pass(100)
  t.equal(node.deliveries.get(queued), undefined)
  t.end()
})

test('the status says how far a node has read its JetStream stream', (t) => {
  const { node, store } = begin()
  const progress = () => {
    const { log } = statusOf(node)
    return log.kind === 'jetstream' && log.streams.map(({ committed, lag }) => `${committed} read, ${lag} left`)
  }
  store(1)
  node.receiveEvents()
  t.strictSame(progress(), ['1 read, 0 left'])
  store(2)
  node.heal()
  node.receiveEvents(2)
  node.poll('now', ['a'], { tenant: 'other' })
  t.strictSame(progress(), ['1 read, 1 left', '0 read, 0 left'])
  t.end()
})

test('a node asks for a tick when its first retry is due, whichever tenant it has used since', (t) => {
  const { site, node } = begin()
  site.pass(250, 250)
  node.storeOutcomes.push('lost', 'lost')
  const dueMs = site.ms + 200
  for (const n of [1, 2]) {
    node.publish(message('a', n))
    node.receiveEvents()
    site.ms += 10
  }
  node.poll('now', ['a'], { tenant: 'other' })
  t.equal(node.engine.wakeAt, dueMs)
  site.ms = dueMs
  node.step({ type: 'tick' })
  t.equal(node.engine.wakeAt, dueMs + 10)
  t.end()
})

test('a publish shows that the JetStream stream was replaced, and the requests for the old stream end', (t) => {
  const { site, node, store } = begin({ retentionBytes: 1 })
  store(1)
  node.receiveEvents()
  const poll = node.poll('earliest', ['a'])
  node.link.events.length = 0
  site.log.drop('main', [node.link])
  site.log.stream('main')
  const publisher = node.publish(message('a', 2))
  node.receiveEvents()
  t.strictSame(node.reports, ['stream_replaced'])
  t.equal(node.refusals.get(poll)?.reason, 'the stream was deleted')
  t.match(node.outcomes.get(publisher), { code: 'outcome_unknown' })
  t.equal(statusOf(node).gauges['unacknowledged_bytes'], 0)
  t.end()
})

test('while a JetStream stream is lost, publishes are refused, and so are cursors that cannot be checked', (t) => {
  const { site, node } = begin()
  const cursor = formatPosition({ time: 1, origins: [site.log.stream('newer').id], seqs: [1] })
  node.cut()
  node.heal()
  t.match(node.outcomes.get(node.publish(message('a', 1))), { reason: /did not accept the message/ })
  t.match(node.refusals.get(node.poll({ cursor }, ['a'])), { reason: /cannot provide the stream/ })
  t.equal(node.refusals.get(node.poll({ cursor: 'nonsense' }, ['a']))?.code, 'bad_cursor')
  t.end()
})

test('a subscriber that is refused, or that polls again, gets no old messages for its first request', (t) => {
  const { node, store, subscriber } = begin({ retentionBytes: 1, maxSubscribers: 1 })
  store(1)
  node.receiveEvents()
  node.deliveries.clear()
  const refused = node.poll('earliest', ['a'])
  for (const from of ['earliest', 'now'] as const) node.poll(from, ['a'], { subscriber, isPush: true })
  node.receiveEvents()
  t.equal(node.refusals.get(refused)?.code, 'overloaded')
  t.equal(node.deliveries.size, 0)
  t.end()
})

test('a healthy consumer is never restarted, and loses nothing, although messages arrive during the checks', (t) => {
  const { site, node, store, received } = begin({}, 1)
  const [reading] = node.link.readings.values()
  for (let n = 0; n < 12; n++, site.pass(1000, 1000)) store(n)
  site.pass(12_000, 1000)
  t.equal(node.link.readings.get('main'), reading)
  t.equal(received().length, 12)
  t.strictSame(node.reports, [])
  t.end()
})

test('a message that is deleted between two deliveries is a gap for a waiting subscriber', (t) => {
  const { node, stream, store } = begin()
  const poll = node.poll('now', ['b'], { waitMs: 60_000 })
  for (const n of [1, 2, 3]) store(n)
  stream.remove(2)
  node.receiveEvents()
  t.equal(node.deliveries.get(poll)?.gap?.reason, 'evicted')
  t.end()
})

test('a silent consumer is replaced, and its late failure is ignored', (t) => {
  const { site, node, store, received } = begin()
  const { epoch } = node.link.readings.get('main') ?? missing()
  node.link.readings.clear()
  store(1)
  site.pass(3900)
  t.strictSame(received(), [1])
  node.step({ type: 'log', event: { type: 'broken', tenant: 'main', epoch, reason: 'late' } })
  t.strictSame(node.reports, ['stream_lost'])
  t.end()
})

test('a JetStream stream that keeps failing is opened again after pauses that double up to a second', (t) => {
  const { site, node } = begin()
  const pauses = [1, 2, 3, 4].map(() => {
    const sinceMs = site.ms
    node.link.events.length = 0
    node.step({ type: 'log', event: { type: 'open_failed', tenant: 'main', reason: 'no leader' } })
    while (site.ms < sinceMs + 5000 && !node.link.events.some(({ type }) => type === 'opened')) {
      site.ms += 50
      node.step({ type: 'tick' })
    }
    return site.ms - sinceMs
  })
  t.strictSame(pauses, [250, 500, 1000, 1000])
  t.end()
})

test('a Tryton client with a cursor of another log gets only the messages of the retention time', (t) => {
  const { site, node, store } = begin({ retentionMs: 1000, jetStreamRetentionMs: 60_000, retentionBytes: 1 })
  const own = node.readPage('now', ['a'])?.cursor ?? ''
  const { cursor } = new SingleNode().poll('now', ['a'], { waitMs: 0 })
  store('old')
  site.pass(2000)
  store('new')
  node.receiveEvents()
  const read = (cursor: string, lenientMs?: number) =>
    textsOf(node.readPage({ cursor }, ['a'], { lenientMs }) ?? missing())
  t.strictSame(read(cursor, 5000), ['new'])
  t.strictSame(read(cursor), ['old', 'new'])
  t.strictSame(read(own, 5000), ['old', 'new'])
  t.end()
})

test('a node serves nobody before its first connection, and ignores the inputs of a mesh', (t) => {
  const node = new SingleNode({}, 1000, JetStreamLog as unknown as typeof MeshLog)
  t.strictSame(node.step({ type: 'linked', peer: node.engine.id }), [])
  t.equal(node.engine.serves, false)
  node.step({ type: 'log', event: { type: 'connected' } })
  t.equal(node.engine.serves, true)
  t.end()
})

test('a node that starts while NATS briefly lacks the JetStream stream gives a cursor no gap', (t) => {
  const { site, node, stream, store } = begin()
  store(1)
  node.receiveEvents()
  const cursor = node.readPage('earliest', ['a'])?.cursor ?? ''
  site.kill(node)
  site.log.drop('main', [])
  const other = site.start('two')
  const poll = other.poll({ cursor }, ['a'])
  site.pass(600)
  site.log.streams.set('main', stream)
  site.pass(6000)
  t.strictSame(other.deliveries.get(poll), { messages: [], cursor })
  t.end()
})

test('a consumer that is gone is replaced without a refusal, even if the first request for that is lost', (t) => {
  const { site, node, store, received } = begin()
  const { epoch } = node.link.readings.get('main') ?? missing()
  node.link.readings.clear()
  site.log.leaderless.add('main')
  node.step({ type: 'log', event: { type: 'consumerLost', tenant: 'main', epoch } })
  site.log.leaderless.clear()
  store(1)
  site.pass(500)
  t.strictSame([received(), node.reports], [[1], []])
  t.end()
})

for (const channel of ['a', 'value'])
  test(`a write that NATS drops without a response is repeated within half a second: ${channel}`, (t) => {
    const { site, node } = begin({ channelRetention: ['value=newest:1d'] })
    const ask = site.log.handle.bind(site.log)
    let drops = 1
    site.log.handle = (line, request, fate) => {
      if (request.type !== (channel === 'a' ? 'store' : 'save') || drops-- <= 0) ask(line, request, fate)
    }
    const publisher = node.publish(message(channel, 1))
    site.pass(500)
    t.match([node.outcomes.get(publisher), drops], [{ ok: true }, -1])
    t.end()
  })

test('a NATS that is merely slow soon gets each write only once', (t) => {
  const { site, node } = begin()
  const ask = site.log.handle.bind(site.log)
  const delayed: Parameters<typeof ask>[] = []
  site.log.handle = (...given) => void (given[1].type === 'store' ? delayed.push(given) : ask(...given))
  const attempts = [1, 2, 3].map((n) => {
    node.publish(message('a', n))
    site.pass(1500)
    const { length } = delayed
    for (const given of delayed.splice(0)) ask(...given)
    node.receiveEvents()
    return length
  })
  t.strictSame(attempts, [3, 1, 1])
  t.strictSame(node.texts(), [1, 2, 3])
  t.end()
})

test('a load from a lagging replica waits for the newest messages of a JetStream stream with holes', (t) => {
  const { site, node, stream } = begin()
  const keyed = message('a', 4, { key: 'key', digest: 'digest' })
  for (const each of [message('a', 1), message('a', 2), message('a', 3), keyed]) node.publish(each)
  stream.remove(2)
  const other = site.add('two')
  other.poll('now', ['a'])
  const delayed = stream.messages.splice(-1)
  other.receiveEvents(5)
  stream.messages.push(...delayed)
  site.pass(1000)
  const retry = other.publish(keyed)
  site.pass(1000)
  t.match(other.outcomes.get(retry), { ok: true, duplicates: [true] })
  t.end()
})

test('a replicated JetStream stream that is quickly replaced by its backup is loaded again', (t) => {
  const { site, node, stream, store } = begin()
  for (const n of [1, 2, 3]) store(n)
  node.receiveEvents()
  site.log.drop('main', [node.link])
  node.heal()
  site.pass(1000)
  stream.remove(stream.last--)
  stream.remove(stream.last--)
  site.log.streams.set('main', stream)
  site.pass(2000)
  const publisher = node.publish(message('a', 4))
  site.pass(1000)
  t.match(node.outcomes.get(publisher), { ok: true })
  t.strictSame(node.reports, ['stream_lost', 'stream_replaced'])
  t.strictSame(node.texts(), [1, 4])
  t.end()
})

test('nodes agree on a JetStream stream that was deleted and created again', (t) => {
  const { site, node } = begin()
  site.log.drop('main', [node.link])
  site.log.stream('main')
  const other = site.start('two')
  site.pass(10_000)
  const publishers = [node, other].map((each, n) => each.publish(message('a', n)))
  site.pass(100)
  t.match(
    [node.outcomes.get(publishers[0] ?? {}), other.outcomes.get(publishers[1] ?? {})],
    [{ ok: true }, { ok: true }],
  )
  t.end()
})

test('a node says only once that another node uses a different JetStream stream', (t) => {
  const { site, node } = begin()
  site.start('two').poll('now', ['a'], { waitMs: 60_000 })
  site.pass(1000)
  site.log.onAnnouncement = (sent) => {
    const tenants = sent.tenants.map((tenant) => ({ ...tenant, stream: 'elsewhere' }))
    node.link.events.push({ type: 'announcement', announcement: { ...sent, tenants } })
  }
  site.pass(10_000)
  t.strictSame(node.reports, ['stream_lost'])
  t.end()
})
