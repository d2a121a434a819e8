import { patternName } from '../../src/core/channels/names.js'
import { splitAll } from '../../src/core/log/block.js'
import type { NodeId } from '../../src/core/log/node-id.js'
import { coreDefaults } from '../../src/core/options.js'
import type { PeerMessage } from '../../src/core/peer-messages.js'
import type { Delivery, Effect, From } from '../../src/core/step.js'
import { Prng } from '../../src/tools/verify/prng.js'
import type { Given, Issued, RunFacts } from './checkers/cursor-chain.js'
import { differs } from './checkers/direct-push.js'
import { type Attempt, isChecked, Key, Truth, vectorOf } from './checkers/model.js'
import { watchReadiness } from './checkers/readiness.js'
import { Views } from './checkers/views.js'
import { Violation } from './checkers/violation.js'
import { WeakHostRules } from './checkers/weak-host.js'
import { CentrifugoClient } from './clients/centrifugo.js'
import { Crowding } from './clients/crowding.js'
import { Features } from './clients/features.js'
import { LastValue } from './clients/last-values.js'
import { LongLived } from './clients/long-lived.js'
import { Occupants } from './clients/occupancy.js'
import { Presence } from './clients/presence.js'
import { Publisher } from './clients/publisher.js'
import { Follower } from './clients/push-subscriber.js'
import { Request } from './clients/request.js'
import { StateFiles } from './clients/state-files.js'
import { Subscriber } from './clients/subscriber.js'
import { Subscription } from './clients/subscription.js'
import type { Scenario } from './settings.js'
import { Inject } from './world/fault-injector.js'
import type { Incarnation } from './world/incarnation.js'
import { copiedRecords } from './world/network.js'
import type { Trace } from './world/trace.js'
import { World } from './world/world.js'

export interface Kept {
  readonly attempt: Attempt
  /** As read from the beginning. */
  readonly id: string
}

/** Asks an engine directly, besides all clients, and leaves no trace. */
class Probe {
  subscription?: object | undefined
  delivery: Delivery | undefined
}

/** Keys are looked through now and then, not at the very moment at which they expire. */
const keySlackMs = 500

/** One seed's world with its clients and its truth. */
export class Run {
  readonly truth: Truth
  readonly world: World
  readonly views: Views
  readonly prng: Prng
  readonly channels: readonly string[]
  /** Keys that all publishers use again and again; none: each message has its own. */
  readonly keys: readonly Key[]
  /** The key for which publishers race at present, if the load has conflicts. */
  contested: Key | undefined
  readonly publishers: readonly Publisher[]
  readonly subscribers: readonly Subscriber[]
  readonly followers: readonly (Follower | CentrifugoClient)[]
  readonly features: Features | undefined
  readonly presence: Presence | undefined
  readonly occupants: Occupants | undefined
  readonly lastValue: LastValue | undefined
  readonly stateFiles: StateFiles | undefined
  readonly longLived: LongLived | undefined
  readonly inject: Inject
  readonly facts: RunFacts
  /** Cursors that subscribers have received. */
  readonly cursors: Issued[] = []
  publishing = true
  /** Publishers that wait for an answer. */
  underWay = 0
  acknowledged = 0
  /** For each observer, the member whose log it last began to follow, directly or through other observers. */
  readonly #followed = new Map<NodeId, NodeId>()
  readonly #retentionMs: number
  readonly #weakHostRules: WeakHostRules | undefined

