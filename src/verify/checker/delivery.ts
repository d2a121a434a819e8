// The correctness checks of `carillon verify` for individual deliveries: no message is invented, altered, duplicated or
// given two ids.

import type { Deliver } from './history.js'
import type { HistoryIndex } from './history-index.js'
import { type Finding, formatSeconds, type Violation, type ViolationKind } from './violation.js'

const found = (kind: ViolationKind, { at, message, subscriber }: Deliver, what: string): Violation => ({
  kind,
  at,
  what: `${subscriber} received ${message}, ${what}`,
  messages: [message],
  subscriber,
})

/**
 * Runs one correctness check on every recorded delivery. The callback `wrongIn` returns a description of what is wrong
 * with a delivery, or undefined if the delivery is correct.
 */
const check = (
  kind: ViolationKind,
  deliveries: readonly Deliver[],
  wrongIn: (delivery: Deliver) => string | undefined,
): Finding => ({
  checked: deliveries.length,
  violations: deliveries.flatMap((delivery) => {
    const what = wrongIn(delivery)
    return what === undefined ? [] : [found(kind, delivery, what)]
  }),
})

/**
 * Checks that every delivered message was really published to that channel, and that its publish was not refused. A
 * delivery must also list exactly those of the message's channels that the subscriber follows.
 */
export const phantoms = ({ messages, subscribers, deliveries }: HistoryIndex): Finding =>
  check('phantom', deliveries, ({ message: name, channel, channels = [channel], subscriber, at }) => {
    const message = messages.get(name)
    if (!message) return 'which was never published'
    if (!message.channels.includes(channel)) return `on ${channel}, but it was published to ${message.channels}`
    const own = message.channels.filter((each) => subscribers.get(subscriber)?.channels.has(each))
    if (!own.includes(channel)) return `on ${channel}, to which it is not subscribed`
    if (channel !== own[0] || channels.join() !== own.join()) return `on ${channel} of ${channels}, instead of ${own}`
    if (at < message.sentAt) return 'before it was published'
    return message.isRefused ? 'although its publish was refused' : undefined
  })

/** Checks that every message arrives with exactly the bytes that were published. */
export const alterations = ({ messages, deliveries }: HistoryIndex): Finding => {
  const known = deliveries.filter(({ message }) => messages.has(message))
  return check('altered', known, ({ message, sum, text }) => {
    if (sum === messages.get(message)?.sum) return undefined
    return text === undefined ? 'with changed content' : `with changed content: ${text}`
  })
}

/** Checks that no subscriber receives the same id twice, or the same message under two ids. */
export const doubles = (index: HistoryIndex): Finding => {
  let checked = 0
  let twice = 0
  const violations: Violation[] = []
  for (const subscriber of index.subscribers.values()) {
    for (const [name, deliveries] of subscriber.of) {
      checked += deliveries.length
      const first = deliveries[0]
      const last = deliveries.at(-1)
      if (!first || !last || deliveries.length < 2) continue

      const message = index.messages.get(name)
      const distinctIds = new Set(deliveries.map(({ id }) => id))
      const repeatsId = distinctIds.size < deliveries.length
      const isExcused = !repeatsId && message && index.mayHaveTwoIds(message)
      const idsNote = repeatsId ? '' : 'under several ids, '
      const how = `${deliveries.length} times, ${idsNote}first at ${formatSeconds(first.at)}`
      if (isExcused) twice++
      else violations.push(found('duplicated', last, how))
    }
  }
  return { checked, violations, excused: { 'accepted on both sides of a partition': twice } }
}

/** The ids of one message and the time at which each was first seen. */
interface Ids {
  readonly acknowledged: Map<string, number>
  readonly given: Map<string, number>
}

/** True if all ids that publishers and subscribers have seen for a message denote the same position in the log. */
const hasOneId = (index: HistoryIndex, { acknowledged, given }: Ids): boolean => {
  if (acknowledged.size > 1) return false
  if (given.size === 0) return true

  const bases = acknowledged.size > 0 ? acknowledged : given
  const isCoveredByAll = (base: string): boolean => [...given.keys()].every((id) => index.covers(id, base))
  return [...bases.keys()].some(isCoveredByAll)
}

/** Checks that all clients see the same id for a message, and that no two messages share an id. */
export const identities = (index: HistoryIndex): Finding => {
  const ids = collectIds(index)
  const owners = new Map<string, string>()
  const violations: Violation[] = []
  const add = (at: number, messages: readonly string[], what: string): void => {
    violations.push({ kind: 'id mismatch', at, messages, what })
  }

  let twice = 0
  for (const [name, known] of ids) {
    const message = index.messages.get(name)
    const all = new Map([...known.given, ...known.acknowledged])
    const at = Math.max(0, ...all.values())

    if (!hasOneId(index, known)) {
      if (message && index.mayHaveTwoIds(message)) twice++
      else add(at, [name], `${name} has the ids ${[...all.keys()].join(' and ')}`)
    }

    for (const id of all.keys()) {
      const owner = owners.get(id)
      if (owner !== undefined) add(at, [owner, name], `${owner} and ${name} share the id ${id}`)
      owners.set(id, name)
    }
  }
  return { checked: ids.size, violations, excused: { 'with two IDs after a partition': twice } }
}

/**
 * Collects the message ids under which subscribers received each message. Deliveries around a network partition are
 * left out: a message id is also a resume cursor, so after a partition it can differ between subscribers.
 */
const collectIds = (index: HistoryIndex): ReadonlyMap<string, Ids> => {
  const ids = new Map<string, Ids>()
  const note = (message: string, kind: keyof Ids, id: string, at: number): void => {
    const known = ids.get(message) ?? { acknowledged: new Map<string, number>(), given: new Map<string, number>() }
    ids.set(message, known)
    if (!known[kind].has(id)) known[kind].set(id, at)
  }

  for (const { name, acknowledged } of index.messages.values()) {
    for (const { result } of acknowledged) {
      if (result.id !== undefined) note(name, 'acknowledged', result.id, result.at)
    }
  }
  for (const { message, id, at, late } of index.deliveries) {
    if (late) continue
    const sentAt = index.messages.get(message)?.sentAt ?? at
    if (index.periods.isConnected(sentAt, at)) note(message, 'given', id, at)
  }
  return ids
}
