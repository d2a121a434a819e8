// `Run` assembles one seed's world, clients, checkers and faults, and passes the world's events to the checkers.

import { patternName } from '../../src/core/channels/names.js'
import { splitAll } from '../../src/core/log/block.js'
import { coreDefaults } from '../../src/core/options.js'
import type { PeerMessage } from '../../src/core/peer-messages.js'
import type { Delivery, Effect, From } from '../../src/core/step.js'
import { Prng } from '../../src/tools/verify/prng.js'
import { logUniform } from '../support/log-uniform.js'
import type { IssuedCursor, NodeSnapshot, RunFacts } from './checkers/cursor-chain.js'
import { directPushDiffers } from './checkers/direct-push.js'
import { type Attempt, isChecked, Key, Model, parsePosition } from './checkers/model.js'
import { watchReadiness } from './checkers/readiness.js'
import { Views } from './checkers/views.js'
import { createInvariantViolation, Violation } from './checkers/violation.js'
import { WeakHostChecker } from './checkers/weak-host.js'
import { CentrifugoClient } from './clients/centrifugo.js'
import { Crowding } from './clients/crowding.js'
import { Ephemeral } from './clients/ephemeral.js'
import { Features } from './clients/features.js'
import { LastValue } from './clients/last-values.js'
import { LongLived } from './clients/long-lived.js'
import { Occupants } from './clients/occupancy.js'
import { Presence } from './clients/presence.js'
import { Publisher } from './clients/publisher.js'
import { PushSubscriber } from './clients/push-subscriber.js'
import { Request } from './clients/request.js'
import { StateFiles } from './clients/state-files.js'
import { Subscriber } from './clients/subscriber.js'
import { Subscription } from './clients/subscription.js'
import type { Settings } from './settings.js'
import { FaultInjector } from './world/fault-injector.js'
import type { Incarnation } from './world/incarnation.js'
import { copiedRecords } from './world/network.js'
import type { Trace } from './world/trace.js'
import { World } from './world/world.js'

/** A message that a node retains. */
export interface RetainedMessage {
  readonly attempt: Attempt
  /** Its id in a read from `earliest`. */
  readonly id: string
}

/** The subscriber of a checker's own read. Such a read bypasses the network, and is not in the trace. */
class Probe {
  subscription?: object | undefined
  delivery: Delivery | undefined
}

/** Dedup keys expire in periodic sweeps, and so up to this much later than they are due. */
const keySlackMs = 500

/** The state of one run. `simulate.ts` drives it through its phases. */
export class Run {
  readonly model: Model
  readonly world: World
  readonly views: Views
  readonly prng: Prng
  readonly channels: readonly string[]
  /** The dedup keys that all publishers reuse. If there are none, each message has its own key. */
  readonly keys: readonly Key[]
  /** The key for which publishers race at present, if the load has conflicts. */
  contested: Key | undefined
  readonly publishers: readonly Publisher[]
  readonly subscribers: readonly Subscriber[]
  readonly pushSubscribers: readonly (PushSubscriber | CentrifugoClient)[]
  readonly features: Features | undefined
  readonly ephemeral: Ephemeral | undefined
  readonly presence: Presence | undefined
  readonly occupants: Occupants | undefined
  readonly lastValue: LastValue | undefined
  readonly stateFiles: StateFiles | undefined
  readonly longLived: LongLived | undefined
  readonly faultInjector: FaultInjector
  readonly facts: RunFacts
  /** Cursors that subscribers have received. */
  readonly cursors: IssuedCursor[] = []
  publishing = true
  /** The number of publishes that wait for a response. */
  pendingPublishes = 0
  acknowledged = 0
  readonly #retentionMs: number
  readonly #weakHostChecker: WeakHostChecker | undefined

