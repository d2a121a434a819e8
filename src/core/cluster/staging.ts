// Buffers the records that were copied from other nodes until they may enter the log.
//
// An observer that serves clients must add all copied records to its log in one engine step, because a partial copy
// could contain a message without the messages that preceded it. So must a member in a view change (rule R6). Any other
// node commits the records as they arrive. Staged records have their own record store, so they use no more heap than
// retained records.
//
// Staged messages share the limit of the retained messages. If both do not fit, each gets half of it, and loses its
// oldest messages. As in the log, dedup keys have a separate limit, and last values and presence records are never
// evicted.

import { missing } from '../../shared/missing.js'
import { namesIn } from '../channels/names.js'
import type { MessageStore } from '../delivery/message-store.js'
import { freeUnusedMemory } from '../log/arena.js'
import { blocksAfter, recordOverhead } from '../log/block.js'
import { byOrder, earliestOf } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import type { LogEnd, Retirement, StampedBlock } from '../log/record.js'
import { type Entry, lastOf, OriginLog, RecordStore, type Run } from '../log/record-store.js'
import { costs } from '../memory/usage.js'
import type { Floor, Page, PagePart } from '../peer-messages.js'
import type { LogContext } from '../replicated-log.js'
import { windowLimits } from './page-sender.js'
import type { Tombstones } from './tombstones.js'

interface StagingContext extends Pick<LogContext, 'options' | 'now'> {
  readonly store: MessageStore
  readonly tombstones: Tombstones
}

/** What an evictable record is kept for: its message or, if the payload has been evicted, only its dedup key. */
type EvictableKind = 'message' | 'key'

/** The records and floors that were copied from one node's log, but have not been applied yet. */
interface Staged {
  /**
   * The copied records that are waiting to enter the node's log. Their sequence numbers start after `from`, so there
   * are none if `log.received` equals `from`.
   */
  readonly log: OriginLog
  from: number
  /**
   * The sequence number at which the newest publish batch in the buffer of copied records ends, even if the batch's
   * last record has not arrived yet.
   */
  batchEnd: number
  /**
   * The sequence number of the first staged record that its sender had not committed, and that therefore has no
   * position in the total order.
   */
  undecided: number
  /** For each kind, the sequence number up to which eviction has examined the staged records. */
  examined: Record<EvictableKind, number>
  /** The sequence number after which the eviction information in the fields `floors`, `lost` and `owed` applies. */
  since: number
  /** The highest floor for each key. See `keyOf`. */
  readonly floors: Map<string, Floor>
  /** The sequence number up to which all channels count as evicted, whatever later pages report. */
  lost: number
  /**
   * The ranges of sequence numbers, after `since` and up to `seq`, for which a sender has yet to report what each
   * channel has evicted. If that report never arrives, all channels must be treated as evicted up to `seq`.
   */
  owed: { readonly sender: NodeId; readonly since: number; readonly seq: number }[]
}

/**
 * Returns the sequence number up to which all channels count as evicted. This includes the `owed` ranges, so the result
 * can fall when a later page reports which channels those evictions really affect.
 */
const lostIn = ({ lost, owed }: Staged): number => Math.max(lost, ...owed.map(({ seq }) => seq))

const endsBetweenBatches = ({ records, to }: PagePart): boolean =>
  records.every(({ seq, batchRemaining = 0 }) => seq + batchRemaining <= to)

/** Returns a string that is the same for the floors that cover the same channels. */
const keyOf = (floor: Floor): string => {
  if (floor.kind === 'channel') return `${floor.tenant}\0${floor.channel}`
  return `\0${floor.kind}\0${floor.kind === 'prefix' ? floor.prefix : floor.fingerprint}`
}

/** Unlike `Entry.size`, this falls when the record's payload is evicted. */
const sizeOfStaged = ({ payloadBytes, channel }: Entry): number => payloadBytes + channel.length + recordOverhead

