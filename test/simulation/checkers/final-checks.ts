import type { NodeId } from '../../../src/core/log/node-id.js'
import type { Run } from '../run.js'
import type { Incarnation } from '../world/incarnation.js'
import { type Attempt, precedes, vectorOf } from './model.js'
import { Violation } from './violation.js'

/** Decides whether a retention limit may have evicted a message. */
class Eviction {
  readonly #run: Run
  readonly #after = new Map<Attempt, { count: number; bytes: number }>()

  constructor(run: Run) {
    this.#run = run
    const counts = new Map<string, number>()
    let bytes = 0
    const stamped = run.truth.stamped().sort((a, b) => (precedes(a, b) ? 1 : -1))
    for (const attempt of stamped) {
      const { channel } = attempt.payload
      const count = counts.get(channel) ?? 0
      bytes += attempt.size
      this.#after.set(attempt, { count, bytes })
      counts.set(channel, count + 1)
    }
  }

  may(attempt: Attempt): boolean {
    const { core } = this.#run.scenario
    if (attempt.origin && this.#run.facts.isCrowdedOut(attempt)) return true
    const after = this.#after.get(attempt)
    // Its position is unknown, so it was evicted in the step that showed it.
    if (!after) return attempt.origin === undefined && this.#run.facts.evicts()
    const { retentionCount = 1000, retentionMs = 300_000, retentionBytes = Number.POSITIVE_INFINITY } = core
    const ageMs = this.#run.world.nowMs - attempt.sentMs
    return after.count >= retentionCount || after.bytes > retentionBytes || ageMs > retentionMs * 0.999
  }
}

/** Why the cluster is not yet one again; undefined when it is (C7). */
export const unsettled = (run: Run): string | undefined => {
  const { world, views } = run
  const { incarnations, members } = world
  const missing = world.hosts.find((host) => !host.incarnation && !host.abandoned)
  if (run.underWay > 0) return 'publishers wait for an answer'
  if (missing) return `${missing.name} is not up`
  for (const incarnation of incarnations) {
    const { ready, state, view, gauges } = incarnation.engine.status(incarnation.now(world.nowMs))
    if (!ready || state !== 'ready') return `${incarnation.host.name} is ${state}`
    if (!incarnation.host.isObserver && views.of(incarnation).members.length !== members.length)
      return `${incarnation.host.name} is in a view of ${view.members}`
    if (gauges['unacknowledged_bytes'] || gauges['publishing'])
      return `${incarnation.host.name} has publishes under way`
  }
  const [first] = incarnations
  const apart = members.find((incarnation) => first && views.of(incarnation).text !== views.of(first).text)
  if (apart && first) return `${first.host.name} and ${apart.host.name} are in different views`
  const tips = members.map((incarnation) => JSON.stringify([...vectorOf(run.tip(incarnation)).vector].sort()))
  const odd = tips.findIndex((tip) => tip !== tips[0])
  if (odd > 0) return `${members[odd]?.host.name} has shown ${tips[odd]}, ${first?.host.name} ${tips[0]}`
  const behind = incarnations.find((incarnation) => incarnation.host.isObserver && !hasAll(run, incarnation))
  return behind && `${behind.host.name} has shown ${run.tip(behind)}, ${first?.host.name} ${tips[0]}`
}

/** An observer has what members have, and perhaps records of members that are all dead. */
const hasAll = (run: Run, observer: Incarnation): boolean => {
  const { vector } = vectorOf(run.tip(observer))
  const [member] = run.world.members
  return !member || [...vectorOf(run.tip(member)).vector].every(([id, seq]) => (vector.get(id) ?? 0) >= seq)
}

interface Kept {
  readonly name: string
  /** In the order it is given. */
  readonly kept: ReadonlySet<Attempt>
}

const ringsOf = (run: Run): Kept[] =>
  run.world.incarnations.map((incarnation) => ({
    name: incarnation.host.name,
    kept: new Set(run.kept(incarnation).map(({ attempt }) => attempt)),
  }))

/**
 * All nodes keep the same, each once, in canonical order; but that limits of bytes and age are reached at one node
 * sooner than at another.
 */
const sameRings = (run: Run): void => {
  const eviction = new Eviction(run)
  const rings = ringsOf(run)
  for (const { name, kept } of rings) inOrder(name, [...kept])
  for (const one of rings)
    for (const other of rings)
      for (const attempt of one.kept)
        if (
          !other.kept.has(attempt) &&
          !eviction.may(attempt) &&
          !isRepeat(run, attempt, (each) => other.kept.has(each) || eviction.may(each))
        )
          throw new Violation('C7', `${one.name} keeps ${attempt}, ${other.name} does not`)
}

/** A message has one id. After a partition, the id that a subscriber gets also covers what it has read before. */
const sameIds = (run: Run): void => {
  if (run.views.splitSince(0)) return
  const ids = new Map<Attempt, string>()
  for (const { attempt, id } of run.world.incarnations.flatMap((incarnation) => run.kept(incarnation))) {
    const other = ids.get(attempt) ?? id
    if (id !== other) throw new Violation('ids', `${attempt} has the ids ${id} and ${other}`)
    ids.set(attempt, id)
  }
}

const inOrder = (name: string, kept: readonly Attempt[]): void => {
  for (let i = 1; i < kept.length; i++) {
    const [a, b] = [kept[i - 1], kept[i]]
    if (a && b && !precedes(a, b)) throw new Violation('I9', `${name} keeps ${a} before ${b}`)
  }
}

/**
 * On two sides of a partition the same key may have been free and taken: then each keeps what it has shown, or has kept
 * it until it was evicted.
 */
const isRepeat = ({ views }: Run, attempt: Attempt, wasKept: (other: Attempt) => boolean): boolean =>
  views.splitSince(attempt.sentMs) && attempt.rivals.some((other) => other.origin !== undefined && wasKept(other))

/** What no node has evicted by now. */
export const stillKept = (run: Run): readonly Attempt[] => {
  const [first, ...others] = ringsOf(run)
  return [...(first?.kept ?? [])].filter((attempt) => others.every(({ kept }) => kept.has(attempt)))
}

/**
 * C1, C6: what was acknowledged or shown is kept by every node, as long as one of those that held it then has lived on;
 * of a keyed one any try will do.
 */
const nothingLost = (run: Run): void => {
  const eviction = new Eviction(run)
  const alive = new Set<NodeId>(run.world.incarnations.map(({ id }) => id))
  const rings = ringsOf(run)
  for (const { attempts } of run.truth.payloads)
    for (const attempt of attempts) {
      const any = [attempt, ...attempt.rivals]
      if (rings.every(({ kept }) => any.some((each) => kept.has(each)))) continue
      const holders = attempt.states.find((members) => members.some((id) => alive.has(id)))
      if (isRepeat(run, attempt, (each) => eviction.may(each))) continue
      if (holders && !eviction.may(attempt)) throw new Violation('C1', `${attempt} is gone; ${holders} had it`)
    }
}

/** Nodes keep a batch whole or not at all. */
const wholeBatches = (run: Run): void => {
  const eviction = new Eviction(run)
  const rings = ringsOf(run)
  const isKept = (attempt: Attempt): boolean => rings.some(({ kept }) => kept.has(attempt))
  const isGone = (attempt: Attempt): boolean =>
    !attempt.seen && !isKept(attempt) && attempt.rivals.length === 0 && !eviction.may(attempt)
  for (const batch of run.truth.batches) {
    const gone = batch.find(isGone)
    if (gone && batch.some(isKept)) throw new Violation('batch', `of a batch of ${batch.length} ${gone} is gone`)
  }
}

/** What all nodes keep, after everything has healed and settled; they must agree on it. */
export const keptByAll = (run: Run): readonly Attempt[] => {
  for (const incarnation of run.world.incarnations) run.world.audit(incarnation)
  sameRings(run)
  sameIds(run)
  nothingLost(run)
  wholeBatches(run)
  return stillKept(run)
}
