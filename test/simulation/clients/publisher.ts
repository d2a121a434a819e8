import type { Outcome } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { asRead } from '../../support/pieces.js'
import type { Issued } from '../checkers/cursor-chain.js'
import { type Attempt, Key, type Payload, precedes, vectorOf } from '../checkers/model.js'
import { Violation } from '../checkers/violation.js'
import type { Run } from '../run.js'
import type { Host, Incarnation } from '../world/incarnation.js'
import { Request, type Result, type Settled } from './request.js'

const maxTries = 8

export interface Job {
  /** The node that must take it, since all is well. */
  readonly host?: Host
  readonly payloads: readonly Payload[]
  readonly keyed: boolean
  readonly ack: 'all' | 'local'
  readonly minReplicas: number
  /**
   * For numbered messages: the producer, and what it has settled. Without `ackedBelow`, they are retried by their keys.
   */
  readonly producer?: { readonly id: string; readonly ackedBelow?: number }
  /** The job whose result this one has not waited for. It is tried once, and again when its turn has come. */
  readonly overlaps?: Job
  tries: number
  /** The last that was acknowledged before this began (C9). */
  readonly after: Attempt | undefined
  /** What the last acknowledgement of it stood for. */
  told: readonly (Attempt | undefined)[]
}

/**
 * One client that publishes one thing after the other. What was refused it tries elsewhere; what has no known originStatus it
 * tries again only if it has a key. It has the outcomes checked as they are told.
 */
