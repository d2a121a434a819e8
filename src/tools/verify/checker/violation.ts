// Describes a broken guarantee, with the events that are evidence of it.
import type { Deliver } from './history.js'
import type { HistoryIndex, PublishAttempt } from './history-index.js'

/** The kinds of violations and what each means, as the result table of `carillon verify` lists them. */
export const meanings = {
  lost: 'acknowledged but never delivered, with no gap reported',
  'unreported gap': 'delivered only to others, with no gap reported',
  duplicated: 'delivered more than once',
  'out of order': 'subscribers or the publisher disagree on the order',
  phantom: 'delivered although refused or never published',
  altered: 'content differs from the published message',
  'id mismatch': 'message IDs differ between subscribers',
  'wrong outcome': 'a retry was not deduplicated, or too few replicas',
  'stale read': 'a ready node was missing an old message',
  'stale member': 'a room member was listed long after it had left',
  'false leave': 'a room member was present, but missing from a list',
  'wrong occupancy': 'a watcher missed a change, or got a false one',
  'node failed': 'a node crashed',
  stuck: 'the cluster or a subscriber did not recover',
}

export type ViolationKind = keyof typeof meanings

/** A guarantee that was broken. */
export interface Violation {
  readonly kind: ViolationKind
  /** Time at which the violation became visible. */
  readonly at: number
  readonly what: string
  /** Names of the affected messages. */
  readonly messages: readonly string[]
  readonly subscriber?: string
}

/** Formats a timestamp of the history as seconds since the start of the run. */
export const formatSeconds = (at: number): string => (Number.isFinite(at) ? `${(at / 1000).toFixed(3)} s` : 'the end')

/** The result of checking a recorded test run against one correctness rule. */
export interface Finding {
  readonly violations: readonly Violation[]
  /**
   * The number of tolerated anomalies that this check has found, by kind. A tolerated anomaly, such as a missing
   * message for which a gap was reported, does not violate a guarantee.
   */
  readonly tolerated?: { readonly [name: string]: number }
  /** How many items, such as messages or deliveries, this correctness check has examined. */
  readonly checked: number
}

const maxLines = 12

/** Describes the result of a publish attempt, such as `acknowledged at 1.250 s (3 replicas, id …)`. */
const describeOutcome = ({ result }: PublishAttempt): string => {
  if (!result) return 'no outcome'
  const { outcome, at, id, replicas, duplicate, why } = result
  const duplicateText = duplicate ? ', duplicate' : ''
  const words = outcome === 'acknowledged' ? `${replicas} replicas${duplicateText}, id ${id}` : why
  return `${outcome} at ${formatSeconds(at)}${words ? ` (${words})` : ''}`
}

const describeAttempt = (attempt: PublishAttempt): string => {
  const { sent } = attempt
  return `${formatSeconds(sent.at)}  ${sent.publisher} publishes ${sent.message} to ${sent.channel} at ${sent.node} via ${sent.by}: ${describeOutcome(attempt)}`
}

const describeDelivery = ({ at, subscriber, message, node, transport, id }: Deliver): string =>
  `${formatSeconds(at)}  ${subscriber} receives ${message} from ${node} via ${transport}, id ${id}`

/**
 * Returns lines of text that help to explain a violation, sorted by time: the publish attempts and deliveries of the
 * affected messages, and the faults around that time. Only a few lines of each kind are included.
 */
export const collectEvidence = (index: HistoryIndex, violation: Violation): readonly string[] => {
  const names = [...new Set(violation.messages)]
  const attempts = names.flatMap((name) => index.messages.get(name)?.attempts ?? [])
  const publishes = attempts.map((attempt) => ({ at: attempt.sent.at, text: describeAttempt(attempt) }))

  // In the evidence for a violation, list the deliveries to the affected subscriber before those to other subscribers.
  const subscribers = [...index.subscribers.values()].toSorted(
    (a, b) => Number(b.name === violation.subscriber) - Number(a.name === violation.subscriber),
  )
  const received = names.flatMap((name) => {
    const deliveries = subscribers.flatMap((subscriber) => subscriber.deliveriesByMessage.get(name) ?? [])
    return deliveries.slice(0, maxLines / 2).map((delivery) => ({ at: delivery.at, text: describeDelivery(delivery) }))
  })

  const from = Math.min(violation.at, ...publishes.map(({ at }) => at))
  const faults = index.periods.findFaultsNear(from, violation.at).map(({ begin, to }) => ({
    at: begin.at,
    text: `${formatSeconds(begin.at)}  ${begin.fault} ${begin.node}${begin.how ? ` (${begin.how})` : ''}, until ${formatSeconds(to)}`,
  }))

  return [...publishes.slice(0, maxLines / 2), ...received, ...faults.slice(-maxLines / 2)]
    .toSorted((a, b) => a.at - b.at)
    .map(({ text }) => text)
}
