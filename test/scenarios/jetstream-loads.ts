// Scenarios of a JetStream node that loads many tenants at the same time.

import { pageQueueLimits } from '../../src/core/jetstream/page-queue.js'
import { saveLimits } from '../../src/core/jetstream/values.js'
import type { LogEvent } from '../../src/core/jetstream-messages.js'
import type { CoreOptions } from '../../src/core/options.js'
import { message, textsOf } from '../support/single-node.js'
import { type JetStreamNode, ScriptedJetStreamCluster } from './support/jetstream-cluster.js'
import { scenario } from './support/scenario.js'

const range = (count: number): number[] => Array.from({ length: count }, (_, n) => n)
const tenants = range(5 * pageQueueLimits.slots).map((n) => `tenant-${n}`)

/** Returns a cluster with one node that has published `count` messages in each tenant. */
const createCluster = (count: number, options: Partial<CoreOptions> = {}) => {
  const site = new ScriptedJetStreamCluster()
  site.log.messageBytes = 100_000
  const writer = site.start('writer', options)
  for (const tenant of tenants) fill(writer, tenant, count)
  return { site, writer }
}

const fill = (node: JetStreamNode, tenant: string, count: number): void => {
  for (const n of range(count)) node.publish(message('a', n, { tenant }))
  node.receiveEvents()
}

const pollAll = (node: JetStreamNode) => tenants.map((tenant) => node.poll('earliest', ['a'], { tenant }))

const isPage = ({ type }: LogEvent): boolean => ['loaded', 'restored', 'fetched', 'saved'].includes(type)

/** Passes all events to the node. Returns a fault if NATS ever holds too many pages, or sends messages without one. */
const receiveWithinLimit = (node: JetStreamNode): string | undefined => {
  const { link, cluster } = node
  while (link.events.length > 0) {
    const pages = link.events.filter(isPage).length
    if (pages > pageQueueLimits.slots) return `${pages} pages are in flight`
    if (!cluster.log.isRead(link)) return 'a consumer has started before its backlog was loaded'
    node.receiveEvents(1)
  }
  return undefined
}

const expectAllServed = (node: JetStreamNode, polls: readonly object[], count: number): string | undefined => {
  const deliveries = polls.flatMap((poll) => node.deliveries.get(poll) ?? [])
  const served = deliveries.filter((delivery) => textsOf(delivery).length === count)
  return served.length === polls.length ? undefined : `${served.length} of ${polls.length} polls got their messages`
}

export const loadsShareOneBound = scenario('the loads of all tenants share one bound', () => {
  const node = createCluster(12).site.add('new')
  const polls = pollAll(node)
  return receiveWithinLimit(node) ?? expectAllServed(node, polls, 12)
})

export const catchUpSharesBound = scenario('after an outage of NATS, the tenants catch up within that bound', () => {
  const { site, writer } = createCluster(1)
  const node = site.add('other')
  pollAll(node)
  node.receiveEvents()
  node.cut()
  for (const tenant of tenants) fill(writer, tenant, 12)
  node.heal()
  return receiveWithinLimit(node) ?? expectAllServed(node, pollAll(node), 13)
})

export const historySharesBound = scenario('the history reads of all tenants share that bound', () => {
  const { writer } = createCluster(4, { retentionCount: 1 })
  const polls = pollAll(writer)
  return receiveWithinLimit(writer) ?? expectAllServed(writer, polls, 4)
})

export const valuesShareBound = scenario('last values are restored and repaired within that bound', () => {
  const options = { channelRetention: ['a=newest:1d'] }
  const { site } = createCluster(1, options)
  const node = site.add('new', options)
  const polls = pollAll(node)
  const whileLoading = receiveWithinLimit(node) ?? expectAllServed(node, polls, 1)
  site.pass(saveLimits.repairMs - 100)
  site.ms += 100
  node.step({ type: 'tick' })
  if (!node.link.events.some(isPage)) return 'no value is repaired'
  return whileLoading ?? receiveWithinLimit(node)
})

/** Polls a tenant that the node has not opened, and returns how many pages of other tenants arrive before its response. */
const countPagesBefore = (node: JetStreamNode, tenant: string): number => {
  const poll = node.poll('earliest', ['a'], { tenant })
  let pages = 0
  for (let [event] = node.link.events; event && !node.deliveries.has(poll); [event] = node.link.events) {
    if (event.type === 'loaded' && event.tenant !== tenant) pages++
    node.receiveEvents(1)
  }
  return pages
}

export const smallTenantOvertakes = scenario('large tenants do not hold up a small one', () => {
  const { site, writer } = createCluster(50)
  fill(writer, 'small', 15)
  const node = site.add('new')
  pollAll(node)
  const pages = countPagesBefore(node, 'small')
  return pages < 2 * tenants.length ? undefined : `the small tenant has waited for ${pages} other pages`
})

export const awaitedTenantOvertakes = scenario('a tenant with a subscriber is loaded before the standbys', () => {
  const { site, writer } = createCluster(20)
  fill(writer, 'large', 25)
  const node = site.start('standby')
  site.kill(writer)
  site.pass(1000)
  site.log.onAnnouncement = (announcement) => {
    const others = announcement.tenants.filter(({ name }) => name !== 'large')
    node.link.events.push({
      type: 'announcement',
      announcement: { ...announcement, needsStandby: true, tenants: others },
    })
  }
  writer.step({ type: 'tick' })
  node.receiveEvents(1)
  if (node.tenants.length < tenants.length) return 'the node is no standby'
  const pages = countPagesBefore(node, 'large')
  return pages < 2 * tenants.length ? undefined : `the subscriber has waited for ${pages} other pages`
})

export const waitingIsNoSilence = scenario('a tenant that waits long for its first page is not lost', () => {
  const { site, writer } = createCluster(6)
  site.kill(writer)
  const node = site.add('new')
  const polls = pollAll(node)
  while (node.link.events.length > 0) {
    if (node.link.events[0]?.type === 'loaded') {
      site.ms += 100
      site.log.deliver(node.link)
    }
    node.step({ type: 'tick' })
    node.receiveEvents(1)
  }
  const { stream_restarts: restarts } = node.engine.status(node.now).counters
  if (restarts || node.reports.includes('stream_lost')) return 'a tenant was lost'
  return expectAllServed(node, polls, 6)
})
