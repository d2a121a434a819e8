// The checks at the end of a run, when all faults have ended: the cluster converges, and all nodes retain the same
// messages.
import type { NodeId } from '../../../src/core/log/node-id.js'
import type { Run } from '../run.js'
import type { Incarnation } from '../world/incarnation.js'
import { type Attempt, parsePosition, precedes } from './model.js'
import { Violation } from './violation.js'

/** Decides whether a retention limit may have evicted a message. */
class EvictionLimits {
  readonly #run: Run
  /** For each message: how many later messages its channel has, and the bytes of all messages from this one on. */
  readonly #after = new Map<Attempt, { count: number; bytes: number }>()

  constructor(run: Run) {
    this.#run = run
    const counts = new Map<string, number>()
    let bytes = 0
    const newestFirst = run.model.positionedAttempts().sort((a, b) => (precedes(a, b) ? 1 : -1))
    for (const attempt of newestFirst) {
      const { channel } = attempt.payload
      const count = counts.get(channel) ?? 0
      bytes += attempt.size
      this.#after.set(attempt, { count, bytes })
      counts.set(channel, count + 1)
    }
  }

  allowsEviction(attempt: Attempt): boolean {
    const { core } = this.#run.settings
    if (attempt.origin && this.#run.facts.isCrowdedOut(attempt)) return true
    const after = this.#after.get(attempt)
    // The position is unknown, so the message was evicted in the step that committed it.
    if (!after) return attempt.origin === undefined && this.#run.facts.mayEvict()
    const { retentionCount = 1000, retentionMs = 300_000, retentionBytes = Number.POSITIVE_INFINITY } = core
    const ageMs = this.#run.world.nowMs - attempt.sentMs
    // While staged records count against the limit, they and the retained messages are each sure of only half of it.
    const maxBytes = core.stagingAllowanceBytes === 0 ? retentionBytes / 2 : retentionBytes
    return after.count >= retentionCount || after.bytes > maxBytes || ageMs > retentionMs * 0.999
  }
}

/** Returns why the cluster has not converged yet, or undefined if it has. */
export const findDivergence = (run: Run): string | undefined => {
  const { world, views } = run
  const { incarnations, members } = world
  const missing = world.hosts.find((host) => !host.incarnation && !host.abandoned)
  if (run.pendingPublishes > 0) return 'publishers wait for a response'
  if (missing) return `${missing.name} is not up`
  for (const incarnation of incarnations) {
    const { ready, state, view, gauges } = incarnation.engine.status(incarnation.now(world.nowMs))
    if (!ready || state !== 'ready') return `${incarnation.host.name} is ${state}`
    if (!incarnation.host.isObserver && views.of(incarnation).members.length !== members.length)
      return `${incarnation.host.name} is in a view of ${view.members}`
    if (gauges['unacknowledged_bytes'] || gauges['publishing'])
      return `${incarnation.host.name} has publishes in flight`
  }
  const [first] = incarnations
  const apart = members.find((incarnation) => first && views.of(incarnation).text !== views.of(first).text)
  if (apart && first) return `${first.host.name} and ${apart.host.name} are in different views`
  const tips = members.map((incarnation) => JSON.stringify([...parsePosition(run.tip(incarnation)).vector].sort()))
  const odd = tips.findIndex((tip) => tip !== tips[0])
  if (odd > 0) return `${members[odd]?.host.name} has committed ${tips[odd]}, ${first?.host.name} ${tips[0]}`
  const behind = incarnations.find((incarnation) => incarnation.host.isObserver && !hasAll(run, incarnation))
  return behind && `${behind.host.name} has committed ${run.tip(behind)}, ${first?.host.name} ${tips[0]}`
}

/** True if an observer has all records of the members. It may have more, from members that have all crashed. */
const hasAll = (run: Run, observer: Incarnation): boolean => {
  const { vector } = parsePosition(run.tip(observer))
  const [member] = run.world.members
  return !member || [...parsePosition(run.tip(member)).vector].every(([id, seq]) => (vector.get(id) ?? 0) >= seq)
}

/** The messages that one node retains. */
interface RetainedAtNode {
  readonly name: string
  /** In the order of delivery. */
  readonly retained: ReadonlySet<Attempt>
}

const readAllNodes = (run: Run): RetainedAtNode[] =>
  run.world.incarnations.map((incarnation) => ({
    name: incarnation.host.name,
    retained: new Set(run.readRetained(incarnation).map(({ attempt }) => attempt)),
  }))

/**
 * Checks that all nodes retain the same messages, each once and in the total order. A message may be missing if a limit
 * of bytes or age allows that, because one node reaches such a limit sooner than another.
 */
const checkSameMessages = (run: Run): void => {
  const eviction = new EvictionLimits(run)
  const nodes = readAllNodes(run)
  for (const { name, retained } of nodes) checkOrder(name, [...retained])
  for (const one of nodes)
    for (const other of nodes)
      for (const attempt of one.retained)
        if (
          !other.retained.has(attempt) &&
          !eviction.allowsEviction(attempt) &&
          !mayBeDuplicate(run, attempt, (each) => other.retained.has(each) || eviction.allowsEviction(each))
        )
          throw new Violation('diverged', `${one.name} retains ${attempt}, ${other.name} does not`)
}

/** Checks that a message has the same id at all nodes. */
const checkSameIds = (run: Run): void => {
  const ids = new Map<Attempt, string>()
  for (const { attempt, id } of run.world.incarnations.flatMap((incarnation) => run.readRetained(incarnation))) {
    const other = ids.get(attempt) ?? id
    if (id !== other) throw new Violation('id mismatch', `${attempt} has the ids ${id} and ${other}`)
    ids.set(attempt, id)
  }
}

const checkOrder = (name: string, retained: readonly Attempt[]): void => {
  for (let i = 1; i < retained.length; i++) {
    const [a, b] = [retained[i - 1], retained[i]]
    if (a && b && !precedes(a, b)) throw new Violation('corrupt ring', `${name} retains ${a} before ${b}`)
  }
}

/**
 * True if this attempt may be missing as a duplicate. Two histories may each accept the same key, and only one of them
 * stays.
 */
const mayBeDuplicate = ({ views }: Run, attempt: Attempt, wasRetained: (other: Attempt) => boolean): boolean =>
  views.mayHaveLostSince(attempt.sentMs) &&
  attempt.rivals.some((other) => other.origin !== undefined && wasRetained(other))

/** Returns the messages that no node has evicted yet. */
export const retainedByAll = (run: Run): readonly Attempt[] => {
  const [first, ...others] = readAllNodes(run)
  return [...(first?.retained ?? [])].filter((attempt) => others.every(({ retained }) => retained.has(attempt)))
}

/**
 * Checks that every node retains each acknowledged or delivered message, provided that one of its replicas has
 * survived. Any attempt with the same dedup key counts.
 */
const checkNothingLost = (run: Run): void => {
  const eviction = new EvictionLimits(run)
  const alive = new Set<NodeId>(run.world.incarnations.map(({ id }) => id))
  const nodes = readAllNodes(run)
  for (const { attempts } of run.model.payloads)
    for (const attempt of attempts) {
      const any = [attempt, ...attempt.rivals]
      if (nodes.every(({ retained }) => any.some((each) => retained.has(each)))) continue
      const holders = attempt.replicaSets.find((members) => members.some((id) => alive.has(id)))
      if (mayBeDuplicate(run, attempt, (each) => eviction.allowsEviction(each))) continue
      if (holders && !eviction.allowsEviction(attempt) && !run.views.mayBeDiscarded(attempt.replicaSets))
        throw new Violation('lost', `${attempt} is lost, although ${holders} had it`)
    }
}

/** Checks that a batch is stored completely or not at all. */
const checkWholeBatches = (run: Run): void => {
  const eviction = new EvictionLimits(run)
  const nodes = readAllNodes(run)
  const isRetained = (attempt: Attempt): boolean => nodes.some(({ retained }) => retained.has(attempt))
  const isMissing = (attempt: Attempt): boolean =>
    !attempt.seen && !isRetained(attempt) && attempt.rivals.length === 0 && !eviction.allowsEviction(attempt)
  for (const batch of run.model.batches) {
    const missing = batch.find(isMissing)
    if (missing && batch.some(isRetained))
      throw new Violation('partial batch', `${missing} is missing from a batch of ${batch.length}`)
  }
}

/** Runs all checks of a cluster that has converged. Returns the messages that all nodes retain. */
export const checkFinalState = (run: Run): readonly Attempt[] => {
  for (const incarnation of run.world.incarnations) run.world.audit(incarnation)
  checkSameMessages(run)
  checkSameIds(run)
  checkNothingLost(run)
  checkWholeBatches(run)
  return retainedByAll(run)
}
