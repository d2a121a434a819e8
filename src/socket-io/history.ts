import { MessageType, type Room } from 'socket.io-adapter'
import { type Entry, isTarget, offsetEvent, type Packet, type SessionEntry } from './entry.js'
import { type Batch, entriesOf, offsetOf } from './log.js'

export const historyLimits = {
  /** Characters of JSON that a server keeps for recovery. Beyond this, the oldest entries go early. */
  size: 2 ** 26,
  /** A session is written again after this time, which also gives its client a new offset. */
  refreshMs: 60_000,
}

/** A batch in the list of all kept ones. */
interface Kept {
  readonly batch: Batch
  /** Counts the batches that this server has read. */
  readonly number: number
  /** The sessions that have a position in it. */
  readonly pids: string[]
  /** Set by the first replay. Until then only the text is kept, which costs the garbage collector much less. */
  entries?: readonly Entry[]
  next?: Kept
}

const entriesIn = (kept: Kept): readonly Entry[] => {
  kept.entries ??= entriesOf(kept.batch)
  return kept.entries
}

interface Position {
  readonly kept: Kept
  readonly index: number
}

const isAfter = (kept: Kept, index: number, other: Position): boolean =>
  kept === other.kept ? index > other.index : kept.number > other.kept.number

/** Follows one session through the log, and collects the events that its client has missed. */
export class Replay {
  /** Each event is a list of its name, its arguments and its offset. */
  readonly missed: unknown[][] = []
  session: SessionEntry
  rooms: Set<Room>
  /** How often the client has returned to a server since the start of the replay. */
  claims = 0
  /** When a server noticed that the client had gone, in calendar milliseconds. */
  closedAt = Number.POSITIVE_INFINITY
  hasEnded = false
  #owner: string
  #kept: Kept
  #index: number

  /** `start` has an entry of the session. The client has the events up to `offset`. */
  constructor(
    start: Position,
    private readonly offset: Position,
  ) {
    this.#kept = start.kept
    this.#index = start.index
    this.session = entriesIn(start.kept)[start.index] as SessionEntry
    this.rooms = new Set(this.session.rooms)
    this.#owner = this.session.uid
  }

  /** Reads on to the end of what this server has. */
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

  #take(entry: Entry): void {
    switch (entry.type) {
      case MessageType.BROADCAST:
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
      // These calls also apply to a client that is away.
      case MessageType.SOCKETS_JOIN:
      case MessageType.SOCKETS_LEAVE:
        if (!isTarget(entry.data.opts, this.rooms)) break
        for (const room of entry.data.rooms)
          this.rooms[entry.type === MessageType.SOCKETS_JOIN ? 'add' : 'delete'](room)
        break
      case MessageType.DISCONNECT_SOCKETS:
        this.hasEnded ||= isTarget(entry.data.opts, this.rooms)
        break
      default:
    }
  }

  #takeEvent({ uid, data: { opts, packet, requestId } }: Extract<Entry, { type: MessageType.BROADCAST }>): void {
    const { id, data = [] } = packet as Packet
    const isReplayed = id === undefined && requestId === undefined && !opts.flags.volatile
    if (isReplayed && (!opts.flags.local || uid === this.#owner) && isTarget(opts, this.rooms)) this.#miss(data)
  }

  #miss(event: readonly unknown[]): void {
    this.missed.push([...event, offsetOf(this.#kept.batch, this.#index)])
  }

  /** A server may write about a session before it has read the claim of another. Only an end counts then. */
  #takeSession(entry: SessionEntry): void {
    this.hasEnded ||= entry.state === 'ended'
    if (entry.uid !== this.#owner) return
    this.session = entry
    this.rooms = new Set(entry.rooms)
    if (isAfter(this.#kept, this.#index, this.offset)) this.#miss([offsetEvent])
    this.closedAt = entry.state === 'closed' ? this.#kept.batch.at : Number.POSITIVE_INFINITY
  }
}

/** The entries of a session, and the server that has claimed it last. */
interface Trail {
  readonly positions: Position[]
  owner?: string
}

/** The recent batches of all servers. Each server keeps its own copy, so a returning client costs the bus no read. */
export class History {
  readonly #byKey = new Map<string, Kept>()
  readonly #trails = new Map<string, Trail>()
  #oldest: Kept | undefined
  #newest: Kept | undefined
  #size = 0

  /** `awayMs`: how long a client may be away. */
  constructor(private readonly awayMs: number) {}

  add(batch: Batch, entries: readonly Entry[]): void {
    const kept = { batch, number: (this.#newest?.number ?? 0) + 1, pids: [] }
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

  /** Returns the replay up to now. Returns nothing if the offset is unknown, or if the session cannot go on from there. */
  replay(nsp: string, pid: string, offset: string): Replay | undefined {
    const [key = '', digits] = offset.split('.')
    const [kept, index] = [this.#byKey.get(key), Number(digits)]
    if (!kept || !entriesIn(kept)[index]) return undefined
    const from = { kept, index }
    const start = this.#trails.get(pid)?.positions.findLast((each) => !isAfter(each.kept, each.index, from))
    const replay = start && new Replay(start, from)
    if (replay?.session.nsp !== nsp) return undefined
    replay.advance()
    return replay.hasEnded || Date.now() - replay.closedAt > this.awayMs ? undefined : replay
  }

  #note(entry: Entry, position: Position): void {
    if (entry.type !== 'session' && entry.type !== 'claim') return
    const trail = this.#trails.get(entry.pid)
    if (entry.type === 'claim') Object.assign(trail ?? {}, { owner: entry.uid })
    else if (entry.uid === (trail?.owner ?? entry.uid) || entry.state === 'ended') {
      if (trail) trail.positions.push(position)
      else this.#trails.set(entry.pid, { positions: [position] })
      position.kept.pids.push(entry.pid)
    }
  }

  #drop(kept: Kept): void {
    this.#oldest = kept.next
    this.#size -= kept.batch.text.length
    this.#byKey.delete(kept.batch.key)
    for (const pid of kept.pids) {
      const positions = this.#trails.get(pid)?.positions
      positions?.shift()
      if (positions?.length === 0) this.#trails.delete(pid)
    }
  }
}
