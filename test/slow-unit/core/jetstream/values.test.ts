// Last values, revocations and the ages of retention rules, on a stream that deletes its old messages.

import { test } from 'tap'
import { joinNames, patternName, revocationTenant } from '../../../../src/core/channels/names.js'
import { revocationLimits, toMessage } from '../../../../src/core/channels/revocations.js'
import { tenantLimits } from '../../../../src/core/jetstream/jetstream-log.js'
import { outageMs } from '../../../../src/core/jetstream/reader.js'
import { saveLimits } from '../../../../src/core/jetstream/values.js'
import { replaces } from '../../../../src/core/jetstream-messages.js'
import { createJetStreamId } from '../../../../src/core/log/node-id.js'
import type { NewMessage } from '../../../../src/core/log/record.js'
import type { CoreOptions } from '../../../../src/core/options.js'
import type { Delivery, From } from '../../../../src/core/step.js'
import { type JetStreamNode, ScriptedJetStreamCluster } from '../../../scenarios/support/jetstream-cluster.js'
import { fc } from '../../../support/seed.js'
import { message, textsOf } from '../../../support/single-node.js'

const [minuteMs, hourMs] = [60_000, 3_600_000]
const channelRetention = ['v:*=newest:1d', 'long=100:2h', 'short=100:1m']
const [values, everything] = [[patternName('v:*')], [patternName('*')]]
const ban = toMessage({ kind: 'ban', tenant: 'main', user: 'eve', atMs: 1, untilMs: 9e12 })
const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i)

const begin = (more: Partial<CoreOptions> = {}) => {
  const site = new ScriptedJetStreamCluster()
  const stream = site.log.stream('main')
  const start = (name = 'new'): JetStreamNode => site.start(name, { channelRetention, ...more })
  const node = start('first')
  const send = (messages: NewMessage | readonly NewMessage[], at = node) => {
    const publisher = at.publish(messages)
    at.receiveEvents()
    return at.outcomes.get(publisher)
  }
  return { site, stream, node, start, send, purge: () => stream.purge(Number.POSITIVE_INFINITY) }
}

const eventsOf = (page: Delivery): unknown[] => [...(page.gap ? ['gap'] : []), ...textsOf(page)]

const read = (node: JetStreamNode, from: From, channels: readonly string[], limit = 1000): unknown[] =>
  node.pages(from, channels, { limit }).flatMap(eventsOf)

const now = (node: JetStreamNode): From => ({ cursor: node.readPage('now', ['a'])?.cursor ?? '' })

const fetchesOf = (node: JetStreamNode): number => node.engine.status(node.now).counters['stream_fetches'] ?? 0

