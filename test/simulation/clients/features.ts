import { joinNames, patternName } from '../../../src/core/channels/names.js'
import type { DeliveredMessage, Delivery, From, Subscribe } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { Violation } from '../checkers/violation.js'
import type { Incarnation } from '../world/incarnation.js'
import type { World } from '../world/world.js'
import { Request } from './request.js'
import { Subscription } from './subscription.js'

const tenant = 'features'
const names = ['a.0', 'a.1', 'a.2', 'a.3', 'a.40', 'a.41', 'b.0', 'b.1', 'ab', 'state.0']
const patterns = ['*', 'a.*', 'a.4*', '*.0', 'b.*', 'a*1', '*.*']

/** The matcher of the checker, which shares no code with that of the core. */
const matches = (pattern: string, name: string): boolean =>
  new RegExp(`^${pattern.replaceAll('.', '\\.').replaceAll('*', '.*')}$`).test(name)

interface Sent {
  readonly channels: readonly string[]
  readonly ttlMs: number | undefined
  readonly sentMs: number
  acknowledgedMs: number
}

/** All pages up to the present. */
interface Reading {
  readonly messages: readonly DeliveredMessage[]
  readonly gaps: number
  readonly cursor: string
}

const summary = (messages: readonly DeliveredMessage[]): string =>
  messages.map(({ tail, channel, channels }) => `${tail}@${channels ?? channel}`).join(' ')

/** What the checks need of the run. */
interface Facts {
  readonly world: World
  readonly publishing: boolean
  readonly facts: { mayLose(ms: number): boolean }
}

/**
 * Publishes messages on several channels and with a time to live, and follows them by pattern. Now and then it compares
 * what a node gives for a pattern with what it gives for the same channels by name.
 */
export class Features {
  readonly #sent = new Map<string, Sent>()
  readonly #cursors: string[] = []
  readonly #streams: PatternStream[]

  constructor(
    readonly run: Facts,
    readonly prng: Prng,
  ) {
    this.#streams = [0, 1].map(() => new PatternStream(this))
    this.#publish()
    this.#compare()
  }

  died(incarnation: Incarnation): void {
    for (const stream of this.#streams) stream.subscription?.died(incarnation)
  }

  #publish(): void {
    const { prng, run } = this
    if (!run.publishing) return
    run.world.schedule.after(prng.logUniform(10, 300), () => this.#publish())
    const channels = prng.sample(names, 1, prng.chance(0.3) ? 4 : 1).toSorted()
    const ttlMs = prng.chance(0.15) ? prng.integer(50, 2000) : undefined
    const tail = `"n":${this.#sent.size}}`
    const sent: Sent = { channels, ttlMs, sentMs: run.world.nowMs, acknowledgedMs: Number.POSITIVE_INFINITY }
    this.#sent.set(tail, sent)
    const messages = [{ tenant, channel: joinNames(channels), head: '', tail, ...(ttlMs && { ttlMs }) }]
    new Request(run.world, {
      host: prng.pick(run.world.hosts),
      waitLimitMs: 12_000,
      deadlineMs: 12_000,
      lost: 0,
      input: (publisher) => ({ type: 'publish', publisher, messages, ack: 'all', minReplicas: 1 }),
      emitted: (_, settled) => {
        if (settled.type === 'published' && settled.outcome.ok) sent.acknowledgedMs = run.world.nowMs
      },
      got: () => {},
    })
  }

  #read(incarnation: Incarnation, channels: readonly string[], start: From, limit: number): Reading {
    const messages: DeliveredMessage[] = []
    let gaps = 0
    for (let from = start; ; ) {
      const poll: Subscribe = { type: 'subscribe', subscriber: {}, tenant, channels, from, limit, waitMs: 0 }
      const [effect] = incarnation.engine.step(poll, incarnation.now(this.run.world.nowMs))
      if (effect?.type === 'deferred') continue
      if (effect?.type !== 'page')
        throw new Violation('pattern', `${incarnation.host.name} gives ${JSON.stringify(effect)}`)
      const { delivery } = effect
      messages.push(...delivery.messages)
      if (delivery.gap) gaps++
      if (!delivery.more) return { messages, gaps, cursor: delivery.cursor }
      from = { cursor: delivery.cursor }
    }
  }