export class Staging {
  /** The total size of all staged records, in bytes. */
  bytes = 0
  readonly records = new RecordStore()
  readonly #staged = new Map<NodeId, Staged>()
  /** The retirements that pages have brought, by dead origin. They wait here until `#moveRetirements` applies them. */
  readonly #retirements = new Map<NodeId, Retirement>()
  /** The part of `bytes` that is in evictable messages. */
  #messageBytes = 0
  /** The number of staged records that are only kept for their dedup keys. */
  #keyCount = 0
  /** For each log, the highest sequence number that the ids of the committed copies cover. See invariant I13. */
  readonly covered = new Map<NodeId, number>()

  constructor(private readonly context: StagingContext) {
    this.records.onFailure = (error) => context.store.orderedLog.records.onFailure(error)
  }

  /**
   * Returns the sequence number up to which this node has the log `id`, including staged records. `seq` is the last
   * sequence number in the log itself. Staged records count only if they follow `seq` without a hole.
   */
  endOf(id: NodeId, seq = this.context.tombstones.heldUpTo(id)): number {
    const staged = this.#staged.get(id)
    return staged && staged.from <= seq ? Math.max(seq, staged.log.received) : seq
  }

  /**
   * Returns, for each log, the sequence number up to which this node needs no records, because it has stored, staged or
   * deliberately discarded them. With `isCommitted`, stored records count only if they are committed.
   */
  logEnds(isCommitted = false): LogEnd[] {
    const { store, tombstones } = this.context
    const forgottenIds = tombstones.forgotten.map(([id]) => id)
    const ids = new Set([...store.orderedLog.allIds, ...forgottenIds, ...this.#staged.keys()])
    return [...ids].map((id) => {
      const seq = isCommitted ? store.orderedLog.get(id)?.committed : undefined
      return [id, this.endOf(id, seq)]
    })
  }

  /**
   * True if the buffer of copied records holds more bytes than the sending node can retain plus the bytes that can be
   * in transit. The copy may then never finish.
   */
  get isFull(): boolean {
    // If last values are in use, double the limit, because they may take up as many bytes as all other retained
    // messages.
    const { options, store } = this.context
    const maxRetained = store.channels.lastValues.isInUse ? 2 * options.retentionBytes : options.retentionBytes
    return this.bytes > maxRetained + windowLimits.most
  }

  /** True if the staged messages have exceeded their share of the limit on retained messages. */
  get hasOverflowed(): boolean {
    return [...this.#staged.values()].some(({ examined, from }) => examined.message > from)
  }

  /** True if every staged publish batch has arrived completely. */
  get hasWholeBatches(): boolean {
    return [...this.#staged.values()].every(({ log, batchEnd }) => batchEnd <= log.received)
  }

  /**
   * Buffers the records and eviction information of one catch-up page. Returns false if the page would leave a hole in
   * a log, because earlier buffered records have been dropped. With `isCommitting`, the caller promises to call
   * `commit` next, unless a publish batch is incomplete.
   */
  add({ parts, isComplete, retired }: Page, sender: NodeId, isCommitting: boolean): boolean {
    const leavesHole = parts.some(({ origin, after }) => after > this.endOf(origin))
    if (leavesHole) return false
    for (const retirement of retired) this.#retirements.set(retirement.id, retirement)

    // Append the copied records straight to the log if they will be committed in this engine step. Skipping the staging
    // buffer saves a third of the work.
    const isDirect = isCommitting && this.bytes === 0 && parts.every(endsBetweenBatches)
    for (const part of parts) {
      const staged = this.#getOrCreate(part)
      const origin = isDirect ? this.context.store.orderedLog.get(part.origin) : undefined
      const log = origin?.received === staged.log.received ? origin : staged.log
      for (const block of blocksAfter(part.records, log.received)) this.#append(staged, log, block)
      if (staged.log.received < part.to) staged.log.skip(part.to, part.time, 0)
      this.#addEvictions(staged, part, sender, isComplete)
    }
    if (!isCommitting) this.evictToLimit()
    return true
  }

  /** Adds a staged record to the totals, or removes it if `sign` is -1. */
  #count(entry: Entry, sign: 1 | -1): void {
    const bytes = sign * sizeOfStaged(entry)
    this.bytes += bytes
    const kind = this.#classify(entry)
    if (kind === 'message') this.#messageBytes += bytes
    if (kind === 'key') this.#keyCount += sign
  }

  /** Last values and presence records are pinned. Bans and purge markers are last values too. */
  #classify({ tenant, channel, lastValue, hasPayload }: Entry): EvictableKind | 'pinned' {
    if (!hasPayload) return 'key'
    const isPinned =
      lastValue !== undefined || this.context.store.channels.rules.of(tenant, channel).kind === 'presence'
    return isPinned ? 'pinned' : 'message'
  }

  /** The bytes that count against the limit on retained messages. */
  get #chargedBytes(): number {
    return Math.max(0, this.#messageBytes - this.context.options.stagingAllowanceBytes)
  }

  #updateCharge(): void {
    this.context.store.channels.usage.eviction.stagedBytes = this.#chargedBytes
  }

  /** Evicts staged records beyond their limits, and then retained messages to make room for the rest. */
  evictToLimit(): void {
    if (this.bytes === 0) return
    const { eviction, dedupQuotas } = this.context.store.channels.usage
    const maxKeys = dedupQuotas.keys.max + dedupQuotas.producers.max
    this.#evictWhile('message', () => this.#chargedBytes > eviction.maxStagedBytes)
    this.#evictWhile('key', () => this.#keyCount > maxKeys)
    this.#freeMemory()
    eviction.evictToLimit()
  }

  /** Evicts staged records of one kind, oldest first. */
  #evictWhile(kind: EvictableKind, isNeeded: () => boolean): void {
    while (isNeeded()) {
      const oldest = earliestOf([...this.#staged.values()].map((staged) => this.#findEvictable(staged, kind)))
      if (!oldest) return
      this.#evict(oldest, kind)
    }
  }

  /** Returns a log's oldest record of this kind. As in a channel, only a committed record may be evicted. */
  #findEvictable({ log, examined }: Staged, kind: EvictableKind): Entry | undefined {
    for (const entry of log.between(examined[kind])) {
      if (!entry.positionSource) return undefined
      if (this.#classify(entry) === kind) return entry
      examined[kind] = entry.seq
    }
    return undefined
  }

  /** Evicts a staged record as if its sender had evicted it: its channels get a floor, and so report a gap. */
  #evict(entry: Entry, kind: EvictableKind): void {
    const { origin, seq, tenant } = entry
    const staged = this.#staged.get(origin.id) as Staged
    staged.examined[kind] = seq
    if (kind === 'message') {
      for (const channel of namesIn(entry.channel)) this.#addFloor(staged, { kind: 'channel', tenant, channel, seq })
    }

    this.#count(entry, -1)
    // A message leaves its key behind, unless newer keys have been evicted already.
    const keepsKey = entry.dedupKey !== undefined && seq > staged.examined.key
    if (keepsKey) {
      entry.freePayload()
      this.#count(entry, 1)
    } else {
      origin.drop(seq)
    }
  }

  /** Buffers a floor. If there are more floors than this node can have channels, it applies to all channels instead. */
  #addFloor(staged: Staged, floor: Floor): void {
    const key = keyOf(floor)
    const known = staged.floors.get(key)
    if (known && known.seq > floor.seq) return
    if (known || this.#hasRoomForFloor) staged.floors.set(key, floor)
    else staged.lost = Math.max(staged.lost, floor.seq)
  }

  get #hasRoomForFloor(): boolean {
    let count = 0
    for (const { floors } of this.#staged.values()) count += floors.size
    return count * costs.channel < this.context.store.channels.usage.memory.max
  }

  /** Buffers what one part of a page says about evicted records. */
  #addEvictions(staged: Staged, part: PagePart, sender: NodeId, isComplete: boolean): void {
    // This part supersedes each owed range of the same sender that it covers completely, even from another transfer.
    const isSuperseded = (range: Staged['owed'][number]): boolean =>
      range.sender === sender && range.since >= part.since && range.seq <= part.to
    staged.owed = staged.owed.filter((range) => !isSuperseded(range))

    // The sender marks a catch-up page as complete only after it has reported the evictions of all channels. If such a
    // page still reports a range of records as lost, no later page will say which channels are affected, so the loss is
    // final.
    const owed = part.lost > part.since ? part.lost : 0
    if (isComplete) staged.lost = Math.max(staged.lost, owed)
    else if (owed > 0) staged.owed.push({ sender, since: part.since, seq: owed })

    staged.since = Math.min(staged.since, part.since)
    for (const floor of part.floors) this.#addFloor(staged, floor)
  }

