// Connection state recovery: keeps the last minutes of the log, and computes which events a reconnecting client has
// missed. The adapter calls it when a client presents a session id and an offset. A replay is either complete or
// refused.
import type { Room } from 'socket.io-adapter'
import { type AdapterEntry, isTarget, sessionKey } from './entry.js'
import { decodeEntries, type EntryBatch, formatOffset } from './log.js'

export const historyLimits = {
  /**
   * The most characters of JSON that a server keeps for recovery. Beyond this, the oldest entries are dropped early.
   */
  size: 2 ** 26,
  /**
   * A connected session is written to the log again at this interval, so that an idle client's offset never gets too
   * old.
   */
  refreshMs: 60_000,
}

/** One element of the linked list of retained batches. */
interface Kept {
  readonly batch: EntryBatch
  /** The position of this batch among all batches that this server has read. */
  readonly number: number
  /** The keys of the sessions for which this batch holds an `open` entry. */
  readonly sessions: string[]
  /**
   * The decoded entries, which are filled in by the first replay. Until then only the JSON is kept, which costs the
   * garbage collector much less.
   */
  entries?: readonly AdapterEntry[]
  next?: Kept
}

interface RecoveryPosition {
  readonly kept: Kept
  readonly index: number
}

/** Follows one session through the log, and collects the events that its client has missed. */
export class Replay {
  /** The offsets that the client has missed, each with its event. The offset of a session entry has no event. */
  readonly missed: { readonly offset: string; readonly event: AdapterEntry<'event'> | undefined }[] = []
  session: AdapterEntry<'session'>
  rooms: Set<Room>
  /** The number of times that a server has claimed this session within the replayed part of the log. */
  claims = 0
  /** The wall-clock time, in milliseconds, at which a server noticed that the client had disconnected. */
  closedAt = Number.POSITIVE_INFINITY
  hasEnded = false
  /**
   * The server that holds the session at the current position. Only its `local` broadcasts are meant for the client.
   */
  #owner: string
  #kept: Kept
  #index: number

  /** `start` is the position of an `open` entry of the session. The client has received all events up to `offset`. */
  constructor(
    start: RecoveryPosition,
    private readonly offset: RecoveryPosition,
  ) {
    this.#kept = start.kept
    this.#index = start.index
    this.session = entriesIn(start.kept)[start.index] as AdapterEntry<'session'>
    this.rooms = new Set(this.session.rooms)
    this.#owner = this.session.uid
  }

