// Runs all correctness checks of `carillon verify` on the event log of a test run, and summarizes the violations and
// the delivery delays.
import type { Span, ToleratedShares } from './connected-periods.js'
import { checkContent, checkDuplicates, checkIds, checkPhantoms } from './delivery.js'
import { type FaultName, type HistoryRecord, notRecovered } from './history.js'
import { type CheckedMessage, HistoryIndex } from './history-index.js'
import { checkLosses, checkStalePolls } from './loss.js'
import { checkPublisherOrder, checkTotalOrder } from './order.js'
import { checkCompletion, checkOutcomes } from './outcomes.js'
import { checkOccupancy, checkPresence } from './presence.js'
import { collectEvidence, type Finding, meanings, type Violation, type ViolationKind } from './violation.js'

/** Times from the first attempt to publish until delivery, in milliseconds. */
interface Wait {
  /** The kind of fault during which the delays were measured, or `no fault` for the periods without a fault. */
  readonly during: FaultName | 'no fault'
  /**
   * The number of delivery delays that these statistics are based on: one for each fault of this kind or, for `no
   * fault` (the periods without a fault), one for each message.
   */
  readonly count: number
  /**
   * The median delivery delay for one kind of fault, taken over the worst delay during each fault of that kind. For `no
   * fault` (the periods without a fault), it is the median over all messages.
   */
  readonly median: number
  readonly most: number
}

const longest = (values: readonly number[]): number => values.reduce((a, b) => Math.max(a, b), 0)

const median = (values: readonly number[]): number => {
  const sorted = values.toSorted((a, b) => a - b)
  return sorted[Math.floor(sorted.length / 2)] ?? 0
}

/** Returns for each message the longest time that it took to reach a subscriber that was already waiting for it. */
const measureWaits = (index: HistoryIndex): readonly { readonly message: CheckedMessage; readonly ms: number }[] => {
  const waits = new Map<CheckedMessage, number>()
  for (const subscriber of index.subscribers.values()) {
    for (const [name, [delivery]] of subscriber.deliveriesByMessage) {
      const message = index.messages.get(name)
      if (!message || !delivery) continue
      // Skip subscribers that started after the message was published, because they were not waiting for it.
      if (subscriber.subscribedAt > message.sentAt || !Number.isFinite(subscriber.subscribedAt)) continue
      waits.set(message, Math.max(waits.get(message) ?? 0, delivery.at - message.sentAt))
    }
  }
  return [...waits].map(([message, ms]) => ({ message, ms }))
}

/**
 * Summarizes the delivery delays for each kind of fault. The delays are only reported, and never count as violations.
 * They include time that the run's own clients spent waiting for timeouts.
 */
const summarizeWaits = (index: HistoryIndex): readonly Wait[] => {
  const waits = measureWaits(index)
  const endAt = index.end?.at ?? Number.POSITIVE_INFINITY
  const { faults } = index.periods
  const overlaps = ({ from, to }: Span, { message: { sentAt }, ms }: (typeof waits)[number]): boolean =>
    sentAt <= Math.min(to, endAt) && sentAt + ms >= from
  const waitsWithoutFault = waits
    .filter((wait) => !faults.some(({ outage }) => overlaps(outage, wait)))
    .map(({ ms }) => ms)
  const samples = new Map<Wait['during'], readonly number[]>([['no fault', waitsWithoutFault]])
  for (const { begin, outage } of faults) {
    const most = longest(waits.filter((wait) => overlaps(outage, wait)).map(({ ms }) => ms))
    samples.set(begin.fault, [...(samples.get(begin.fault) ?? []), most])
  }
  return [...samples].map(([during, all]) => ({ during, count: all.length, median: median(all), most: longest(all) }))
}

/** A violated guarantee, together with the recorded events (publishes, deliveries and faults) from around that time. */
interface Example {
  readonly what: string
  readonly evidence: readonly string[]
}

interface Row {
  readonly kind: ViolationKind
  /** Number of violations. */
  readonly found: number
  readonly examples: readonly Example[]
}

export interface Verdict {
  readonly ok: boolean
  /** False if the test was interrupted. The test result then covers only the events before the interruption. */
  readonly complete: boolean
  readonly seed: string
  readonly seconds: number
  readonly rows: readonly Row[]
  /** Counts of what the correctness checks have examined, by kind of item, such as messages or deliveries. */
  readonly counts: { readonly [name: string]: number }
  /** How often each kind of permitted anomaly occurred, such as a missing message with a reported gap. */
  readonly excused: { readonly [name: string]: number }
  /**
   * How much of the test was affected by faults, so that the presence checks were relaxed. The values are fractions
   * of the time between the first and the last publish.
   */
  readonly excusedShares: ToleratedShares
  readonly faults: { readonly [name: string]: number }
  readonly waits: readonly Wait[]
  /** What the run was asked for but has not done, and so has not checked. Each entry is a phrase for the user. */
  readonly shortfalls: readonly string[]
}

/** Publishes come at random intervals, so a run falls short only below this share of its planned messages. */
const minLoadShare = 0.9

const maxExamples = 3

const rules: readonly ((index: HistoryIndex) => Finding)[] = [
  checkLosses,
  checkStalePolls,
  checkDuplicates,
  checkTotalOrder,
  checkPublisherOrder,
  checkPhantoms,
  checkContent,
  checkIds,
  checkOutcomes,
  checkPresence,
  checkOccupancy,
  checkCompletion,
]