  constructor(
    readonly settings: Settings,
    readonly trace: Trace,
  ) {
    this.world = new World(settings, trace)
    this.views = new Views(this.world)
    this.prng = new Prng(`clients:${settings.profile}:${settings.seed}`)
    this.channels = Array.from({ length: settings.load.channels }, (_, i) => `c${i}`)
    this.keys = Array.from(
      { length: settings.load.keys },
      (_, i) => new Key(`key ${i}`, this.channels[i % this.channels.length] ?? ''),
    )
    const { retentionMs, publishTimeoutMs, maxCursorOrigins } = { ...coreDefaults, ...settings.core }
    this.#retentionMs = retentionMs
    this.model = new Model(1.1 * retentionMs * settings.longerRetention + publishTimeoutMs + keySlackMs)
    this.facts = {
      model: this.model,
      mayHaveLostSince: (ms) => this.views.mayHaveLostSince(ms),
      lossTime: () => this.views.lossTime,
      formerMembers: this.views.formerMembers,
      followsFormerCluster: (node) => {
        const observer = this.world.incarnations.find(({ id, host }) => id === node && host.isObserver)
        const members = observer?.engine.status(observer.now(this.world.nowMs)).members ?? []
        return members.some(({ id, in_view: isInView }) => isInView && this.views.formerMembers.has(id))
      },
      hasOtherTenants: settings.load.hasFeatures === true || settings.load.hasLastValues === true,
      mustDeduplicate: (one, other) => this.mustKnow(one, other) || this.mustKnow(other, one),
      nowMs: () => this.world.nowMs,
      retentionMs,
      isCrowdedOut: ({ origin, time }) => {
        const last = (origin && this.model.lastOf(origin)?.time) ?? time
        return this.model.countOriginsAfter(last) >= Math.floor(maxCursorOrigins / 4)
      },
      removalsBefore: (node, dead) => this.views.removalsBefore(node, dead),
      mayEvict: () => evicts(settings) || this.model.payloads.length >= 1000,
    }
    this.world.listener = {
      onStart: (incarnation) => {
        this.stateFiles?.onStart(incarnation)
        this.views.onStart(incarnation)
      },
      onExit: (incarnation) => {
        this.views.onExit(incarnation)
        for (const subscriber of this.pushSubscribers) subscriber.onExit(incarnation)
        this.features?.onExit(incarnation)
        this.ephemeral?.onExit(incarnation)
        this.stateFiles?.onExit(incarnation)
        this.presence?.onExit(incarnation)
      },
      onStep: (incarnation, effects, input) => {
        this.longLived?.onStep(incarnation, input)
        if (input.type === 'received') this.#recordForwarded(incarnation, input.message)
        this.model.recordSentFrames(incarnation.id, effects)
        this.views.onInput(incarnation, input)
        this.views.onStep(incarnation, effects)
        this.stateFiles?.onStep(incarnation)
        this.#weakHostChecker?.onStep(incarnation, effects, input)
        if (settings.observers > 0 && !incarnation.host.isObserver) this.#recordSentToObservers(incarnation, effects)
      },
      onChange: () => this.views.connectivity.onChange(),
      onEffect: (incarnation, effect) => this.#onEffect(incarnation, effect),
    }
    const start = this.prng.fork('start')
    for (const host of this.world.hosts)
      this.world.schedule.at(start.chance(0.7) ? logUniform(start, 1, 200) : logUniform(start, 1, 3000), () =>
        this.world.start(host),
      )
    this.publishers = Array.from({ length: settings.load.publishers }, (_, i) => new Publisher(this, i))
    this.subscribers = Array.from({ length: settings.load.subscribers }, (_, i) => new Subscriber(this, i))
    const pushSubscriberCount = settings.load.subscribers > 0 ? this.prng.fork('followers').integer(1, 2) : 0
    this.pushSubscribers = settings.load.hasCentrifugo
      ? Array.from({ length: 4 }, (_, i) => new CentrifugoClient(this, i))
      : Array.from({ length: pushSubscriberCount }, (_, i) => new PushSubscriber(this, i))
    if (settings.load.hasCrowding) new Crowding(this, this.prng.fork('crowding'))
    const { hasFeatures, hasPresence } = settings.load
    this.features = hasFeatures && new Features(this, this.prng.fork('features'))
    this.ephemeral = settings.load.hasEphemeral && new Ephemeral(this, this.prng.fork('ephemeral'))
    this.lastValue = settings.load.hasLastValues && new LastValue(this, this.prng.fork('lasting'))
    this.stateFiles = settings.load.hasStateFiles && new StateFiles(this, this.prng.fork('state files'))
    const { ageSeconds } = settings.load
    this.longLived = ageSeconds ? new LongLived(this, this.prng.fork('aged'), 1000 * ageSeconds) : undefined
    this.presence =
      hasPresence && new Presence(this.world, this.views, this.prng.fork('presence'), settings.healMs + 5000)
    if (settings.core.trackUsers) this.occupants = new Occupants(this.world, this.prng.fork('users'), settings.healMs)
    this.faultInjector = new FaultInjector(this.world, settings.faults)
    watchReadiness(this)
    if (settings.weakHost !== undefined) this.#weakHostChecker = new WeakHostChecker(this, settings.weakHost)
  }