  /** Continues the replay up to the newest batch that this server has read. */
  advance(): void {
    for (;;) {
      const [entries, next] = [entriesIn(this.#kept), this.#kept.next]
      for (; this.#index < entries.length; this.#index++) {
        const entry = entries[this.#index]
        if (entry?.nsp === this.session.nsp) this.#take(entry)
      }
      if (!next) return
      this.#kept = next
      this.#index = 0
    }
  }

  #take(entry: AdapterEntry): void {
    switch (entry.type) {
      case 'event':
        if (isAfter(this.#kept, this.#index, this.offset)) this.#takeEvent(entry)
        break
      case 'session':
        if (entry.pid === this.session.pid) this.#takeSession(entry)
        break
      case 'claim':
        if (entry.pid !== this.session.pid) break
        this.#owner = entry.uid
        this.claims++
        break
      // `socketsJoin`, `socketsLeave` and `disconnectSockets` also apply to a client that is disconnected at the time.
      case 'join':
      case 'leave':
        if (!isTarget(entry.opts, this.rooms)) break
        for (const room of entry.rooms) this.rooms[entry.type === 'join' ? 'add' : 'delete'](room)
        break
      case 'disconnect':
        this.hasEnded ||= isTarget(entry.opts, this.rooms)
        break
      default:
    }
  }

  #takeEvent(event: AdapterEntry<'event'>): void {
    const { uid, opts, packet, request } = event
    const isReplayed = packet.id === undefined && request === undefined && !opts.flags.volatile
    if (isReplayed && (!opts.flags.local || uid === this.#owner) && isTarget(opts, this.rooms)) this.#miss(event)
  }

  #miss(event?: AdapterEntry<'event'>): void {
    this.missed.push({ offset: formatOffset(this.#kept.batch, this.#index), event })
  }

  /**
   * Applies an entry about the replayed session. A server that was wrongly declared dead may still write entries with
   * an old epoch. Those are ignored, unless they end the session.
   */
  #takeSession(entry: AdapterEntry<'session'>): void {
    this.hasEnded ||= entry.state === 'ended'
    if (entry.epoch < this.session.epoch) return
    this.session = entry
    if (entry.state === 'closed') this.closedAt = this.#kept.batch.at
    if (entry.state !== 'open') return
    this.closedAt = Number.POSITIVE_INFINITY
    this.rooms = new Set(entry.rooms)
    if (isAfter(this.#kept, this.#index, this.offset)) this.#miss()
  }
}

/** An index of one session's entries, so that a recovery need not search the log. */
interface Trail {
  /** The positions of the session's `open` entries, which list its rooms. A replay starts at one of them. */
  readonly positions: RecoveryPosition[]
  epoch: number
  /**
   * The servers that may still hold the session's socket: the one that wrote `epoch`, and all that have claimed it
   * since.
   */
  holders: string[]
  /** The request id of the latest claim. */
  claim?: string
}

/** The recent batches of all servers. Each server keeps its own copy, so a recovery needs no request to the bus. */
export class RecoveryHistory {
  readonly #byKey = new Map<string, Kept>()
  readonly #trails = new Map<string, Trail>()
  #oldest: Kept | undefined
  #newest: Kept | undefined
  #size = 0

  /** `awayMs` is how long a client may be disconnected and still recover. */
  constructor(private readonly awayMs: number) {}

  add(batch: EntryBatch, entries: readonly AdapterEntry[]): void {
    const kept = { batch, number: (this.#newest?.number ?? 0) + 1, sessions: [] }
    if (this.#newest) this.#newest.next = kept
    this.#newest = kept
    this.#oldest ??= kept
    this.#size += batch.text.length
    this.#byKey.set(batch.key, kept)
    for (const [index, entry] of entries.entries()) this.#note(entry, { kept, index })
    const keptFrom = Date.now() - this.awayMs - historyLimits.refreshMs
    while (this.#oldest && (this.#oldest.batch.at < keptFrom || this.#size > historyLimits.size))
      this.#drop(this.#oldest)
  }

  clear(): void {
    while (this.#oldest) this.#drop(this.#oldest)
  }

  /**
   * Returns what a session has missed since `offset`, or undefined if the offset is unknown or the session has ended or
   * expired.
   */
  replay(session: string, offset: string): Replay | undefined {
    const [key = '', digits] = offset.split('.')
    const [kept, index] = [this.#byKey.get(key), Number(digits)]
    if (!kept || !entriesIn(kept)[index]) return undefined
    const from = { kept, index }
    const start = this.#trails.get(session)?.positions.findLast((each) => !isAfter(each.kept, each.index, from))
    if (!start) return undefined
    const replay = new Replay(start, from)
    replay.advance()
    return replay.hasEnded || Date.now() - replay.closedAt > this.awayMs ? undefined : replay
  }

  findTrail(key: string): Readonly<Trail> | undefined {
    return this.#trails.get(key)
  }

  #note(entry: AdapterEntry, position: RecoveryPosition): void {
    if (entry.type !== 'claim' && !(entry.type === 'session' && entry.state === 'open')) return
    const key = sessionKey(entry)
    const trail = this.#trails.get(key) ?? { positions: [], epoch: 0, holders: [entry.uid] }
    if (entry.type === 'claim') {
      trail.holders = [...trail.holders.filter((uid) => uid !== entry.uid), entry.uid]
      trail.claim = entry.request
    } else if (entry.epoch >= trail.epoch) {
      trail.epoch = entry.epoch
      trail.holders = trail.holders.slice(Math.max(0, trail.holders.indexOf(entry.uid)))
      trail.positions.push(position)
      position.kept.sessions.push(key)
      this.#trails.set(key, trail)
    }
  }

  #drop(kept: Kept): void {
    this.#oldest = kept.next
    this.#size -= kept.batch.text.length
    this.#byKey.delete(kept.batch.key)
    for (const key of kept.sessions) {
      const positions = this.#trails.get(key)?.positions
      positions?.shift()
      if (positions?.length === 0) this.#trails.delete(key)
    }
  }
}

const entriesIn = (kept: Kept): readonly AdapterEntry[] => {
  kept.entries ??= decodeEntries(kept.batch)
  return kept.entries
}

const isAfter = (kept: Kept, index: number, other: RecoveryPosition): boolean =>
  kept === other.kept ? index > other.index : kept.number > other.kept.number