test('through restarts, outages and deletions, a chain of cursors gets one order, and each value once', async (t) => {
  const index = fc.nat(1)
  const step = fc.oneof(
    {
      weight: 8,
      arbitrary: fc.tuple(fc.constant('publish'), index, fc.array(fc.nat(6), { minLength: 1, maxLength: 3 })),
    },
    { weight: 3, arbitrary: fc.tuple(fc.constant('read'), index, fc.constant([])) },
    { weight: 3, arbitrary: fc.tuple(fc.constantFrom('restart', 'cut', 'purge', 'wait'), index, fc.constant([])) },
  )
  const names = ['v:0', 'v:1', 'v:2', 'v:3', 'v:4', 'a', 'b']
  const interest = fc.constantFrom(values, everything, ['v:0', 'v:1', 'a'])
  const steps = fc.array(step, { maxLength: 60, size: 'max' })
  const property = fc.property(steps, interest, fc.integer({ min: 1, max: 4 }), (all, channels, limit) => {
    const { site, stream, node, start } = begin({ retentionCount: 2, publishTimeoutMs: minuteMs })
    const nodes = [node, start('second')]
    const isWanted = (name: string) =>
      channels === everything || (channels === values ? name > 'v' : channels.includes(name))
    /** The channel of each message, whose text is its index. */
    const sent: string[] = []
    const isCurrent = (n: number): boolean => sent.lastIndexOf(sent[n] as string) === n
    const chain = { from: now(node), last: -1, excused: -1 }
    const reach = (i: number): JetStreamNode => {
      const at = nodes[i] as JetStreamNode
      if (!at.link.connected) at.heal()
      at.readPage('now', ['a'])
      return at
    }
    /** A node notices within five seconds that the stream has deleted its unread messages. */
    const catchUp = (i: number): JetStreamNode => {
      const at = reach(i)
      const isBehind = (): boolean => (at.link.readings.get('main')?.next ?? 0) <= stream.last
      while (isBehind()) site.pass(1000, 1000)
      return at
    }
    const readOn = (i: number): Delivery => {
      const page = catchUp(i).readPage(chain.from, channels, { limit }) as Delivery
      if (page.gap) chain.excused = sent.length - 1
      for (const n of [...(textsOf(page) as number[]), ...(page.more ? [] : [sent.length])]) {
        if (n <= chain.last) throw new Error(`${n} is repeated or out of order`)
        for (let skipped = chain.last + 1; skipped < n; skipped++) {
          const name = sent[skipped] as string
          if (isWanted(name) && (name > 'v' ? isCurrent(skipped) : skipped > chain.excused))
            throw new Error(`${skipped} is skipped`)
        }
        chain.last = Math.min(n, sent.length - 1)
      }
      chain.from = { cursor: page.cursor }
      return page
    }
    for (const [action, i, batch] of all)
      if (action === 'publish') {
        const messages = batch.map((each) => message(names[each] as string, sent.push(names[each] as string) - 1))
        const at = reach(i)
        const publisher = at.publish(messages)
        for (at.receiveEvents(); !at.outcomes.has(publisher);) site.pass(500)
        if (!at.outcomes.get(publisher)?.ok) throw new Error('a publish has failed')
      } else if (action === 'read') readOn(i)
      else if (action === 'cut') nodes[i]?.cut()
      else if (action === 'purge') stream.purge(stream.last - i)
      else if (action === 'wait') site.pass(2000, 1000)
      else {
        site.kill(nodes[i] as JetStreamNode)
        nodes[i] = start()
      }
    for (let i = 0; readOn(i % 2).more; i++);
    const expected = range(sent.length).filter(
      (n) => isCurrent(n) && (sent[n] as string) > 'v' && isWanted(sent[n] ?? ''),
    )
    for (const at of [catchUp(0), catchUp(1), start()])
      for (const from of [{ last: 1 }, 'earliest', { recentMs: hourMs }] as const) {
        const found = read(at, from, channels, limit).filter((n) => (sent[n as number] ?? '') > 'v')
        if (String(found) !== String(expected)) throw new Error(`${JSON.stringify(from)}: ${found}, not ${expected}`)
      }
  })
  await fc.assert(property, { numRuns: 60 })
  t.pass()
})

test('values that are older than the stream come in pages without a gap, alone and beside other messages', (t) => {
  const { site, start, send, purge } = begin({ retentionCount: 1 })
  const ids = range(12).map((n) => send(message(`v:${n}`, n)))
  purge()
  send(message('a', 'expired', { ttlMs: 1 }))
  site.pass(hourMs, minuteMs)
  const node = start()
  for (const from of [{ last: 2 }, 'earliest'] as const) {
    t.strictSame(read(node, from, values, 5), range(12))
    t.equal(fetchesOf(node), 0)
  }
  for (const from of [{ last: 2 }, 'earliest'] as const) t.strictSame(read(node, from, everything, 5), range(12))
  t.strictSame(read(node, { recentMs: minuteMs }, everything), [])
  for (const n of [12, 13]) send(message('long', n), node)
  const id = node.readPage('earliest', [...values, 'long'])?.messages[2]?.id ?? ''
  t.strictSame(read(node, { cursor: id }, [...values, 'long'], 2), range(14).slice(3), 'an id is a cursor')
  const [first = ''] = ids[0]?.ok ? ids[0].ids : []
  t.strictSame(read(node, { cursor: first }, [...values, 'long'], 2), ['gap', ...range(14).slice(1)], 'one gap')
  t.end()
})