export class Publisher {
  /** Ids that it was told: subscribers may start there. */
  readonly ids: Issued[] = []
  readonly #run: Run
  /** When the node sent each outcome. It may die before the outcome arrives. */
  readonly #answeredMs = new WeakMap<Outcome, number>()
  readonly #prng: Prng
  readonly #sticky: boolean
  #home: Host
  /** The greatest that it knows to be acknowledged. */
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
    this.#later()
  }

  /** Publishes to this node, which must take it. */
  ask(host: Host, payloads: readonly Payload[]): Job {
    const plain = { keyed: false, ack: 'all', minReplicas: 1, tries: maxTries, after: undefined, told: [] } as const
    const job = { ...plain, host, payloads }
    this.#attempt(job)
    return job
  }

  #later(): void {
    const { load } = this.#run.scenario
    const { schedule } = this.#run.world
    schedule.after(this.#prng.exponential(load.publishEveryMs * load.publishers), () => {
      if (!this.#run.publishing) return
      if (load.hasProducers) this.#produce()
      else this.#attempt(this.#job())
    })
  }

  /** Publishes as the libraries do. Sometimes the program retries a message long after the library has given it up. */
  #produce(): void {
    const old = this.#prng.chance(0.3) ? this.#unknown.shift() : undefined
    const job = old ?? this.#ahead.shift() ?? this.#numberedJob()
    this.#attempt(job)
    if (old || !this.#prng.chance(0.3)) return
    const next = this.#numberedJob()
    this.#ahead.push(next)
    this.#attempt({ ...next, producer: job.producer ?? { id: '' }, overlaps: job })
  }

  #numberedJob(): Job {
    const { truth, channels, scenario } = this.#run
    const prng = this.#prng
    const producer = this.#producer
    producer.id ||= `producer ${this.index}.${this.#retired}`
    const { id, next: ackedBelow } = producer
    const payloads = Array.from({ length: prng.pick([1, 1, 2, 6]) }, () => {
      const channel = prng.pick(channels)
      return truth.payload(channel, new Key(id, channel, producer.next++))
    })
    const ack = scenario.load.localAck && prng.chance(0.2) ? 'local' : 'all'
    return {
      payloads,
      keyed: true,
      ack,
      minReplicas: 1,
      tries: 0,
      after: this.#last,
      told: [],
      producer: { id, ackedBelow },
    }
  }

  /** The library gives a job up, and goes on as another producer. */
  #retire(job: Job): void {
    if (job.producer?.ackedBelow === undefined) return
    for (const each of [job, ...this.#ahead.splice(0)])
      this.#unknown.push({ ...each, tries: 0, after: undefined, producer: { id: job.producer.id } })
    this.#producer = { id: '', next: 0 }
    this.#retired++
  }

  #job(): Job {
    const { load } = this.#run.scenario
    const prng = this.#prng
    const keyed = prng.chance(0.6)
    const count = load.batches && prng.chance(0.3) ? prng.integer(2, 6) : 1
    const payloads = Array.from({ length: count }, () => this.#payload(keyed && prng.chance(0.9)))
    const local = load.localAck && prng.chance(0.5)
    const minReplicas = load.twoReplicas && !local && prng.chance(0.5) ? 2 : 1
    const whole = payloads.every(({ key }) => key !== undefined)
    return { payloads, keyed: whole, ack: local ? 'local' : 'all', minReplicas, tries: 0, after: this.#last, told: [] }
  }

  /** With a key of its own or, if there are few, one that was used before: as a program that repeats itself. */
  #payload(isKeyed: boolean): Payload {
    const { truth, channels, keys } = this.#run
    if (isKeyed && keys.length > 0) {
      const key = this.#prng.pick(keys)
      return truth.payload(key.channel, key)
    }
    const channel = this.#prng.pick(channels)
    const key = isKeyed ? new Key(`key ${truth.payloads.length}`, channel) : undefined
    if (!key || !this.#run.scenario.load.hasConflicts) return truth.payload(channel, key)
    const contested = (this.#prng.chance(0.4) && this.#run.contested) || key
    this.#run.contested = contested
    return truth.payload(contested.channel, contested, this.#prng.integer(1, 2))
  }

  #attempt(job: Job): void {
    if (!this.#run.publishing && !job.host) return
    const { world, truth, scenario } = this.#run
    const { publishTimeoutMs = 10_000 } = scenario.core
    if (job.host) this.#home = job.host
    else if (!this.#sticky || job.tries > 0) this.#home = this.#prng.pick(world.hosts)
    job.tries++
    this.#run.underWay++
    let attempts: Attempt[] = []
    new Request(world, {
      host: this.#home,
      waitLimitMs: this.#prng.chance(0.3) ? this.#prng.logUniform(200, 2000) : publishTimeoutMs + 3000,
      deadlineMs: publishTimeoutMs,
      lost: scenario.load.lostAnswers,
      input: (publisher, incarnation) => {
        const deps = incarnation.engine.ready ? vectorOf(this.#run.tip(incarnation)).vector : undefined
        const dedupKey = job.producer && { user: '', key: job.producer.id, ackedBelow: job.producer.ackedBelow }
        attempts = job.payloads.map((payload) => {
          const padding = job.host ? 0 : this.#prng.below(scenario.load.maxPadding + 1)
          const attempt = truth.attempt(payload, incarnation.id, world.nowMs, padding, dedupKey)
          attempt.deps = deps
          attempt.isForwarded = incarnation.host.isObserver
          return attempt
        })
        if (attempts.length > 1) truth.batches.push(attempts)
        const messages = asRead(attempts.map(({ message }) => message))
        return { type: 'publish', publisher, messages, ack: job.ack, minReplicas: job.minReplicas }
      },
      emitted: (incarnation, settled) => {
        if (settled.type === 'published') this.#judge(job, attempts, incarnation, settled.outcome)
      },
      got: (result) => this.#got(job, result),
    })
  }

  /** What the node says is held against it, whether or not it reaches the client. */
  #judge(job: Job, attempts: readonly Attempt[], incarnation: Incarnation, outcome: Outcome): void {
    if (!outcome.ok) {
      if (job.host)
        throw new Violation(
          'serves',
          `${incarnation.host.name} does not take a publish, with all well: ${outcome.reason}`,
        )
      if (!outcome.unknown) for (const attempt of attempts) markRefused(attempt, outcome.code)
      return
    }
    for (const { index, code } of outcome.errors ?? []) markRefused(attempts[index] as Attempt, code)
    this.#run.acknowledged++
    this.#answeredMs.set(outcome, this.#run.world.nowMs)
    const { isObserver } = incarnation.host
    const { members } = this.#run.views.of(incarnation)
    if (!isObserver && job.ack === 'all' && outcome.replicas !== members.length)
      throw new Violation('C1', `${outcome.replicas} replicas in a view of ${members.length}`)
    if (outcome.replicas < job.minReplicas)
      throw new Violation('C1', `${outcome.replicas} replicas, ${job.minReplicas} wanted`)
    const holders = job.ack === 'all' ? members : [incarnation.id]
    job.told = attempts.map((attempt, i) => this.#told(job, attempt, incarnation, outcome, i))
    for (const each of job.told) {
      if (each?.refused) throw new Violation('C6', `${each} is acknowledged, and subscribers have passed it`)
      if (!isObserver) each?.state(holders)
      if (job.ack === 'all' && each) this.#run.truth.show(each, incarnation.id, this.#run.world.nowMs)
    }
    if (job.ack === 'all') this.#inTurn(job)
    if (job.ack === 'all' && job.overlaps) this.#afterPrevious(job, job.overlaps)
  }

  /** A request that has not waited for the one before it must still come after it, and never without it. */
  #afterPrevious({ told: [first] }: Job, { payloads }: Job): void {
    const tries = payloads.at(-1)?.attempts ?? []
    if (!first || this.#run.facts.mayLose(tries[0]?.sentMs ?? first.sentMs)) return
    if (!tries.some((each) => !each.refused && (each.origin === undefined || precedes(each, first))))
      throw new Violation('C9', `${first} is stored, and ${payloads.at(-1)} is not stored before it`)
  }

  /** The try that the outcome's id stands for, as far as it can be known. */
  #told(
    job: Job,
    attempt: Attempt,
    incarnation: Incarnation,
    outcome: Outcome & { readonly ok: true },
    i: number,
  ): Attempt | undefined {
    const local = job.ack === 'local'
    const { vector, time } = vectorOf(outcome.ids[i] ?? '')
    const { payload } = attempt
    // The id may also name records of other origins that were stamped at the same time, and come before this one.
    const named = (attempts: readonly Attempt[]): Attempt | undefined =>
      attempts
        .filter(({ origin, seq, time: own }) => origin !== undefined && own === time && vector.get(origin) === seq)
        .reduce<Attempt | undefined>((last, other) => (last && precedes(other, last) ? last : other), undefined)
    if (outcome.duplicates[i]) {
      if (payload.key === undefined) throw new Violation('C10', `${attempt} is called a duplicate, and has no key`)
      const holder = named(payload.key.attempts)
      if (holder === attempt) throw new Violation('key', `${attempt} is called a repeat of itself`)
      const isError = outcome.errors?.some(({ index }) => index === i) === true
      if (holder && (holder.payload.digest !== payload.digest) !== isError)
        throw new Violation('key', `${attempt} is wrongly called a ${isError ? 'rival' : 'repeat'} of ${holder}`)
      if (job.producer && !holder && this.#isKnown(attempt))
        throw new Violation('key', `${attempt} is called a repeat of ${outcome.ids[i]}, which is no try of it`)
      if (holder && !job.producer && this.#run.isExpired(holder, attempt))
        throw new Violation('key', `${attempt} is called a repeat of ${holder}, whose key was free again`)
      return holder
    }
    const known = local ? undefined : attempt.rivals.find((other) => this.#run.mustKnow(other, attempt))
    if (known) throw new Violation('key', `${attempt} is taken for new, though ${known} has its key`)
    if (incarnation.host.isObserver)
      return local ? undefined : this.#shownAt(incarnation, attempt, named(payload.attempts))
    const seq = vector.get(incarnation.id)
    if (seq === undefined) throw new Violation('C5', `the id of ${attempt} does not name where it was stamped`)
    if (!local) this.#run.truth.place(attempt, incarnation.id, seq, time)
    else if (attempt.origin === undefined) this.#run.locate(incarnation, attempt)
    if (!local) attempt.acknowledgedMs = Math.min(attempt.acknowledgedMs, this.#run.world.nowMs)
    return attempt
  }

  /** True if the checker knows where all other tries of this message are, and a node must know their exact ids. */
  #isKnown(attempt: Attempt): boolean {
    const others = attempt.rivals.filter(({ refused }) => !refused)
    const isExact = (other: Attempt): boolean => this.#run.isYoung(other) && !this.#run.facts.mayLose(other.sentMs)
    return others.every((other) => other.origin !== undefined && isExact(other))
  }

  /** An observer answers once it shows the message itself: its publisher can read it there. */
  #shownAt(incarnation: Incarnation, attempt: Attempt, told: Attempt | undefined): Attempt | undefined {
    // A single member may evict a message before any frame has shown its position to the checker.
    if (!told && attempt.origin === undefined && this.#run.facts.evicts()) return undefined
    if (!told?.origin) throw new Violation('C5', `the id of ${attempt} names no try of it`)
    // A stopping node still answers publishes, and no polls.
    const vector = incarnation.engine.ready ? vectorOf(this.#run.tip(incarnation)).vector : undefined
    if (vector && (vector.get(told.origin) ?? 0) < told.seq)
      throw new Violation('own', `${told} is acknowledged by ${incarnation.host.name}, which does not show it`)
    told.acknowledgedMs = Math.min(told.acknowledgedMs, this.#run.world.nowMs)
    return told
  }

  /** C9: without a partition, what one publisher was told in turn is in that order. */
  #inTurn({ after, told, payloads }: Job): void {
    if (!after || this.#run.views.splitSince(after.sentMs)) return
    // A repeated key stands for an older message, perhaps of another publisher.
    for (const attempt of told)
      if (attempt && payloads.includes(attempt.payload) && precedes(attempt, after))
        throw new Violation('C9', `${attempt} comes before ${after}, which was acknowledged before it was sent`)
  }

  #got(job: Job, result: Result): void {
    this.#run.underWay--
    const settled = typeof result === 'string' ? undefined : result
    const isStored = settled?.type === 'published' && settled.outcome.ok
    if (isStored) this.#acknowledged(job, settled)
    if (job.overlaps) return
    if (job.producer && settled?.type === 'published' && !settled.outcome.ok && settled.outcome.code === 'key_conflict')
      throw new Violation('key', `the retry of ${job.payloads[0]} is refused as another message`)
    const isPatient = job.tries < maxTries && !(job.producer && this.#prng.chance(0.3))
    if (this.#again(job, result) && isPatient) {
      this.#run.world.schedule.after(this.#prng.logUniform(5, 600), () => this.#attempt(job))
      return
    }
    if (!isStored) this.#retire(job)
    this.#later()
  }

  #acknowledged({ ack, told }: Job, settled: Settled & { readonly type: 'published' }): void {
    const atMs = this.#answeredMs.get(settled.outcome) ?? this.#run.world.nowMs
    if (settled.outcome.ok && this.ids.length < 100)
      this.ids.push(...settled.outcome.ids.map((text) => ({ text, atMs })))
    if (ack === 'local') return
    for (const attempt of told) if (attempt && (!this.#last || precedes(this.#last, attempt))) this.#last = attempt
  }

  #again(job: Job, result: Result): boolean {
    if (!this.#run.publishing) return false
    if (result === 'unreachable') return true
    if (result === 'unknown') return job.keyed
    if (result.type !== 'published' || result.outcome.ok || result.outcome.code === 'key_conflict') return false
    return result.outcome.unknown ? job.keyed : true
  }
}

/** C6: a message that a node has refused must never be delivered, before or afterwards. */
const markRefused = (attempt: Attempt, code: string): void => {
  attempt.refused = true
  if (attempt.seen) throw new Violation('C6', `${attempt} was shown, and then refused: ${code}`)
}
