// The correctness checks of `carillon verify` for individual deliveries: no message is invented, altered, duplicated or
// given two ids.

import type { Deliver } from './history.js'
import type { HistoryIndex } from './history-index.js'
import { type Finding, formatSeconds, type Violation, type ViolationKind } from './violation.js'

/** Creates a violation for a delivery. `what` completes the sentence "The subscriber received the message, …". */
const createViolation = (kind: ViolationKind, { at, message, subscriber }: Deliver, what: string): Violation => ({
  kind,
  at,
  what: `${subscriber} received ${message}, ${what}`,
  messages: [message],
  subscriber,
})

/**
 * Runs one correctness check on every recorded delivery. The callback `findProblem` returns a description of what is
 * wrong with a delivery, or undefined if the delivery is correct.
 */
const check = (
  kind: ViolationKind,
  deliveries: readonly Deliver[],
  findProblem: (delivery: Deliver) => string | undefined,
): Finding => ({
  checked: deliveries.length,
  violations: deliveries.flatMap((delivery) => {
    const what = findProblem(delivery)
    return what === undefined ? [] : [createViolation(kind, delivery, what)]
  }),
})

/**
 * Checks that every delivered message was really published to that channel, and that its publish was not refused. A
 * delivery must also list exactly those of the message's channels that the subscriber follows.
 */
export const checkPhantoms = ({ messages, subscribers, deliveries }: HistoryIndex): Finding =>
  check('phantom', deliveries, ({ message: name, channel, channels = [channel], subscriber, at }) => {
    const message = messages.get(name)
    if (!message) return 'which was never published'
    if (!message.channels.includes(channel)) return `on ${channel}, but it was published to ${message.channels}`
    const subscribedChannels = message.channels.filter((each) => subscribers.get(subscriber)?.channels.has(each))
    if (!subscribedChannels.includes(channel)) return `on ${channel}, to which it is not subscribed`
    if (channel !== subscribedChannels[0] || channels.join() !== subscribedChannels.join())
      return `on ${channel} of ${channels}, instead of ${subscribedChannels}`
    if (at < message.sentAt) return 'before it was published'
    return message.isRefused ? 'although its publish was refused' : undefined
  })

/** Checks that every message arrives with exactly the bytes that were published. */
export const checkContent = ({ messages, deliveries }: HistoryIndex): Finding => {
  const ofPublishedMessages = deliveries.filter(({ message }) => messages.has(message))
  return check('altered', ofPublishedMessages, ({ message, sum, text }) => {
    if (sum === messages.get(message)?.sum) return undefined
    return text === undefined ? 'with changed content' : `with changed content: ${text}`
  })
}

/** Checks that no subscriber receives the same id twice, or the same message under two ids. */
export const checkDuplicates = (index: HistoryIndex): Finding => {
  let checked = 0
  const violations: Violation[] = []
  for (const subscriber of index.subscribers.values()) {
    for (const deliveries of subscriber.deliveriesByMessage.values()) {
      checked += deliveries.length
      const first = deliveries[0]
      const last = deliveries.at(-1)
      if (!first || !last || deliveries.length < 2) continue

      const distinctIds = new Set(deliveries.map(({ id }) => id))
      const repeatsId = distinctIds.size < deliveries.length
      const idsText = repeatsId ? '' : 'under several ids, '
      const how = `${deliveries.length} times, ${idsText}first at ${formatSeconds(first.at)}`
      violations.push(createViolation('duplicated', last, how))
    }
  }
  return { checked, violations }
}

/** Checks that all clients see the same id for a message, and that no two messages share an id. */
export const checkIds = (index: HistoryIndex): Finding => {
  const idsByMessage = collectIds(index)
  const messageById = new Map<string, string>()
  const violations: Violation[] = []
  const addViolation = (at: number, messages: readonly string[], what: string): void => {
    violations.push({ kind: 'id mismatch', at, messages, what })
  }

  for (const [name, firstSeenById] of idsByMessage) {
    const at = Math.max(0, ...firstSeenById.values())
    if (firstSeenById.size > 1)
      addViolation(at, [name], `${name} has the ids ${[...firstSeenById.keys()].join(' and ')}`)

    for (const id of firstSeenById.keys()) {
      const owner = messageById.get(id)
      if (owner !== undefined) addViolation(at, [owner, name], `${owner} and ${name} share the id ${id}`)
      messageById.set(id, name)
    }
  }
  return { checked: idsByMessage.size, violations }
}

/** Collects the ids of each message from its acknowledgements and deliveries, with the time when each was first seen. */
const collectIds = (index: HistoryIndex): ReadonlyMap<string, ReadonlyMap<string, number>> => {
  const idsByMessage = new Map<string, Map<string, number>>()
  const recordId = (message: string, id: string, at: number): void => {
    const firstSeenById = idsByMessage.get(message) ?? new Map<string, number>()
    idsByMessage.set(message, firstSeenById)
    firstSeenById.set(id, Math.min(at, firstSeenById.get(id) ?? at))
  }

  for (const { name, acknowledged } of index.messages.values()) {
    for (const { result } of acknowledged) {
      if (result.id !== undefined) recordId(name, result.id, result.at)
    }
  }
  for (const { message, id, at } of index.deliveries) recordId(message, id, at)
  return idsByMessage
}