test('a publish and its retry at another node are acknowledged only when the value is saved', (t) => {
  const { site, node, start, send, purge } = begin()
  const other = start('other')
  site.log.refusals.save.set('main', 'no space')
  const value = message('v:1', 1, { key: 'k' })
  const publisher = node.publish(value)
  site.pass(500)
  t.equal(send(value, other), undefined)
  t.match(send(message('a', 1)), { ok: true }, 'other channels do not wait')
  site.pass(20_000, 1000)
  t.match(node.outcomes.get(publisher), { code: 'outcome_unknown', reason: /no space/ })
  const retry = other.publish(value)
  site.log.refusals.save.clear()
  site.pass(saveLimits.retryMs + 100)
  t.match(other.outcomes.get(retry), { ok: true, duplicates: [true] })
  purge()
  t.strictSame(read(start(), { last: 1 }, values), [1])
  t.end()
})

test('a value that replaces one which is being saved is saved too, even if a response is lost', (t) => {
  const { site, node } = begin({ publishTimeoutMs: minuteMs })
  node.publish(message('v:1', 1))
  while (site.log.saved.length === 0) node.receiveEvents(1)
  const response = node.link.events.splice(0)
  const publisher = node.publish(message('v:1', 2))
  node.receiveEvents()
  node.link.events.push(...response)
  node.receiveEvents(1)
  t.equal(node.outcomes.get(publisher), undefined)
  node.link.events.length = 0
  site.pass(saveLimits.silentMs + 1000, 500)
  t.match(node.outcomes.get(publisher), { ok: true })
  t.match(site.log.saved, [{ value: { message: { tail: '"text":2}' } } }])
  t.end()
})

test('other nodes save the values of a node that has died, in requests of limited size', (t) => {
  const { site, node, start, send, purge } = begin()
  start('other')
  site.log.refusals.save.set('main', 'the node dies first')
  const count = saveLimits.count + 1
  send(range(count).map((n) => message(`v:${n}`, n)))
  site.kill(node)
  site.pass(100)
  site.pass(tenantLimits.idleMs + 2000, 1000)
  site.log.refusals.save.clear()
  const [other] = site.nodes
  site.ms += 1000
  other?.step({ type: 'tick' })
  t.equal(site.log.saved.length, saveLimits.count, 'the tenant has stayed open')
  site.pass(saveLimits.repairMs)
  purge()
  t.strictSame(read(start(), { last: 1 }, values), range(count))
  t.end()
})

test('a value expires by the clock of the servers, and a missed deletion or expiry is a gap', (t) => {
  const { site, node, send } = begin({ retentionCount: 1 })
  const before = now(node)
  send([message('v:1', 1), message('v:2', 2), message('long', 3)])
  const between = now(node)
  send([message('v:2', 'deleted', { ttlMs: 1000 }), message('long', 4)])
  const start = () => site.start('new', { channelRetention }, 48 * hourMs)
  site.pass(2000)
  t.strictSame(read(start(), { last: 1 }, values), [1])
  site.pass(hourMs, minuteMs)
  for (const channels of [values, [...values, 'long']]) t.equal(read(start(), between, channels)[0], 'gap')
  t.strictSame(read(start(), before, ['v:1', 'long']), [1, 3, 4])
  site.pass(24 * hourMs, hourMs)
  const late = start()
  t.strictSame(read(late, { last: 1 }, values), [])
  site.pass(1000)
  t.strictSame(read(late, before, ['v:1', 'other']), ['gap'])
  t.end()
})

test('values count against one quota, which a closed tenant leaves, and end with their stream', (t) => {
  const { site, node, start, send } = begin({ retentionBytes: 100_000, maxTenantShare: 100 })
  const usage = (): number => node.engine.status(node.now).gauges['last_values_usage'] ?? 0
  let count = 0
  while (send(message(`v:${count}`, count))?.ok) count++
  t.match(send(message('v:new', 0)), { code: 'quota_exceeded' })
  const otherTenant = { ...message('v:1', 'x'.repeat(50_000)), tenant: 'other' }
  t.match(send(otherTenant), { code: 'quota_exceeded' }, 'all tenants share the quota')
  t.match(send(message(joinNames(['a', 'v:1']), 0)), { code: 'bad_request' })
  site.pass(tenantLimits.idleMs + 2000, 1000)
  node.readPage('now', ['a'], { tenant: 'other' })
  t.equal(usage(), 0)
  t.equal(read(node, { last: 1 }, values).length, count)
  site.log.drop('main', [node.link])
  const fresh = start()
  for (const n of range(3)) send(message('a', n), fresh)
  site.log.stream('main').purge(3)
  t.strictSame(read(start(), { last: 1 }, values), [])
  t.end()
})

