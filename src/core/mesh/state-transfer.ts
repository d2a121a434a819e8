import type { MessageStore } from '../channels/message-store.js'
import { byOrder } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import type { OrderedLog } from '../log/ordered-log.js'
import type { Position, ReplicatedRecord } from '../log/record.js'
import { type Entry, entryOf, type OriginLog, sizeOf } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { FetchRequest, FetchResponse, Floor, LogEnd } from '../peer-messages.js'
import type { Now } from '../protocol.js'

/**
 * Records in one response, and floors in one frame. The sender serves its clients in between, so a response takes it
 * only some milliseconds.
 */
const itemsMax = 500

export interface TransferContext {
  readonly store: MessageStore
  readonly options: CoreOptions
  readonly now: Now
}

/**
 * Answers a request with one frame for each origin, evicted records as holes with their floors. All frames end at about
 * the same time in the order, so the other node can commit them at once. It asks again for more, so it never receives
 * more than it can take. Outside of a view change, only committed records are sent, because they have positions.
 */
export const serve = (
  log: TransferContext,
  wants: FetchRequest['wants'],
  frozen: boolean,
  held: readonly HeldFloors[],
): FetchResponse[] => {
  const { store, options, now } = log
  const share = Math.ceil(itemsMax / wants.length)
  const ranges = wants.flatMap(({ origin, after, to }) => {
    const known = store.orderedLog.get(origin)
    const last = known ? Math.min(to, frozen ? known.received : known.committed) : 0
    if (!known || after >= last) return []
    const end = Math.min(last, known.limit(after, share))
    return [{ origin: known, after, last, end, time: known.timeAt(end) }]
  })
  const time = Math.min(...ranges.map((range) => range.time))
  const gone = goneOf(new Set(ranges.map(({ origin }) => origin)), log, held)
  const frames = ranges.flatMap(({ origin, after, last, end, time: endTime }) => {
    const to = endTime === time ? end : Math.min(last, origin.upTo(time))
    return after < to ? [frameOf(origin, after, to, { ...gone(origin), bytes: options.frameBytes, nowMs: now.ms })] : []
  })
  return frames.map((frame, i) => ({ ...frame, last: i === frames.length - 1 }))
}

/** What is evicted of these origins, also what has not taken effect here, since no view has begun with it yet. */
const goneOf = (
  origins: ReadonlySet<OriginLog>,
  { store }: TransferContext,
  held: readonly HeldFloors[],
): ((origin: OriginLog) => { floors: readonly Floor[]; lost: number }) => {
  const applied = store.channels.floorsOf(origins)
  return (origin) => {
    const own = held.filter((each) => each.origin === origin)
    const floors = [...(applied.get(origin) ?? []), ...own.flatMap((each) => each.floors)]
    return {
      floors: floors.sort((a, b) => a.seq - b.seq),
      lost: Math.max(origin.evictedUpTo, ...own.map(({ lost }) => lost)),
    }
  }
}

const frameOf = (
  origin: OriginLog,
  after: number,
  end: number,
  limits: { floors: readonly Floor[]; lost: number; bytes: number; nowMs: number },
): FetchResponse => {
  const own = limits.floors.filter((floor) => floor.seq > after && floor.seq <= end)
  const records: ReplicatedRecord[] = []
  // The floors of one message go together, however many channels it had.
  let to = own.length > itemsMax ? Math.max(after + 1, (own[itemsMax]?.seq ?? end) - 1) : end
  let { lost } = limits
  let bytes = 0
  for (const entry of origin.between(after, to)) {
    bytes += entry.size
    if (records.length > 0 && (bytes > limits.bytes || records.length >= itemsMax)) {
      to = entry.seq - 1
      break
    }
    try {
      records.push(entry.copy(limits.nowMs))
    } catch (error) {
      // Every member would fail at the same record. So the other node gets a hole, and its subscribers get a gap.
      origin.slabs.onFailure(error)
      lost = Math.max(lost, entry.seq)
    }
  }
  const floors = own.filter((floor) => floor.seq <= to)
  const time = origin.timeAt(to)
  return { type: 'copies', origin: origin.id, after, to, time, records, floors, lost, last: false }
}

/** What other nodes evicted. It applies when a view begins and commits the records around it. */
export interface HeldFloors {
  readonly origin: OriginLog
  readonly floors: readonly Floor[]
  readonly lost: number
}

interface Staged {
  /** The nodes that have sent these records. */
  readonly senders: Set<NodeId>
  to: number
  time: number
  lost: number
  atMs: number
  readonly copies: { readonly copy: ReplicatedRecord; readonly bornMs: number }[]
  readonly floors: Floor[]
}

/**
 * Records that are fetched and not yet in the log. They move into the log when the whole target is here (R6). Otherwise
 * a record could be there without the ones before it.
 */
export class Staging {
  /** Size of all these records. */
  bytes = 0
  readonly #staged = new Map<NodeId, Staged>()

