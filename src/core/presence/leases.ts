// Keeps this node's subscribers listed in their presence rooms, by writing and renewing their leases. A lease is a
// message with a time to live, which says that a user is in a room.
//
// `Engine` calls this file when a subscriber comes or goes, and several times a second. A user's lease is renewed for
// as long as any node serves the user, and expires within a bounded time after that, even if that node dies.
import type { ByteString } from '../../shared/byte-string.js'
import type { Channel } from '../channels/channel.js'
import {
  leaseName,
  leaseTenantOf,
  presenceKindOf,
  publicTenantOf,
  siblingName,
  splitPresenceName,
} from '../channels/names.js'
import type { Revocation, Revocations } from '../channels/revocations.js'
import { detachString } from '../log/block.js'
import type { NewMessage } from '../log/record.js'
import type { CoreOptions } from '../options.js'
import type { Membership, Subscribe, Subscriber } from '../step.js'
import type { OwnPublishes, Writer } from './own-publishes.js'
import { readState } from './states.js'

/** A lease is renewed when less than this fraction of its lifetime is left. */
const renewedBelow = 0.75
/**
 * While a user is over the write budget, a change of the user's lease waits until less than this fraction of the
 * lease's lifetime is left.
 */
const changedBelow = 0.25

/** The time to live of a lease that ends a membership immediately. */
const shortestTtlMs = 1

/**
 * How many times per grace period a node renews its leases while it receives no lease updates from NATS. Another node
 * may have shortened a lease to the grace period, and this node would not notice.
 */
const blindRenewals = 3

/**
 * If this much time passes between two checks, the node assumes that its process was paused. After a pause or a
 * membership change, the node also allows this long for delayed requests and other nodes' lease renewals to arrive.
 */
export const recoveryMs = 1500

/** How complete and how current this node's replica of a tenant's presence leases is. Only JetStream reports it. */
export interface LeaseCopy {
  /** False until this node has finished loading the tenant's presence leases from NATS. */
  readonly isLoaded: boolean
  /** True if this node has stopped receiving lease updates from NATS. Its own writes may still succeed. */
  readonly isStale: boolean
  /** True if NATS discarded valid leases before this node read them, so that the node may miss connected users. */
  readonly lacksLeases: boolean
}

/**
 * One user's presence session in one room, with the subscribers that the session has on this node. This node renews the
 * session's lease.
 */
interface LocalSession extends Writer {
  readonly key: string
  /** The tenant and the name of the channel that holds the session's lease. */
  readonly tenant: string
  readonly name: string
  entry: ByteString
  /** Who is charged for changes of the lease: the user of the latest subscriber. */
  principal?: string | undefined
  readonly subscribers: Set<Subscriber>
  /** The value of `Revocations.version` when the latest subscriber was permitted to join. */
  checkedVersion: number
  /**
   * The latest client event for which the presence lease has not been updated yet:
   * - `polled`: a subscriber of the session has polled or connected.
   * - `closed`: a subscriber has disconnected.
   * - `shortened`: after a disconnect, a lease with a shorter lifetime was sent, and may need to be sent again.
   */
  pendingEvent: 'polled' | 'closed' | 'shortened' | undefined
  /** When the lease is next checked for renewal. */
  dueMs: number
  /**
   * When this node's latest renewal would expire. That renewal may not be in this node's log yet, although its publish
   * has ended: the outcome is unknown if, for example, NATS was electing a leader.
   */
  renewedUntilMs: number
  /**
   * Until this time, a disconnect does not shorten the lease. The client has reconnected after its previous node
   * stopped or failed, so a disconnect may only mean that the attempt has timed out. It is 0 for all other clients,
   * and after a later disconnect.
   */
  reconnectingUntilMs: number
}

/**
 * The presence leases that this node renews. A lease is a message with a time to live, on a channel of its own. It
 * belongs to a presence session and not to a node or connection, so it needs no cleanup after a crash, and follows its
 * client to another node. If several nodes write the same lease, the last write in the total order wins.
 */