test('a user cannot exceed the quota by filling tenants in turn and then opening them all', (t) => {
  const { site, node, send } = begin({ retentionBytes: 100_000, maxTenantShare: 100 })
  for (const tenant of ['full-0', 'full-1']) {
    for (let i = 0; send({ ...message(`v:${i}`, i), tenant })?.ok; i++);
    site.pass(tenantLimits.idleMs + 2000, 1000)
  }
  const open = (tenant: string, principal: string) =>
    node.refusals.get(node.poll('now', ['a'], { tenant, subscriber: { principal } }))?.code
  t.strictSame([open('full-0', 'eve'), open('full-1', 'eve')], [undefined, 'too_many_requests'], 'during the load')
  site.pass(1000)
  t.equal(open('full-1', 'eve'), 'too_many_requests', 'after the load')
  for (const tenant of ['empty-0', 'empty-1']) {
    t.equal(open(tenant, 'ann'), undefined, 'another user is not affected')
    site.pass(1000)
  }
  t.end()
})

test('a saved value is replaced only by a later one', (t) => {
  const saved = { stream: createJetStreamId(2, 0), offset: 5000, storedMs: hourMs, message: message('v', 1) }
  t.notOk(replaces(saved, saved))
  t.notOk(replaces({ ...saved, offset: 4000, storedMs: hourMs + 1000 }, saved))
  t.notOk(replaces({ ...saved, offset: 6000, stream: createJetStreamId(1, 0) }, saved))
  t.ok(replaces({ ...saved, offset: 6000, storedMs: 0 }, saved))
  t.ok(replaces({ ...saved, offset: 4000, storedMs: 2 * hourMs }, saved), 'after a power failure')
  t.ok(replaces({ ...saved, offset: 4000, stream: createJetStreamId(3, 0) }, saved))
  t.end()
})

test('NATS holds a lifted ban for a year, and a ban for as long as it lasts', (t) => {
  const { site, send } = begin({ hasUsers: true })
  const banUntil = (user: string, untilMs: number) =>
    send(toMessage({ kind: 'ban', tenant: 'main', user, atMs: 1, untilMs }))
  for (const user of ['eve', 'mallory']) banUntil(user, 9e12)
  banUntil('eve', 0)
  site.pass(revocationLimits.endedBanMs - hourMs, 720 * hourMs)
  site.pass(10_000)
  t.equal(site.log.saved.length, 2)
  site.pass(2 * hourMs, hourMs)
  site.pass(60_000)
  t.equal(site.log.saved.length, 1)
  t.strictSame(
    [
      ...site
        .start('new', { hasUsers: true })
        .engine.revocations.all()
        .map(({ user }) => user),
    ],
    ['mallory'],
  )
  t.end()
})

test('a node serves nobody before it has the revocations, and never unloads them', (t) => {
  const site = new ScriptedJetStreamCluster()
  const options = { hasUsers: true }
  const [first, away] = [site.start('first', options), site.start('away', options)]
  t.ok(site.log.streams.has(revocationTenant))
  site.pass(tenantLimits.idleMs + 2000, 1000)
  t.strictSame(first.tenants, ['(revocations)'])
  away.cut()
  first.publish(ban)
  first.receiveEvents()
  site.log.stream(revocationTenant).purge(1)
  away.heal()
  site.log.leaderless.add(revocationTenant)
  const late = site.add('late', options)
  site.pass(2000)
  t.notOk(late.engine.ready || late.engine.serves)
  t.match(late.refusals.get(late.poll('now', ['a'])), { code: 'not_ready', reason: /revocations/ })
  t.match(late.outcomes.get(late.publish(message('a', 1))), { code: 'not_ready' })
  site.log.leaderless.clear()
  site.pass(5000)
  for (const { engine } of [first, away, late]) t.ok(engine.ready && engine.revocations.hasUser('eve'))
  site.log.drop(revocationTenant, [first.link])
  site.pass(10_000)
  t.equal(first.engine.revocations.count, 0)
  t.end()
})

