// Nodes follow each other's busy tenants, so that no client waits for a node that has to load one.
import { test } from 'tap'
import { tenantLimits } from '../../../../src/core/jetstream/jetstream-log.js'
import { outageMs, slowLoadMs } from '../../../../src/core/jetstream/reader.js'
import type { Announcement, LogEvent } from '../../../../src/core/jetstream-messages.js'
import { noInfo } from '../../../../src/core/status.js'
import { type JetStreamNode, ScriptedJetStreamCluster } from '../../../scenarios/support/jetstream-cluster.js'
import { message } from '../../../support/single-node.js'

const forever = { waitMs: 1e9, isPush: true } as const

/** A node with a subscriber in each of these tenants. Together, their streams have `bytes`. */
const busySite = (tenants = ['main'], bytes = tenantLimits.standbyBytes) => {
  const site = new ScriptedJetStreamCluster()
  site.log.messageBytes = bytes / tenants.length
  const one = site.add('one')
  const subscribers = tenants.map((tenant) => {
    one.publish(message('a', 1, { tenant, key: 'k' }))
    return one.poll('now', ['a'], { ...forever, tenant })
  })
  site.pass(6000, 500)
  return { site, one, subscribers }
}

/** Passes the waiting events to the node. The pages of its loads keep waiting. */
const receiveAllButPages = (node: JetStreamNode): void => {
  const { events } = node.link
  const pages: LogEvent[] = []
  for (let event = events.shift(); event; event = events.shift()) {
    if (event.type === 'loaded') pages.push(event)
    else node.step({ type: 'log', event })
  }
  events.push(...pages)
}

/** Lets time pass, during which the node gets no message of its streams. */
const passWithoutMessages = (site: ScriptedJetStreamCluster, node: JetStreamNode, ms: number): void => {
  for (const endMs = site.ms + ms; site.ms < endMs; site.ms += 100)
    for (const jetStreamNode of site.nodes) {
      jetStreamNode.step({ type: 'tick' })
      if (jetStreamNode === node) receiveAllButPages(node)
      else jetStreamNode.receiveEvents()
    }
}

test('a starting node refuses clients until it has loaded the tenants of the others', (t) => {
  const { site } = busySite()
  const two = site.add('two')
  t.equal(two.engine.ready, false, 'it has not heard the others yet')
  const early = two.publish(message('a', 2))
  passWithoutMessages(site, two, 1500)
  t.match(two.engine.status(two.now), { ready: false, unready: /still loading/ })
  t.match(two.outcomes.get(early), { code: 'not_ready', unknown: false })
  t.match(two.refusals.get(two.poll('now', ['a'], { tenant: 'other' })), { code: 'not_ready' })
  site.pass(500)
  t.equal(two.engine.ready, true)
  t.match(two.outcomes.get(two.publish(message('a', 1, { key: 'k' }))), { ok: true, duplicates: [true] })
  t.end()
})

test('a running node stands by without refusing its own clients, for as long as the other node has clients', (t) => {
  const { site, one, subscribers } = busySite(['main'], 0)
  const two = site.add('two')
  site.pass(1000)
  site.log.messageBytes = tenantLimits.standbyBytes
  while (two.tenants.length === 0 && site.ms < 60_000) passWithoutMessages(site, two, 100)
  t.equal(two.engine.ready, true)
  t.equal(two.refusals.get(two.poll('now', ['a'], { tenant: 'other' })), undefined)
  site.pass(2 * tenantLimits.idleMs, 1000)
  t.strictSame(two.tenants, ['main'])
  one.step({ type: 'cancel', subscriber: subscribers[0] ?? {} })
  site.pass(tenantLimits.idleMs + 5000, 1000)
  t.strictSame(one.tenants, [], 'a node does not stand by for itself')
  site.pass(tenantLimits.idleMs, 1000)
  t.strictSame(two.tenants, [])
  t.end()
})

test('the sizes of all tenants of a node decide whether others stand by', (t) => {
  const opened = [tenantLimits.standbyBytes - 2, tenantLimits.standbyBytes].map((bytes) => {
    const { site, one } = busySite(['first', 'second'], bytes)
    one.poll('now', ['a'], { ...forever, tenant: 'without-stream' })
    const two = site.add('two')
    site.pass(1000)
    return two.tenants
  })
  t.strictSame(opened, [[], ['first', 'second']])
  t.end()
})