  /** Returns what a subscriber of these channels requests: their names, or patterns that match the same. */
  namesFor(channels: readonly string[], prng: Prng): readonly string[] {
    if (!this.settings.load.hasFeatures) return channels
    if (channels.length === this.channels.length) return [patternName(prng.pick(['*', 'c*']))]
    return channels.map((name) => prng.pick([name, patternName(`${name}*`), patternName(name.replace('c', '*'))]))
  }

  /**
   * True if every node must know the first attempt's key when the second arrives: the first was acknowledged, its key
   * has not expired, and nothing may have been lost since.
   */
  mustKnow(first: Attempt, second: Attempt): boolean {
    if (first.acknowledgedMs > second.sentMs) return false
    return this.isYoung(first) && !this.facts.mayHaveLostSince(first.sentMs)
  }

  /** Records the member that accepts the messages that an observer forwards. */
  #recordForwarded(incarnation: Incarnation, message: PeerMessage): void {
    if (message.type !== 'forward' || incarnation.host.isObserver) return
    for (const newMessage of splitAll(message.messages))
      if (isChecked(newMessage)) this.model.getAttempt(newMessage).acceptedBy = incarnation.id
  }

  /**
   * Records that all members of the view must have the records that a member sends to an observer, by the guarantee "a
   * message is replicated before it is delivered".
   */
  #recordSentToObservers(incarnation: Incarnation, effects: readonly Effect[]): void {
    const { members } = this.views.of(incarnation)
    const observers = this.world.incarnations.filter(({ host }) => host.isObserver)
    for (const effect of effects) {
      if (effect.type !== 'send' || !observers.some(({ id }) => effect.to.includes(id))) continue
      const { message } = effect
      const records = copiedRecords(message)
      for (const record of splitAll(records))
        if (isChecked(record)) this.model.getAttempt(record).recordReplicas(members)
    }
  }

  /** True if this attempt's dedup key cannot have expired yet. */
  isYoung({ sentMs }: Attempt): boolean {
    return this.world.nowMs - sentMs < 0.9 * this.#retentionMs
  }

  /**
   * True if the first attempt's key must have expired when the second arrived. Nodes expire keys by their monotonic
   * clocks, which stop while a machine is suspended.
   */
  isExpired(first: Attempt, second: Attempt): boolean {
    const { hosts, nowMs } = this.world
    const suspendedMs = hosts.reduce((sum, host) => sum + nowMs - host.monotonic(nowMs), 0)
    const ageMs = second.sentMs - Math.min(first.acknowledgedMs, ...first.deliveredBy.values()) - suspendedMs
    const longestMs = this.#retentionMs * this.settings.longerRetention
    return ageMs > 1.1 * longestMs + keySlackMs && second.followsCommitOf(first)
  }

  #onEffect(incarnation: Incarnation, effect: Effect): void {
    switch (effect.type) {
      case 'page': {
        // The checkers of ordinary messages see a poll that an ephemeral message has ended like one that has timed out.
        const page = this.ephemeral?.withoutEphemeral(incarnation, effect) ?? effect
        for (const subscriber of effect.subscribers)
          if (subscriber instanceof Request || subscriber instanceof Subscription) subscriber.emit(incarnation, page)
        break
      }
      case 'push':
      case 'ephemeral':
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
        if (effect.report.event === 'view_installed') this.presence?.recordDisruption()
        if (effect.report.event === 'request_failed') {
          const error = String(effect.report.detail?.error)
          throw new Violation(
            error.includes(directPushDiffers) ? 'direct push' : 'exception',
            `${incarnation.host.name}: ${error}`,
          )
        }
        if (effect.report.event === 'invariant_broken')
          throw createInvariantViolation(incarnation.host.name, String(effect.report.detail?.invariant))
        break
    }
  }

  /**
   * Records a delivery in the model, and returns the node's state for the subscriber's checks. All members of the view
   * must have the delivered messages, by the guarantee "a message is replicated before it is delivered".
   */
  recordDelivery(incarnation: Incarnation, delivery: Delivery): NodeSnapshot {
    const { members } = this.views.of(incarnation)
    for (const delivered of delivery.messages) {
      const attempt = this.model.getAttempt(delivered)
      if (attempt.origin === undefined) this.locate(incarnation, attempt)
      if (!incarnation.host.isObserver) attempt.recordReplicas(members)
      this.model.recordDelivery(attempt, incarnation.id, this.world.nowMs)
    }
    const snapshot = { by: incarnation.id, atMs: this.world.nowMs }
    if (!delivery.gap && !parsePosition(delivery.cursor).hasHash) return snapshot
    // A stopping node responds to waiting requests, but accepts no new ones.
    if (!['ready', 'frozen'].includes(incarnation.engine.status(incarnation.now(this.world.nowMs)).state))
      return snapshot
    return {
      ...snapshot,
      tip: parsePosition(this.tip(incarnation)).vector,
      retained: new Set(this.readRetained(incarnation).map(({ attempt }) => attempt)),
    }
  }

  /** Returns the cursor at the end of what this incarnation has committed. */
  tip(incarnation: Incarnation): string {
    return this.probe(incarnation, 'now', 1).cursor
  }

  /** Returns all messages that a node retains, in the order of delivery. */
  readRetained(incarnation: Incarnation): RetainedMessage[] {
    const retained: RetainedMessage[] = []
    let delivery = this.probe(incarnation, 'earliest', 1_000_000)
    while (delivery.messages.length > 0) {
      for (const delivered of delivery.messages)
        retained.push({ attempt: this.model.getAttempt(delivered), id: delivered.id })
      delivery = this.probe(incarnation, { cursor: delivery.cursor }, 1_000_000)
    }
    return retained
  }

  /** Records the position of a message that no frame has carried, by reading its id from the node. */
  locate(incarnation: Incarnation, attempt: Attempt): void {
    const id = this.readRetained(incarnation).find((each) => each.attempt === attempt)?.id
    if (id === undefined) return
    const { vector, time } = parsePosition(id)
    this.model.recordPosition(attempt, attempt.acceptedBy, vector.get(attempt.acceptedBy) ?? 0, time)
  }

  probe(incarnation: Incarnation, from: From, limit: number): Delivery {
    const subscriber = new Probe()
    const { channels, world } = this
    const poll = { type: 'subscribe', subscriber, tenant: 'd', channels, from, limit, waitMs: 0 } as const
    for (const effect of incarnation.engine.step(poll, incarnation.now(world.nowMs)))
      if (effect.type === 'page') subscriber.delivery = effect.delivery
    if (!subscriber.delivery) throw new Violation('stuck', `${incarnation.host.name} does not respond to a poll`)
    return subscriber.delivery
  }
}

const evicts = ({ core }: Settings): boolean =>
  (core.retentionCount ?? 1000) < 1000 || (core.retentionMs ?? 300_000) < 300_000 || core.retentionBytes !== undefined