test('a node does not serve while it may lack a ban', (t) => {
  const options = { hasUsers: true }
  /** Each case lets a node miss a ban, or fail to learn that it has missed none. */
  const cases: Record<
    string,
    (site: ScriptedJetStreamCluster, node: JetStreamNode, send: () => void) => JetStreamNode
  > = {
    'it has lost NATS for a while': (site, node, send) => {
      node.cut()
      send()
      site.pass(4000)
      site.log.leaderless.add(revocationTenant)
      node.heal()
      node.receiveEvents()
      return node
    },
    'only the revocations are unreadable': (site, node, send) => {
      site.log.leaderless.add(revocationTenant)
      site.pass(outageMs - 1000, 500)
      t.ok(node.engine.serves, 'an election does not stop the node')
      site.log.leaderless.clear()
      send()
      site.log.leaderless.add(revocationTenant)
      site.pass(2000, 500)
      return node
    },
    'NATS does not know the stream yet': (site, _, send) => {
      send()
      const stream = site.log.stream(revocationTenant)
      site.nodes.length = 0
      site.log.streams.delete(revocationTenant)
      site.log.refusals.create.set(revocationTenant, 'no leader')
      const late = site.start('late', options)
      site.pass(3000)
      site.log.streams.set(revocationTenant, stream)
      return late
    },
    'its consumer is on a replica that lags': (site, _, send) => {
      send()
      const late = site.add('late', options)
      const hear = late.step.bind(late)
      late.step = (input) => {
        const isReading = input.type === 'log' && input.event.type === 'reading'
        hear(isReading ? { ...input, event: { ...input.event, pending: 0 } } : input)
      }
      while (late.link.events[0]?.type !== 'reading') late.receiveEvents(1)
      late.receiveEvents(1)
      return late
    },
  }
  for (const [name, disturb] of Object.entries(cases)) {
    const { site, node, start, send } = begin(options)
    const disturbed = disturb(site, node, () => send(ban, start()))
    t.notOk(disturbed.engine.serves || disturbed.engine.ready, name)
    site.log.leaderless.clear()
    site.pass(5000)
    t.ok(disturbed.engine.serves && disturbed.engine.revocations.hasUser('eve'), `${name}: it recovers`)
  }
  t.end()
})

test('a repair waits for the accepting node, but not for a flood of publishes', (t) => {
  const { site, node, start } = begin()
  const other = start('other')
  site.log.refusals.save.set('main', 'the node dies first')
  node.publish(message('v:orphan', 0))
  node.receiveEvents()
  site.kill(node)
  site.log.refusals.save.clear()
  site.pass(saveLimits.repairMs - 500)
  t.equal(site.log.saved.length, 0)
  site.log.refusals.save.set('main', 'publishes pile up')
  for (const n of range(saveLimits.count)) other.publish(message(`v:${n}`, n))
  site.pass(1000)
  site.log.refusals.save.clear()
  site.ms += saveLimits.retryMs
  other.step({ type: 'tick' })
  t.equal(site.log.saved.at(-1)?.value.message.channel, 'v:orphan')
  t.end()
})

test('a node that skips deleted messages restores only the values that it has missed', (t) => {
  const { site, node, start, send, purge } = begin()
  const other = start('other')
  send(message('v:1', 1))
  for (const n of range(3)) send(message('a', n))
  node.cut()
  send(message('v:2', 2), other)
  purge()
  node.heal()
  site.pass(1000)
  t.strictSame(read(node, { last: 1 }, values), [1, 2])
  t.strictSame(node.engine.audit(), [])
  t.strictSame(read(node, 'earliest', everything), [1, 0, 1, 2, 2])
  t.end()
})

