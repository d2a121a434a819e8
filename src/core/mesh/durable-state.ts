// Decides what a member writes to its state file (`--state-file`), and how it restores that file after a restart. The
// values of a discarded history are restored in the same way.
//
// The durable state consists of the last values, which include bans and revocations. Each value is saved as a copy that
// records the position of its original in the total order, like the copies that are made when a value's origin has
// died. A member restores a value by appending that copy to its own log. Copies are compared by the positions of their
// originals, so the latest value of a channel wins, no matter which node restores it, or when. The README of
// `core/channels/` has the rules.

import { NodeError, type Refusal } from '../../shared/errors.js'
import { isMarkerName } from '../channels/names.js'
import { valueLifetimeOf } from '../channels/retention-rules.js'
import type { MemberContext } from '../cluster/cluster-log.js'
import { ticksPerMs } from '../log/hybrid-logical-clock.js'
import { orderPositionOf } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import type { Entry, OriginLog } from '../log/record-store.js'
import { copyOf, costOf, type ValueHolder } from '../retention/last-values.js'
import type { SavedState, SavedValue, SaveTime, Slices } from '../retention/saved-state.js'
import type { OwnLog } from './own-log.js'

/** The most values that are saved or restored at a time, so that other work does not wait for long. */
export const sliceValues = 500

const restoring: Refusal = { code: 'not_ready', reason: 'this node or another member is restoring its saved state' }

const tooLarge = 'does not fit into memory: raise --max-memory and the heap size to what they were when it was saved'

const tooOld = (channel: string): string =>
  `is older than the age that --channel-retention now gives to ${channel}, so it could bring back deleted values: ` +
  'delete the file if another node has a newer one, or else start once with the former age'

type DurableContext = MemberContext & {
  readonly own: OwnLog
  readonly gossip: { scheduleHeartbeat(): void }
  readonly clocks: { readonly checkedWallMs: number }
}

export class DurableState implements SavedState {
  /**
   * The values from the file that remain to be restored. They are in reverse order, so that `restore` can cheaply take
   * the next slice from the end. A value is removed once the cluster has committed that value, or a later value of the
   * same channel.
   */
  #pending: SavedValue[] = []
  #saved: SaveTime = { clockMs: 0, wallMs: 0 }
  #hasServed = false

  constructor(private readonly mesh: DurableContext) {}

  get isRestoring(): boolean {
    return this.#pending.length > 0
  }

  get isComplete(): boolean {
    return this.mesh.isCaughtUp && !this.isRestoring
  }

  get unrestored(): SavedValue[] {
    const { store, orderedLog } = this.mesh
    const clockMs = orderedLog.clockMs() - this.#jumpMs
    const isMissed = (value: SavedValue): boolean =>
      value.lastValue.untilMs > clockMs && store.channels.lastValues.lacks(value, value.lastValue.original)
    const missed = this.#pending.filter((value) => !isMarkerName(value.channel) && isMissed(value))
    // After a discard, a channel can have both a committed and an uncommitted value.
    return [...new Map(missed.map((value) => [`${value.tenant}\0${value.channel}`, value])).values()]
  }

  get fingerprint(): string {
    return `${this.mesh.options.maxMemory} ${this.mesh.store.channels.rules.fingerprint}`
  }

  get purgeVersion(): number {
    return this.mesh.store.channels.purges.version
  }

  get clockMs(): number {
    return Math.ceil(this.mesh.clock.at(this.mesh.now.ms) / ticksPerMs)
  }

  get wallMs(): number {
    return Math.floor(this.mesh.now.wall)
  }

  /**
   * How far the cluster's clock has jumped ahead since the last save, or 0 if the jump is within the tolerance. A jump
   * happens if the first node to start has a wall clock that is ahead, and would make restored values expire too early.
   * The clock's advance is compared with that of the wall clock. If the wall clock has gone back, the result is 0.
   */
  get #jumpMs(): number {
    const { clocks, options } = this.mesh
    const stoppedMs = clocks.checkedWallMs - this.#saved.wallMs
    const jumpMs = Math.ceil(this.clockMs - this.#saved.clockMs - stoppedMs)
    return stoppedMs >= 0 && jumpMs > options.clockToleranceMs ? jumpMs : 0
  }