  #compare(): void {
    const { prng } = this
    const { world } = this.run
    world.schedule.after(prng.logUniform(30, 600), () => this.#compare())
    const { incarnation, pausedUntilMs } = prng.pick(world.hosts)
    if (incarnation && pausedUntilMs <= world.nowMs) world.input(incarnation, { type: 'tick' })
    if (!incarnation?.alive || !incarnation.engine.ready || pausedUntilMs > world.nowMs) return
    const pattern = prng.pick(patterns)
    const own = names.filter((name) => matches(pattern, name))
    const last = { last: prng.integer(1, 3) }
    const from = prng.pick<From>(['earliest', last, ...this.#cursors.slice(-30).map((cursor) => ({ cursor }))])
    const byName = this.#read(incarnation, own, from, 10_000)
    const byPattern = this.#read(
      incarnation,
      [patternName(pattern)],
      from,
      from === last ? 10_000 : prng.pick([1, 3, 10_000]),
    )
    const fail = (what: string): never => {
      throw new Violation('pattern', `${pattern} from ${JSON.stringify(from)} at ${incarnation.host.name}: ${what}`)
    }
    const [expected, got] = [summary(byName.messages), summary(byPattern.messages)]
    if (got !== expected) fail(`${got}, and by name ${expected}`)
    // A pattern remembers a state that has expired, even if a newer one has come since.
    const mayDiffer = own.includes('state.0') && byPattern.gaps === 1
    if (byPattern.gaps !== byName.gaps && !mayDiffer) fail(`${byPattern.gaps} gaps, and by name ${byName.gaps}`)
    this.check(pattern, byName.messages, new Set(), world.nowMs)
    this.#cursors.push(byPattern.cursor)
    if (from !== last) return
    const newest = own.flatMap((name) => this.#read(incarnation, [name], 'earliest', 10_000).messages.slice(-last.last))
    const tails = (messages: readonly DeliveredMessage[]) =>
      [...new Set(messages.map(({ tail }) => tail))].sort().join()
    if (tails(newest) !== tails(byName.messages)) fail(`${expected} are not the newest: ${summary(newest)}`)
  }

  /** Each message comes once, in its time, and names the channels that the subscriber follows. */
  check(pattern: string, messages: readonly DeliveredMessage[], seen: Set<string>, atMs: number): void {
    for (const { tail, channel, channels = [channel] } of messages) {
      const sent = this.#sent.get(tail)
      if (!sent || seen.has(tail)) throw new Violation('shared', `${pattern} gets ${tail} twice`)
      seen.add(tail)
      const own = sent.channels.filter((name) => matches(pattern, name))
      if (own.join() !== channels.join() || own[0] !== channel)
        throw new Violation('shared', `${pattern} gets ${tail} of ${sent.channels} on ${channels}`)
      if (atMs > sent.acknowledgedMs + (sent.ttlMs ?? Number.POSITIVE_INFINITY) + this.#clockSlackMs(sent))
        throw new Violation('ttl', `${pattern} gets ${tail} ${atMs - sent.acknowledgedMs} ms after its publish`)
    }
  }

  /** A node learns ages and the cluster's clock from frames, which may have waited. */
  #clockSlackMs({ sentMs }: Sent): number {
    const isCalm = this.run.world.scenario.faults.every(({ atMs }) => atMs > this.run.world.nowMs)
    return isCalm && !this.run.facts.mayLose(sentMs) ? 200 : 15_000
  }

  /** At the end, each stream has every last value since its last gap. A state may have been replaced. */
  finish(): void {
    for (const { pattern, seen, owedFromMs } of this.#streams)
      for (const [tail, { channels, ttlMs, sentMs, acknowledgedMs }] of this.#sent) {
        const isOwed = channels.some((name) => name !== 'state.0' && matches(pattern, name)) && ttlMs === undefined
        if (!isOwed || sentMs < owedFromMs || !Number.isFinite(acknowledgedMs) || this.run.facts.mayLose(sentMs))
          continue
        if (!seen.has(tail)) throw new Violation('pattern', `a stream of ${pattern} has lost ${tail} without a gap`)
      }
  }

  /** True if all streams are at the present of their node. */
  get hasEnded(): boolean {
    return this.#streams.every(({ restingMs }) => restingMs > this.#endMs)
  }

  #endMs = Number.POSITIVE_INFINITY

  drain(): void {
    this.#endMs = this.run.world.nowMs + 100
  }
}

/** A stream that follows a pattern from node to node. */
class PatternStream {
  readonly pattern: string
  readonly seen = new Set<string>()
  subscription: Subscription | undefined
  owedFromMs = Number.POSITIVE_INFINITY
  /** When a node last had nothing more for it. */
  restingMs = 0
  #cursor: string | undefined

  constructor(private readonly features: Features) {
    this.pattern = features.prng.pick(patterns)
    this.#connect()
  }

  #connect(): void {
    const { prng, run } = this.features
    const { world } = run
    const givenMs = new WeakMap<Delivery, number>()
    const again = (): void => {
      if (this.subscription !== subscription) return
      subscription.cut()
      this.subscription = undefined
      world.schedule.after(prng.logUniform(1, 2000), () => this.#connect())
    }
    const subscription: Subscription = new Subscription(world, prng, {
      host: prng.pick(world.hosts),
      tenant,
      channels: [patternName(this.pattern)],
      limit: prng.pick([1, 3, 1000]),
      from: () => (this.#cursor === undefined ? 'now' : { cursor: this.#cursor }),
      emitted: (_, delivery) => givenMs.set(delivery, world.nowMs),
      placed: (cursor) => {
        if (this.#cursor === undefined) this.owedFromMs = world.nowMs
        this.#cursor ??= cursor
      },
      got: (delivery) => {
        const atMs = givenMs.get(delivery) ?? 0
        this.features.check(this.pattern, delivery.messages, this.seen, atMs)
        if (delivery.gap) this.owedFromMs = atMs
        else if (delivery.messages.length === 0 && !delivery.more) this.restingMs = atMs
        this.#cursor = delivery.cursor
      },
      ended: again,
    })
    this.subscription = subscription
    if (run.publishing) world.schedule.after(prng.logUniform(200, 6000), again)
  }
}
