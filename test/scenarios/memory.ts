// Scenarios in which a node copies more than its memory holds: it joins a larger node, or full partitions merge.

import { overflowLimits } from '../../src/core/memory/presence-overflow.js'
import { messageShare } from '../../src/core/memory/usage.js'
import type { CoreOptions } from '../../src/core/options.js'
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message, textsOf } from '../support/single-node.js'
import { membership } from './presence.js'
import { scenario } from './support/scenario.js'
import { read, tipOf } from './views.js'

type Two = [ScriptedNode, ScriptedNode]
type Three = [ScriptedNode, ScriptedNode, ScriptedNode]

const range = (count: number): number[] => Array.from({ length: count }, (_, n) => n)

/** A small node, which can do little eviction in one step. */
const small = { maxMemory: 400_000, maxStepWork: 10 }
const maxChannelBytes = small.maxMemory * (1 - messageShare)

/** Lets time pass until `isDone`, and returns the highest value of `measure` after any step of these nodes. */
const measurePeak = (
  nodes: readonly ScriptedNode[],
  measure: (node: ScriptedNode) => number,
  isDone: () => boolean,
) => {
  const { net } = nodes[0] as ScriptedNode
  const step = net.step.bind(net)
  let peak = 0
  net.step = (node, input) => {
    step(node, input)
    if (nodes.includes(node)) peak = Math.max(peak, measure(node))
  }
  net.until(isDone)
  net.step = step
  return peak
}

const clientBytesOf = (node: ScriptedNode): number => node.engine.measureMemory().clientBytes

/** Lets a small node join, and returns a fault if its channels ever take much more than they may. */
const joinWithin = (large: ScriptedNode, maxBytes: number): [ScriptedNode, string | undefined] => {
  const node = large.net.add('b', { ...small, founder: false })
  large.net.link(large, node)
  const peak = measurePeak([node], clientBytesOf, () => node.engine.ready)
  return [node, peak < 1.05 * maxBytes ? undefined : `the small node has held ${peak} bytes of channels`]
}

export const smallNodeCopiesChannels = scenario('a small node evicts channels while it copies them', () => {
  const [large] = new ScriptedNetwork().start(['a']) as [ScriptedNode]
  const cursor = tipOf(large)
  for (const n of range(3000)) large.publish(message(`job:${n}`, n))
  const [node, fault] = joinWithin(large, maxChannelBytes)
  if (node.texts('job:2999').length === 0) return 'the newest channel is evicted'
  return fault ?? (read(node, cursor, ['job:0']).gap ? undefined : 'a message is lost without a gap')
})

export const smallNodeCopiesFloors = scenario('a small node evicts empty channels while it copies their floors', () => {
  const [large] = new ScriptedNetwork().start(['a'], { retentionBytes: 2000 }) as [ScriptedNode]
  const cursor = tipOf(large)
  for (const n of range(3000)) large.publish(message(`job:${n}`, n))
  const [node, fault] = joinWithin(large, maxChannelBytes)
  const silent = range(3000).find((n) => {
    const delivery = read(node, cursor, [`job:${n}`])
    return !delivery.gap && delivery.texts.length === 0
  })
  return fault ?? (silent === undefined ? undefined : `job:${silent} has lost its message without a gap`)
})

/** Cuts all links between these nodes, lets `during` happen on the separate sides, and heals the links. */
const partition = (nodes: readonly ScriptedNode[], during: () => void): void => {
  const { net } = nodes[0] as ScriptedNode
  for (const a of nodes) for (const b of nodes) net.cut(a, b)
  net.until(() => nodes.every((node) => node.view === node.name))
  during()
  for (const a of nodes) for (const b of nodes) net.heal(a, b)
}

export const mergeEvictsAwaitedChannel = scenario(
  'a waiting subscriber gets a gap if a merge evicts its whole channel',
  () => {
    const [a] = new ScriptedNetwork().start(['a']) as [ScriptedNode]
    const node = a.net.add('c', { maxChannels: 100, founder: false })
    a.net.link(a, node)
    a.net.until(() => node.engine.ready)
    let subscriber = {}
    partition([a, node], () => {
      subscriber = node.poll('now', ['job:0'], { waitMs: 60_000 })
      for (const n of range(300)) a.publish(message(`job:${n}`, n))
    })
    a.net.until(() => node.view === 'ac')
    return node.deliveries.get(subscriber)?.gap ? undefined : 'the subscriber has received no gap'
  },
)

const hasMembers = (node: ScriptedNode, room: string): boolean =>
  node.deliveries.get(node.poll({ last: 1 }, [room]))?.messages[0]?.tail.includes('"count":1') === true

const enter = (node: ScriptedNode, n: number) =>
  node.poll('now', [`presence:${n}`], { isPush: true, memberships: [membership(`user-${n}`, `presence:${n}`)] })