test("tenants that are loaded for standby leave capacity for those of the node's own clients", (t) => {
  t.intercept(tenantLimits, 'standbyOpen', { value: 1 })
  const { site } = busySite(['first', 'second'])
  const two = site.add('two')
  site.pass(1000)
  t.strictSame(two.tenants, ['first'])
  const reading = two.link.readings.get('first')
  site.pass(tenantLimits.idleMs + 5000, 1000)
  t.ok(reading && reading === two.link.readings.get('first'), 'at the limit, an open tenant is not loaded again')
  t.end()
})

test('nodes stop standing by when a proxy routes clients by tenant', (t) => {
  const { site, one } = busySite()
  const two = site.add('two')
  site.pass(1000)
  two.poll('now', ['a'], { ...forever, tenant: 'other' })
  for (const node of [one, two]) node.step({ type: 'info', info: { ...noInfo, subscribers: 1 } })
  site.pass(tenantLimits.idleMs + 5000, 1000)
  t.strictSame(two.tenants, ['other'])
  const three = site.add('three')
  site.pass(1000)
  t.strictSame(three.tenants, [], 'a node with routed clients asks nobody')
  three.publish(message('a', 1, { tenant: 'third' }))
  site.pass(7000, 500)
  t.strictSame(two.tenants, ['other'], 'and stands by for nobody')
  t.end()
})

test('a JetStream stream that no node can read does not keep a node from starting', (t) => {
  const { site } = busySite(['main', 'broken'])
  site.log.leaderless.add('broken')
  const two = site.add('two')
  site.pass(outageMs - 5000)
  t.equal(two.engine.ready, false, 'the other node still serves the tenant')
  site.pass(10_000, 500)
  t.equal(two.engine.ready, true)
  t.end()
})

test('a starting node that loses the others is not ready before it has loaded their tenants', (t) => {
  const { site, one } = busySite()
  const two = site.add('two')
  passWithoutMessages(site, two, 300)
  site.kill(one)
  two.poll('now', ['a'], { tenant: 'other' })
  passWithoutMessages(site, two, 3200)
  t.equal(two.engine.ready, false)
  t.end()
})

test('a node is not ready while its only tenant takes long to load', (t) => {
  const { site } = busySite(['main'], 0)
  const two = site.add('two')
  site.pass(1000)
  const subscriber = two.poll('earliest', ['a'])
  passWithoutMessages(site, two, slowLoadMs)
  t.equal(two.engine.ready, true)
  passWithoutMessages(site, two, 200)
  t.match(two.engine.status(two.now), { ready: false, unready: /main: .* being loaded/ })
  site.pass(100)
  t.equal(two.deliveries.get(subscriber)?.messages.length, 1)
  t.end()
})

test('a node stays ready while it loads a tenant only for another node', (t) => {
  const site = new ScriptedJetStreamCluster()
  site.log.messageBytes = tenantLimits.standbyBytes
  const [one, two] = [site.add('one'), site.add('two')]
  site.pass(tenantLimits.greetingMs + 500)
  one.publish(message('a', 1))
  one.poll('now', ['a'], forever)
  passWithoutMessages(site, two, 6000 + slowLoadMs)
  t.strictSame(two.tenants, ['main'])
  t.equal(two.engine.ready, true)
  t.end()
})

test('a node that cannot reach NATS does not finish its start, and stands by for nobody', (t) => {
  const { site } = busySite()
  const two = site.add('two')
  two.cut()
  const announcements: Announcement[] = []
  site.log.onAnnouncement = (announcement) => announcements.push(announcement)
  site.pass(1500)
  for (const announcement of announcements) two.step({ type: 'log', event: { type: 'announcement', announcement } })
  t.strictSame([announcements.length > 0, two.tenants, two.engine.ready], [true, [], false])
  t.end()
})

test('a node announces as used only the tenants of its own clients', (t) => {
  const { site } = busySite(['main', 'other'])
  const two = site.add('two')
  site.pass(2000)
  two.poll('now', ['a'])
  let used: unknown[] = []
  const deliver = site.log.onAnnouncement
  site.log.onAnnouncement = (announcement) => {
    if (announcement.name === 'two') used = announcement.tenants.map(({ name, isUsed }) => [name, isUsed])
    deliver(announcement)
  }
  site.pass(3000)
  t.strictSame(used, [
    ['main', true],
    ['other', false],
  ])
  t.end()
})
