import { listChannels } from './channels/channel-list.js'
import type { PresenceListener } from './channels/channels.js'
import type { MessageStore } from './channels/message-store.js'
import { isLeaseDatabase, leaseDatabaseOf, leaseName, siblingName, splitPresenceName } from './channels/names.js'
import { Usage } from './channels/usage.js'
import { overloaded, type Refusal } from './errors.js'
import { makeNodeId, type NodeId } from './log/node-id.js'
import type { CoreOptions } from './options.js'
import type { NodeInfo } from './peer-messages.js'
import { Leases } from './presence/leases.js'
import { OwnPublishes } from './presence/own-publishes.js'
import { Rooms } from './presence/rooms.js'
import type { ChannelList, Effect, Input, Membership, Now, Poll, Publish, Status, Subscriber } from './protocol.js'
import { stopping } from './publishing.js'
import { ForwardedPublisher, Results } from './results.js'

/** What a log receives from the engine. */
export interface LogContext {
  readonly self: NodeId
  readonly options: CoreOptions
  /** Returns numbers in [0, 1). */
  readonly random: () => number
  readonly now: Now
  readonly results: Results
  readonly usage: Usage
  readonly onPresence: PresenceListener
  /** Takes a poll again that the log has made wait, as if it had just arrived. */
  readonly resume: (poll: Poll) => void
}

/** Inputs from other nodes or from JetStream. */
export type LogInput = Extract<
  Input,
  { readonly type: 'received' | 'linked' | 'unlinked' | 'refused' | 'dialled' | 'log' }
>

/** The part of the status that depends on the log. Its counters and gauges are added to those of the engine. */
export type LogState = Omit<Status, 'id' | 'name' | 'ready' | 'times'>

/** Gives messages the same order on all nodes. There are two: the mesh of the nodes themselves, and JetStream. */
export interface ReplicatedLog {
  /** The messages that this node keeps. The mesh has one store, JetStream one for each database. */
  readonly stores: readonly MessageStore[]
  /** Those that the current step may have changed, if the log has many. `nextMs` then covers all their subscribers. */
  readonly touchedStores?: readonly MessageStore[]
  /** True while the node stops. The engine then refuses all requests. */
  draining: boolean
  /** What the log tells the other nodes about this one. */
  info: NodeInfo
  /** Why the node is not ready. Undefined if it is ready. */
  readonly unready: string | undefined
  /** True if polls are worth trying. JetStream answers them from memory while its servers are away. */
  readonly serves: boolean
  /** When it next needs `tick`, by the monotonic clock. */
  readonly nextMs: number
  /** Set on the one node that publishes the lists of presence. It changes with the nodes that share its order. */
  readonly announcerTerm: string | undefined
  /** Present if each database has an announcer of its own. True if that is this node. */
  announces?(database: string): boolean
  /** Returns the messages of this database, if the node has them. With `open`, it begins to read them for `payer`. */
  storeOf(database: string, open?: boolean, payer?: string): MessageStore | undefined
  /** Starts a step. */
  begin(now: Now): void
  publish(publish: Publish): void
  poll(poll: Poll): void
  cancel(subscriber: Subscriber): void
  /** Sends these open streams their current cursor. */
  refreshCursors(subscribers: readonly Subscriber[]): void
  receive(input: LogInput): void
  tick(): void
  /** Ends requests that would wait for something other than a message. */
  drain(): void
  /** Answers all publishes that are still open, and says goodbye to the other nodes. */
  leave(): void
  /** False until the other nodes go on without this one. Until then, they need its confirmations. */
  readonly hasLeft: boolean
  status(now: Now): LogState
  /** Returns broken invariants of its own. */
  audit(): readonly string[]
}

/** The effects of a step that has none. It is never written to. */
const nothing: Effect[] = []

/** How often old messages and idle channels are removed, and leases and lists are published. */
const sweepMs = 250

const outdated = overloaded('publish_queue', 'this node was paused, so the request may be out of date: send it again')

export interface EngineOptions extends Pick<LogContext, 'options' | 'random' | 'now'> {
  readonly Log: new (options: LogContext) => ReplicatedLog
}

/**
 * The core of a node, as one synchronous state machine: an input and the time go in, effects come out. It has no clock,
 * timer or random numbers of its own, so the simulator runs the same code as production.
 */
export class Engine {
  readonly id: NodeId
  readonly #options: CoreOptions
  readonly #log: ReplicatedLog
  readonly #results = new Results((effect) => this.#emit(effect))
  readonly #usage: Usage
  readonly #leases: Leases
  readonly #rooms: Rooms
  readonly #ownPublishes = new OwnPublishes()
  #effects: Effect[] = nothing
  #sweptMs = Number.NEGATIVE_INFINITY