/** Creates the result row for one kind of violation: its count, and the earliest examples with their evidence. */
const createRow = (index: HistoryIndex, kind: ViolationKind, violations: readonly Violation[]): Row => {
  const ofKind = violations.filter((each) => each.kind === kind).toSorted((a, b) => a.at - b.at)
  const examples = ofKind.slice(0, maxExamples).map((violation) => ({
    what: violation.what,
    evidence: collectEvidence(index, violation),
  }))
  return { kind, found: ofKind.length, examples }
}

const sum = (values: Iterable<number>): number => [...values].reduce((a, b) => a + b, 0)

/** Counts the messages, publish attempts, deliveries and presence events of a run, for the summary of its result. */
const countEvents = ({ messages, subscribers, deliveries, presenceLines }: HistoryIndex): Verdict['counts'] => {
  const all = [...messages.values()]
  return {
    messages: all.length,
    shared: all.filter(({ channels }) => channels.length > 1).length,
    numbered: all.filter(({ attempts }) => attempts[0]?.sent.producer !== undefined).length,
    acknowledged: all.filter(({ acknowledged }) => acknowledged.length > 0).length,
    refused: all.filter(({ isRefused }) => isRefused).length,
    tries: sum(all.map(({ attempts }) => attempts.length)),
    bySocket: sum(all.map(({ attempts }) => attempts.filter(({ sent }) => sent.by === 'ws').length)),
    unknown: sum(all.map(({ attempts }) => attempts.filter(({ result }) => result?.outcome === 'unknown').length)),
    duplicates: sum(all.map(({ acknowledged }) => acknowledged.filter(({ result }) => result.duplicate).length)),
    subscribers: subscribers.size,
    byPattern: [...subscribers.values()].filter(({ hasPattern }) => hasPattern).length,
    deliveries: deliveries.length,
    gaps: sum([...subscribers.values()].map(({ gaps }) => gaps.length)),
    ...countOccurrences([...subscribers.values()].flatMap(({ gaps }) => gaps.map(({ reason }) => `gaps: ${reason}`))),
    hops: sum([...subscribers.values()].map(({ hops }) => hops)),
    memberConnections: presenceLines.filter((line) => line.type === 'member' && line.phase === 'connected').length,
    leaves: presenceLines.filter((line) => line.type === 'member' && line.phase === 'left').length,
    lists: presenceLines.filter((line) => line.type === 'members' && !line.isOccupancy).length,
    occupancies: presenceLines.filter((line) => 'isOccupancy' in line).length,
  }
}

/** Counts the deliveries, subscriptions and failed recoveries that used Centrifugo's protocol. */
const countCentrifugo = (lines: readonly HistoryRecord[]): Verdict['counts'] => {
  const centrifugoLines = lines.filter((line) => 'transport' in line && line.transport === 'centrifugo')
  return {
    centrifugoDeliveries: centrifugoLines.filter(({ type }) => type === 'deliver').length,
    centrifugoReads: centrifugoLines.filter(({ type }) => type === 'read').length,
    notRecovered: centrifugoLines.filter((line) => line.type === 'failed' && line.why === notRecovered).length,
  }
}

/** Returns how often each name occurs in the list. */
const countOccurrences = (names: readonly string[]): { readonly [name: string]: number } => {
  const counts: { [name: string]: number } = {}
  for (const name of names) counts[name] = (counts[name] ?? 0) + 1
  return counts
}

/**
 * Lists where a run has done less than planned. Each publisher waits for its response, so a busy machine or a fault
 * lowers the load. Faults are drawn at random, so a short run may lack a kind.
 */
const listShortfalls = ({ start: { planned }, messages, periods }: HistoryIndex): readonly string[] => {
  if (!planned) return []
  const shortfalls: string[] = []
  if (messages.size < minLoadShare * planned.messages) {
    const [done, wanted] = [messages.size, planned.messages].map((count) => count.toLocaleString('en-US'))
    shortfalls.push(`published only ${done} of ${wanted} planned messages`)
  }
  const undrawn = planned.faults.filter((kind) => !periods.faults.some(({ begin }) => begin.fault === kind))
  if (undrawn.length > 0) shortfalls.push(`injected no ${undrawn.join(' and no ')}`)
  return shortfalls
}

/**
 * Checks the event log of a test run against all of Carillon's guarantees. The same log always gives the same result.
 */
export const checkHistory = (lines: readonly HistoryRecord[]): Verdict => {
  const index = new HistoryIndex(lines)
  const findings = rules.map((rule) => rule(index))
  const violations = findings.flatMap((finding) => finding.violations)

  const excused: { [name: string]: number } = {}
  for (const finding of findings) {
    for (const [name, count] of Object.entries(finding.tolerated ?? {})) {
      if (count > 0) excused[name] = count
    }
  }

  const publishes = lines.filter(({ type }) => type === 'publish')
  return {
    ok: violations.length === 0,
    complete: index.end?.complete === true,
    seed: index.start.seed,
    seconds: (lines.at(-1)?.at ?? 0) / 1000,
    rows: (Object.keys(meanings) as ViolationKind[]).map((kind) => createRow(index, kind, violations)),
    counts: { ...countEvents(index), ...countCentrifugo(lines), checks: sum(findings.map(({ checked }) => checked)) },
    excused,
    excusedShares: index.periods.measureTolerated({ from: publishes[0]?.at ?? 0, to: publishes.at(-1)?.at ?? 0 }),
    faults: countOccurrences(index.periods.faults.map(({ begin }) => begin.fault)),
    waits: summarizeWaits(index),
    shortfalls: listShortfalls(index),
  }
}
