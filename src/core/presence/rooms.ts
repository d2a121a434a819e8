import type { Channel } from '../channels/channel.js'
import { isLeaseDatabase, publicDatabaseOf } from '../channels/names.js'
import type { CoreOptions } from '../options.js'
import type { Results } from '../results.js'
import type { OwnPublishes, Writer } from './own-publishes.js'

/** Minimum time between two lists of a room. */
const listPauseMs = 1000
/** Leases that waited for a view change or a silent member are in the order after this time. */
const settleMs = 1500
/** Leases and listed members that one step looks at. Other rooms wait for the next step. */
const checkedMax = 20_000

/** One presence channel, with the channels of its leases. */
interface Room extends Writer {
  readonly database: string
  readonly name: string
  list: Channel | undefined
  /** Those that had not ended at its last check, and newer ones. */
  readonly leases: Set<Channel>
  /** When its list may have become wrong. */
  dueMs: number
  listedMs: number
  /** A list that is not newer than this time must be published again. */
  staleMs: number
}

/** A message of a presence channel. */
interface List {
  readonly count: number
  readonly members?: readonly { readonly id: string }[]
}

// Messages have one character for each byte.
const parse = <Value>(bytes: string): Value => JSON.parse(Buffer.from(bytes, 'latin1').toString())
const stringify = (value: unknown): string => Buffer.from(JSON.stringify(value)).toString('latin1')

/**
 * Turns leases into lists of members. Every node knows the rooms, and one of them is the announcer: it publishes a list
 * whenever the leases differ from the last one. A whole list repairs every earlier mistake, so nothing is handed over.
 */
export class Rooms {
  readonly #rooms = new Map<string, Room>()
  /** The rooms that the current round has yet to look at. */
  #round: Iterator<Room> | undefined
  #term: string | undefined
  #awakeMs = Number.NEGATIVE_INFINITY
  /** Until then nobody is removed, because other nodes may have leases that this one has not seen. */
  #cautiousUntilMs = 0

  constructor(
    private readonly options: CoreOptions,
    private readonly results: Pick<Results, 'contain'>,
    /** On JetStream, each database has its own announcer. */
    private readonly announces: (database: string) => boolean = () => true,
  ) {}

  changed(channel: Channel, isKept: boolean): void {
    const isLease = isLeaseDatabase(channel.database)
    const database = publicDatabaseOf(channel.database)
    const name = isLease ? channel.name.slice(0, channel.name.indexOf('\0')) : channel.name
    const key = `${database}\0${name}`
    const never = Number.NEGATIVE_INFINITY
    const room = this.#rooms.get(key) ?? {
      database,
      name,
      list: undefined,
      leases: new Set<Channel>(),
      dueMs: never,
      listedMs: never,
      staleMs: never,
      isWriting: false,
    }
    // A renewal changes no list.
    const isRenewal = isKept && room.leases.has(channel)
    room.dueMs = isRenewal ? Math.min(room.dueMs, channel.ring.at(0)?.expiresMs ?? never) : never
    if (!isLease) room.list = isKept ? channel : undefined
    else if (isKept) room.leases.add(channel)
    else room.leases.delete(channel)
    if (room.list || room.leases.size > 0) this.#rooms.set(key, room)
    else this.#rooms.delete(key)
  }

  /** Is called while this node is ready. `term` is undefined unless this node is the announcer. It changes when other nodes may have announced. */
  announce(term: string | undefined, nowMs: number, out: OwnPublishes): void {
    // This node is new, was paused, or was cut off from its log.
    if (nowMs - this.#awakeMs > settleMs) this.#cautiousUntilMs = nowMs + this.options.presenceGraceMs
    this.#awakeMs = nowMs
    if (term === undefined) {
      this.#cautiousUntilMs = Math.max(this.#cautiousUntilMs, nowMs + settleMs)
      return
    }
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
      left -= room.leases.size + 4
    }
  }

  /** After a split, subscribers have the list of one side. Those of the other side come late and are not delivered. */
  #repeatAll(nowMs: number): void {
    for (const room of this.#rooms.values()) {
      room.staleMs = Math.floor(nowMs) - 1
      room.dueMs = nowMs
    }
  }

  #check(room: Room, nowMs: number, out: OwnPublishes): void {
    const { presenceTimeoutMs, retentionMs } = this.options
    const last = room.list?.ring.at(0)
    const before = last ? parse<List>(`{${last.tail}`) : { count: 0 }
    const members = this.#membersOf(room, nowMs)
    const isCautious = nowMs < this.#cautiousUntilMs
    if (isCautious) {
      for (const member of before.members ?? []) if (!members.has(member.id)) members.set(member.id, stringify(member))
      room.dueMs = Math.min(room.dueMs, this.#cautiousUntilMs)
    }
    const count = isCautious ? Math.max(members.size, before.count) : members.size
    // A list with members must never expire, or a new subscriber would see nobody.
    const refreshMs = (last?.bornMs ?? nowMs) + Math.min(presenceTimeoutMs, retentionMs / 2)
    if (count > 0) room.dueMs = Math.min(room.dueMs, refreshMs)
    const isStale = last !== undefined && (last.bornMs <= room.staleMs || (count > 0 && nowMs >= refreshMs))
    if (!isStale && count === before.count && (before.members?.every(({ id }) => members.has(id)) ?? true)) return
    const isListed = count === members.size && count <= this.options.presenceMembersMax
    const tail = isListed ? listTail(members, before) : `"count":${count}}`
    out.add(room, { database: room.database, channel: room.name, head: '', tail })
    room.listedMs = nowMs
    room.dueMs = nowMs
  }

  /** Returns the entry of each member by its id, and notes when the first lease ends. */
  #membersOf(room: Room, nowMs: number): Map<string, string> {
    const members = new Map<string, string>()
    room.dueMs = Number.POSITIVE_INFINITY
    for (const channel of room.leases) {
      const lease = channel.ring.at(0)
      if (!lease || lease.expiresMs <= nowMs) {
        room.leases.delete(channel)
        continue
      }
      // Beyond the limit only the count matters.
      members.set(
        channel.name.slice(room.name.length + 1),
        members.size < this.options.presenceMembersMax ? lease.tail : '',
      )
      room.dueMs = Math.min(room.dueMs, lease.expiresMs)
    }
    return members
  }
}

/** Returns a list without its opening brace, as `MessageBody` has it. */
const listTail = (members: ReadonlyMap<string, string>, before: List): string => {
  const ids = [...members.keys()].sort()
  const earlier = new Set(before.members?.map(({ id }) => id))
  const joined = stringify(ids.filter((id) => !earlier.has(id)))
  const left = stringify([...earlier].filter((id) => !members.has(id)))
  return `"count":${ids.length},"members":[${ids.map((id) => members.get(id))}],"joined":${joined},"left":${left}}`
}