export class Leases {
  readonly #localSessions = new Map<string, LocalSession>()
  readonly #bySubscriber = new WeakMap<Subscriber, readonly LocalSession[]>()
  /** The leases of removed members that the presence leader has yet to end, as they were at the removal. */
  readonly #awaitedEnds = new Map<Channel, { readonly checkedVersion: number; readonly expiresMs: number }>()
  /** The wall clock at the current step. */
  wallMs = 0
  #checkedMs = Number.POSITIVE_INFINITY
  #lastPause = { fromMs: 0, recoveredMs: Number.NEGATIVE_INFINITY }

  constructor(
    private readonly options: CoreOptions,
    private readonly find: (tenant: string, name: string) => Channel | undefined,
    /** Charges a user for the member list that a changed lease causes. */
    private readonly chargeRoom: (principal: string | undefined, tenant: string, name: string) => void,
    private readonly revocations: Revocations,
  ) {}

  /**
   * Returns how long a request that is being processed now may have been waiting, because this node was paused or not
   * ready. A lease written for such a request is shortened by that time.
   */
  #requestAgeMs(nowMs: number): number {
    if (nowMs - this.#checkedMs > recoveryMs) return nowMs - this.#checkedMs
    return nowMs < this.#lastPause.recoveredMs ? nowMs - this.#lastPause.fromMs : 0
  }

  /**
   * True just after a long pause of this node. Requests that it reads at that time may be stale, and come from users
   * who have since left their room through another node.
   */
  mayBeOutdated(nowMs: number): boolean {
    const { presenceGraceMs, presenceTimeoutMs } = this.options
    const maxAgeMs = Math.min(presenceGraceMs, presenceTimeoutMs / 2)
    return this.#requestAgeMs(nowMs) > maxAgeMs
  }

  /**
   * True if the user has explicitly left the presence session of this lease. Leaving is final, even if a renewal of the
   * lease is ordered after the leave.
   */
  hasLeft({ tenant, name }: Pick<Channel, 'tenant' | 'name'>): boolean {
    const tombstones = this.find(tenant, siblingName(name, 'left'))
    return tombstones !== undefined && tombstones.ring.length > 0
  }

  /**
   * Guards against a client resending an outdated presence state. A resent state overwrites the stored copy of the
   * user's state, which may be the only remaining record of a newer update. So if the stored copy is newer, this
   * returns a message with that copy's content. Otherwise it returns `message` unchanged.
   */
  preferLaterCopy(message: NewMessage): NewMessage {
    const { tenant, channel, tail } = message
    if (presenceKindOf(channel) !== 'copy') return message
    const record = this.find(tenant, channel)?.ring.at(0)
    const stored = record && readState(record, true)
    // Accept the presence state that the client has resent if it is at least as new as the stored state. Also accept it
    // if the stored state was erased when the user left, because a returning user may restore any earlier state.
    if (!stored?.text || stored.version <= Number.parseInt(tail as string, 10)) return message
    return { ...message, tail: `${stored.version} ${stored.text}` }
  }

  /**
   * Called when any node has written this presence lease, or the lease has expired. If this node serves the lease's
   * session, it schedules a new check of the lease.
   */
  onLeaseChanged({ tenant, name }: Channel): void {
    const localSession = this.#localSessions.get(`${tenant}\0${name}`)
    if (localSession) localSession.dueMs = 0
  }

  /**
   * Returns how many of these room memberships are new, meaning that no unexpired lease exists for them and none is
   * about to be written.
   */
  countJoins(tenant: string, memberships: readonly Membership[], nowMs: number): number {
    return memberships.filter((membership) => {
      const lease = this.find(leaseTenantOf(tenant), leaseName(membership))
      const validUntilMs = lease?.ring.at(0)?.expiresMs ?? lease?.reservedUntilMs ?? 0
      return validUntilMs <= nowMs
    }).length
  }