export const smallNodeCopiesRooms = scenario('a small node keeps only the rooms that fit', () => {
  const [large] = new ScriptedNetwork().start(['a']) as [ScriptedNode]
  for (const n of range(500)) enter(large, n)
  large.net.pass(4000)
  const [node, fault] = joinWithin(large, overflowLimits.factor * maxChannelBytes)
  large.net.pass(500)
  if (!node.reports.some(({ event }) => event === 'rooms_evicted')) return 'the small node has logged nothing'
  return fault
})

export const smallNodeDoesNotLead = scenario('a node that lacks rooms leaves their lists to the next oldest', () => {
  const net = new ScriptedNetwork()
  const options = { presenceTimeoutMs: 8000, retentionMs: 4000 }
  const [node] = net.start(['a'], { ...options, maxMemory: small.maxMemory }) as [ScriptedNode]
  const large = net.add('b', { ...options, founder: false })
  net.link(node, large)
  net.until(() => large.engine.ready)
  const subscribers = range(500).map((n) => enter(large, n))
  net.pass(4000)
  const unlisted = range(500).find((n) => !hasMembers(large, `presence:${n}`))
  if (unlisted !== undefined) return `room ${unlisted} has no member list`

  // The last member stays. The small node has room again long before it has seen all records anew.
  for (const subscriber of subscribers.slice(0, -1)) net.step(large, { type: 'cancel', subscriber })
  for (let waitedMs = 0; !hasMembers(node, 'presence:499'); waitedMs += 250) {
    const subscriber = node.poll({ last: 1 }, ['presence:499'])
    if (!node.refusals.has(subscriber)) return 'the small node shows a room as empty'
    if (waitedMs > 60_000) return 'the small node does not recover'
    net.pass(250)
  }
  return undefined
})

const limit = 1_000_000
const padding = 'x'.repeat(2000)
const full = { retentionBytes: limit, retentionCount: 10_000, stagingAllowanceBytes: 0, maxDeliveryBytes: limit }

/** Publishes `share` times as much as the node retains, on the channel with its name. */
const fill = (node: ScriptedNode, share = 1.1): void => {
  for (const n of range((share * limit) / 2200)) node.publish(message(node.name, `${n}${padding}`))
}

const startSides = (): Three => new ScriptedNetwork().start(['a', 'b', 'c'], full) as Three

const isMerged = (nodes: readonly ScriptedNode[]) => () =>
  nodes.every((node) => node.engine.ready && node.view.length === nodes.length)

/** Like the node's budget, lowers the limit on retained messages by the memory that the core holds beside them. */
const applyBudget = (node: ScriptedNode): number => {
  const { retainedBytes } = node.engine.measureMemory()
  const payloadBytes = node.engine.channels.reduce((sum, { orderedLog }) => sum + orderedLog.records.arena.bytes, 0)
  const heldBytes = payloadBytes + node.gauge('staged_bytes')
  node.engine.step({ type: 'retain', bytes: limit - Math.max(0, heldBytes - retainedBytes) }, node.now)
  return heldBytes
}

const expectFull = (nodes: readonly ScriptedNode[]): string | undefined => {
  const poor = nodes.find((node) => node.gauge('retained_bytes') < 0.9 * limit)
  return poor && `${poor.name} retains only ${poor.gauge('retained_bytes')} bytes`
}

export const fullSidesMerge = scenario('full sides merge within the limit, and stay full', () => {
  const nodes = startSides()
  partition(nodes, () => {
    for (const node of nodes) fill(node)
  })
  const peak = measurePeak(nodes, applyBudget, isMerged(nodes))
  return peak > 1.05 * limit ? `a node has held ${peak} bytes` : expectFull(nodes)
})

export const emptySideMerges = scenario('empty nodes take all history of a full side', () => {
  const nodes = startSides()
  const [a, b, c] = nodes
  const { net } = a
  for (const other of [a, b]) net.cut(c, other)
  net.until(() => a.view === 'ab' && c.view === 'c')
  fill(c)
  for (const other of [a, b]) net.heal(c, other)
  measurePeak(nodes, applyBudget, isMerged(nodes))
  return expectFull(nodes)
})

/** Merges two full sides. `first` runs on side b before it is filled. */
const mergeAfter = (first: (a: ScriptedNode, b: ScriptedNode) => void, options: Partial<CoreOptions> = {}): Two => {
  const nodes = new ScriptedNetwork().start(['a', 'b'], { ...full, ...options }) as Two
  const [a, b] = nodes
  partition(nodes, () => {
    first(a, b)
    fill(a, 2)
    fill(b, 0.9)
  })
  a.net.until(isMerged(nodes))
  return nodes
}

