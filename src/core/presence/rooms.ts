// Turns presence leases into the member lists that subscribers receive. `Engine` reports every change of a lease, and
// calls `publishLists` several times a second. All nodes track the rooms, but only one node, the presence leader,
// publishes lists. A member with an unexpired lease is always listed, and no series of faults can keep a member listed
// forever.

import type { ByteString } from '../../shared/byte-string.js'
import type { Channel } from '../channels/channel.js'
import { kindOf, publicTenantOf, siblingName, splitPresenceName } from '../channels/names.js'
import type { Entry } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { Results } from '../results.js'
import { type Leases, recoveryMs } from './leases.js'
import type { OwnPublishes, Writer } from './own-publishes.js'
import { type PresenceState, readState } from './states.js'

/** The minimum time between two publishes of a room's member list. */
const listPauseMs = 1000
/**
 * A user stays listed for this long after leaving a room, because another of the user's tabs may have just joined, and
 * that tab's lease may still be in transit.
 */
const handoverMs = 400
/**
 * The maximum number of leases and listed members that one step examines. The remaining rooms wait for the next step.
 */
const maxChecked = 20_000
/** The fixed work of checking a room, as the number of leases that take equally long to examine. */
const roomOverhead = 4
/**
 * If the members in a list would take more bytes than this, the list contains only their count, because NATS refuses a
 * message above 1 MiB by default.
 */
export const maxListBytes = 750_000

const never = Number.NEGATIVE_INFINITY

/**
 * The state of one presence room: the channel for its member list, and the channels for its members' leases, leave
 * records and presence states.
 */
interface RoomState extends Writer {
  readonly tenant: string
  readonly name: string
  list: Channel | undefined
  /**
   * Maps the name of each internal channel that stores this room's presence data to the content of the channel's
   * membership lease, if that lease was valid at the room's last check.
   */
  readonly records: Map<Channel, string | undefined>
  /** The earliest time at which the room's published list may be out of date, so that the room must be checked. */
  dueMs: number
  listedMs: number
  /** When this node last charged a user for a change of the room. */
  chargedMs?: number
  /** A list that was published at or before this time must be published again, even if nothing has changed. */
  staleMs: number
}

/** A member list that has been published. `members` is undefined if the list gave only their count. */
interface RoomList {
  readonly count: number
  readonly members: ReadonlyMap<string, { readonly info?: unknown }> | undefined
}

/** A summary of the presence records of one room, indexed by user id. */
class Census {
  /** For each user with at least one unexpired lease, one of those leases. */
  readonly leases = new Map<string, Entry>()
  /** The time until which each user counts as present. */
  readonly ends = new Map<string, number>()
  readonly states = new Map<string, PresenceState>()
}

/**
 * A period in which this node could not see other nodes' renewals of presence leases. A lease that was unexpired at
 * `fromMs` is treated as valid until `untilMs`. Leases that had already expired are not extended, so repeated outages
 * cannot keep a user listed for ever.
 */
interface Outage {
  readonly fromMs: number
  readonly untilMs: number
}

/**
 * Tracks all presence rooms. One node, the presence leader, publishes a room's member list whenever the room's
 * unexpired leases no longer match the last list. Each list is complete and so corrects any earlier error, which is why
 * a new presence leader needs no state from the previous presence leader.
 */
export class Rooms {
  readonly #rooms = new Map<string, RoomState>()
  /** The channels with the leases of each member, in all rooms and tenants. */
  readonly #leasesByMember = new Map<string, readonly Channel[]>()
  /** The rooms that the current pass over all rooms has yet to examine. A pass may take several steps. */
  #round: Iterator<RoomState> | undefined
  #term: string | undefined
  /** The time of the last call of `publishLists`, which publishes the member lists of presence rooms. */
  #awakeMs: number | undefined
  /**
   * The time of the last `publishLists` call during which this node was responsible for publishing the rooms' member
   * lists.
   */
  #ledMs = never
  #outages: readonly Outage[] = []

  constructor(
    private readonly options: CoreOptions,
    private readonly results: Pick<Results, 'reportInternalError' | 'nowMs'>,
    private readonly leases: Pick<Leases, 'hasLeft' | 'wasRemoved'>,
    /**
     * True if this node is the presence leader, the node that publishes member lists, for this tenant. Only on
     * JetStream does each tenant have its own presence leader.
     */
    private readonly isPresenceLeader: (tenant: string) => boolean,
  ) {}

  /**
   * Tells presence tracking that this node has missed no lease renewals before `nowMs`, so expired leases need no
   * extension. Called at startup with JetStream, whose log keeps all earlier presence leases. In a mesh cluster, a new
   * node must assume that it has missed renewals.
   */
  startComplete(nowMs: number): void {
    this.#awakeMs = nowMs
    this.#ledMs = nowMs
  }

