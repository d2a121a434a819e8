// `Feeds` lets hooks with the same channels share one subscription, because a connection has at most 1,000. A feed is a
// subscription with its listeners. Listeners share a feed only while all of them need the same next message:
// 1. A listener joins a feed that is where the listener wants to start. Otherwise it gets a new feed.
// 2. Two feeds merge when both have caught up, and have delivered the same message last.
import type { Bus, BusEvent, CarillonError, RefusedError, Subscription, SubscriptionStatus } from '../client/public.js'
import { type Handover, identifyMessage, type Position, prepareHandover } from './handover.js'
import { type Names, omit, subtract } from './names.js'

export interface FeedRequest extends Pick<Handover, 'latestIds'> {
  readonly names: Names
  /** Where the channels start that `position` does not cover. */
  readonly from: string
  /** Where some or all of the channels resume. */
  readonly position?: Position | undefined
}

/** A hook's callbacks for a shared subscription. One that throws would keep the other hooks from being called. */
export interface Listener {
  /** Must not run application code, which could unmount a hook before all hooks have received the event. */
  onEvent(event: BusEvent): void
  onStatus(status: SubscriptionStatus): void
  /** The user has lost the channels and patterns in `error.channels`. The feed continues with `rest`. */
  onRemoved(error: RefusedError, rest: Names): void
  onCaughtUp?(): void
}

/** A listener's place in a feed. */
export class Membership {
  /** What the listener has been told. */
  status: SubscriptionStatus | undefined
  isCaughtUp = false

  constructor(
    readonly listener: Listener,
    public feed: Feed,
    private readonly firstPosition: Position | undefined,
  ) {}

  /** Where the listener would resume if it left now. Undefined until the feed has been established. */
  get position(): Position | undefined {
    return this.feed.position ?? this.firstPosition
  }

  leave(): void {
    this.feed.remove(this)
  }
}

export class Feeds {
  /** The feeds that take further listeners, by their names as JSON. */
  readonly #byNames = new Map<string, Set<Feed>>()

  constructor(private readonly bus: Bus) {}

  /** Adds a listener, and calls none of its functions before it returns. Throws if the client cannot be used. */
  join(request: FeedRequest, listener: Listener): Membership {
    const key = JSON.stringify(request.names)
    const peers = this.#byNames.get(key) ?? new Set()
    const start = planStart(request)
    const existing = [...peers].find((feed) => feed.isAt(start))
    if (existing) return existing.add(listener, request.position)

    const unlist = (): void => {
      const wasLast = peers.delete(feed) && peers.size === 0
      if (wasLast) this.#byNames.delete(key)
    }
    const feed: Feed = new Feed(this.bus, { names: request.names, start }, { peers, unlist })
    peers.add(feed)
    this.#byNames.set(key, peers)
    return feed.add(listener, request.position)
  }
}

/** A value for the option `from` of `subscribe`, or the handover that must first find one. */
type Start = string | Handover

const planStart = ({ names, from, position, latestIds }: FeedRequest): Start => {
  if (!position) return from
  const added = subtract(names, position.names)
  return added ? { position, added, from, latestIds } : position.cursor
}

interface Listing {
  /** All feeds with the same names that take further listeners. */
  readonly peers: ReadonlySet<Feed>
  /** Removes the feed from `peers`. */
  unlist(): void
}

class Feed {
  readonly #members = new Set<Membership>()
  readonly #closed = new AbortController()
  readonly #start: Start
  /** The request's names, except those that the user has lost. */
  #names: Names
  #subscription: Subscription | undefined
  #status: SubscriptionStatus | undefined
  #isCaughtUp = false
  /** True once the feed has delivered something that a new feed from its start would deliver too. */
  #hasDelivered = false
  /** The last message that is not ephemeral. Undefined after a gap, which another feed may still have before it. */
  #lastMessage: string | undefined

  constructor(
    private readonly bus: Bus,
    { names, start }: { readonly names: Names; readonly start: Start },
    private readonly listing: Listing,
  ) {
    this.#names = names
    this.#start = start
    if (typeof start === 'string') this.#subscribe(start)
    else void this.#handOver(start)
  }

  /** Undefined while the feed has not caught up and is still at its start, which need not be a cursor. */
  get position(): Position | undefined {
    const cursor = this.#subscription?.cursor
    const isAtStart = cursor === this.#start && !this.#isCaughtUp
    if (cursor === undefined || isAtStart) return undefined
    return { names: this.#names, cursor }
  }

  get #isLive(): boolean {
    return this.#isCaughtUp && this.#status?.type === 'connected'
  }