  constructor(
    readonly scenario: Scenario,
    readonly trace: Trace,
  ) {
    this.world = new World(scenario, trace)
    this.views = new Views(this.world)
    this.prng = new Prng(`clients:${scenario.profile}:${scenario.seed}`)
    this.channels = Array.from({ length: scenario.load.channels }, (_, i) => `c${i}`)
    this.keys = Array.from(
      { length: scenario.load.keys },
      (_, i) => new Key(`key ${i}`, this.channels[i % this.channels.length] ?? ''),
    )
    const { retentionMs, publishTimeoutMs, maxCursorOrigins } = { ...coreDefaults, ...scenario.core }
    this.#retentionMs = retentionMs
    this.truth = new Truth(1.1 * retentionMs * scenario.longerRetention + publishTimeoutMs + keySlackMs)
    this.facts = {
      truth: this.truth,
      splitSince: (ms) => this.views.splitSince(ms),
      mayLose: (ms) => this.views.splitSince(ms) || this.views.amnesiaMs >= ms,
      isOnOtherSide: (observer, origin) => {
        const [followed, node] = [this.#followed.get(observer), this.world.members.find(({ id }) => id === origin)]
        return followed !== undefined && node !== undefined && !this.views.of(node).members.includes(followed)
      },
      amnesiaMs: () => this.views.amnesiaMs,
      isUnknownToSurvivor: ({ origin, states }) =>
        origin !== undefined && this.views.hasSurvivorOutside(origin, states),
      lossTime: () => this.views.lossTime,
      former: this.views.former,
      isShared: scenario.load.hasFeatures === true || scenario.load.hasLastValues === true,
      mustRepeat: (one, other) => this.mustKnow(one, other) || this.mustKnow(other, one),
      nowMs: () => this.world.nowMs,
      retentionMs,
      quorum: scenario.core.quorum ?? 1,
      isCrowdedOut: ({ origin, time, sentMs }) => {
        // The other side of a partition knows only what this origin said before it.
        const last = this.views.splitSince(sentMs) ? time : ((origin && this.truth.lastOf(origin)?.time) ?? time)
        return this.truth.laterThan(last) >= Math.floor(maxCursorOrigins / 4)
      },
      removalsBefore: (node, dead) => this.views.removalsBefore(node, dead),
      isCrowded: () => this.truth.laterThan(0) > maxCursorOrigins,
      evicts: () => evicts(scenario) || this.truth.payloads.length >= 1000,
    }
    this.world.witness = {
      started: (incarnation) => {
        this.stateFiles?.started(incarnation)
        this.views.started(incarnation)
      },
      died: (incarnation) => {
        this.views.died(incarnation)
        for (const follower of this.followers) follower.died(incarnation)
        this.features?.died(incarnation)
        this.stateFiles?.died(incarnation)
        this.presence?.died(incarnation)
      },
      stepped: (incarnation, effects, input) => {
        this.longLived?.stepped(incarnation, input)
        if (input.type === 'received') this.#forwarded(incarnation, input.message)
        if (input.type === 'received' && input.message.type === 'following')
          this.#followed.set(incarnation.id, input.message.memberHeartbeat.member)
        this.truth.learn(incarnation.id, effects)
        this.views.stepped(incarnation, effects)
        this.stateFiles?.stepped(incarnation)
        this.#weakHostRules?.stepped(incarnation, effects, input)
        if (scenario.observers > 0 && !incarnation.host.isObserver) this.#state(incarnation, effects)
      },
      changed: () => this.views.reach.changed(),
      done: (incarnation, effect) => this.#done(incarnation, effect),
    }
    const start = this.prng.fork('start')
    for (const host of this.world.hosts)
      this.world.schedule.at(start.chance(0.7) ? start.logUniform(1, 200) : start.logUniform(1, 3000), () =>
        this.world.start(host),
      )
    this.publishers = Array.from({ length: scenario.load.publishers }, (_, i) => new Publisher(this, i))
    this.subscribers = Array.from({ length: scenario.load.subscribers }, (_, i) => new Subscriber(this, i))
    const followers = scenario.load.subscribers > 0 ? this.prng.fork('followers').integer(1, 2) : 0
    this.followers = scenario.load.hasCentrifugo
      ? Array.from({ length: 4 }, (_, i) => new CentrifugoClient(this, i))
      : Array.from({ length: followers }, (_, i) => new Follower(this, i))
    if (scenario.load.hasCrowding) new Crowding(this, this.prng.fork('crowding'))
    const { hasFeatures, hasPresence } = scenario.load
    this.features = hasFeatures && new Features(this, this.prng.fork('features'))
    this.lastValue = scenario.load.hasLastValues && new LastValue(this, this.prng.fork('lasting'))
    this.stateFiles = scenario.load.hasStateFiles && new StateFiles(this, this.prng.fork('state files'))
    const { ageSeconds } = scenario.load
    this.longLived = ageSeconds ? new LongLived(this, this.prng.fork('aged'), 1000 * ageSeconds) : undefined
    this.presence =
      hasPresence && new Presence(this.world, this.views, this.prng.fork('presence'), scenario.healMs + 5000)
    if (scenario.core.trackUsers) this.occupants = new Occupants(this.world, this.prng.fork('users'), scenario.healMs)
    this.inject = new Inject(this.world, scenario.faults)
    watchReadiness(this)
    if (scenario.weakHost !== undefined) this.#weakHostRules = new WeakHostRules(this, scenario.weakHost)
  }

  /** Returns what a subscriber of these channels asks for: their names, or patterns that match the same. */
  namesFor(channels: readonly string[], prng: Prng): readonly string[] {
    if (!this.scenario.load.hasFeatures) return channels
    if (channels.length === this.channels.length) return [patternName(prng.pick(['*', 'c*']))]
    return channels.map((name) => prng.pick([name, patternName(`${name}*`), patternName(name.replace('c', '*'))]))
  }

  /**
   * The first has a key that every node must know when the second comes: acknowledged, young, and no partition since.
   */
  mustKnow(first: Attempt, second: Attempt): boolean {
    if (first.acknowledgedMs > second.sentMs) return false
    return this.isYoung(first) && !this.facts.mayLose(first.sentMs)
  }

  /** A member takes what an observer passes on. */
  #forwarded(incarnation: Incarnation, message: PeerMessage): void {
    if (message.type !== 'forward' || incarnation.host.isObserver) return
    for (const newMessage of splitAll(message.messages))
      if (isChecked(newMessage)) this.truth.of(newMessage).by = incarnation.id
  }

