// A workload for patterns, messages on several channels, and TTLs, with its own tenant and its own checks.

import { joinNames, patternName } from '../../../src/core/channels/names.js'
import type { DeliveredMessage, Delivery, From, Subscribe } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import { Violation } from '../checkers/violation.js'
import type { Incarnation } from '../world/incarnation.js'
import type { World } from '../world/world.js'
import { Request } from './request.js'
import { Subscription } from './subscription.js'

const tenant = 'features'
const names = ['a.0', 'a.1', 'a.2', 'a.3', 'a.40', 'a.41', 'b.0', 'b.1', 'ab', 'state.0']
const patterns = ['*', 'a.*', 'a.4*', '*.0', 'b.*', 'a*1', '*.*']

/** Matches a name against a pattern. It shares no code with the core's matcher, so that it cannot share a bug. */
const matches = (pattern: string, name: string): boolean =>
  new RegExp(`^${pattern.replaceAll('.', '\\.').replaceAll('*', '.*')}$`).test(name)

interface Sent {
  readonly channels: readonly string[]
  readonly ttlMs: number | undefined
  readonly sentMs: number
  acknowledgedMs: number
}

/** The joined pages of a read up to the end of the log. */
interface Reading {
  readonly messages: readonly DeliveredMessage[]
  readonly gaps: number
  readonly cursor: string
}

const summary = (messages: readonly DeliveredMessage[]): string =>
  messages.map(({ tail, channel, channels }) => `${tail}@${channels ?? channel}`).join(' ')

/** What this workload needs from the run. */
interface RunContext {
  readonly world: World
  readonly publishing: boolean
  readonly facts: { mayHaveLostSince(ms: number): boolean }
}

/**
 * Publishes messages on several channels and with a TTL, and subscribes to them by pattern. At intervals, it compares
 * what a node delivers for a pattern with what that node delivers for the matching channels by name.
 */
export class Features {
  readonly #sent = new Map<string, Sent>()
  readonly #cursors: string[] = []
  readonly #subscribers: PatternSubscriber[]

  constructor(
    readonly run: RunContext,
    readonly prng: Prng,
  ) {
    this.#subscribers = [0, 1].map(() => new PatternSubscriber(this))
    this.#publish()
    this.#compare()
  }