test('the stream is not searched if memory has all that a read could find', (t) => {
  const cases = [
    { rules: ['v:*=newest:1d'], channels: values, expected: [1] },
    { rules: channelRetention, channels: ['unused'], expected: [] },
  ]
  for (const { rules, channels, expected } of cases) {
    const { site, start, send } = begin({ channelRetention: rules })
    send(message('v:1', 1))
    site.pass(10 * minuteMs, minuteMs)
    t.match(send(message('long', 2), start()), { ok: true })
    const late = start()
    t.strictSame(read(late, 'earliest', channels), expected)
    t.equal(fetchesOf(late), 0)
  }
  t.end()
})

test('messages that the stream keeps only as a margin are neither delivered nor fetched', (t) => {
  const { site, node, start, send } = begin({ channelRetention: [] })
  const before = now(node)
  for (const n of range(4)) {
    t.match(send(message('a', n)), { ok: true })
    site.pass(1.5 * minuteMs, 1000)
  }
  for (const at of [node, start()]) {
    t.strictSame(read(at, 'earliest', ['a']), ['gap', 1, 2, 3])
    t.strictSame(read(at, { last: 5 }, ['a']), [1, 2, 3])
    t.strictSame(read(at, { last: 5 }, ['a', 'presence:room']), [1, 2, 3])
    t.strictSame(read(at, before, ['a']), ['gap', 1, 2, 3])
    t.equal(fetchesOf(at), 0)
  }
  t.end()
})

test('a read from earliest gets a gap for messages in the margin, also if the cache had evicted them', (t) => {
  const { site, node, send } = begin({ channelRetention: [], retentionCount: 1 })
  for (const n of range(4)) {
    send(message('a', n))
    site.pass(1.5 * minuteMs, 1000)
  }
  t.strictSame(read(node, 'earliest', ['a']), ['gap', 1, 2, 3])
  t.strictSame(read(node, { recentMs: hourMs }, ['a']), [1, 2, 3])
  t.end()
})

test('the shorter ages of other channels and values hide nothing from a read of the stream', (t) => {
  const { site, node, send } = begin({ channelRetention: ['v:*=newest:1s', 'short=100:1m'], retentionCount: 1 })
  for (const name of ['a', 'a', 'v:1', 'short']) send(message(name, name))
  site.pass(1.5 * minuteMs, 1000)
  t.strictSame(read(node, 'earliest', ['a', 'v:1']), ['a', 'a'])
  t.end()
})

test('a value does not overtake the older messages of a read that takes several responses', (t) => {
  const { site, node, send } = begin({ retentionCount: 1 })
  const before = now(node)
  for (const n of range(12)) send(message('a', n))
  send(message('v:1', 12))
  site.pageMs = 10_000
  t.strictSame(read(node, before, ['a', 'v:1']), range(13))
  t.end()
})

test('nodes apply the ages that are shorter than that of the stream', (t) => {
  const { site, node, start, send } = begin()
  const before = now(node)
  for (const name of ['short', 'a', 'long', 'short', joinNames(['short', 'long'])]) send(message(name, name))
  const shared = 'long\nshort'
  site.pass(1.5 * minuteMs, 3000)
  for (const at of [node, start()]) {
    t.strictSame(read(at, before, ['short']), ['gap', shared])
    t.strictSame(read(at, before, ['short', 'a'], 1), ['gap', 'a', shared])
  }
  for (let i = 0; i < 60; i++) {
    site.pass(minuteMs, 1000)
    t.match(send(message('busy', i)), { ok: true })
  }
  for (const at of [node, start()]) {
    const fetches = fetchesOf(at)
    t.strictSame(read(at, 'earliest', ['unused']), [])
    t.strictSame(read(at, before, ['a']), ['gap'])
    t.equal(fetchesOf(at), fetches, 'a short age needs no search of the stream')
    t.strictSame(read(at, before, ['long']), ['long', shared])
    t.strictSame(read(at, before, ['a', 'long'], 1), ['gap', 'long', shared])
    t.strictSame(read(at, { last: 5 }, ['a', 'long'], 1), ['long', shared])
  }
  site.pass(2 * hourMs, minuteMs)
  t.strictSame(read(start(), before, ['long']), ['gap'])
  t.end()
})