  /** What a member tells observers is held by all members of its view (promise 4). */
  #state(incarnation: Incarnation, effects: readonly Effect[]): void {
    const { members } = this.views.of(incarnation)
    const observers = this.world.incarnations.filter(({ host }) => host.isObserver)
    for (const effect of effects) {
      if (effect.type !== 'send' || !observers.some(({ id }) => effect.to.includes(id))) continue
      const { message } = effect
      const records = copiedRecords(message)
      for (const record of splitAll(records)) if (isChecked(record)) this.truth.of(record).state(members)
    }
  }

  /** Its key can't have expired yet. */
  isYoung({ sentMs }: Attempt): boolean {
    return this.world.nowMs - sentMs < 0.9 * this.#retentionMs
  }

  /**
   * The first had its key for so long that it was free again when the second came. Nodes hold keys by their monotonic
   * clocks, which stop while a machine is suspended.
   */
  isExpired(first: Attempt, second: Attempt): boolean {
    const { hosts, nowMs } = this.world
    const suspendedMs = hosts.reduce((sum, host) => sum + nowMs - host.monotonic(nowMs), 0)
    const ageMs = second.sentMs - Math.min(first.acknowledgedMs, ...first.shownBy.values()) - suspendedMs
    const longestMs = this.#retentionMs * this.scenario.longerRetention
    return ageMs > 1.1 * longestMs + keySlackMs && second.knew(first)
  }

  #done(incarnation: Incarnation, effect: Effect): void {
    switch (effect.type) {
      case 'page':
        for (const subscriber of effect.subscribers)
          if (subscriber instanceof Request || subscriber instanceof Subscription) subscriber.emit(incarnation, effect)
        break
      case 'push':
        for (const subscriber of effect.subscribers)
          if (subscriber instanceof Subscription) subscriber.emit(incarnation, effect)
        break
      case 'subscribed':
        if (effect.subscriber instanceof Subscription) effect.subscriber.emit(incarnation, effect)
        break
      case 'refuse':
        if (effect.subscriber instanceof Request || effect.subscriber instanceof Subscription)
          effect.subscriber.emit(incarnation, effect)
        break
      case 'published':
        if (effect.publisher instanceof Request) effect.publisher.emit(incarnation, effect)
        break
      case 'report':
        if (effect.report.event === 'view_installed') this.presence?.troubled()
        if (effect.report.event === 'request_failed') {
          const error = String(effect.report.detail?.error)
          throw new Violation(error.includes(differs) ? 'direct' : 'throw', `${incarnation.host.name}: ${error}`)
        }
        if (effect.report.event === 'invariant_broken') {
          const [rule = '', detail] = String(effect.report.detail?.invariant).split(': ')
          throw new Violation(rule, `${incarnation.host.name}: ${detail}`)
        }
        break
    }
  }

  /** Checks that every member of the view holds each delivered message (promise 4). */
  vouch(incarnation: Incarnation, delivery: Delivery): Given {
    const { members } = this.views.of(incarnation)
    for (const delivered of delivery.messages) {
      const attempt = this.truth.of(delivered)
      if (attempt.origin === undefined) this.locate(incarnation, attempt)
      if (!incarnation.host.isObserver) attempt.state(members)
      this.truth.show(attempt, incarnation.id, this.world.nowMs)
    }
    const given = { by: incarnation.id, atMs: this.world.nowMs }
    if (!delivery.gap && !vectorOf(delivery.cursor).hasHash) return given
    // A stopping node answers waiting requests and accepts no new ones.
    if (!['ready', 'frozen'].includes(incarnation.engine.status(incarnation.now(this.world.nowMs)).state)) return given
    return {
      ...given,
      tip: vectorOf(this.tip(incarnation)).vector,
      kept: new Set(this.kept(incarnation).map(({ attempt }) => attempt)),
    }
  }

  /** The cursor of all that this life has shown. */
  tip(incarnation: Incarnation): string {
    return this.ask(incarnation, 'now', 1).cursor
  }

  /** All that a node keeps, in the order it gives it. */
  kept(incarnation: Incarnation): Kept[] {
    const kept: Kept[] = []
    let delivery = this.ask(incarnation, 'earliest', 1_000_000)
    while (delivery.messages.length > 0) {
      for (const delivered of delivery.messages) kept.push({ attempt: this.truth.of(delivered), id: delivered.id })
      delivery = this.ask(incarnation, { cursor: delivery.cursor }, 1_000_000)
    }
    return kept
  }

  /** Finds out where a message was stamped that has never been on a wire, from its id. */
  locate(incarnation: Incarnation, attempt: Attempt): void {
    const id = this.kept(incarnation).find((each) => each.attempt === attempt)?.id
    if (id === undefined) return
    const { vector, time } = vectorOf(id)
    this.truth.place(attempt, attempt.by, vector.get(attempt.by) ?? 0, time)
  }

  ask(incarnation: Incarnation, from: From, limit: number): Delivery {
    const subscriber = new Probe()
    const { channels, world } = this
    const poll = { type: 'subscribe', subscriber, tenant: 'd', channels, from, limit, waitMs: 0 } as const
    for (const effect of incarnation.engine.step(poll, incarnation.now(world.nowMs)))
      if (effect.type === 'page') subscriber.delivery = effect.delivery
    if (!subscriber.delivery) throw new Violation('C7', `${incarnation.host.name} does not answer`)
    return subscriber.delivery
  }
}

const evicts = ({ core }: Scenario): boolean =>
  (core.retentionCount ?? 1000) < 1000 || (core.retentionMs ?? 300_000) < 300_000 || core.retentionBytes !== undefined
