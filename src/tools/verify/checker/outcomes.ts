// The correctness checks of `carillon verify` that concern the results of publishes, and the state of nodes and
// subscribers at the end of the test.
import type { CheckedMessage, HistoryIndex, PublishAttempt } from './history-index.js'
import type { Finding, Violation } from './violation.js'

/**
 * Returns, by message name, the time of the first proof that the cluster had stored the message: its first
 * acknowledgement or its first delivery, whichever came first.
 */
const findAcceptanceTimes = (index: HistoryIndex): ReadonlyMap<string, number> => {
  const acceptedAtByMessage = new Map<string, number>()
  const recordEarliest = (name: string, at: number): void => {
    acceptedAtByMessage.set(name, Math.min(at, acceptedAtByMessage.get(name) ?? at))
  }
  for (const message of index.messages.values()) recordEarliest(message.name, message.acknowledgedAt)
  for (const { message, at } of index.deliveries) recordEarliest(message, at)
  return acceptedAtByMessage
}

/**
 * Checks the acknowledgement of one publish attempt: its replica count, its id and its `duplicate` flag. Returns words
 * that describe the error, or undefined if there is none. `acceptedAt` is the time at which the message was first
 * acknowledged or delivered.
 */
const findWrongOutcome = (
  index: HistoryIndex,
  message: CheckedMessage,
  { sent, result }: PublishAttempt,
  acceptedAt: number,
): string | undefined => {
  if (result?.outcome !== 'acknowledged') return undefined
  const { replicas = 1, duplicate, id } = result
  if (replicas < (sent.minReplicas ?? 1)) return `with ${replicas} replicas, though ${sent.minReplicas} were requested`
  if (id === undefined) return 'without an id'

  const earlierAttempts = message.possibleAttempts.filter((other) => other.sent !== sent && other.sent.at < result.at)
  if (duplicate && earlierAttempts.length === 0) return 'as a duplicate, though its key or sequence number was new'
  if (duplicate || acceptedAt > sent.at) return undefined

  // A retry must be reported as a duplicate, unless all nodes were killed since the original was accepted.
  const isWiped = index.periods.totalOutages.some(({ from }) => from >= acceptedAt && from <= sent.at)
  if (isWiped) return undefined
  return 'as new, though its key or sequence number was used before'
}

/**
 * Checks that repeating a publish with the same idempotency key or sequence number yields the same message, and is
 * reported as a duplicate.
 */
export const checkOutcomes = (index: HistoryIndex): Finding => {
  const acceptedAtByMessage = findAcceptanceTimes(index)
  const violations: Violation[] = []
  let checked = 0
  for (const message of index.messages.values()) {
    for (const attempt of message.attempts) {
      checked++
      const what = findWrongOutcome(
        index,
        message,
        attempt,
        acceptedAtByMessage.get(message.name) ?? Number.POSITIVE_INFINITY,
      )
      if (what === undefined) continue
      const { node, at } = attempt.sent
      const acknowledged = `${node} acknowledged ${message.name} (try ${attempt.sent.try})`
      violations.push({ kind: 'wrong outcome', at, messages: [message.name], what: `${acknowledged} ${what}` })
    }
  }
  return { checked, violations }
}

/**
 * Checks that no node crashed unless the test killed it, and that every subscriber received the final message that the
 * test publishes to each channel.
 */
export const checkCompletion = ({ subscribers, periods, end }: HistoryIndex): Finding => {
  const crashes = periods.faults.flatMap(({ begin }): readonly Violation[] =>
    begin.fault === 'crash'
      ? [{ kind: 'node failed', at: begin.at, messages: [], what: `${begin.node} crashed ${begin.how ?? ''}` }]
      : [],
  )
  const incompleteReads = [...subscribers.values()]
    .filter(({ complete }) => !complete)
    .map(({ name }) => `${name} did not receive the last messages, published after the cluster had recovered`)
  const problems = end?.stuck === undefined ? incompleteReads : [end.stuck]
  const unfinished = end?.complete
    ? problems.map((what): Violation => ({ kind: 'stuck', at: end.at, messages: [], what }))
    : []
  return { checked: subscribers.size + 1, violations: [...crashes, ...unfinished] }
}