  /** True if a listener that joins now receives what a new feed from `start` would deliver. */
  isAt(start: Start): boolean {
    if (this.#isLive && (start === 'now' || start === this.#subscription?.cursor)) return true
    return !this.#hasDelivered && JSON.stringify(start) === JSON.stringify(this.#start)
  }

  add(listener: Listener, position: Position | undefined): Membership {
    const member = new Membership(listener, this, position)
    this.#members.add(member)
    queueMicrotask(() => member.feed.#update(member))
    return member
  }

  remove(member: Membership): void {
    this.#members.delete(member)
    if (this.#members.size === 0) this.#close()
  }

  #close(): void {
    this.listing.unlist()
    this.#closed.abort()
  }

  #subscribe(from: string): void {
    this.#subscription = this.bus.subscribe(this.#names, (event) => this.#onEvent(event), {
      from,
      signal: this.#closed.signal,
      onStatus: (status) => this.#onStatus(status),
      onCaughtUp: () => this.#onCaughtUp(),
      onRemoved: (error) => this.#onRemoved(error),
    })
  }

  /** Delivers nothing until all lookups have succeeded, so a listener that leaves meanwhile keeps its old position. */
  async #handOver(handover: Handover): Promise<void> {
    const { signal } = this.#closed
    const ignore = (): void => {}
    let isPreparing = true
    // This subscription holds the connection open between the lookups, and reports an outage or a refusal.
    const placeholder = this.bus.subscribe(this.#names, ignore, {
      signal,
      onRemoved: ignore,
      onStatus: (status) => {
        if (isPreparing && status.type !== 'connected') this.#onStatus(status)
      },
    })

    try {
      const { events, cursor } = await prepareHandover(this.bus, handover, signal)
      if (this.#status?.type === 'ended') return
      isPreparing = false
      void placeholder.close()
      this.#subscribe(cursor)
      for (const event of events) this.#deliver(event)
    } catch (error) {
      this.#onStatus({ type: 'ended', error: error as CarillonError })
      this.#close()
    }
  }

  #onEvent(event: BusEvent): void {
    this.#deliver(event)
    if (event.type === 'gap') this.#lastMessage = undefined
    else if (!event.ephemeral) {
      this.#lastMessage = identifyMessage(event)
      this.#tryMerge()
    }
  }

  #deliver(event: BusEvent): void {
    if (event.type === 'gap' || !event.ephemeral || this.#start !== 'now') this.#hasDelivered = true
    for (const { listener } of this.#members) listener.onEvent(event)
  }

  #onCaughtUp(): void {
    this.#isCaughtUp = true
    for (const member of this.#members) this.#update(member)
    this.#tryMerge()
  }

  #onStatus(status: SubscriptionStatus): void {
    if (this.#status?.type === 'ended') return
    this.#status = status
    if (status.type === 'ended') this.listing.unlist()
    for (const member of this.#members) this.#update(member)
  }

  /** A new listener must learn of the refusal too, so it needs a new feed. */
  #onRemoved(error: RefusedError): void {
    this.#names = omit(this.#names, error.channels) ?? this.#names
    this.listing.unlist()
    for (const { listener } of this.#members) listener.onRemoved(error, this.#names)
  }

  /** Tells a listener what it does not know yet. It may leave at any of these steps. */
  #update(member: Membership): void {
    if (this.#status && member.status !== this.#status && this.#members.has(member)) {
      member.status = this.#status
      member.listener.onStatus(this.#status)
    }
    if (this.#isCaughtUp && !member.isCaughtUp && this.#members.has(member)) {
      member.isCaughtUp = true
      member.listener.onCaughtUp?.()
    }
  }

  /** Moves all listeners to a feed that has delivered the same message last, and so will deliver the same next one. */
  #tryMerge(): void {
    const { peers } = this.listing
    const mayMerge = peers.size > 1 && peers.has(this) && this.#isLive && this.#lastMessage !== undefined
    if (!mayMerge) return
    const twin = [...peers].find((feed) => feed !== this && feed.#isLive && feed.#lastMessage === this.#lastMessage)
    if (!twin) return

    for (const member of this.#members) {
      member.feed = twin
      // Both feeds are connected, so the listener's status does not change.
      if (member.status === this.#status) member.status = twin.#status
      twin.#members.add(member)
    }
    this.#members.clear()
    this.#close()
  }
}