export const stagedEvictionGivesGap = scenario('a message that staging evicts gives a gap, to its channel only', () => {
  let cursor = ''
  const [a] = mergeAfter((a, b) => {
    cursor = tipOf(a)
    b.publish(message('early', 1))
  })
  if (!read(a, cursor, ['early']).gap) return 'the evicted message gives no gap'
  return read(a, cursor, ['quiet']).gap ? 'a quiet channel has a gap' : undefined
})

export const stagedFloorsOverflow = scenario('floors that do not fit into staging give a gap to all channels', () => {
  const net = new ScriptedNetwork()
  const [a] = net.start(['a'], { maxMemory: small.maxMemory }) as [ScriptedNode]
  const b = net.add('b', { retentionBytes: 2000, founder: false })
  net.link(a, b)
  net.until(() => b.engine.ready)
  const cursor = tipOf(a)
  partition([a, b], () => {
    for (const n of range(1000)) b.publish(message(`job:${n}`, n))
  })
  net.until(isMerged([a, b]))
  return read(a, cursor, ['quiet']).gap ? undefined : 'the node has buffered all floors, or dropped some'
})

export const stagingKeepsValues = scenario('staging evicts no last value', () => {
  const options = { channelRetention: ['value=newest:1d'] }
  const [a] = mergeAfter((_, b) => b.publish(message('value', 1)), options)
  const delivery = a.deliveries.get(a.poll({ last: 1 }, ['value']))
  return delivery && textsOf(delivery).length === 1 ? undefined : 'the value is lost'
})

export const stagedValuesSpareMessages = scenario('staged last values do not displace staged messages', () => {
  const publishValues = (_: ScriptedNode, b: ScriptedNode): void => {
    for (const n of range(200)) b.publish(message(`value:${n}`, padding))
  }
  const [a] = mergeAfter(publishValues, { channelRetention: ['value:*=newest:1d'] })
  const { length } = a.texts('b')
  return length > 200 ? undefined : `only ${length} messages of the other side are retained`
})

export const stagingYieldsToNewMessages = scenario('staging gives memory back while a merge is interrupted', () => {
  const nodes = new ScriptedNetwork().start(['a', 'b'], full) as Two
  const [a, b] = nodes
  partition(nodes, () => {
    for (const n of range(600)) a.publish(message('a', n))
    fill(b)
  })
  // The link fails when most of the copy has arrived, so the views do not merge.
  const { net } = a
  const hasCopied = (): boolean => a.gauge('staged_bytes') > 0.7 * limit
  net.lose = hasCopied
  net.until(hasCopied)
  net.cut(a, b)

  for (const n of range(150)) a.publish(message('new', `${n}${padding}`))
  net.pass(300)
  const count = a.texts('a').length + a.texts('new').length
  if (count < 750) return `the node retains only ${count} of its own messages`
  const heldBytes = a.gauge('staged_bytes') + a.gauge('retained_bytes')
  return heldBytes <= limit ? undefined : `the node holds ${heldBytes} bytes`
})

export const stagingKeepsKeys = scenario('staging keeps the key of a message that it evicts', () => {
  const keyed = message('early', 1, { key: 'once' })
  const [a] = mergeAfter((_, b) => b.publish(keyed))
  if (a.texts('early').length > 0) return 'the message was not evicted'
  const retry = a.publish(keyed)
  a.net.until(() => a.outcomes.has(retry))
  const outcome = a.outcomes.get(retry)
  return outcome?.ok && outcome.duplicates[0] ? undefined : 'the retry is stored again'
})

/** Merges two sides whose logs are mostly dedup keys. Returns side a, and the most bytes that it has staged. */
const mergeKeys = (options: Partial<CoreOptions>): [ScriptedNode, number] => {
  const net = new ScriptedNetwork()
  const [a] = net.start(['a'], { ...full, retentionBytes: 100_000, ...options }) as [ScriptedNode]
  const b = net.add('b', { ...full, retentionBytes: 100_000, founder: false })
  net.link(a, b)
  net.until(() => b.engine.ready)
  partition([a, b], () => {
    for (const n of range(3000)) a.publish(message('a', n))
    for (const n of range(2000)) b.publish(message('b', n, { key: `${n}` }))
  })
  return [a, measurePeak([a], (node) => node.gauge('staged_bytes'), isMerged([a, b]))]
}

export const stagedKeysSpareMessages = scenario('staged keys do not displace staged messages', () => {
  const [a] = mergeKeys({})
  const { length } = a.texts('b')
  return length > 150 ? undefined : `only ${length} messages of the other side are retained`
})

export const stagedKeysHaveLimit = scenario('staging evicts the keys beyond the quota of the node', () => {
  const [, peak] = mergeKeys({ maxKeys: 100 })
  return peak <= 100_000 ? undefined : `${peak} bytes were staged`
})