  /**
   * Called when a room's member list or one of its presence records has changed. Updates the room's index of channels,
   * and schedules a check of the room. `isRetained` is false if the channel no longer has a message.
   */
  onChannelChanged(channel: Channel, isRetained: boolean): void {
    const isLease = kindOf(channel.tenant) === 'leases'
    const tenant = publicTenantOf(channel.tenant)
    const name = isLease ? channel.name.slice(0, channel.name.indexOf('\0')) : channel.name
    const key = `${tenant}\0${name}`
    const room = this.#rooms.get(key) ?? {
      tenant,
      name,
      list: undefined,
      records: new Map<Channel, string | undefined>(),
      dueMs: never,
      listedMs: never,
      staleMs: never,
      isWriting: false,
    }

    // Detect a plain renewal, where a lease is rewritten with the same content. It does not change the member list, so
    // the room need not be checked before the lease expires.
    const checkedContent = room.records.get(channel)
    const isRenewal = isRetained && checkedContent !== undefined && checkedContent === channel.ring.at(0)?.tail
    room.dueMs = isRenewal ? Math.min(room.dueMs, channel.ring.at(0)?.expiresMs ?? never) : never

    if (isLease && isRetained !== room.records.has(channel)) this.#indexLease(channel, isRetained)
    if (!isLease) room.list = isRetained ? channel : undefined
    else if (isRetained) room.records.set(channel, isRenewal ? checkedContent : undefined)
    else room.records.delete(channel)

