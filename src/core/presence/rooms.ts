import type { Channel } from '../channels/channel.js'
import { isLeaseDatabase, publicDatabaseOf, siblingName, splitPresenceName } from '../channels/names.js'
import type { Entry } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { Results } from '../results.js'
import { type Leases, settleMs } from './leases.js'
import type { OwnPublishes, Writer } from './own-publishes.js'
import { readState, type State } from './states.js'

/** Minimum time between two lists of a room. */
const listPauseMs = 1000
/** A member stays listed this long after a leave, because the first lease of another tab may still be on its way. */
const handoverMs = 400
/** Leases and listed members that one step looks at. Other rooms wait for the next step. */
const checkedMax = 20_000
/** Larger members are replaced by their count, because NATS refuses a message above 1 MiB by default. */
export const listBytesMax = 750_000

const never = Number.NEGATIVE_INFINITY

/** One presence channel, with the channels of its leases, tombstones and states. */
interface RoomState extends Writer {
  readonly database: string
  readonly name: string
  list: Channel | undefined
  /** The room's channels in the database of leases. A lease that was running at the last check maps to its content. */
  readonly records: Map<Channel, string | undefined>
  /** When its list may have become wrong. */
  dueMs: number
  listedMs: number
  /** A list that is not newer than this time must be published again. */
  staleMs: number
}

/** A message of a presence channel. */
interface RoomList {
  readonly count: number
  readonly members?: readonly { readonly id: string; readonly info?: unknown }[]
}

/**
 * A time in which this node could not see the renewals of other nodes. A lease that was still running at `fromMs`
 * counts until `untilMs`. One that had ended before is over, so faults in a row cannot keep a member for ever.
 */
interface Outage {
  readonly fromMs: number
  readonly untilMs: number
}

// Messages have one character for each byte.
const parse = <Value>(bytes: string): Value => JSON.parse(Buffer.from(bytes, 'latin1').toString())
const stringify = (value: unknown): string => Buffer.from(JSON.stringify(value)).toString('latin1')

/**
 * Turns leases into lists of members. Every node knows the rooms, and one of them is the announcer: it publishes a list
 * whenever the leases differ from the last one. A whole list repairs every earlier mistake, so nothing is handed over.
 */
export class Rooms {
  readonly #rooms = new Map<string, RoomState>()
  /** The rooms that the current round has yet to look at. */
  #round: Iterator<RoomState> | undefined
  #term: string | undefined
  /** When `announce` was last called, and when it was last called with a term. */
  #awakeMs: number | undefined
  #announcedMs = never
  #outages: readonly Outage[] = []

  constructor(
    private readonly options: CoreOptions,
    private readonly results: Pick<Results, 'contain'>,
    private readonly leases: Pick<Leases, 'hasLeft'>,
    /** On JetStream, each database has its own announcer. */
    private readonly announces: (database: string) => boolean = () => true,
  ) {}

  /**
   * Tells a new node that its log has all earlier leases, as JetStream does. Those that ended before this time are then
   * over. On the mesh, a new node must assume that it has missed their renewals.
   */
  startComplete(nowMs: number): void {
    this.#awakeMs = nowMs
    this.#announcedMs = nowMs
  }

