// State transfer: how one node sends its records to a node that lacks them, and where the receiver keeps them
// meanwhile.
//
// `serve` answers the requests of joining members and of observers. `Staging` buffers the responses until they can
// enter the log together. In place of evicted records, the sender transmits floors, which mark how far each channel has
// evicted. So the receiver can report the same gaps to subscribers as the sender.
import type { MessageStore } from '../delivery/message-store.js'
import type { Now } from '../log/lamport-order.js'
import { byOrder } from '../log/lamport-order.js'
import { type NodeId, sameIds } from '../log/node-id.js'
import type { OrderedLog } from '../log/ordered-log.js'
import type { LogEnd, Position, ReplicatedRecord } from '../log/record.js'
import {
  createRun,
  type Entry,
  isRun,
  type OriginLog,
  type PositionSource,
  sizeOf,
  storeRecord,
} from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { FetchRequest, FetchResponse, Floor } from '../peer-messages.js'

/**
 * The maximum number of records in one response, and of eviction marks in one frame. It limits the work for a response
 * to a few milliseconds, so that the sender can serve clients in between.
 */
const itemsMax = 500

export interface TransferContext {
  readonly store: MessageStore
  readonly options: CoreOptions
  readonly now: Now
}

/**
 * The eviction marks that another node has sent along with the records of one log. They are applied once those records
 * are committed here.
 */
export interface HeldFloors {
  readonly origin: OriginLog
  readonly floors: readonly Floor[]
  readonly lost: number
}

/** The fetched records of one origin that are not in the log yet. */
interface Staged {
  /** The nodes from which these staged records came. */
  readonly senders: Set<NodeId>
  to: number
  time: number
  lost: number
  atMs: number
  readonly copies: { readonly copy: ReplicatedRecord; readonly bornMs: number }[]
  readonly floors: Floor[]
}

/**
 * Buffers fetched records, and moves them into the log only when all records that a new view requires have arrived
 * (rule R6). Otherwise a failed transfer could leave a message in the log without the messages that preceded it.
 */
export class Staging {
  /** The total size of all staged records, in bytes. */
  bytes = 0
  readonly #staged = new Map<NodeId, Staged>()