    if (room.list || room.records.size > 0) this.#rooms.set(key, room)
    else this.#rooms.delete(key)
  }

  #indexLease(channel: Channel, isRetained: boolean): void {
    const [, member, , kind] = splitPresenceName(channel.name)
    if (kind !== 'lease') return
    const leases = this.leasesOf(member)
    const updated = isRetained ? leases.concat(channel) : leases.toSpliced(leases.indexOf(channel), 1)
    if (updated.length > 0) this.#leasesByMember.set(member, updated)
    else this.#leasesByMember.delete(member)
  }

  /** Schedules a check of the rooms whose lists may name a user only because of an outage, as after a removal. */
  recheckExtensions(): void {
    if (!this.#outages.some(({ untilMs }) => untilMs > this.results.nowMs)) return
    for (const room of this.#rooms.values()) room.dueMs = never
  }

  leasesOf(member: string): readonly Channel[] {
    return this.#leasesByMember.get(member) ?? []
  }

  /**
   * Charges a user's write budget for a change of a presence record. The charge covers the work that the change causes
   * at the presence leader: reading the whole room, and publishing a new member list. Further changes of the room
   * within `listPauseMs` are free, because they appear in the same list.
   */
  charge(principal: string | undefined, tenant: string, channel: string, out: OwnPublishes): void {
    const [roomName] = splitPresenceName(channel)
    const room = this.#rooms.get(`${publicTenantOf(tenant)}\0${roomName}`)
    if (!room) return
    const wasJustCharged = this.results.nowMs < (room.chargedMs ?? never) + listPauseMs
    if (wasJustCharged) return
    room.chargedMs = this.results.nowMs
    out.charge(principal, room.records.size, room.list?.ring.at(0)?.size)
  }

  /**
   * Publishes the member lists of the presence rooms that are due. Called only while this node is ready. `term`
   * identifies this node's current period as the publisher of the lists, and is undefined if it is not the publisher.
   * `term` changes whenever another node may have published lists since the last call.
   */
  publishLists(term: string | undefined, nowMs: number, out: OwnPublishes): void {
    const { presenceGraceMs, presenceTimeoutMs } = this.options
    const awakeMs = this.#awakeMs ?? nowMs - presenceGraceMs
    this.#awakeMs = nowMs

    // If this node has just started, was paused or was cut off, it may have missed lease renewals. Keep the affected
    // users listed for a while, so that they have time to reconnect.
    if (nowMs - awakeMs > recoveryMs) this.#addOutage(awakeMs, Math.min(presenceGraceMs, nowMs - awakeMs + recoveryMs))
    if (term === undefined) return

    // If this node has only just taken over publishing the lists, keep users with recently expired leases listed a
    // little longer. The cluster's membership change may have delayed their renewals.
    if (this.#ledMs < awakeMs) this.#addOutage(Math.max(this.#ledMs, nowMs - presenceTimeoutMs), recoveryMs)
    this.#ledMs = nowMs
    if (term !== this.#term) this.#repeatAll(nowMs)
    this.#term = term
    this.#checkDueRooms(nowMs, out)
  }

  /** Continues the pass over all rooms, and checks the rooms that are due, up to `maxChecked` records. */
  #checkDueRooms(nowMs: number, out: OwnPublishes): void {
    this.#round ??= this.#rooms.values()
    let workLeft = maxChecked
    while (workLeft > 0) {
      const { done, value: room } = this.#round.next()
      if (done) {
        this.#round = undefined
        return
      }
      const isDue = nowMs >= room.dueMs && nowMs >= room.listedMs + listPauseMs
      if (room.isWriting || !isDue || !this.isPresenceLeader(room.tenant)) continue

      try {
        this.#checkRoom(room, nowMs, out)
      } catch (error) {
        room.listedMs = nowMs + this.options.presenceGraceMs
        this.results.reportInternalError(error)
      }
      workLeft -= room.records.size + roomOverhead
      // Rate-limit the checks of a very large room, even if this check published no new member list. Every update of a
      // member's presence state triggers a check, so the whole room would otherwise be read on every pass over the
      // rooms.
      if (room.records.size > maxChecked / 10) room.listedMs = nowMs
    }
  }

  #addOutage(fromMs: number, forMs: number): void {
    const nowMs = this.#awakeMs ?? 0
    const ongoing = this.#outages.filter(({ untilMs }) => untilMs > nowMs)
    this.#outages = [...ongoing, { fromMs, untilMs: nowMs + forMs }]
  }

  /**
   * Marks the member lists of all rooms to be published again. This is needed after a view change, which may have
   * dropped the latest lists.
   */
  #repeatAll(nowMs: number): void {
    for (const room of this.#rooms.values()) {
      room.staleMs = Math.floor(nowMs) - 1
      room.dueMs = nowMs
    }
  }

  /** How often member lists and states are published again, so that they do not expire while the room is in use. */
  get #refreshMs(): number {
    return Math.min(this.options.presenceTimeoutMs, this.options.retentionMs / 2)
  }

  /** Brings the states and the member list of a room up to date, and schedules the room's next check. */
  #checkRoom(room: RoomState, nowMs: number, out: OwnPublishes): void {
    const lastRecord = room.list?.ring.at(0)
    const lastList = parseList(lastRecord)
    const census = this.#collectCensus(room, nowMs)
    const isPresent = (id: string): boolean =>
      census.leases.has(id) || this.#staysListed(room, id, census.ends.get(id), nowMs)

    // The state of a user who is listed only because of an outage is left alone. Another presence leader may have
    // erased it.
    for (const [id, state] of census.states) {
      if (census.leases.has(id)) this.#refreshState(room, state, 'present', out)
      else if (!isPresent(id)) this.#refreshState(room, state, lastList.members?.has(id) ? 'left' : 'absent', out)
    }

    // Build the list. A room that is too large gets only a count.
    const { count, ids } = chooseMembers(census, lastList, isPresent)
    const hasNames = count === ids.length && count <= this.options.maxPresenceMembers
    const members = hasNames ? formatMembers(ids.sort(), census, lastList) : undefined
    const content = members ? `"count":${count},"members":${members},` : `"count":${count}}`

    // Publish the list if it has changed, or if the previous list must be repeated.
    const isSame = lastRecord ? lastRecord.tail.startsWith(content) : count === 0
    const refreshAtMs = lastRecord && count > 0 ? lastRecord.acceptedAtMs + this.#refreshMs : Number.POSITIVE_INFINITY
    const isStale = lastRecord !== undefined && (lastRecord.acceptedAtMs <= room.staleMs || nowMs >= refreshAtMs)
    room.dueMs = Math.min(room.dueMs, refreshAtMs)
    if (isSame && !isStale) return
    const tail = members ? content + formatChanges(ids, lastList) : content
    out.add(room, { tenant: room.tenant, channel: room.name, head: '', tail })
    room.listedMs = nowMs
    room.dueMs = nowMs
  }

  /**
   * True if a user whose lease ends at `knownEndMs` must still be listed. That includes an expired lease whose renewal
   * this node may have missed during an outage. In that case the room is checked again when the extension ends. A user
   * who has been removed from the room gets no extension.
   */
  #staysListed(room: RoomState, id: string, knownEndMs: number | undefined, nowMs: number): boolean {
    // If the user's presence lease is no longer stored, estimate when it expired. Expired leases are retained for one
    // presence timeout, so it expired at least that long ago.
    const endMs = knownEndMs ?? nowMs - this.options.presenceTimeoutMs - recoveryMs
    const outage = this.#outages.find(({ fromMs, untilMs }) => fromMs <= endMs && nowMs < untilMs)
    if (!outage || this.leases.wasRemoved(room.tenant, room.name, id)) return endMs > nowMs
    room.dueMs = Math.min(room.dueMs, outage.untilMs)
    return true
  }

  /** Reads all records of a room, and schedules the room's next check for when the first lease expires. */
  #collectCensus(room: RoomState, nowMs: number): Census {
    const { leases, ends, states } = new Census()
    room.dueMs = Number.POSITIVE_INFINITY
    for (const channel of room.records.keys()) {
      const record = channel.ring.at(0)
      const [, id, , kind] = splitPresenceName(channel.name)
      if (!record) continue
      if (kind === 'update' || kind === 'copy') {
        const isCopy = kind === 'copy'
        const state = readState(record, isCopy)
        // A copy wins over the update with the same version, because the copy may erase that state.
        const knownVersion = states.get(id)?.version ?? -1
        const isNewer = isCopy ? state.version >= knownVersion : state.version > knownVersion
        if (isNewer) states.set(id, state)
        continue
      }

      const isHandover = kind === 'left' && nowMs < record.acceptedAtMs + handoverMs
      let endMs = record.expiresMs
      if (isHandover) endMs = record.acceptedAtMs + handoverMs
      else if (this.leases.hasLeft(channel)) endMs = never
      ends.set(id, Math.max(endMs, ends.get(id) ?? never))

      const isValid = endMs > nowMs
      room.records.set(channel, isValid ? record.tail : undefined)
      if (!isValid) continue
      room.dueMs = Math.min(room.dueMs, endMs)
      if (!isHandover) leases.set(id, record)
    }
    return { leases, ends, states }
  }

  /**
   * Republishes a room member's presence state before it expires, or erases the state if the user has left. The write
   * goes to a separate `copy` channel and carries the state's version, so it cannot overwrite a concurrent update from
   * the user.
   */
  #refreshState(room: RoomState, state: PresenceState, member: 'present' | 'left' | 'absent', out: OwnPublishes): void {
    const { version, text, record } = state
    const { tenant, channel, acceptedAtMs, ttlMs = 0 } = record
    if (text === '') return
    // Decide when to refresh or erase the user's stored presence state. The state of a user who is not in the room
    // (`absent`) is erased only after a grace period, because a state update can arrive before the lease that adds the
    // user to the room.
    const delaysMs = { present: this.#refreshMs, absent: this.options.presenceGraceMs, left: never }
    const dueMs = acceptedAtMs + delaysMs[member]
    room.dueMs = Math.min(room.dueMs, dueMs)
    if (dueMs > this.#ledMs) return
    const tail = `${version} ${member === 'present' ? text : ''}`
    out.add(room, { tenant, channel: siblingName(channel, 'copy'), head: '', tail, ttlMs })
  }
}

