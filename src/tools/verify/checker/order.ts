// The correctness checks of `carillon verify` for message order: all subscribers see the same order, and that order
// preserves the order of each publisher.
import { missing } from '../../../shared/missing.js'
import type { Deliver } from './history.js'
import type { CheckedMessage, HistoryIndex, SubscriberHistory } from './history-index.js'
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
 * order.
 */
function* findContradictions(one: Sequence, other: Sequence): Generator<Violation> {
  const receivedByBoth = other.deliveries.filter(({ message }) => one.indexes.has(message))
  const positionInOne = ({ message }: Deliver): number => one.indexes.get(message) ?? missing()
  for (const [i, delivery] of receivedByBoth.entries()) {
    const previous = receivedByBoth[i - 1]
    if (!previous || positionInOne(delivery) >= positionInOne(previous)) continue
    const what = `${other.reader.name} received ${previous.message} before ${delivery.message}; ${one.reader.name} received them in reverse order`
    yield createOrderViolation(previous, delivery, what)
  }
}

/** A message in the graph of "received before" edges. */
interface Vertex {
  readonly delivery: Deliver
  /** The messages that some subscriber received directly after this one. */
  readonly next: Set<Vertex>
  /** The number of remaining edges that lead to this vertex. */
  inDegree: number
}

/** Builds a graph with an edge from each message to the next one that a subscriber received. */
const buildGraph = (sequences: readonly Sequence[]): readonly Vertex[] => {
  const vertices = new Map<string, Vertex>()
  for (const { deliveries } of sequences) {
    let previous: Vertex | undefined
    for (const delivery of deliveries) {
      const vertex = vertices.get(delivery.message) ?? { delivery, next: new Set<Vertex>(), inDegree: 0 }
      vertices.set(delivery.message, vertex)
      if (previous && !previous.next.has(vertex)) {
        previous.next.add(vertex)
        vertex.inDegree++
      }
      previous = vertex
    }
  }
  return [...vertices.values()]
}

/**
 * Returns the earliest delivery that a topological sort (Kahn's algorithm) cannot place, because of a cycle such as A
 * before B before A. Returns undefined if all orders agree.
 */
const findCycle = (sequences: readonly Sequence[]): Deliver | undefined => {
  const vertices = buildGraph(sequences)
  const sorted = vertices.filter(({ inDegree }) => inDegree === 0)
  // The loop also visits the vertices that it appends.
  for (const { next } of sorted) {
    for (const vertex of next) if (--vertex.inDegree === 0) sorted.push(vertex)
  }
  const unsorted = vertices.filter(({ inDegree }) => inDegree > 0).map(({ delivery }) => delivery)
  return unsorted.toSorted((a, b) => a.at - b.at)[0]
}

/** Checks that all subscribers receive messages in the same order. */
export const checkTotalOrder = (index: HistoryIndex): Finding => {
  const sequences = [...index.subscribers.values()].map((reader) => {
    const deliveries = reader.firstDeliveries
    return { reader, deliveries, indexes: new Map(deliveries.map(({ message }, i) => [message, i])) }
  })
  const violations: Violation[] = []
  let checked = 0
  sequences.forEach((one, i) => {
    checked += one.deliveries.length
    for (const other of sequences.slice(i + 1)) violations.push(...findContradictions(one, other))
  })

  const cycle = findCycle(sequences)
  // Also report a cycle in the combined order, because some contradictions appear only among three or more subscribers.
  if (cycle && violations.length === 0)
    violations.push(
      createOrderViolation(cycle, cycle, `the orders of several subscribers contradict each other at ${cycle.message}`),
    )
  return { checked, violations }
}

/** Checks that a message arrives before those that its publisher sent after it was acknowledged. */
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
      else if (message.acknowledgedAt <= last.message.sentAt) {
        const what = `${reader.name} received ${last.message.name} before ${name}, which was acknowledged before the other was sent`
        violations.push(createOrderViolation(last.delivery, delivery, what))
      }
    }
  }
  return { checked, violations }
}