  constructor({ options, random, now, Log }: EngineOptions) {
    this.id = makeNodeId(now.wall, random)
    this.#options = options
    this.#usage = new Usage(options)
    this.#leases = new Leases(options, (database, name) => this.#log.storeOf(database)?.channels.find(database, name))
    this.#rooms = new Rooms(options, this.#results, this.#leases, (database) => this.#log.announces?.(database) ?? true)
    const onPresence: PresenceListener = (channel, isKept) => {
      this.#leases.changed(channel)
      this.#rooms.changed(channel, isKept)
    }
    const shared = { results: this.#results, usage: this.#usage, onPresence, resume: this.#subscribe.bind(this) }
    this.#log = new Log({ self: this.id, options, random, now, ...shared })
  }

  /** True if this node has all messages that it should have, and takes requests. */
  get ready(): boolean {
    return this.#log.unready === undefined
  }

  /** True if polls are worth trying, even if the node is not ready. */
  get serves(): boolean {
    return this.#log.serves
  }

  /** Open polls and streams. */
  get waiting(): number {
    return this.#log.stores.reduce((sum, { subscribers }) => sum + subscribers.waiting, 0)
  }

  /** The work that the last step has done for subscribers. See `Results.work`. */
  get work(): number {
    return this.#results.work
  }

  /** After `leave`: false while other nodes still need this one. */
  get hasLeft(): boolean {
    return this.#log.hasLeft
  }

  /** When the engine next needs a `tick`, by the monotonic clock. */
  get wakeAt(): number {
    let wakeAt = Math.min(this.#log.nextMs, this.#sweptMs + sweepMs)
    if (this.#log.touchedStores) return wakeAt
    for (const { subscribers } of this.#log.stores) wakeAt = Math.min(wakeAt, subscribers.nextMs)
    return wakeAt
  }

  /**
   * Takes one input. Mistakes of clients and peers are answered or refused, and a bug that one request or message causes
   * is contained (see `Results.contain`). Any other bug throws or reports `invariant_broken`: the state may then be half
   * changed, so the engine must take no further step.
   */
  step(input: Input, now: Now): readonly Effect[] {
    this.#effects = nothing
    this.#results.nowMs = now.ms
    this.#results.work = 0
    this.#log.begin(now)
    this.#take(input, now.ms)
    for (const { orderedLog } of this.#log.touchedStores ?? this.#log.stores) orderedLog.slabs.endStep()
    return this.#effects
  }

  /** Most steps have one effect. V8 reserves 17 places when it pushes to an empty array, so avoid that. */
  #emit(effect: Effect): void {
    if (this.#effects.length === 0) this.#effects = [effect]
    else this.#effects.push(effect)
  }

  #take(input: Input, nowMs: number): void {
    const log = this.#log
    switch (input.type) {
      case 'publish':
        this.#publish(input)
        break
      case 'poll':
        this.#subscribe(input)
        break
      case 'cancel':
        log.cancel(input.subscriber)
        this.#leases.release(input.subscriber, this.ready && !input.isMoved)
        break
      case 'refreshCursors':
        log.refreshCursors(input.subscribers)
        break
      case 'tick':
        this.#tick(nowMs)
        break
      case 'drain':
        if (!log.draining) log.drain()
        log.draining = true
        for (const { subscribers } of log.stores) subscribers.end(input.share)
        break
      case 'info':
        log.info = input.info
        break
      case 'leave':
        log.leave()
        break
      default:
        if (!this.#refusesForward(input)) log.receive(input)
    }
  }

  /** A payer is charged at the node that it has asked, even if that is an observer. The log never learns who it is. */
  #publish(publish: Publish): void {
    const refusal = this.#log.draining ? stopping : this.#admit(publish)
    if (refusal) this.#results.refuse(publish, refusal)
    else this.#log.publish(publish)
  }

  /** Reserves the channels of a publish. For a state, the client also pays for the copy that the announcer will make. */
  #admit({ messages, payer }: Publish): Refusal | undefined {
    const database = messages[0]?.database ?? ''
    if (!isLeaseDatabase(database)) return payer === undefined ? undefined : this.#reserve(database, messages, payer)
    if (this.#leases.mayBeOutdated(this.#results.nowMs)) return outdated
    const updates = messages.filter(({ channel }) => splitPresenceName(channel)[3] === 'update')
    const copies = updates.map(({ channel }) => ({ channel: siblingName(channel, 'copy') }))
    return this.#reserve(database, [...messages, ...copies], payer)
  }

  /** Refuses leases and states of an observer that may have waited through a long pause of this node. */
  #refusesForward(input: LogInput): boolean {
    if (input.type !== 'received' || input.message.type !== 'forward') return false
    const { observer, number, messages } = input.message
    if (!isLeaseDatabase(messages[0]?.database ?? '') || !this.#leases.mayBeOutdated(this.#results.nowMs)) return false
    const publisher = new ForwardedPublisher(input.from, { observer, number })
    this.#results.published(publisher, { ok: false, ...outdated, unknown: false })
    return true
  }

  #subscribe(poll: Poll): void {
    const log = this.#log
    try {
      const earlier = this.#effects.length
      const refusal = log.draining ? stopping : this.#reserveRooms(poll)
      if (refusal) {
        log.cancel(poll.subscriber)
        this.#results.refuse(poll, refusal)
      } else log.poll(poll)
      if (poll.memberships && !this.#effects.slice(earlier).some(({ type }) => type === 'refuse'))
        this.#leases.hold(poll)
    } catch (error) {
      log.cancel(poll.subscriber)
      this.#results.contain(error, [poll.subscriber])
    }
  }

  #reserveRooms({ subscriber: { payer }, database, memberships }: Poll): Refusal | undefined {
    if (!memberships) return undefined
    const leases = memberships.map((membership) => ({ channel: leaseName(membership) }))
    return this.#reserve(leaseDatabaseOf(database), leases, payer) ?? this.#reserve(database, memberships, payer)
  }

  #reserve(database: string, items: readonly { readonly channel: string }[], payer?: string): Refusal | undefined {
    if (!this.#log.serves) return undefined
    return this.#log.storeOf(database, true, payer)?.channels.reserve(database, items, payer, this.#results.nowMs)
  }

  #tick(nowMs: number): void {
    this.#log.tick()
    const isDue = nowMs >= this.#sweptMs + sweepMs
    if (isDue) this.#sweptMs = nowMs
    for (const store of this.#log.stores) {
      if (isDue) store.sweep(nowMs)
      store.subscribers.expire(nowMs)
    }
    if (isDue && this.ready) this.#publishPresence(nowMs)
  }

  #publishPresence(nowMs: number): void {
    this.#leases.check(nowMs, this.#ownPublishes)
    // After a long pause, another node has probably announced, and this one would bring back who has left meanwhile.
    const term = this.#leases.mayBeOutdated(nowMs) ? undefined : this.#log.announcerTerm
    this.#rooms.announce(term, nowMs, this.#ownPublishes)
    for (const publish of this.#ownPublishes.take()) this.#log.publish(publish)
  }

  status(now: Now): Status {
    const { counters, gauges, ...state } = this.#log.status(now)
    const { publishTimes, deliveryTimes } = this.#results
    const { keys, producers } = this.#usage.budgets
    const evicted = { keys_evicted: keys.evicted, producers_evicted: producers.evicted }
    return {
      id: this.id,
      name: this.#options.name,
      ready: this.ready,
      ...(this.#log.unready !== undefined && { unready: this.#log.unready }),
      ...state,
      counters: { ...this.#results.counters, ...evicted, ...counters },
      gauges: { ...this.#gauges(), ...gauges },
      times: { publish: publishTimes.data(), delivery: deliveryTimes.data() },
    }
  }

  #gauges(): Status['gauges'] {
    const { subscriptions, memory, messageHeap, budgets } = this.#usage
    const kept = { subscriptions: subscriptions.used, memory_bytes: memory.used + messageHeap }
    const claims = { keys: budgets.keys.holders, producers: budgets.producers.holders }
    const gauges = { ...kept, ...claims, streams: 0, channels: 0, retained_messages: 0, retained_bytes: 0 }
    for (const { subscribers, channels } of this.#log.stores) {
      gauges.streams += subscribers.streams
      gauges.channels += channels.size
      gauges.retained_messages += channels.count
      gauges.retained_bytes += channels.bytes
    }
    return gauges
  }

  countJoins(database: string, memberships: readonly Membership[], now: Now): number {
    return this.#leases.countJoins(database, memberships, now.ms)
  }

  listChannels(match: string, now: Now): ChannelList {
    const stores = this.#log.stores.map(({ channels }) => channels)
    return listChannels(stores, match, now.ms)
  }

  /** Returns the invariants that are broken, in words. It is slow: for the simulator and on demand. */
  audit(): readonly string[] {
    return [...this.#log.audit(), ...this.#log.stores.flatMap((store) => store.audit())]
  }
}