/**
 * Returns the number of a presence room's members, and the user ids that may appear in the room's next published member
 * list.
 */
const chooseMembers = ({ leases, ends }: Census, before: RoomList, isPresent: (id: string) => boolean) => {
  // These users have no valid lease, but stay listed because of an outage or a handover between tabs.
  const candidates = before.members ?? ends
  const spared = [...candidates.keys()].filter((id) => !leases.has(id) && isPresent(id))
  const count = leases.size + spared.length
  if (before.members) return { count, ids: [...leases.keys(), ...spared] }
  // The room's previously published member list gave only a count, so it is unknown which users with expired leases it
  // included. Such users may therefore keep the member count at its previous value, but must not raise it.
  const maxCount = Math.max(before.count, leases.size)
  return { count: Math.min(count, maxCount), ids: [...leases.keys()] }
}

/** Returns the JSON array of these members with their states, or undefined if it is too large for a list. */
const formatMembers = (ids: readonly string[], { leases, states }: Census, before: RoomList): string | undefined => {
  const format = (id: string): string => {
    const entry = leases.get(id)?.tail ?? stringify({ id, info: before.members?.get(id)?.info })
    const state = states.get(id)
    return state?.text ? `${entry.slice(0, -1)},"state":${state.text},"state_version":${state.version}}` : entry
  }
  const members = ids.map(format).join()
  return members.length <= maxListBytes ? `[${members}]` : undefined
}

/**
 * Returns the last part of a member list's JSON, which names the members that have joined and left since the previous
 * list.
 */
const formatChanges = (ids: readonly string[], { members: earlier = new Map() }: RoomList): string => {
  const present = new Set(ids)
  const joined = ids.filter((id) => !earlier.has(id))
  const left = [...earlier.keys()].filter((id) => !present.has(id))
  return `"joined":${stringify(joined)},"left":${stringify(left)}}`
}

/** Parses a published member list. */
const parseList = (record: Entry | undefined): RoomList => {
  if (!record) return { count: 0, members: undefined }
  const json = Buffer.from(`{${record.tail}`, 'latin1').toString()
  const { count = 0, members } = JSON.parse(json)
  const byId = members && new Map(members.map((member: { id: string }) => [member.id, member]))
  return { count, members: byId }
}

const stringify = (value: unknown): ByteString => Buffer.from(JSON.stringify(value)).toString('latin1')