  /** Records that a subscriber is now a member of exactly the rooms that its poll names. */
  setMemberships({ subscriber, tenant, memberships = [], isPush }: Subscribe, nowMs: number): void {
    const isNew = !this.#bySubscriber.has(subscriber)
    const isNewConnection = isPush && isNew
    const reconnectingUntilMs = isNewConnection ? nowMs + this.options.presenceGraceMs : 0
    this.endMemberships(subscriber, true, nowMs)
    if (memberships.length === 0) return

    const localSessions = memberships.map((each) =>
      this.#getOrCreateSession(leaseTenantOf(tenant), leaseName(each), each.entry, reconnectingUntilMs),
    )
    this.#bySubscriber.set(subscriber, localSessions)
    for (const localSession of localSessions) {
      localSession.subscribers.add(subscriber)
      localSession.principal = subscriber.principal
      if (isNew) localSession.checkedVersion = this.revocations.version
      // A further attempt of a client that is still reconnecting extends its time to reconnect.
      if (isNewConnection && nowMs < localSession.reconnectingUntilMs)
        localSession.reconnectingUntilMs = reconnectingUntilMs
      this.#recordEvent(localSession, 'polled')
    }
  }

  /** Finds or creates the local session for a room membership, and updates its member entry. */
  #getOrCreateSession(tenant: string, name: string, entry: ByteString, reconnectingUntilMs: number): LocalSession {
    const key = detachString(`${tenant}\0${name}`)
    const localSession = this.#localSessions.get(key) ?? {
      key,
      tenant: key.slice(0, tenant.length),
      name: key.slice(tenant.length + 1),
      entry,
      subscribers: new Set<Subscriber>(),
      checkedVersion: this.revocations.version,
      pendingEvent: undefined,
      dueMs: 0,
      renewedUntilMs: 0,
      reconnectingUntilMs,
      isWriting: false,
    }
    localSession.entry = entry
    this.#localSessions.set(key, localSession)
    return localSession
  }

  /**
   * Ends a subscriber's memberships. `hasLeft` is true if the client disconnected, which shortens its leases unless
   * it has just reconnected (see `reconnectingUntilMs`). It is false if this node is moving the client elsewhere.
   */
  endMemberships(subscriber: Subscriber, hasLeft: boolean, nowMs: number): void {
    const localSessions = this.#localSessions.size > 0 ? this.#bySubscriber.get(subscriber) : undefined
    if (!localSessions) return
    this.#bySubscriber.delete(subscriber)
    for (const localSession of localSessions) {
      if (nowMs >= localSession.reconnectingUntilMs) localSession.reconnectingUntilMs = 0
      const wasMember = localSession.subscribers.delete(subscriber)
      if (wasMember && hasLeft) this.#recordEvent(localSession, 'closed')
    }
  }

  /** Returns the revocation that has removed the member of this lease from its room since `checkedVersion`. */
  #findRevocation({ tenant, name }: Pick<Channel, 'tenant' | 'name'>, checkedVersion: number): Revocation | undefined {
    if (this.revocations.count === 0) return undefined
    const [room, member] = splitPresenceName(name)
    return this.revocations.findForChannel(member, publicTenantOf(tenant), room, { checkedVersion }, this.wallMs)
  }

  /**
   * True if the member has recently been removed from the room, by a revocation since `checkedVersion`. A node that
   * starts also receives old revocations, whose users may have been granted the room again.
   */
  wasRemoved(tenant: string, room: string, member: string, checkedVersion = 0): boolean {
    const revocation = this.revocations.findForChannel(member, tenant, room, { checkedVersion }, this.wallMs)
    return revocation !== undefined && revocation.atMs > this.wallMs - this.options.presenceTimeoutMs
  }

  /**
   * Ends this lease at the next check, if a revocation since `checkedVersion` has removed its member. The presence leader
   * does that for members that no node serves at the moment, as between two polls. A node that still permits the member
   * renews the lease.
   */
  endIfRevoked(lease: Channel, checkedVersion: number): void {
    const { tenant, name } = lease
    const [room, member] = splitPresenceName(name)
    const record = lease.ring.at(0)
    if (!record || !this.wasRemoved(publicTenantOf(tenant), room, member, checkedVersion)) return
    const isServedHere = this.#localSessions.has(`${tenant}\0${name}`)
    if (isServedHere) return
    this.#getOrCreateSession(tenant, name, detachString(record.tail.toString()), 0).checkedVersion = checkedVersion
  }

  /** Remembers a lease that another node must end if its member was removed, in case that node fails first. */
  awaitEnd(lease: Channel, checkedVersion: number): void {
    const [room, member] = splitPresenceName(lease.name)
    const record = lease.ring.at(0)
    if (!record || !this.wasRemoved(publicTenantOf(lease.tenant), room, member, checkedVersion)) return
    this.#awaitedEnds.set(lease, { checkedVersion, expiresMs: record.expiresMs })
  }

  /**
   * Ends the awaited leases for which this node has become the presence leader. A lease that was written since the
   * removal is left alone: either it has been ended, or its member has been granted the room again.
   */
  endAwaited(isLeader: (lease: Channel) => boolean, nowMs: number): void {
    for (const [lease, { checkedVersion, expiresMs }] of this.#awaitedEnds) {
      const isStored = this.find(lease.tenant, lease.name) === lease
      const isOpen = isStored && nowMs < expiresMs && lease.ring.at(0)?.expiresMs === expiresMs
      if (isOpen && !isLeader(lease)) continue
      this.#awaitedEnds.delete(lease)
      if (isOpen) this.endIfRevoked(lease, checkedVersion)
    }
  }

  #recordEvent(localSession: LocalSession, news: LocalSession['pendingEvent']): void {
    localSession.pendingEvent = news
    localSession.dueMs = 0
  }

  /** Writes the leases that are due. It is called several times a second while the node is ready. */
  check(nowMs: number, out: OwnPublishes, copyOf?: (tenant: string) => LeaseCopy | undefined): void {
    const wasPaused = nowMs - this.#checkedMs > recoveryMs
    if (wasPaused) this.#lastPause = { fromMs: this.#checkedMs, recoveredMs: nowMs + recoveryMs }
    this.#checkedMs = nowMs

    for (const localSession of this.#localSessions.values()) {
      const copy = copyOf?.(localSession.tenant)
      // Wait for the leases to load. Without its lease, a client that reconnects would look like a new member.
      if (copy?.isLoaded === false && nowMs < localSession.reconnectingUntilMs) continue
      const isBlind = copy?.isStale === true
      const isDue = isBlind || localSession.dueMs <= nowMs
      if (isDue && !localSession.isWriting) this.#checkSession(localSession, nowMs, out, isBlind)
    }
  }

  /**
   * Renews, shortens or ends the lease of one session, and forgets the session when nothing is left to do. `isBlind` is
   * true while this node receives no lease updates, so that its copy of the lease may be out of date.
   */
  #checkSession(localSession: LocalSession, nowMs: number, out: OwnPublishes, isBlind: boolean): void {
    const { presenceTimeoutMs, presenceGraceMs } = this.options
    const { tenant, name, subscribers, principal } = localSession
    const mustShortenAgain = localSession.pendingEvent === 'shortened' && localSession.hasFailed
    const news = mustShortenAgain ? 'closed' : localSession.pendingEvent

    // Remove the subscribers whose polls have received a response. Unlike a disconnect, a completed poll causes no
    // `cancel` input that would remove the subscriber.
    for (const subscriber of subscribers) {
      if (!subscriber.subscription) subscribers.delete(subscriber)
    }

    const lease = this.find(tenant, name)?.ring.at(0)
    const remainingMs = (lease?.expiresMs ?? nowMs) - nowMs
    // A room member gets extra time to reconnect only after it has moved here from another node. Such a member still
    // has a lease that outlasts the grace period. A new member has no lease, and a member that reloads its web app has
    // a shortened lease.
    if (remainingMs <= presenceGraceMs) localSession.reconnectingUntilMs = 0
    const write = (ttlMs: number): void =>
      out.add(localSession, { tenant, channel: name, head: '', tail: localSession.entry, ttlMs: Math.ceil(ttlMs) })

    // A member that has been removed from the room gets no grace period. Its session is not marked as left, because
    // the same client may be granted the room again.
    if (subscribers.size === 0 && this.#findRevocation(localSession, localSession.checkedVersion)) {
      if (remainingMs > 0 || localSession.renewedUntilMs > nowMs) write(shortestTtlMs)
      this.#localSessions.delete(localSession.key)
      return
    }

    // Joins, disconnects and changed member entries count against the user's write budget. If the user is over budget,
    // the change waits until the lease is about to expire, so a user who keeps reconnecting causes no writes at all.
    const isJoin = remainingMs <= 0
    const hasNewEntry = lease?.tail !== localSession.entry
    const isCharged = news === 'closed' || (!isBlind && (isJoin || hasNewEntry))
    if (isCharged) {
      const canWait = remainingMs > presenceTimeoutMs * changedBelow
      if (canWait && out.isOverBudget(principal)) return
      out.charge(principal)
      this.chargeRoom(principal, tenant, name)
    }

    localSession.pendingEvent = undefined
    if (this.mayBeOutdated(nowMs)) {
      // Write nothing after a long pause of this node, because the user may have left through another node meanwhile.
      if (subscribers.size === 0) this.#localSessions.delete(localSession.key)
    } else if (this.hasLeft(localSession)) {
      // The user has left the presence session, although a proxy may still hold its connection open. Overwrite the
      // session's lease with a lease that expires immediately. The old lease could otherwise
      // outlast the record that says the session has ended.
      if (remainingMs > 0) write(shortestTtlMs)
      this.#localSessions.delete(localSession.key)
    } else if (subscribers.size > 0 || news === 'polled') {
      const ttlMs = presenceTimeoutMs - this.#requestAgeMs(nowMs)
      localSession.dueMs = nowMs + remainingMs - ttlMs * renewedBelow
      // Rewrite the lease immediately if the user's entry has changed, for instance because a new token carries
      // different `info`. Other members should not have to wait for the next renewal to see it.
      if (news === 'polled' && hasNewEntry) localSession.dueMs = nowMs
      // While this node receives no lease updates, another node may have shortened the lease unnoticed. So renew it
      // several times in each grace period, whatever the local copy says.
      if (isBlind) localSession.dueMs = localSession.renewedUntilMs - ttlMs + presenceGraceMs / blindRenewals
      if (localSession.dueMs <= nowMs) {
        write(ttlMs)
        localSession.renewedUntilMs = nowMs + ttlMs
      }
    } else if (localSession.reconnectingUntilMs > 0) {
      // The client disconnected just after changing nodes, perhaps because its reconnect timed out.
      // Its presence lease is not shortened, so the client stays in the room while it retries.
      // The session is kept, too, because a subscribe request that the log has postponed will be repeated.
      localSession.dueMs = localSession.reconnectingUntilMs
      if (localSession.dueMs <= nowMs) this.#localSessions.delete(localSession.key)
    } else if (news === 'closed' && Math.max(remainingMs, localSession.renewedUntilMs - nowMs) > presenceGraceMs) {
      // When a client disconnects, its presence lease is not ended, but shortened to expire after the grace period. If
      // the client's session is still connected to another node, that node renews the lease.
      write(presenceGraceMs)
      localSession.pendingEvent = 'shortened'
    } else if (localSession.hasFailed && localSession.renewedUntilMs > nowMs) {
      // A renewal with an unknown outcome may still be ordered after a removal, and only this node could then end it.
      localSession.dueMs = localSession.renewedUntilMs
    } else {
      this.#localSessions.delete(localSession.key)
    }
  }
}
