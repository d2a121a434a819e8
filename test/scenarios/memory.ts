// Scenarios in which a node copies more than its memory holds: it joins larger nodes, or catches up while full.

import { overflowLimits } from '../../src/core/memory/presence-overflow.js'
import { messageShare } from '../../src/core/memory/usage.js'
import type { CoreOptions } from '../../src/core/options.js'
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message, textsOf } from '../support/single-node.js'
import { membership } from './presence.js'
import { scenario } from './support/scenario.js'
import { cutOffObserver, read, reconnect, tipOf } from './views.js'

type Two = [ScriptedNode, ScriptedNode]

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
  large.net.pass(500)
  const node = large.net.add('c', { ...small, founder: false })
  large.net.link(large, node)
  const peak = measurePeak([node], clientBytesOf, () => node.engine.ready)
  return [node, peak < 1.05 * maxBytes ? undefined : `the small node has held ${peak} bytes of channels`]
}

export const smallNodeCopiesChannels = scenario('a small node evicts channels while it copies them', () => {
  const [large] = new ScriptedNetwork().start(['a', 'b']) as Two
  const cursor = tipOf(large)
  for (const n of range(3000)) large.publish(message(`job:${n}`, n))
  const [node, fault] = joinWithin(large, maxChannelBytes)
  if (node.texts('job:2999').length === 0) return 'the newest channel is evicted'
  return fault ?? (read(node, cursor, ['job:0']).gap ? undefined : 'a message is lost without a gap')
})

export const smallNodeCopiesFloors = scenario('a small node evicts empty channels while it copies their floors', () => {
  const [large] = new ScriptedNetwork().start(['a', 'b'], { retentionBytes: 2000 }) as Two
  const cursor = tipOf(large)
  for (const n of range(3000)) large.publish(message(`job:${n}`, n))
  const [node, fault] = joinWithin(large, maxChannelBytes)
  const silent = range(3000).find((n) => {
    const delivery = read(node, cursor, [`job:${n}`])
    return !delivery.gap && delivery.texts.length === 0
  })
  return fault ?? (silent === undefined ? undefined : `job:${silent} has lost its message without a gap`)
})

export const copyEvictsAwaitedChannel = scenario(
  'a waiting subscriber gets a gap if its observer evicts its whole channel while catching up',
  () => {
    const a = new ScriptedNetwork().add('a')
    const observer = cutOffObserver(a, { maxChannels: 100 })
    const subscriber = observer.poll('now', ['job:0'], { waitMs: 60_000 })
    for (const n of range(300)) a.publish(message(`job:${n}`, n))
    reconnect(observer, a)
    return observer.deliveries.get(subscriber)?.gap ? undefined : 'the subscriber has received no gap'
  },
)

const hasMembers = (node: ScriptedNode, room: string): boolean =>
  node.deliveries.get(node.poll({ last: 1 }, [room]))?.messages[0]?.tail.includes('"count":1') === true

const enter = (node: ScriptedNode, n: number) =>
  node.poll('now', [`presence:${n}`], { isPush: true, memberships: [membership(`user-${n}`, `presence:${n}`)] })

