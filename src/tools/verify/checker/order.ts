// The correctness checks of `carillon verify` for message order: all subscribers see the same order, and that order
// preserves the order of each publisher.
import { missing } from '../../../shared/missing.js'
import type { Deliver } from './history.js'
import { type CheckedMessage, type HistoryIndex, listFirstDeliveries, type SubscriberHistory } from './history-index.js'
import type { Finding, Violation } from './violation.js'

interface Sequence {
  readonly reader: SubscriberHistory
  readonly deliveries: readonly Deliver[]
  /** The position of each message in this subscriber's order, by message name. */
  readonly indexes: ReadonlyMap<string, number>
}

/** Creates an `out of order` violation for two deliveries to one subscriber, at the time of the second delivery. */
const createOrderViolation = (a: Deliver, b: Deliver, what: string): Violation => ({
  kind: 'out of order',
  at: b.at,
  what,
  messages: [a.message, b.message],
  subscriber: b.subscriber,
})

/**
 * Yields a violation for each two consecutive messages of subscriber `other` that subscriber `one` received in reverse
 * order. Messages with the same rank in `index.order` may arrive in any order, and are not reported.
 */
function* findContradictions(index: HistoryIndex, one: Sequence, other: Sequence): Generator<Violation> {
  const receivedByBoth = other.deliveries.filter(({ message }) => one.indexes.has(message))
  const positionInOne = ({ message }: Deliver): number => one.indexes.get(message) ?? missing()
  for (const [i, delivery] of receivedByBoth.entries()) {
    const previous = receivedByBoth[i - 1]
    if (!previous || positionInOne(delivery) >= positionInOne(previous)) continue
    const what = `${other.reader.name} received ${previous.message} before ${delivery.message}; ${one.reader.name} received them in reverse order`
    if (index.order.getRank(previous.message) !== index.order.getRank(delivery.message))
      yield createOrderViolation(previous, delivery, what)
  }
}

/**
 * Checks that all subscribers receive messages in the same order, except for messages marked as late after a partition.
 */
export const checkTotalOrder = (index: HistoryIndex): Finding => {
  const sequences = [...index.subscribers.values()].map((reader) => {
    const deliveries = listFirstDeliveries(reader).filter(({ message }) => index.order.getRank(message) !== undefined)
    return { reader, deliveries, indexes: new Map(deliveries.map(({ message }, i) => [message, i])) }
  })
  const violations: Violation[] = []
  let checked = 0
  sequences.forEach((one, i) => {
    checked += one.deliveries.length
    for (const other of sequences.slice(i + 1)) violations.push(...findContradictions(index, one, other))
  })

  const { cycle } = index.order
  // Also report a cycle in the combined order, because some contradictions appear only among three or more subscribers.
  if (cycle && violations.length === 0)
    violations.push(
      createOrderViolation(cycle, cycle, `the orders of several subscribers contradict each other at ${cycle.message}`),
    )
  violations.push(...findNeedlessLateFlags(index))
  return { checked, violations }
}

/**
 * Finds deliveries that a node flagged as `late` (out of order) although there was no network partition, which is the
 * only valid reason for that flag.
 */
const findNeedlessLateFlags = ({ deliveries, messages, periods }: HistoryIndex): readonly Violation[] =>
  deliveries.flatMap((delivery) => {
    const { subscriber, message, late, at } = delivery
    const sentAt = messages.get(message)?.sentAt
    if (!late || sentAt === undefined) return []
    const mayBePartitioned = !periods.isConnected(sentAt - 1000, at)
    if (mayBePartitioned) return []
    return [
      createOrderViolation(delivery, delivery, `${subscriber} received ${message} marked as late, without a partition`),
    ]
  })

/**
 * True if both messages were acknowledged at their first attempt by the same cluster member, and that node did not
 * restart in between.
 */
const isSameIncarnation = (index: HistoryIndex, a: CheckedMessage, b: CheckedMessage): boolean => {
  const first = a.attempts[0]
  const second = b.attempts[0]
  if (!first || !second) return false

  const wasRetried = a.attempts.length > 1 || b.attempts.length > 1
  const areBothAcknowledged = a.acknowledged.length + b.acknowledged.length >= 2
  if (wasRetried || !areBothAcknowledged) return false

  const { node } = first.sent
  if (node !== second.sent.node) return false
  const isMember = index.start.nodes.includes(node)
  return isMember && !index.periods.findCrashedNodes(a.sentAt, b.settledAt).has(node)
}

/** True if message `a` was acknowledged before message `b` was sent, and no partition can have reordered them. */
const isBefore = (index: HistoryIndex, a: CheckedMessage, b: CheckedMessage): boolean =>
  a.acknowledgedAt <= b.sentAt && (isSameIncarnation(index, a, b) || index.periods.isConnected(a.sentAt, b.settledAt))

/**
 * Checks that the messages of one publisher arrive in the order in which they were published. For messages that the
 * same cluster member accepted, this must hold even during a network partition.
 */
export const checkPublisherOrder = (index: HistoryIndex): Finding => {
  let checked = 0
  const violations: Violation[] = []
  for (const reader of index.subscribers.values()) {
    const newestByPublisher = new Map<string, { message: CheckedMessage; delivery: Deliver }>()
    for (const [name, [delivery]] of reader.deliveriesByMessage) {
      const message = index.messages.get(name)
      if (!message || !delivery) continue
      checked++
      const last = newestByPublisher.get(message.publisher)
      if (!last || message.index > last.message.index) newestByPublisher.set(message.publisher, { message, delivery })
      else if (isBefore(index, message, last.message)) {
        const what = `${reader.name} received ${last.message.name} before ${name}, which was acknowledged before the other was sent`
        violations.push(createOrderViolation(last.delivery, delivery, what))
      }
    }
  }
  return { checked, violations }
}