  /**
   * The refusal for clients while state files are still being restored, or undefined once this node may serve. The node
   * waits until all members have restored their files, because its own file may be stale or missing. Once it has begun
   * to serve, it does not stop again for a member that starts later.
   */
  get refusal(): Refusal | undefined {
    if (this.#hasServed) return undefined
    this.#hasServed = this.#restorer === undefined && !this.#hasUncommittedCopies
    return this.#hasServed ? undefined : restoring
  }

  /** The oldest member that is restoring. Members take turns, so that no value is appended twice. */
  get #restorer(): string | undefined {
    const { viewChange, detector, self } = this.mesh
    const isRestoring = (id: NodeId) => (id === self ? this.isRestoring : detector.get(id)?.state.isRestoring)
    return viewChange.view.members.find(isRestoring)
  }

  get #hasUncommittedCopies(): boolean {
    return this.mesh.orderedLog.origins.some((origin) => origin.at(origin.committed + 1)?.lastValue?.original)
  }

  /**
   * Queues the file's latest value of each channel for `restore`. Unless the file was written with the same options,
   * throws NodeError if the values do not fit into memory, or if the file is so old that it could bring back a deleted
   * value.
   */
  load(values: Iterable<SavedValue>, saved: SaveTime, hasSameOptions: boolean): void {
    const { store, options, clock, now } = this.mesh
    const stoppedMs = now.wall - saved.wallMs
    const latest = new Map<string, SavedValue>()
    let bytes = 0
    for (const value of values) {
      const { tenant, channel, lastValue } = value
      // New values must be ordered after the restored ones, even if the wall clock has gone back.
      clock.witness(lastValue.original.time)

      // A purge applies before anything is restored, because the file holds the purged values until it is rewritten.
      const isMarker = isMarkerName(channel)
      if (isMarker) store.channels.purges.learn(value, lastValue.original.time)
      store.channels.lastValues.recordFormerRule(value, saved.clockMs + Math.max(0, stoppedMs))

      // The value may have been deleted just after the last save. The cluster remembers a deletion only for
      // `lifetimeMs`, so after a longer stop, restoring the value could undo its deletion. Normally the value has
      // expired by then, too. It has not if it was accepted under a rule with a longer age. Markers are never deleted.
      const lifetimeMs = valueLifetimeOf(store.channels.rules.of(tenant, channel)) ?? Number.POSITIVE_INFINITY
      const isTooOld = !isMarker && lifetimeMs < stoppedMs && saved.clockMs + stoppedMs < lastValue.untilMs
      if (isTooOld && !hasSameOptions) throw new NodeError('bad_option', tooOld(channel))

      // A file can have far more expired values than fit into memory, so skip those that had expired by the last save.
      // The writer held all remaining values in memory at that moment, so they fit, even if the clock has gone back.
      const isLive = !isTooOld && lastValue.untilMs > saved.clockMs
      const key = `${tenant}\0${channel}`
      const earlier = latest.get(key)
      if (isLive) bytes += sizeOf(value)
      if (earlier) bytes -= sizeOf(earlier)

      // A file that was written with the same options is accepted even if it exceeds the limit. Its writer may have
      // exceeded the limit too, because a member never refuses the values that its cluster has.
      const isTooLarge = options.maxMemory !== 0 && bytes > options.maxMemory
      if (isTooLarge && !hasSameOptions) throw new NodeError('bad_option', tooLarge)
      if (isLive) latest.set(key, value)
      else latest.delete(key)
    }

    clock.advanceClock(Math.floor(clock.time / ticksPerMs), now.ms)
    this.#pending = [...latest.values()].filter((value) => !this.#applyPurge(value)).reverse()
    this.#saved = saved
    this.#hasServed = false
  }

  /** Queues all last values for `restore`, because this node is about to drop its records (rule R14). */
  keepValues(): void {
    if (!this.isRestoring) this.#saved = { clockMs: this.clockMs, wallMs: this.wallMs }
    const { orderedLog, origin: own } = this.mesh
    // Another member may have confirmed a value that this node holds, but has not committed.
    const held = orderedLog.origins.flatMap((origin) => (origin === own ? [] : [...origin.between(origin.committed)]))
    const values = [...valuesOf(channelsWithValues(orderedLog.origins)), ...held.filter(({ lastValue }) => lastValue)]
    this.#pending = this.#pending.concat(this.#slice(values).toArray().flat().reverse())
    this.#hasServed = false
  }

  /**
   * Returns true if a value of the file is purged. Its marker is then extended, because other files may hold it too.
   */
  #applyPurge(value: SavedValue): boolean {
    const { original, untilMs } = value.lastValue
    return this.mesh.store.channels.lastValues.extendMarker(value, original.time, untilMs)
  }

  /**
   * If it is this member's turn, appends the next slice of those values that the cluster lacks. They stay pending until
   * they are committed, because a view change may drop uncommitted records.
   */
  restore(): void {
    const { store, own, orderedLog, options, gossip, self } = this.mesh
    if (this.#restorer !== self || this.#hasUncommittedCopies) return

    // Remove the next slice from `#pending`, and put back the values that the cluster still lacks.
    const jumpMs = this.#jumpMs
    const clockMs = orderedLog.clockMs() - jumpMs
    const isWanted = (value: SavedValue): boolean =>
      value.lastValue.untilMs > clockMs && store.channels.lastValues.lacks(value, value.lastValue.original)
    const wanted = this.#pending.splice(-sliceValues).filter(isWanted)
    this.#pending.push(...wanted)

    let bytes = 0
    for (const { seq: _seq, time, ...copy } of wanted.reverse()) {
      // Postpone the value's expiry by any jump of the clock, and shorten its TTL by the time since it was saved.
      const stoppedMs = Math.max(0, Math.floor(clockMs - time / ticksPerMs))
      if (jumpMs > 0) copy.lastValue = { ...copy.lastValue, untilMs: copy.lastValue.untilMs + jumpMs }
      const aged = copy.ttlMs ? { ...copy, ttlMs: Math.max(0, copy.ttlMs - stoppedMs) } : copy
      bytes += own.appendCopy(aged)
      if (bytes >= options.maxPeerBatchBytes) break
    }
    if (!this.isRestoring) gossip.scheduleHeartbeat()
  }

  snapshot(): Slices {
    return this.#slice(valuesOf(channelsWithValues([...this.mesh.orderedLog.origins])))
  }

  /** Returns the last values that have changed since the previous call, in slices. */
  changes(): Slices {
    const { lastValues } = this.mesh.store.channels
    const { changed = [] } = lastValues
    lastValues.changed = new Set()
    return this.#slice(valuesOf(changed))
  }

  /** Yields copies of these last values, except purged ones, in slices of limited count and size. */
  *#slice(values: Iterable<Entry>): Slices {
    const mesh = this.mesh
    let slice: SavedValue[] = []
    let bytes = 0
    for (const value of values) {
      const marker = mesh.store.channels.purges.findCovering(value.tenant, value.channel, orderPositionOf(value).time)
      const isPurged = marker !== undefined
      if (isPurged) continue

      // A slice is encoded like the records of a log, so it needs rising sequence numbers and Lamport times.
      const seq = slice.length + 1
      const time = mesh.clock.at(mesh.now.ms) + seq
      slice.push({ ...copyOf(value, mesh.orderedLog, mesh.now.ms), seq, time })
      bytes += value.size
      if (seq < sliceValues && bytes < mesh.options.maxPeerBatchBytes) continue
      yield slice
      slice = []
      bytes = 0
    }
    if (slice.length > 0) yield slice
  }
}

function* valuesOf(channels: Iterable<ValueHolder>): Generator<Entry> {
  for (const { value } of channels) {
    if (value) yield value
  }
}

/** Yields each channel whose last value is a record in one of these logs. */
function* channelsWithValues(origins: readonly OriginLog[]): Generator<ValueHolder> {
  for (const origin of origins) {
    // The engine runs steps while this generator is paused, so a value may be gone when its turn comes.
    for (const seq of [...origin.lastValueSeqs]) {
      if (origin.lastValueSeqs.has(seq)) yield origin.at(seq)?.channelRef as ValueHolder
    }
  }
}

const sizeOf = ({ channel, attributes, head, tail }: SavedValue): number =>
  costOf({ channel, attributes, payloadBytes: head.length + tail.length })