  /**
   * Returns the buffer of copied records for the log to which this part of a catch-up page belongs. If the part's
   * records do not directly follow the buffered records, the buffer is emptied first.
   */
  #getOrCreate({ origin: id, after, since }: PagePart): Staged {
    const none = { from: 0, batchEnd: 0, undecided: 0, examined: { message: 0, key: 0 }, since, lost: 0, owed: [] }
    const staged: Staged = this.#staged.get(id) ?? {
      log: new OriginLog(id, this.records),
      floors: new Map(),
      ...none,
    }
    const isContinued = this.#staged.has(id) && staged.from <= after && after <= staged.log.received
    if (!isContinued) this.#freeAll(staged, after)
    this.#staged.set(id, staged)
    return staged
  }

  /**
   * Stores a copied block in `log`, which is either the staging buffer or, for a direct commit, the origin's own log.
   * Only a block in the staging buffer needs further bookkeeping.
   */
  #append(staged: Staged, log: OriginLog, block: StampedBlock): void {
    const { seq, position, ageMs = 0, batchRemaining = 0 } = block
    const run = this.#store(log, block, this.context.now.ms - ageMs)
    if (log !== staged.log) return
    staged.batchEnd = Math.max(staged.batchEnd, seq + batchRemaining)
    if (!position) staged.undecided = Math.min(staged.undecided, seq)
    for (const entry of run) this.#count(entry, 1)
  }

  #store(log: OriginLog, block: StampedBlock, acceptedAtMs: number): Run {
    const run = log.append(block, block.seq, block.time, acceptedAtMs, this.context.store.channels)
    for (const entry of run) entry.positionSource = block.position
    return run
  }

  /** Frees the copied records of one log that are waiting to be applied, up to the sequence number `to`. */
  #freeUpTo({ log }: Staged, to?: number): void {
    for (const entry of log.between(0, to)) {
      this.#count(entry, -1)
      log.drop(entry.seq)
    }
    this.#freeMemory()
  }

  /** No effect ever points into the staging buffer, so its memory can be freed within the step. */
  #freeMemory(): void {
    this.records.endStep()
    freeUnusedMemory()
    this.#updateCharge()
  }

  /**
   * Frees all copied records of one log that are waiting to be applied. The next record to be buffered for that log
   * must follow the sequence number `seq`.
   */
  #freeAll(staged: Staged, seq: number): void {
    this.#freeUpTo(staged)
    staged.log.restart(seq)
    staged.from = seq
    staged.batchEnd = 0
    staged.undecided = Number.POSITIVE_INFINITY
    staged.examined = { message: seq, key: seq }
  }

  /**
   * Drops the staged records of the log `id`, unless their sender had committed exactly those up to the sequence number
   * `decided`. Returns true if any were dropped.
   */
  dropUnlessCommittedUpTo(id: NodeId, decided: number): boolean {
    const staged = this.#staged.get(id)
    if (!staged || staged.log.received === staged.from) return false
    const committed = Math.min(staged.undecided - 1, staged.log.received)
    const isUseless = staged.undecided <= decided || committed > Math.max(decided, staged.from)
    if (isUseless) this.#dropRecords(id, staged)
    return isUseless
  }

  #dropRecords(id: NodeId, staged: Staged): void {
    // Discard the copied records, but keep their floors up to the end of this node's log. They still tell which
    // messages the sender has evicted there.
    const seq = this.context.tombstones.heldUpTo(id)
    this.#freeAll(staged, Math.min(seq, staged.from))
    for (const [key, floor] of staged.floors) {
      staged.floors.set(key, { ...floor, seq: Math.min(floor.seq, staged.from) })
    }
    staged.lost = Math.min(staged.from, lostIn(staged))
    staged.owed = []
    if (staged.from <= staged.since) this.#staged.delete(id)
  }

  /** Drops all records that were copied from other nodes and have not entered the log yet. */
  drop(): void {
    for (const [id, staged] of this.#staged) {
      if (staged.log.received > staged.from) this.#dropRecords(id, staged)
    }
  }

  /**
   * Drops all records and eviction information that were copied from other nodes and not yet applied.
   */
  clear(): void {
    this.drop()
    this.#staged.clear()
    this.#retirements.clear()
    this.covered.clear()
  }

  /**
   * Moves the buffered copies of records into the log, up to the sequence numbers in `target`, without committing them.
   */
  move(target: readonly LogEnd[]): void {
    const { store, tombstones, now } = this.context
    for (const [id, seq] of target) {
      tombstones.revive(id, now.ms)
      const origin = store.orderedLog.add(id)
      const staged = this.#staged.get(id)
      const to = Math.min(seq, staged?.log.received ?? 0)
      if (!staged || to <= staged.from) continue
      const leavesHole = staged.from > origin.received
      if (leavesHole) continue

      this.#moveRecords(staged, origin, to)
      staged.lost = Math.max(staged.lost, staged.log.floors.failed)
      this.#freeUpTo(staged, to)
      staged.from = to
      if (to === staged.log.received) this.#freeAll(staged, to)
    }
    this.#moveRetirements()
  }

  /**
   * Applies the copied retirements to the log. Copied ids leave out retired origins, so a client that resumed from one
   * would otherwise receive those origins' messages again. A retirement applies only once the log holds one of the
   * records in its `after`, because a cursor counts as having read the retired log only if it has passed such a record.
   */
  #moveRetirements(): void {
    const { orderedLog } = this.context.store
    for (const [id, retirement] of this.#retirements) {
      const origin = orderedLog.get(id)
      const hasLaterRecord = retirement.after.some(([member, seq]) => orderedLog.received(member) > seq)
      if (!origin || !hasLaterRecord) continue
      this.#retirements.delete(id)
      origin.retirement ??= retirement
      orderedLog.assignSlots()
    }
  }

  /** Copies the staged records up to the sequence number `to` into the origin's log. */
  #moveRecords(staged: Staged, origin: OriginLog, to: number): void {
    const { log, from } = staged
    const { ms } = this.context.now
    // If this node already holds a copied record but has not committed it, take over the results of the sender's
    // commit, such as the record's log position.
    for (const held of origin.between(Math.max(from, origin.committed), to)) {
      if (held.positionSource) continue
      const copy = log.at(held.seq)?.copy(ms)
      // The sender no longer has this record, so it has committed and evicted it.
      if (!copy) origin.drop(held.seq)
      else if (copy.position) held.copyCommitFrom(copy)
    }

    if (to <= origin.received) return
    const time = log.timeAt(to)
    for (const run of toRuns(log.between(origin.received, to))) {
      this.#store(origin, run[0].copy(ms, run), run[0].acceptedAtMs)
      // Free each run immediately, or the node would hold everything that it has copied twice.
      this.#freeUpTo(staged, lastOf(run).seq)
    }
    origin.skip(to, time, ms)
  }

  /**
   * Commits the staged records in the order in which their sender committed them, and applies the evictions that the
   * sender has reported. The sender must have committed all of them, or all up to `limits` if those are given.
   */
  commit(limits?: readonly LogEnd[]): void {
    const { store } = this.context
    const { orderedLog } = store
    const limitOf = new Map(limits)
    const ends = [...this.#staged].flatMap(([id, { log, from }]): LogEnd[] => {
      const to = Math.min(log.received, limits ? (limitOf.get(id) ?? 0) : log.received)
      return to > from ? [[id, to]] : []
    })
    this.move(ends)

    const entries = ends.flatMap(([id, to]) => [...orderedLog.add(id).between(orderedLog.add(id).committed, to)])
    entries.sort(byOrder)
    // Ids only grow along the order, so the last one covers the most.
    const { origins = [], seqs = [] } = entries.at(-1)?.position ?? {}
    for (const [i, id] of origins.entries()) this.covered.set(id, seqs[i] ?? missing())
    for (const run of toRuns(entries)) {
      orderedLog.advance(lastOf(run))
      store.adopt(run)
    }

    // Also commit the sequence numbers of evicted records at the end of each log.
    for (const [id, to] of ends) orderedLog.advanceTo(orderedLog.add(id), Math.min(to, orderedLog.received(id)))
    for (const staged of this.#staged.values()) this.#applyFloors(staged, 0)
  }

  /**
   * Applies the evictions that the sending node has reported, before this node serves the copied records to clients. If
   * it is still unknown which channels evicted the records in some range, all channels are treated as evicted up to the
   * end of that range. Subscribers may then be wrongly told that they missed messages, but no loss goes unreported.
   */
  finish(): void {
    for (const [id, staged] of this.#staged) {
      this.#applyFloors(staged, lostIn(staged))
      if (staged.log.received <= (this.context.store.orderedLog.get(id)?.committed ?? 0)) {
        this.#freeUpTo(staged)
        this.#staged.delete(id)
      }
    }
  }

  /**
   * Applies the floors that were copied for one log. Each floor is capped at the last committed record, because later
   * records may still arrive (invariant I7).
   */
  #applyFloors(staged: Staged, lost: number): void {
    const { store } = this.context
    const origin = store.orderedLog.get(staged.log.id)
    const end = Math.min(staged.from, origin?.committed ?? 0)
    if (!origin || end <= staged.since) return
    const floors = [...staged.floors.values()].map((floor) => (floor.seq > end ? { ...floor, seq: end } : floor))
    store.skip(origin, floors, Math.min(lost, end))
    for (const [key, { seq }] of staged.floors) {
      if (seq <= end) staged.floors.delete(key)
    }
  }

  /**
   * Returns the sequence number up to which this log may lack records whose channels are unknown, so that the loss
   * could affect any channel.
   */
  lostUpTo({ id }: OriginLog): number {
    const staged = this.#staged.get(id)
    if (!staged || staged.from <= staged.since) return 0
    const highest = [...staged.floors.values()].reduce((most, { seq }) => Math.max(most, seq), lostIn(staged))
    return Math.min(highest, staged.from)
  }
}

/**
 * Groups copied records into runs: consecutive records that can be committed together. A record that carries no commit
 * position from its sender forms a run of its own.
 */
function* toRuns(entries: Iterable<Entry>): Generator<Run> {
  let run: [Entry, ...Entry[]] | undefined
  for (const entry of entries) {
    if (run && entry.positionSource && entry.continues(lastOf(run))) {
      run.push(entry)
      continue
    }
    if (run) yield run
    run = [entry]
  }
  if (run) yield run
}