export const smallNodeCopiesRooms = scenario('a small node keeps only the rooms that fit', () => {
  const [large] = new ScriptedNetwork().start(['a', 'b']) as Two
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
  const node = net.add('a', { ...options, quorum: 2, maxMemory: small.maxMemory })
  net.pass(1)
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

/** Publishes `share` times as much as a node retains. */
const fill = (node: ScriptedNode, channel: string, share = 1.1): void => {
  for (const n of range((share * limit) / 2200)) node.publish(message(channel, `${n}${padding}`))
}

/** Lets an observer catch up with a member that has filled its memory meanwhile. Returns the most that it has held. */
const catchUp = (a: ScriptedNode, observer: ScriptedNode): number => {
  fill(a, 'new')
  a.net.offer(observer, a)
  const endMs = a.net.ms + 1000
  return measurePeak([observer], applyBudget, () => a.net.ms > endMs)
}

/** Like the node's budget, lowers the limit on retained messages by the memory that the core holds beside them. */
const applyBudget = (node: ScriptedNode): number => {
  const { retainedBytes } = node.engine.measureMemory()
  const payloadBytes = node.engine.channels.reduce((sum, { orderedLog }) => sum + orderedLog.records.arena.bytes, 0)
  const heldBytes = payloadBytes + node.gauge('staged_bytes')
  node.engine.step({ type: 'retain', bytes: limit - Math.max(0, heldBytes - retainedBytes) }, node.now)
  return heldBytes
}

const expectFull = (node: ScriptedNode): string | undefined =>
  node.gauge('retained_bytes') < 0.9 * limit ? `the node retains only ${node.gauge('retained_bytes')} bytes` : undefined

export const fullObserverCatchesUp = scenario('a full observer catches up within the limit', () => {
  const a = new ScriptedNetwork().add('a', full)
  fill(a, 'old')
  const observer = cutOffObserver(a, full)
  const peak = catchUp(a, observer)
  return peak > 1.05 * limit ? `the node has held ${peak} bytes` : expectFull(observer)
})

export const emptyObserverCatchesUp = scenario('an empty observer takes all messages of a full member', () => {
  const a = new ScriptedNetwork().add('a', full)
  const observer = cutOffObserver(a, full)
  catchUp(a, observer)
  return expectFull(observer)
})

/**
 * Lets a node join whose view change must copy a whole burst of messages. Returns that node, a cursor from before the
 * burst, and the most bytes that the node has staged.
 */
const joinAfterBurst = (
  burst: (member: ScriptedNode) => void,
  shared: Partial<CoreOptions>,
  own: Partial<CoreOptions>,
) => {
  const net = new ScriptedNetwork()
  const [a] = net.start(['a', 'b'], { ...full, ...shared }) as Two
  const cursor = tipOf(a)
  const node = net.add('c', { ...full, ...shared, ...own, founder: false })
  const seen = new Set<string>()
  net.lose = (_from, _to, sent) => {
    seen.add(sent.type)
    if (sent.type === 'heartbeat' && sent.states[0]?.currentWith.length) seen.add('current')
    return sent.type === 'page' && seen.has('current') && !seen.has('sync')
  }
  net.link(a, node)
  net.until(() => seen.has('current'))
  burst(a)
  const peak = measurePeak(
    [node],
    (each) => each.gauge('staged_bytes'),
    () => node.engine.ready,
  )
  return { node, cursor, peak }
}

/** The burst begins with `first`, and is twice as large as the joining node's memory. */
const joinAfter = (first: (member: ScriptedNode) => void, options: Partial<CoreOptions> = {}) => {
  const burst = (member: ScriptedNode): void => {
    first(member)
    fill(member, 'b', 0.5)
  }
  return joinAfterBurst(burst, options, { retentionBytes: limit / 4 })
}

export const stagedEvictionGivesGap = scenario('a message that staging evicts gives a gap, to its channel only', () => {
  const { node, cursor } = joinAfter((member) => member.publish(message('early', 1)))
  if (!read(node, cursor, ['early']).gap) return 'the evicted message gives no gap'
  return read(node, cursor, ['quiet']).gap ? 'a quiet channel has a gap' : undefined
})

export const stagedFloorsOverflow = scenario('floors that do not fit into staging give a gap to all channels', () => {
  const a = new ScriptedNetwork().add('a', { retentionBytes: 2000 })
  const observer = cutOffObserver(a, { maxMemory: small.maxMemory })
  const cursor = tipOf(observer)
  for (const n of range(1000)) a.publish(message(`job:${n}`, n))
  reconnect(observer, a)
  return read(observer, cursor, ['quiet']).gap ? undefined : 'the node has buffered all floors, or dropped some'
})

export const stagingKeepsValues = scenario('staging evicts no last value', () => {
  const options = { channelRetention: ['value=newest:1d'] }
  const { node } = joinAfter((member) => member.publish(message('value', 1)), options)
  const delivery = node.deliveries.get(node.poll({ last: 1 }, ['value']))
  return delivery && textsOf(delivery).length === 1 ? undefined : 'the value is lost'
})

export const stagedValuesSpareMessages = scenario('staged last values do not displace staged messages', () => {
  const publishValues = (member: ScriptedNode): void => {
    for (const n of range(100)) member.publish(message(`value:${n}`, padding))
  }
  const { node } = joinAfter(publishValues, { channelRetention: ['value:*=newest:1d'] })
  const { length } = node.texts('b')
  return length > 100 ? undefined : `only ${length} messages of the burst are retained`
})

export const stagingYieldsToLowerLimit = scenario('staging gives memory back while a copy is interrupted', () => {
  const net = new ScriptedNetwork()
  const a = net.add('a', full)
  for (const n of range(600)) a.publish(message('a', n))
  const observer = cutOffObserver(a, full)
  fill(a, 'new', 0.8)
  const hasCopied = (): boolean => observer.gauge('staged_bytes') > 0.6 * limit
  net.lose = (_from, _to, { type }) => type === 'following'
  net.offer(observer, a)
  net.until(hasCopied)
  net.cut(a, observer)

  net.step(observer, { type: 'retain', bytes: limit / 2 })
  net.pass(300)
  const { length } = observer.texts('a')
  if (length < 600) return `the node retains only ${length} of its messages`
  const heldBytes = observer.gauge('staged_bytes') + observer.gauge('retained_bytes')
  return heldBytes <= limit / 2 ? undefined : `the node holds ${heldBytes} bytes`
})

export const stagingKeepsKeys = scenario('staging keeps the key of a message that it evicts', () => {
  const keyed = message('early', 1, { key: 'once' })
  const { node: a } = joinAfter((member) => member.publish(keyed))
  if (a.texts('early').length > 0) return 'the message was not evicted'
  const retry = a.publish(keyed)
  a.net.until(() => a.outcomes.has(retry))
  const outcome = a.outcomes.get(retry)
  return outcome?.ok && outcome.duplicates[0] ? undefined : 'the retry is stored again'
})

/** The burst leaves a log that is mostly dedup keys. */
const joinAfterKeys = (options: Partial<CoreOptions>) => {
  const burst = (member: ScriptedNode): void => {
    for (const n of range(2000)) member.publish(message('b', n, { key: `${n}` }))
  }
  return joinAfterBurst(burst, { retentionBytes: 100_000 }, options)
}

export const stagedKeysSpareMessages = scenario('staged keys do not displace staged messages', () => {
  const { length } = joinAfterKeys({}).node.texts('b')
  return length > 150 ? undefined : `only ${length} messages of the burst are retained`
})

export const stagedKeysHaveLimit = scenario('staging evicts the keys beyond the quota of the node', () => {
  const { peak } = joinAfterKeys({ maxKeys: 100 })
  return peak <= 150_000 ? undefined : `${peak} bytes were staged`
})