  changed(channel: Channel, isKept: boolean): void {
    const isLease = isLeaseDatabase(channel.database)
    const database = publicDatabaseOf(channel.database)
    const name = isLease ? channel.name.slice(0, channel.name.indexOf('\0')) : channel.name
    const key = `${database}\0${name}`
    const room = this.#rooms.get(key) ?? {
      database,
      name,
      list: undefined,
      records: new Map<Channel, string | undefined>(),
      dueMs: never,
      listedMs: never,
      staleMs: never,
      isWriting: false,
    }
    // A lease that is rewritten with the same content changes no list, so the room needs no check before it ends.
    const checked = room.records.get(channel)
    const isRenewal = isKept && checked !== undefined && checked === channel.ring.at(0)?.tail
    room.dueMs = isRenewal ? Math.min(room.dueMs, channel.ring.at(0)?.expiresMs ?? never) : never
    if (!isLease) room.list = isKept ? channel : undefined
    else if (isKept) room.records.set(channel, isRenewal ? checked : undefined)
    else room.records.delete(channel)
    if (room.list || room.records.size > 0) this.#rooms.set(key, room)
    else this.#rooms.delete(key)
  }

  /** Is called while this node is ready. `term` is undefined unless this node is the announcer. It changes when other nodes may have announced. */
  announce(term: string | undefined, nowMs: number, out: OwnPublishes): void {
    const { presenceGraceMs, presenceTimeoutMs } = this.options
    const awakeMs = this.#awakeMs ?? nowMs - presenceGraceMs
    this.#awakeMs = nowMs
    // This node is new, was paused, or was cut off from its log. Clients need time to return, too.
    if (nowMs - awakeMs > settleMs) this.#addOutage(awakeMs, Math.min(presenceGraceMs, nowMs - awakeMs + settleMs))
    if (term === undefined) return
    // The order has stood still, or another node was the announcer.
    if (this.#announcedMs < awakeMs) this.#addOutage(Math.max(this.#announcedMs, nowMs - presenceTimeoutMs), settleMs)
    this.#announcedMs = nowMs
    if (term !== this.#term) this.#repeatAll(nowMs)
    this.#term = term
    this.#round ??= this.#rooms.values()
    for (let left = checkedMax; left > 0; ) {
      const { done, value: room } = this.#round.next()
      if (done) {
        this.#round = undefined
        return
      }
      if (room.isWriting || nowMs < room.dueMs || nowMs < room.listedMs + listPauseMs) continue
      if (!this.announces(room.database)) continue
      try {
        this.#check(room, nowMs, out)
      } catch (error) {
        room.listedMs = nowMs + this.options.presenceGraceMs
        this.results.contain(error)
      }
      left -= room.records.size + 4
      // Updates in a very large room change no list, and would otherwise have it read in every round.
      if (room.records.size > checkedMax / 10) room.listedMs = nowMs
    }
  }

  #addOutage(fromMs: number, forMs: number): void {
    const nowMs = this.#awakeMs ?? 0
    this.#outages = [...this.#outages.filter(({ untilMs }) => untilMs > nowMs), { fromMs, untilMs: nowMs + forMs }]
  }

  /** After a split, subscribers have the list of one side. Those of the other side come late and are not delivered. */
  #repeatAll(nowMs: number): void {
    for (const room of this.#rooms.values()) {
      room.staleMs = Math.floor(nowMs) - 1
      room.dueMs = nowMs
    }
  }

  /** Lists and states are published again after this time, so that they never expire while they have members. */
  get #refreshMs(): number {
    return Math.min(this.options.presenceTimeoutMs, this.options.retentionMs / 2)
  }

  #check(room: RoomState, nowMs: number, out: OwnPublishes): void {
    const { presenceTimeoutMs, presenceMembersMax } = this.options
    const last = room.list?.ring.at(0)
    const before = last ? parse<RoomList>(`{${last.tail}`) : { count: 0 }
    const { leases, ends, states } = this.#takeCensus(room, nowMs)
    // A lease is dropped one timeout after its end at the earliest.
    const forgottenMs = nowMs - presenceTimeoutMs - settleMs
    const isSpared = (id: string): boolean => !leases.has(id) && this.#spares(room, ends.get(id) ?? forgottenMs, nowMs)
    const earlier = new Map(before.members?.map((member) => [member.id, member]))
    const spared = [...(before.members ? earlier : ends).keys()].filter(isSpared)
    // Without names, nobody knows which of the spared members the last count included.
    const most = before.members ? Number.POSITIVE_INFINITY : Math.max(before.count, leases.size)
    const count = Math.min(leases.size + spared.length, most)
    for (const [id, state] of states)
      if (leases.has(id) || isSpared(id)) this.#keepState(room, state, 'present', out)
      else this.#keepState(room, state, earlier.has(id) ? 'left' : 'absent', out)
    const refreshMs = (last?.bornMs ?? nowMs) + this.#refreshMs
    if (count > 0) room.dueMs = Math.min(room.dueMs, refreshMs)
    const isStale = last !== undefined && (last.bornMs <= room.staleMs || (count > 0 && nowMs >= refreshMs))
    const hasNames = count <= presenceMembersMax && (before.members !== undefined || count === leases.size)
    const ids = hasNames ? [...leases.keys(), ...spared.filter((id) => earlier.has(id))].sort() : []
    const entryOf = (id: string): string => {
      const entry = leases.get(id)?.tail ?? stringify({ id, info: earlier.get(id)?.info })
      const state = states.get(id)
      return state?.text ? `${entry.slice(0, -1)},"state":${state.text},"state_version":${state.version}}` : entry
    }
    const members = ids.map(entryOf).join()
    const isListed = hasNames && members.length <= listBytesMax
    const content = isListed ? `"count":${count},"members":[${members}],` : `"count":${count}}`
    if (!isStale && (last ? last.tail.startsWith(content) : count === 0)) return
    const tail = isListed ? content + changesText(ids, earlier) : content
    out.add(room, { database: room.database, channel: room.name, head: '', tail })
    room.listedMs = nowMs
    room.dueMs = nowMs
  }

  /** True if a member without a running lease still counts. The room is then checked again when that is over. */
  #spares(room: RoomState, endMs: number, nowMs: number): boolean {
    const outage = this.#outages.find(({ fromMs, untilMs }) => fromMs <= endMs && nowMs < untilMs)
    if (outage) room.dueMs = Math.min(room.dueMs, outage.untilMs)
    return outage !== undefined || endMs > nowMs
  }

  /**
   * Reads the records of a room, and notes when the first lease ends. Returns three maps by the ids of members: one
   * running lease, the end of the last lease or handover, and the latest state.
   */
  #takeCensus(room: RoomState, nowMs: number) {
    const [leases, ends, states] = [new Map<string, Entry>(), new Map<string, number>(), new Map<string, State>()]
    room.dueMs = Number.POSITIVE_INFINITY
    for (const channel of room.records.keys()) {
      const record = channel.ring.at(0)
      const [, id, , kind] = splitPresenceName(channel.name)
      if (!record) continue
      if (kind === 'update' || kind === 'copy') {
        const isCopy = kind === 'copy'
        const state = readState(record, isCopy)
        if (state.version + (isCopy ? 0.5 : 0) > (states.get(id)?.version ?? -1)) states.set(id, state)
        continue
      }
      const isHandover = kind === 'left' && nowMs < record.bornMs + handoverMs
      const endMs = isHandover ? record.bornMs + handoverMs : this.leases.hasLeft(channel) ? never : record.expiresMs
      ends.set(id, Math.max(endMs, ends.get(id) ?? never))
      room.records.set(channel, endMs > nowMs ? record.tail : undefined)
      if (endMs > nowMs) room.dueMs = Math.min(room.dueMs, endMs)
      if (endMs > nowMs && !isHandover) leases.set(id, record)
    }
    return { leases, ends, states }
  }

  /**
   * Copies the state of a present member before it expires, and erases that of a member that has left. Copies have a
   * channel of their own and name their version, so a copy never overwrites an update that it has crossed.
   */
  #keepState(room: RoomState, state: State, member: 'present' | 'left' | 'absent', out: OwnPublishes): void {
    const { version, text, record } = state
    const { database, channel, bornMs, ttlMs = 0 } = record
    if (text === '') return
    // The update of an absent member may have overtaken its first lease.
    const dueMs = bornMs + { present: this.#refreshMs, absent: this.options.presenceGraceMs, left: never }[member]
    room.dueMs = Math.min(room.dueMs, dueMs)
    if (dueMs > this.#announcedMs) return
    const tail = `${version} ${member === 'present' ? text : ''}`
    out.add(room, { database, channel: siblingName(channel, 'copy'), head: '', tail, ttlMs })
  }
}

/** Returns the end of a list: who has joined and left since the previous one. */
const changesText = (ids: readonly string[], earlier: ReadonlyMap<string, unknown>): string => {
  const present = new Set(ids)
  const joined = stringify(ids.filter((id) => !earlier.has(id)))
  return `"joined":${joined},"left":${stringify([...earlier.keys()].filter((id) => !present.has(id)))}}`
}
