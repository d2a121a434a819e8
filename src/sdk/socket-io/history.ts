// Connection state recovery: keeps the last few minutes of the log that all Socket.IO servers share, and computes which
// events a reconnecting client has missed. The adapter calls this module when a client presents a session id and an
// offset. The client gets either all missed events or no recovery at all.
import type { Room } from 'socket.io-adapter'
import { type AdapterEntry, isTarget, sessionKey } from './entry.js'
import { decodeEntries, type EntryBatch, formatOffset } from './log.js'

export const historyLimits = {
  /**
   * The maximum size of the history that a server retains for recovery, in characters of JSON. Beyond this size, the
   * oldest entries are dropped early.
   */
  size: 2 ** 26,
  /**
   * The session of a connected client is written to the log again at this interval, and the client gets the new offset.
   * Otherwise an idle client's offset would become too old for recovery.
   */
  refreshMs: 60_000,
}

/** One element of the linked list of retained batches. */
interface RetainedBatch {
  readonly batch: EntryBatch
  /** The position of this batch among all batches that this server has read. */
  readonly number: number
  /** The keys of the sessions whose rooms are listed in this batch, by a session entry with the state `open`. */
  readonly sessions: string[]
  /**
   * The decoded entries, filled in when a recovery first needs them. Until then only the batch's JSON text is kept,
   * which is much cheaper for the garbage collector.
   */
  entries?: readonly AdapterEntry[]
  next?: RetainedBatch
}

interface RecoveryPosition {
  readonly retained: RetainedBatch
  readonly index: number
}

/** Follows one session through the log, and collects the events that its client has missed. */
export class Replay {
  /**
   * The events that the client has missed, in log order. An item without an `event` comes from a log entry about the
   * session itself, and serves only to advance the client's recovery offset.
   */
  readonly missed: { readonly offset: string; readonly event: AdapterEntry<'event'> | undefined }[] = []
  session: AdapterEntry<'session'>
  rooms: Set<Room>
  /** How many times a server has claimed (taken over) this session within the replayed part of the log. */
  claims = 0
  /** The wall-clock time, in milliseconds, at which a server noticed that the client had disconnected. */
  closedAt = Number.POSITIVE_INFINITY
  hasEnded = false
  /**
   * The id of the server to which the client was connected at the point of the log that is being replayed. A broadcast
   * with the `local` flag is replayed only if that server has emitted it.
   */
  #owner: string
  #retained: RetainedBatch
  #index: number

  /**
   * `start` is the position of a log entry that lists the session's rooms (state `open`); the replay begins there.
   * `offset` is the position up to which the client has already received events.
   */
  constructor(
    start: RecoveryPosition,
    private readonly offset: RecoveryPosition,
  ) {
    this.#retained = start.retained
    this.#index = start.index
    this.session = getEntries(start.retained)[start.index] as AdapterEntry<'session'>
    this.rooms = new Set(this.session.rooms)
    this.#owner = this.session.uid
  }

