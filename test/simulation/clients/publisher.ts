// A publisher of the main tenant. It records each attempt in the model, and checks each outcome against the model.

import type { Outcome } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { asRead } from '../../support/byte-slices.js'
import { logUniform } from '../../support/log-uniform.js'
import type { IssuedCursor } from '../checkers/cursor-chain.js'
import { type Attempt, Key, type Payload, parsePosition, precedes } from '../checkers/model.js'
import { Violation } from '../checkers/violation.js'
import type { Run } from '../run.js'
import type { Host, Incarnation } from '../world/incarnation.js'
import { Request, type Result, type Settled } from './request.js'

const maxAttempts = 8

/** One request to publish, across all its retries. */
export interface Job {
  /** Set for a publish after the faults have ended. This node must accept it. */
  readonly host?: Host
  readonly payloads: readonly Payload[]
  readonly keyed: boolean
  readonly minReplicas: number
  /**
   * For messages with sequence numbers: the producer, and the number below which it has all outcomes. Without
   * `ackedBelow`, the messages are retried by their keys.
   */
  readonly producer?: { readonly id: string; readonly ackedBelow?: number }
  /**
   * The previous job, if this one is pipelined behind it. A pipelined job is sent once early, and again in its turn.
   */
  readonly overlaps?: Job
  attemptCount: number
  /** This publisher's latest message that was acknowledged before the job began. The job must be ordered after it. */
  readonly after: Attempt | undefined
  /** The attempts that the ids in the job's latest acknowledgement stand for. */
  storedAs: readonly (Attempt | undefined)[]
}

/**
 * Publishes one job after the other. It retries a refused job at a random node. It retries a job with an unknown
 * outcome only if all its messages have dedup keys.
 */
export class Publisher {
  /** The ids from its acknowledgements. Subscribers may start from them. */
  readonly ids: IssuedCursor[] = []
  readonly #run: Run
  /** When the node sent each outcome. The node may crash before the outcome arrives. */
  readonly #respondedMs = new WeakMap<Outcome, number>()
  readonly #prng: Prng
  readonly #sticky: boolean
  #home: Host
  /** Its latest acknowledged message in the total order. */
  #last: Attempt | undefined
  #producer = { id: '', next: 0 }
  #retired = 0
  /** Jobs that were sent ahead of their turn. */
  readonly #ahead: Job[] = []
  /** Jobs of former producers whose outcome is unknown. */
  readonly #unknown: Job[] = []

  constructor(
    run: Run,
    readonly index: number,
  ) {
    this.#run = run
    this.#prng = run.prng.fork(`publisher:${index}`)
    this.#sticky = this.#prng.chance(0.5)
    this.#home = this.#prng.pick(run.world.hosts)
    this.#scheduleNext()
  }

  /** Publishes at this node, which must accept the messages. */
  publishAt(host: Host, payloads: readonly Payload[]): Job {
    const plain = {
      keyed: false,
      minReplicas: 1,
      attemptCount: maxAttempts,
      after: undefined,
      storedAs: [],
    } as const
    const job = { ...plain, host, payloads }
    this.#attempt(job)
    return job
  }