  /**
   * Returns the last sequence number that this node has of the log `id`, including staged (buffered) records. `have` is
   * the last number in the log itself.
   */
  reach(id: NodeId, have: number): number {
    return Math.max(have, this.#staged.get(id)?.to ?? 0)
  }

  ids(): IterableIterator<NodeId> {
    return this.#staged.keys()
  }

  /**
   * Buffers the records of a response if they follow on from the records already held. If there would be a hole, the
   * response is ignored, and its records are requested again later.
   */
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

  /**
   * Moves the buffered records up to `target` into the log. Returns the eviction marks that came with them, which the
   * caller must apply once the records are committed.
   */
  commit(orderedLog: OrderedLog, target: readonly LogEnd[], nowMs: number): HeldFloors[] {
    const held: HeldFloors[] = []
    for (const [id, seq] of target) {
      const origin = orderedLog.add(id)
      const staged = this.#staged.get(id)
      if (!staged || origin.received >= seq) continue
      held.push(this.#move(origin, staged, Math.min(seq, staged.to), nowMs))
    }
    // Discard the buffer of each log that now contains all of its buffered records.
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
      const entry = storeRecord(origin, copy.seq, copy.time, copy, bornMs)
      entry.positionSource = copy.position
      origin.append(entry)
    }
    if (origin.received < to) origin.skip(to, staged.time, nowMs)
    origin.touchedMs = nowMs
    const floors = staged.floors.filter((floor) => floor.seq > from && floor.seq <= to)
    return { origin, floors, lost: staged.lost > from ? Math.min(staged.lost, to) : 0 }
  }

  /**
   * Returns the last buffered sequence number of each log whose buffered records were all committed by their sender. A
   * committed record is recognized by having a position.
   */
  decided(): LogEnd[] {
    const isDecided = ({ copies }: Staged): boolean => copies.every(({ copy }) => copy.position !== undefined)
    return [...this.#staged].filter(([, staged]) => isDecided(staged)).map(([id, { to }]) => [id, to])
  }

  /**
   * Called when a change to a view with these members begins. Drops buffered records that their sender had not
   * committed, because another view may order them differently. Also drops records from senders outside the new view,
   * because their positions may refer to messages that no member has.
   */
  begin(members: readonly NodeId[]): void {
    for (const [id, staged] of this.#staged)
      if (members.length > 1 && [...staged.senders].some((sender) => !members.includes(sender))) this.#close(id, staged)
      else this.dropUndecided(id, Number.POSITIVE_INFINITY)
  }

  /**
   * Drops all buffered records of this log if any of them, up to sequence number `to`, was not committed by its sender
   * and so has no position.
   */
  dropUndecided(id: NodeId, to: number): void {
    const staged = this.#staged.get(id)
    if (staged?.copies.some(({ copy }) => copy.position === undefined && copy.seq <= to)) this.#close(id, staged)
  }

  drop(id: NodeId): void {
    const staged = this.#staged.get(id)
    if (staged) this.#close(id, staged)
  }

  /**
   * Drops the staged records of every origin for which nothing has arrived since `olderMs`. By default, it drops all.
   */
  clear(olderMs = Number.POSITIVE_INFINITY): void {
    for (const [id, staged] of this.#staged) if (staged.atMs < olderMs) this.#close(id, staged)
  }

  #close(id: NodeId, staged: Staged): void {
    for (const { copy } of staged.copies) this.bytes -= sizeOf(copy)
    this.#staged.delete(id)
  }
}

/** Validates a response: its records must ascend in number and time, and lie within the range that it announces. */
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

/**
 * Returns the compact form of a position that another node has given to this record. Consecutive records of one origin
 * then share one `PositionRun`, as they do at the node that committed them. `ids` is this node's list of origins, which
 * is reused if it has the same content.
 */
export const intern = (entry: Entry, position: Position, ids: readonly NodeId[]): PositionSource => {
  const { time, origins, seqs } = position
  const slot = origins.indexOf(entry.origin.id)
  if (time !== entry.time || seqs[slot] !== entry.seq) return position
  const previous = entry.origin.at(entry.seq - 1)?.positionSource
  if (isRun(previous) && sameIds(origins, previous[0]) && seqs.every((seq, i) => i === slot || seq === previous[i + 1]))
    return previous
  return createRun(sameIds(origins, ids) ? ids : origins, seqs)
}

/**
 * Returns the records of these logs that are held but not committed, in Lamport order. `ends` limits how far each log
 * is read.
 */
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

/**
 * Answers a request for records with one frame for each requested log. The response is limited in size, and the
 * receiver asks again for the rest. All frames end at about the same Lamport time, so the receiver can commit them
 * immediately. Uncommitted records are sent only during a view change (`frozen`), because they have no positions yet.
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
  const parts = ranges
    .map(({ origin, after, last, end, time: endTime }) => {
      return { origin, after, to: endTime === time ? end : Math.min(last, origin.upTo(time)) }
    })
    .filter(({ after, to }) => after < to)
  const applied = store.channels.collectFloors(parts)
  const frames = parts.map(({ origin, after, to }, i) => {
    // If this node is itself still catching up, it holds eviction marks from its own source that its channels do not
    // show yet. Send those too, or the receiver could not tell its subscribers which messages are missing.
    const pending = held.filter((each) => each.origin === origin)
    const floors = [...(applied[i] ?? []), ...pending.flatMap((each) => each.floors)].sort((a, b) => a.seq - b.seq)
    const lost = Math.max(origin.evictedUpTo, ...pending.map((each) => each.lost))
    return createFrame(origin, after, to, { floors, lost, bytes: options.frameBytes, nowMs: now.ms })
  })
  return frames.map((frame, i) => ({ ...frame, last: i === frames.length - 1 }))
}

const createFrame = (
  origin: OriginLog,
  after: number,
  end: number,
  limits: { floors: readonly Floor[]; lost: number; bytes: number; nowMs: number },
): FetchResponse => {
  const own = limits.floors.filter((floor) => floor.seq > after && floor.seq <= end)
  const records: ReplicatedRecord[] = []
  // End the frame early if it would have too many eviction marks. Always cover at least one sequence number, even if
  // that record alone has more marks because it was on many channels.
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
      // Skip a record that cannot be copied, and report it as lost, so that the receiver's subscribers get a gap event.
      // Retrying would not help: every member would fail on the same record, and the transfer would never finish.
      origin.records.onFailure(error)
      lost = Math.max(lost, entry.seq)
    }
  }
  const floors = own.filter((floor) => floor.seq <= to)
  const time = origin.timeAt(to)
  return { type: 'copies', origin: origin.id, after, to, time, records, floors, lost, last: false }
}