test('channels without an age have --jetstream-retention-seconds', (t) => {
  const { site, node, start, send } = begin({ jetStreamRetentionMs: hourMs })
  const before = now(node)
  send(message('a', 1))
  for (let i = 0; i < 30; i++) {
    site.pass(minuteMs, 1000)
    t.match(send(message('busy', i)), { ok: true })
  }
  for (const at of [node, start()]) t.strictSame(read(at, before, ['a']), [1])
  site.pass(hourMs, minuteMs)
  t.strictSame(read(node, before, ['a']), ['gap'])
  t.end()
})

test('a read of the stream merges values by their position, and reports one gap over all its pages', (t) => {
  const { site, stream, node, start, send } = begin({ retentionCount: 1 })
  const before = now(node)
  for (const n of range(4)) send(message(`v:${n}`, n))
  const deleted = stream.last
  site.pass(2000)
  for (const n of [4, 5, 6]) send(message('a', n))
  send(message('v:7', 7))
  stream.purge(deleted)
  const late = start()
  const channels = [...values, 'a']
  t.strictSame(read(late, 'earliest', channels, 1), range(8))
  t.strictSame(read(late, before, channels, 1), ['gap', ...range(8)])
  t.strictSame(read(late, { recentMs: 1000 }, channels, 2), [4, 5, 6, 7])
  for (const n of [8, 9]) send(message('b', n, { ttlMs: 100 }), late)
  site.pass(200)
  t.strictSame(read(late, 'earliest', [...values, 'b']), [0, 1, 2, 3, 7], 'the stream has nothing else')
  t.end()
})

test('messages that have passed their age cause one gap, and none for a read of the last messages', (t) => {
  const { site, node, send } = begin()
  const before = now(node)
  for (const n of range(3)) send([message('short', 'old'), message('long', n)])
  site.pass(1.5 * minuteMs, 3000)
  t.strictSame(read(node, before, everything, 1), ['gap', 0, 1, 2])
  t.strictSame(read(node, { last: 5 }, everything, 1), [0, 1, 2])
  t.end()
})

test('revocations alone do not make a node ready, and a value expires no earlier than its predecessor', (t) => {
  const { site, node, send } = begin({ hasUsers: true })
  send(message('v:1', 1))
  const other = site.start('other', { channelRetention: ['v:*=newest:1s'] })
  send(message('v:1', 2), other)
  site.pass(30_000, 500)
  t.strictSame(read(other, { last: 1 }, values), [2])
  site.log.leaderless.add('main')
  site.pass(30_000, 500)
  t.notOk(node.engine.ready, 'the revocations are no tenant that it serves')
  t.end()
})

test('a tenant is unloaded although other nodes keep publishing values', (t) => {
  const { site, start, send } = begin()
  const idle = start('idle')
  for (let ms = 0; ms <= tenantLimits.idleMs + 2000; ms += 1000) {
    send(message(`v:${ms}`, ms))
    site.pass(1000, 1000)
  }
  t.strictSame(idle.tenants, [])
  t.end()
})

test('values with a short age leave the saved values, and are a gap for the poll that loads the tenant', (t) => {
  const { site, node, start, send, purge } = begin({
    channelRetention: ['v:*=newest:1m', 'kept=newest:30d'],
    retentionBytes: 100_000,
  })
  const savedOf = (): string[] => site.log.saved.map(({ value }) => value.message.channel)
  const usageOf = (at: JetStreamNode) => at.engine.status(at.now).gauges['last_values_usage']
  const before = now(node)
  send([message('v:1', 1), message('kept', 2)])
  site.pass(minuteMs + 2 * saveLimits.repairMs, 1000)
  t.strictSame(savedOf(), ['kept'])
  const usage = usageOf(node)
  t.strictSame(read(start(), before, values), ['gap'])
  send(message('v:2', 3))
  site.nodes.length = 0
  purge()
  site.pass(hourMs, hourMs)
  t.equal(usageOf(start()), usage, 'they take no quota in a load')
  site.pass(2 * saveLimits.repairMs, 1000)
  t.strictSame(savedOf(), ['kept'], 'also if they have expired while no node had the tenant')
  t.end()
})