  /** Continues the replay up to the newest batch that this server has read. */
  advance(): void {
    for (;;) {
      const entries = getEntries(this.#retained)
      const next = this.#retained.next
      for (; this.#index < entries.length; this.#index++) {
        const entry = entries[this.#index]
        if (entry?.nsp === this.session.nsp) this.#applyEntry(entry)
      }
      if (!next) return
      this.#retained = next
      this.#index = 0
    }
  }

  /**
   * Applies one log entry to the replay. An event after the client's offset may be added to `missed`. Other entries
   * update the session's rooms, its server, or whether it has ended.
   */
  #applyEntry(entry: AdapterEntry): void {
    switch (entry.type) {
      case 'event':
        if (isAfter(this.#retained, this.#index, this.offset)) this.#applyEvent(entry)
        break
      case 'session':
        if (entry.pid === this.session.pid) this.#applySession(entry)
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
        for (const room of entry.rooms) {
          if (entry.type === 'join') this.rooms.add(room)
          else this.rooms.delete(room)
        }
        break
      case 'disconnect':
        this.hasEnded ||= isTarget(entry.opts, this.rooms)
        break
      default:
    }
  }

  /** Adds an event to `missed`, if such an event can be replayed and was meant for this session's socket. */
  #applyEvent(event: AdapterEntry<'event'>): void {
    const { uid, opts, packet, request } = event
    const expectsAck = packet.id !== undefined || request !== undefined
    if (expectsAck || opts.flags.volatile) return
    const wasLocalToOtherServer = opts.flags.local && uid !== this.#owner
    if (wasLocalToOtherServer) return
    if (isTarget(opts, this.rooms)) this.#addMissed(event)
  }

  /** Adds the current log position to `missed`. Without `event`, the item only advances the client's offset. */
  #addMissed(event?: AdapterEntry<'event'>): void {
    this.missed.push({ offset: formatOffset(this.#retained.batch, this.#index), event })
  }

  /**
   * Applies a log entry about the replayed session. The session's epoch increases with each recovery. An entry with an
   * older epoch comes from a former server that was wrongly declared dead, and is ignored unless it ends the session.
   */
  #applySession(entry: AdapterEntry<'session'>): void {
    this.hasEnded ||= entry.state === 'ended'
    if (entry.epoch < this.session.epoch) return
    this.session = entry
    if (entry.state === 'closed') this.closedAt = this.#retained.batch.at
    if (entry.state !== 'open') return
    this.closedAt = Number.POSITIVE_INFINITY
    this.rooms = new Set(entry.rooms)
    if (isAfter(this.#retained, this.#index, this.offset)) this.#addMissed()
  }
}

/** An index of one session's log entries, so that a recovery need not search the log. */
interface SessionIndex {
  /**
   * The log positions of the entries that list this session's rooms (state `open`). A replay of missed events starts at
   * one of them, because it must know the client's rooms.
   */
  readonly positions: RecoveryPosition[]
  epoch: number
  /**
   * The servers that may still have a socket for this session: the server that last opened it, and all servers that
   * have tried to take it over since.
   */
  owners: string[]
  /** The request id of the latest attempt by a server to claim (take over) this session. */
  claim?: string
}

/**
 * Retains the recent batches of all Socket.IO servers for connection state recovery. Each server has its own copy, so a
 * recovery need not fetch history from Carillon.
 */
export class RecoveryHistory {
  readonly #byKey = new Map<string, RetainedBatch>()
  readonly #sessionIndexes = new Map<string, SessionIndex>()
  #oldest: RetainedBatch | undefined
  #newest: RetainedBatch | undefined
  #size = 0

  /** `maxDisconnectionMs` is how long a client may be disconnected and still recover. */
  constructor(private readonly maxDisconnectionMs: number) {}

  /** Appends a batch to the history and indexes its session entries. Then drops the batches that exceed the limits. */
  add(batch: EntryBatch, entries: readonly AdapterEntry[]): void {
    const retained = { batch, number: (this.#newest?.number ?? 0) + 1, sessions: [] }
    if (this.#newest) this.#newest.next = retained
    this.#newest = retained
    this.#oldest ??= retained
    this.#size += batch.text.length
    this.#byKey.set(batch.key, retained)
    for (const [index, entry] of entries.entries()) this.#indexEntry(entry, { retained, index })

    // Drop the oldest batches while they are too old for any recovery, or the history is too large.
    const retainedFrom = Date.now() - this.maxDisconnectionMs - historyLimits.refreshMs
    while (this.#oldest) {
      const isExpired = this.#oldest.batch.at < retainedFrom
      if (!isExpired && this.#size <= historyLimits.size) break
      this.#dropOldest(this.#oldest)
    }
  }

  clear(): void {
    while (this.#oldest) this.#dropOldest(this.#oldest)
  }

  /**
   * Returns what a session has missed since `offset`, or undefined if the offset is unknown or the session has ended or
   * expired.
   */
  replay(session: string, offset: string): Replay | undefined {
    const [key = '', digits] = offset.split('.')
    const retained = this.#byKey.get(key)
    const index = Number(digits)
    if (!retained || !getEntries(retained)[index]) return undefined

    // Start at the last entry at or before the offset that lists the session's rooms.
    const from = { retained, index }
    const positions = this.#sessionIndexes.get(session)?.positions
    const start = positions?.findLast((each) => !isAfter(each.retained, each.index, from))
    if (!start) return undefined

    const replay = new Replay(start, from)
    replay.advance()
    const hasExpired = Date.now() - replay.closedAt > this.maxDisconnectionMs
    return replay.hasEnded || hasExpired ? undefined : replay
  }

  findSessionIndex(key: string): Readonly<SessionIndex> | undefined {
    return this.#sessionIndexes.get(key)
  }

  /**
   * Updates a session's index (`SessionIndex`) with a log entry. A `claim` entry adds its server to the session's
   * owners. A session entry with the state `open` becomes a position at which a replay can start. Other entries are
   * ignored.
   */
  #indexEntry(entry: AdapterEntry, position: RecoveryPosition): void {
    if (entry.type !== 'claim' && entry.type !== 'session') return
    if (entry.type === 'session' && entry.state !== 'open') return

    const key = sessionKey(entry)
    const sessionIndex = this.#sessionIndexes.get(key) ?? { positions: [], epoch: 0, owners: [entry.uid] }
    if (entry.type === 'claim') {
      sessionIndex.owners = [...sessionIndex.owners.filter((uid) => uid !== entry.uid), entry.uid]
      sessionIndex.claim = entry.request
    } else if (entry.epoch >= sessionIndex.epoch) {
      sessionIndex.epoch = entry.epoch
      // The server that has opened the session took it over from all earlier owners.
      const openerIndex = sessionIndex.owners.indexOf(entry.uid)
      sessionIndex.owners = sessionIndex.owners.slice(Math.max(0, openerIndex))
      sessionIndex.positions.push(position)
      position.retained.sessions.push(key)
      this.#sessionIndexes.set(key, sessionIndex)
    }
  }

  /**
   * Removes the oldest batch, `retained`, from the history, along with the sessions' index positions that point into
   * it.
   */
  #dropOldest(retained: RetainedBatch): void {
    this.#oldest = retained.next
    this.#size -= retained.batch.text.length
    this.#byKey.delete(retained.batch.key)
    for (const key of retained.sessions) {
      const positions = this.#sessionIndexes.get(key)?.positions
      positions?.shift()
      if (positions?.length === 0) this.#sessionIndexes.delete(key)
    }
  }
}

/** Returns the entries of a retained batch, which are decoded on first use. */
const getEntries = (retained: RetainedBatch): readonly AdapterEntry[] => {
  retained.entries ??= decodeEntries(retained.batch)
  return retained.entries
}

/** True if the entry at `index` of the batch `retained` comes later in the log than the position `other`. */
const isAfter = (retained: RetainedBatch, index: number, other: RecoveryPosition): boolean =>
  retained === other.retained ? index > other.index : retained.number > other.retained.number