  #scheduleNext(): void {
    const { load } = this.#run.settings
    const { schedule } = this.#run.world
    schedule.after(this.#prng.exponential(load.publishEveryMs * load.publishers), () => {
      if (!this.#run.publishing) return
      if (load.hasProducers) this.#produce()
      else this.#attempt(this.#createJob())
    })
  }

  /**
   * Publishes with sequence numbers, as the client libraries do. Sometimes the application retries a message long after
   * the library has given up on it.
   */
  #produce(): void {
    const old = this.#prng.chance(0.3) ? this.#unknown.shift() : undefined
    const job = old ?? this.#ahead.shift() ?? this.#createNumberedJob()
    this.#attempt(job)
    if (old || !this.#prng.chance(0.3)) return
    const next = this.#createNumberedJob()
    this.#ahead.push(next)
    this.#attempt({ ...next, producer: job.producer ?? { id: '' }, overlaps: job })
  }

  #createNumberedJob(): Job {
    const { model, channels } = this.#run
    const prng = this.#prng
    const producer = this.#producer
    producer.id ||= `producer ${this.index}.${this.#retired}`
    const { id, next: ackedBelow } = producer
    const payloads = Array.from({ length: prng.pick([1, 1, 2, 6]) }, () => {
      const channel = prng.pick(channels)
      return model.createPayload(channel, new Key(id, channel, producer.next++))
    })
    return {
      payloads,
      keyed: true,
      minReplicas: 1,
      attemptCount: 0,
      after: this.#last,
      storedAs: [],
      producer: { id, ackedBelow },
    }
  }

  /** The library gives up on a job, and continues with a new producer id. */
  #retire(job: Job): void {
    if (job.producer?.ackedBelow === undefined) return
    for (const each of [job, ...this.#ahead.splice(0)])
      this.#unknown.push({ ...each, attemptCount: 0, after: undefined, producer: { id: job.producer.id } })
    this.#producer = { id: '', next: 0 }
    this.#retired++
  }

  #createJob(): Job {
    const { load } = this.#run.settings
    const prng = this.#prng
    const keyed = prng.chance(0.6)
    const count = load.batches && prng.chance(0.3) ? prng.integer(2, 6) : 1
    const payloads = Array.from({ length: count }, () => this.#createPayload(keyed && prng.chance(0.9)))
    const minReplicas = load.twoReplicas && prng.chance(0.5) ? 2 : 1
    const whole = payloads.every(({ key }) => key !== undefined)
    return {
      payloads,
      keyed: whole,
      minReplicas,
      attemptCount: 0,
      after: this.#last,
      storedAs: [],
    }
  }

  /** Creates a payload. Its dedup key is new, or a reused one if the load has shared keys or conflicts. */
  #createPayload(isKeyed: boolean): Payload {
    const { model, channels, keys } = this.#run
    if (isKeyed && keys.length > 0) {
      const key = this.#prng.pick(keys)
      return model.createPayload(key.channel, key)
    }
    const channel = this.#prng.pick(channels)
    const key = isKeyed ? new Key(`key ${model.payloads.length}`, channel) : undefined
    if (!key || !this.#run.settings.load.hasConflicts) return model.createPayload(channel, key)
    const contested = (this.#prng.chance(0.4) && this.#run.contested) || key
    this.#run.contested = contested
    return model.createPayload(contested.channel, contested, this.#prng.integer(1, 2))
  }

  #attempt(job: Job): void {
    if (!this.#run.publishing && !job.host) return
    const { world, model, settings } = this.#run
    const { publishTimeoutMs = 10_000 } = settings.core
    if (job.host) this.#home = job.host
    else if (!this.#sticky || job.attemptCount > 0) this.#home = this.#prng.pick(world.hosts)
    job.attemptCount++
    this.#run.pendingPublishes++
    let attempts: Attempt[] = []
    new Request(world, {
      host: this.#home,
      waitLimitMs: this.#prng.chance(0.3) ? logUniform(this.#prng, 200, 2000) : publishTimeoutMs + 3000,
      deadlineMs: publishTimeoutMs,
      lossRate: settings.load.responseLossRate,
      input: (publisher, incarnation) => {
        const deps = incarnation.engine.ready ? parsePosition(this.#run.tip(incarnation)).vector : undefined
        const dedupKey = job.producer && { user: '', key: job.producer.id, ackedBelow: job.producer.ackedBelow }
        attempts = job.payloads.map((payload) => {
          const padding = job.host ? 0 : this.#prng.below(settings.load.maxPadding + 1)
          const attempt = model.createAttempt(payload, incarnation.id, world.nowMs, padding, dedupKey)
          attempt.deps = deps
          attempt.isForwarded = incarnation.host.isObserver
          return attempt
        })
        if (attempts.length > 1) model.batches.push(attempts)
        const messages = asRead(attempts.map(({ message }) => message))
        const user = settings.load.hasUsers && { principal: `user ${this.index % 2}` }
        return { type: 'publish', publisher, messages, minReplicas: job.minReplicas, ...user }
      },
      onEmitted: (incarnation, settled) => {
        if (settled.type === 'published') this.#checkOutcome(job, attempts, incarnation, settled.outcome)
      },
      onResult: (result) => this.#onResult(job, result),
    })
  }

  /** Checks an outcome when the node emits it, whether or not it reaches the client. */
  #checkOutcome(job: Job, attempts: readonly Attempt[], incarnation: Incarnation, outcome: Outcome): void {
    if (!outcome.ok) {
      if (job.host)
        throw new Violation(
          'refused publish',
          `${incarnation.host.name} refuses a publish although all faults have ended: ${outcome.reason}`,
        )
      if (!outcome.unknown) for (const attempt of attempts) markRefused(attempt, outcome.code)
      return
    }
    for (const { index, code } of outcome.errors ?? []) markRefused(attempts[index] as Attempt, code)
    this.#run.acknowledged++
    this.#respondedMs.set(outcome, this.#run.world.nowMs)
    const { isObserver } = incarnation.host
    const { members } = this.#run.views.of(incarnation)
    if (!isObserver && outcome.replicas !== members.length)
      throw new Violation('wrong replicas', `${outcome.replicas} replicas in a view of ${members.length}`)
    if (outcome.replicas < job.minReplicas)
      throw new Violation('wrong replicas', `${outcome.replicas} replicas, although ${job.minReplicas} were required`)
    job.storedAs = attempts.map((attempt, i) => this.#identifyStored(job, attempt, incarnation, outcome, i))
    for (const each of job.storedAs) {
      if (each?.refused) throw new Violation('phantom', `${each} is acknowledged, although subscribers have skipped it`)
      if (!isObserver) each?.recordReplicas(members)
      if (each) this.#run.model.recordDelivery(each, incarnation.id, this.#run.world.nowMs)
    }
    this.#checkOrder(job)
    if (job.overlaps) this.#checkPipelinedOrder(job, job.overlaps)
  }

  /** Checks that a pipelined job is stored after the previous one, and never without it. */
  #checkPipelinedOrder({ storedAs: [first] }: Job, { payloads }: Job): void {
    const previous = payloads.at(-1)?.attempts ?? []
    if (!first || this.#run.facts.mayHaveLostSince(previous[0]?.sentMs ?? first.sentMs)) return
    if (!previous.some((each) => !each.refused && (each.origin === undefined || precedes(each, first))))
      throw new Violation('publisher order', `${first} is stored, and ${payloads.at(-1)} is not stored before it`)
  }

  /** Checks the outcome of message `i`. Returns the attempt that its id stands for, if the model can know that. */
  #identifyStored(
    job: Job,
    attempt: Attempt,
    incarnation: Incarnation,
    outcome: Outcome & { readonly ok: true },
    i: number,
  ): Attempt | undefined {
    const { vector, time } = parsePosition(outcome.ids[i] ?? '')
    const { payload } = attempt
    // The id may also name records of other origins that have the same Lamport time, and come before this one.
    const named = (attempts: readonly Attempt[]): Attempt | undefined =>
      attempts
        .filter(({ origin, seq, time: own }) => origin !== undefined && own === time && vector.get(origin) === seq)
        .reduce<Attempt | undefined>((last, other) => (last && precedes(other, last) ? last : other), undefined)
    if (outcome.duplicates[i]) {
      if (payload.key === undefined)
        throw new Violation('wrong deduplication', `${attempt} is reported as a duplicate, but has no key`)
      const holder = named(payload.key.attempts)
      if (holder === attempt)
        throw new Violation('wrong deduplication', `${attempt} is reported as a duplicate of itself`)
      const isError = outcome.errors?.some(({ index }) => index === i) === true
      if (holder && (holder.payload.digest !== payload.digest) !== isError)
        throw new Violation(
          'wrong deduplication',
          `${attempt} is wrongly reported as ${isError ? 'a conflict with' : 'a duplicate of'} ${holder}`,
        )
      if (job.producer && !holder && this.#isKnown(attempt))
        throw new Violation(
          'wrong deduplication',
          `${attempt} is reported as a duplicate of ${outcome.ids[i]}, which is none of its attempts`,
        )
      if (holder && !job.producer && this.#run.isExpired(holder, attempt))
        throw new Violation(
          'wrong deduplication',
          `${attempt} is reported as a duplicate of ${holder}, whose key had expired`,
        )
      return holder
    }
    const known = attempt.rivals.find((other) => this.#run.mustKnow(other, attempt))
    if (known)
      throw new Violation('wrong deduplication', `${attempt} is stored as a new message, although ${known} has its key`)
    if (incarnation.host.isObserver) return this.#checkReadableAt(incarnation, attempt, named(payload.attempts))
    const seq = vector.get(incarnation.id)
    if (seq === undefined) throw new Violation('bad cursor', `the id of ${attempt} does not name its origin`)
    this.#run.model.recordPosition(attempt, incarnation.id, seq, time)
    attempt.acknowledgedMs = Math.min(attempt.acknowledgedMs, this.#run.world.nowMs)
    return attempt
  }

  /**
   * True if the model knows the positions of all other attempts of this message, and a node must know their exact ids.
   */
  #isKnown(attempt: Attempt): boolean {
    const others = attempt.rivals.filter(({ refused }) => !refused)
    const isExact = (other: Attempt): boolean =>
      this.#run.isYoung(other) && !this.#run.facts.mayHaveLostSince(other.sentMs)
    return others.every((other) => other.origin !== undefined && isExact(other))
  }

  /**
   * Checks that an observer acknowledges a message only after committing it, so that the publisher can read it there.
   */
  #checkReadableAt(incarnation: Incarnation, attempt: Attempt, stored: Attempt | undefined): Attempt | undefined {
    // A single member may evict a message before any frame has revealed its position to the model.
    if (!stored && attempt.origin === undefined && this.#run.facts.mayEvict()) return undefined
    if (!stored?.origin) throw new Violation('bad cursor', `the id of ${attempt} names none of its attempts`)
    // A stopping node still responds to publishes, but not to polls.
    const vector = incarnation.engine.ready ? parsePosition(this.#run.tip(incarnation)).vector : undefined
    if (vector && (vector.get(stored.origin) ?? 0) < stored.seq)
      throw new Violation(
        'unreadable write',
        `${stored} is acknowledged by ${incarnation.host.name}, which has not committed it`,
      )
    stored.acknowledgedMs = Math.min(stored.acknowledgedMs, this.#run.world.nowMs)
    return stored
  }

  /**
   * Checks that this job is ordered after the publisher's previous acknowledged message, unless the history has changed.
   */
  #checkOrder({ after, storedAs, payloads }: Job): void {
    if (!after || this.#run.views.mayHaveReorderedSince(after.sentMs)) return
    // The id of a duplicate stands for an older message, perhaps of another publisher.
    for (const attempt of storedAs)
      if (attempt && payloads.includes(attempt.payload) && precedes(attempt, after))
        throw new Violation(
          'publisher order',
          `${attempt} comes before ${after}, which was acknowledged before it was sent`,
        )
  }

  #onResult(job: Job, result: Result): void {
    this.#run.pendingPublishes--
    const settled = typeof result === 'string' ? undefined : result
    const isStored = settled?.type === 'published' && settled.outcome.ok
    if (isStored) this.#onAcknowledged(job, settled)
    if (job.overlaps) return
    if (job.producer && settled?.type === 'published' && !settled.outcome.ok && settled.outcome.code === 'key_conflict')
      throw new Violation('wrong deduplication', `the retry of ${job.payloads[0]} is refused as a key conflict`)
    const hasAttemptsLeft = job.attemptCount < maxAttempts && !(job.producer && this.#prng.chance(0.3))
    if (this.#canRetry(job, result) && hasAttemptsLeft) {
      this.#run.world.schedule.after(logUniform(this.#prng, 5, 600), () => this.#attempt(job))
      return
    }
    if (!isStored) this.#retire(job)
    this.#scheduleNext()
  }

  #onAcknowledged({ storedAs }: Job, settled: Settled & { readonly type: 'published' }): void {
    const atMs = this.#respondedMs.get(settled.outcome) ?? this.#run.world.nowMs
    if (settled.outcome.ok && this.ids.length < 100)
      this.ids.push(...settled.outcome.ids.map((text) => ({ text, atMs })))
    for (const attempt of storedAs) if (attempt && (!this.#last || precedes(this.#last, attempt))) this.#last = attempt
  }

  #canRetry(job: Job, result: Result): boolean {
    if (!this.#run.publishing) return false
    if (result === 'unreachable') return true
    if (result === 'unknown') return job.keyed
    if (result.type !== 'published' || result.outcome.ok || result.outcome.code === 'key_conflict') return false
    return result.outcome.unknown ? job.keyed : true
  }
}

/** Records a refusal. A refused message must never be delivered, before or afterwards. */
const markRefused = (attempt: Attempt, code: string): void => {
  attempt.refused = true
  if (attempt.seen) throw new Violation('phantom', `${attempt} was delivered, and then refused: ${code}`)
}