  onExit(incarnation: Incarnation): void {
    for (const subscriber of this.#subscribers) subscriber.subscription?.onExit(incarnation)
  }

  #publish(): void {
    const { prng, run } = this
    if (!run.publishing) return
    run.world.schedule.after(logUniform(prng, 10, 300), () => this.#publish())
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
      lossRate: 0,
      input: (publisher) => ({ type: 'publish', publisher, messages, minReplicas: 1 }),
      onEmitted: (_, settled) => {
        if (settled.type === 'published' && settled.outcome.ok) sent.acknowledgedMs = run.world.nowMs
      },
      onResult: () => {},
    })
  }

  #read(incarnation: Incarnation, channels: readonly string[], start: From, limit: number): Reading {
    const messages: DeliveredMessage[] = []
    let gaps = 0
    for (let from = start; ;) {
      const poll: Subscribe = { type: 'subscribe', subscriber: {}, tenant, channels, from, limit, waitMs: 0 }
      const [effect] = incarnation.engine.step(poll, incarnation.now(this.run.world.nowMs))
      if (effect?.type === 'deferred') continue
      if (effect?.type !== 'page')
        throw new Violation('pattern mismatch', `${incarnation.host.name} responds with ${JSON.stringify(effect)}`)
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
    world.schedule.after(logUniform(prng, 30, 600), () => this.#compare())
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
      throw new Violation(
        'pattern mismatch',
        `${pattern} from ${JSON.stringify(from)} at ${incarnation.host.name}: ${what}`,
      )
    }
    const [expected, got] = [summary(byName.messages), summary(byPattern.messages)]
    if (got !== expected) fail(`${got}, and by name ${expected}`)
    // A pattern reports a gap for an expired value of `state.0`, even if a newer value has been published since.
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

  /** Checks that each message is delivered once, before its TTL ends, and with the channels that match the pattern. */
  check(pattern: string, messages: readonly DeliveredMessage[], seen: Set<string>, atMs: number): void {
    for (const { tail, channel, channels = [channel] } of messages) {
      const sent = this.#sent.get(tail)
      if (!sent || seen.has(tail)) throw new Violation('multi-channel message', `${pattern} receives ${tail} twice`)
      seen.add(tail)
      const own = sent.channels.filter((name) => matches(pattern, name))
      if (own.join() !== channels.join() || own[0] !== channel)
        throw new Violation('multi-channel message', `${pattern} receives ${tail} of ${sent.channels} on ${channels}`)
      if (atMs > sent.acknowledgedMs + (sent.ttlMs ?? Number.POSITIVE_INFINITY) + this.#clockSlackMs(sent))
        throw new Violation(
          'expired message',
          `${pattern} receives ${tail} ${atMs - sent.acknowledgedMs} ms after its publish`,
        )
    }
  }

  /**
   * Returns the tolerance for a TTL. A node learns ages and the cluster's clock from frames, which a fault may delay.
   */
  #clockSlackMs({ sentMs }: Sent): number {
    const isCalm = this.run.world.settings.faults.every(({ atMs }) => atMs > this.run.world.nowMs)
    return isCalm && !this.run.facts.mayHaveLostSince(sentMs) ? 200 : 15_000
  }

  /**
   * Checks that each subscriber has received every message since its last gap. Messages with a TTL are exempt, and so
   * are those of `state.0`, which may have been replaced.
   */
  finish(): void {
    for (const { pattern, seen, owedFromMs } of this.#subscribers)
      for (const [tail, { channels, ttlMs, sentMs, acknowledgedMs }] of this.#sent) {
        const isOwed = channels.some((name) => name !== 'state.0' && matches(pattern, name)) && ttlMs === undefined
        if (
          !isOwed ||
          sentMs < owedFromMs ||
          !Number.isFinite(acknowledgedMs) ||
          this.run.facts.mayHaveLostSince(sentMs)
        )
          continue
        if (!seen.has(tail))
          throw new Violation('pattern mismatch', `a subscriber of ${pattern} has missed ${tail} without a gap`)
      }
  }

  /** True if all subscribers have reached the end of the log. */
  get hasEnded(): boolean {
    return this.#subscribers.every(({ caughtUpMs }) => caughtUpMs > this.#endMs)
  }

  #endMs = Number.POSITIVE_INFINITY

  drain(): void {
    this.#endMs = this.run.world.nowMs + 100
  }
}

/** A push subscriber of a pattern, which moves from node to node. */
class PatternSubscriber {
  readonly pattern: string
  readonly seen = new Set<string>()
  subscription: Subscription | undefined
  /** It must receive all messages that are sent from this time on. */
  owedFromMs = Number.POSITIVE_INFINITY
  /** When it last received an empty delivery at the end of the log. */
  caughtUpMs = 0
  #cursor: string | undefined

  constructor(private readonly features: Features) {
    this.pattern = features.prng.pick(patterns)
    this.#connect()
  }

  #connect(): void {
    const { prng, run } = this.features
    const { world } = run
    const emittedMs = new WeakMap<Delivery, number>()
    const reconnect = (): void => {
      if (this.subscription !== subscription) return
      subscription.disconnect()
      this.subscription = undefined
      world.schedule.after(logUniform(prng, 1, 2000), () => this.#connect())
    }
    const subscription: Subscription = new Subscription(world, prng, {
      host: prng.pick(world.hosts),
      tenant,
      channels: [patternName(this.pattern)],
      limit: prng.pick([1, 3, 1000]),
      from: () => (this.#cursor === undefined ? 'now' : { cursor: this.#cursor }),
      onEmitted: (_, delivery) => emittedMs.set(delivery, world.nowMs),
      onSubscribed: (cursor) => {
        if (this.#cursor === undefined) this.owedFromMs = world.nowMs
        this.#cursor ??= cursor
      },
      onDelivery: (delivery) => {
        const atMs = emittedMs.get(delivery) ?? 0
        this.features.check(this.pattern, delivery.messages, this.seen, atMs)
        if (delivery.gap) this.owedFromMs = atMs
        else if (delivery.messages.length === 0 && !delivery.more) this.caughtUpMs = atMs
        this.#cursor = delivery.cursor
      },
      onEnd: reconnect,
    })
    this.subscription = subscription
    if (run.publishing) world.schedule.after(logUniform(prng, 200, 6000), reconnect)
  }
}