  /** Returns how far this log is held, with the fetched records. */
  reach(id: NodeId, have: number): number {
    return Math.max(have, this.#staged.get(id)?.to ?? 0)
  }

  ids(): IterableIterator<NodeId> {
    return this.#staged.keys()
  }

  /** Takes records that continue the ones held. Others are ignored and requested again. */
  add(copies: FetchResponse, have: number, nowMs: number, sender?: NodeId): void {
    const empty = { senders: new Set<NodeId>(), to: have, time: 0, lost: 0, atMs: 0, copies: [], floors: [] }
    const staged: Staged = this.#staged.get(copies.origin) ?? empty
    this.#staged.set(copies.origin, staged)
    const reach = Math.max(staged.to, have)
    if (copies.after > reach || copies.to <= reach) return
    if (sender) staged.senders.add(sender)
    for (const copy of copies.records) {
      if (copy.seq <= reach) continue
      staged.copies.push({ copy, bornMs: nowMs - copy.ageMs })
      this.bytes += sizeOf(copy)
    }
    staged.floors.push(...copies.floors.filter((floor) => floor.seq > reach))
    staged.to = copies.to
    staged.time = copies.time
    staged.lost = Math.max(staged.lost, Math.min(copies.lost, copies.to))
    staged.atMs = nowMs
  }

  /** Moves the staged records up to `target` into the log. Returns their floors, which apply at the commit. */
  commit(orderedLog: OrderedLog, target: readonly LogEnd[], nowMs: number): HeldFloors[] {
    const held: HeldFloors[] = []
    for (const [id, seq] of target) {
      const origin = orderedLog.add(id)
      const staged = this.#staged.get(id)
      if (!staged || origin.received >= seq) continue
      held.push(this.#move(origin, staged, Math.min(seq, staged.to), nowMs))
    }
    // Drop records that are in the log by now.
    for (const [id, staged] of this.#staged) if (staged.to <= orderedLog.received(id)) this.#close(id, staged)
    return held
  }

  #move(origin: OriginLog, staged: Staged, to: number, nowMs: number): HeldFloors {
    const from = origin.received
    const rest = staged.copies.findIndex(({ copy }) => copy.seq > to)
    for (const { copy, bornMs } of staged.copies.splice(0, rest < 0 ? staged.copies.length : rest)) {
      this.bytes -= sizeOf(copy)
      if (copy.seq <= origin.received) continue
      if (copy.seq > origin.received + 1) origin.skip(copy.seq - 1, origin.time, nowMs)
      const entry = entryOf(origin, copy.seq, copy.time, copy, bornMs)
      entry.positionSource = copy.position
      origin.append(entry)
    }
    if (origin.received < to) origin.skip(to, staged.time, nowMs)
    origin.touchedMs = nowMs
    const floors = staged.floors.filter((floor) => floor.seq > from && floor.seq <= to)
    return { origin, floors, lost: staged.lost > from ? Math.min(staged.lost, to) : 0 }
  }

  /** Returns the ends of the logs that were fetched with the positions of all their records. */
  decided(): LogEnd[] {
    const isDecided = ({ copies }: Staged): boolean => copies.every(({ copy }) => copy.position !== undefined)
    return [...this.#staged].filter(([, staged]) => isDecided(staged)).map(([id, { to }]) => [id, to])
  }

  /**
   * A change to a view with these members begins. Drops records without a position, because another view may give them
   * one. Records of other senders go, too: their positions may include messages that no member has.
   */
  begin(members: readonly NodeId[]): void {
    for (const [id, staged] of this.#staged)
      if (members.length > 1 && [...staged.senders].some((sender) => !members.includes(sender))) this.#close(id, staged)
      else this.dropUndecided(id, Number.POSITIVE_INFINITY)
  }

  /** Drops the staged records of this log if one of them up to this number has no position. */
  dropUndecided(id: NodeId, to: number): void {
    const staged = this.#staged.get(id)
    if (staged?.copies.some(({ copy }) => copy.position === undefined && copy.seq <= to)) this.#close(id, staged)
  }

  drop(id: NodeId): void {
    const staged = this.#staged.get(id)
    if (staged) this.#close(id, staged)
  }

  /** Drops everything that did not grow since this time. */
  clear(olderMs = Number.POSITIVE_INFINITY): void {
    for (const [id, staged] of this.#staged) if (staged.atMs < olderMs) this.#close(id, staged)
  }

  #close(id: NodeId, staged: Staged): void {
    for (const { copy } of staged.copies) this.bytes -= sizeOf(copy)
    this.#staged.delete(id)
  }
}

/** True if the records are in ascending order, within their bounds, and not later than the last one. */
export const isInOrder = ({ after, to, time, records, lost }: FetchResponse): boolean => {
  let seq = after
  let at = 0
  for (const record of records) {
    if (record.seq <= seq || record.seq > to || record.time <= at || record.time > time) return false
    seq = record.seq
    at = record.time
  }
  return after < to && lost >= 0
}

/** Lets positions with the same origins share one list of them. */
export const intern = (position: Position, ids: readonly NodeId[]): Position =>
  position.origins.length === ids.length && position.origins.every((id, i) => id === ids[i])
    ? { time: position.time, origins: ids, seqs: position.seqs }
    : position

/** Returns all records of these logs that are held and not committed, in order. `ends`: up to where they count. */
export const uncommitted = (
  origins: readonly OriginLog[],
  ends?: ReadonlyMap<NodeId, { readonly to: number }>,
): Entry[] => {
  const entries: Entry[] = []
  for (const origin of origins) {
    const to = ends ? Math.min(ends.get(origin.id)?.to ?? 0, origin.received) : origin.received
    for (const entry of origin.between(origin.committed, to)) entries.push(entry)
  }
  return entries.sort(byOrder)
}
