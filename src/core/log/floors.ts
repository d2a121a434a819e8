// Remembers which records of one origin's log this node has lost, so that a loss is never silent. A floor is a sequence
// number: a subscriber whose cursor is below it may have missed a message, and receives a gap. A floor only rises.
//
// A node remembers a loss with less precision as the loss ages. A coarser form may cause an unnecessary gap, but never
// hides a loss. `Floors` owns all forms but the first and the last:
//
//   form                        covers
//   `Channel.floors`            one origin's messages in one channel
//   a prefix floor              one origin's messages in channels with a common prefix, which were removed early
//                               because memory was scarce
//   `expired`                   one origin's messages in all channels that are not long-lived, once their own floors
//                               are old. It is used only if some channels are long-lived
//   a proxy floor               a forgotten origin's messages, for a cursor that neither names that origin nor has
//                               passed the first record after it. Nodes that copy the log receive it as `evicted`
//   `evicted`                   one origin's messages in all channels, once their own floors are old
//   a quiet floor               one origin's messages in one channel, after its floor was merged. See `QuietFloors`
//   `LamportOrderedLog.horizon` all messages of forgotten origins. If such an origin returns, `OriginLog.forgotten`
//                               says how much of its log was discarded

import type { NodeId } from './node-id.js'
import { PrefixFloors } from './prefix-floors.js'

/** The floors into which the old floors of many channels are merged. */
export type MergedFloor = 'evicted' | 'expired'

/** The getter of the same name in `Floors` describes each kind. For `unattributed`, see `forQuietChannel`. */
export type FloorKind = MergedFloor | 'aged' | 'highestOfChannels' | 'failed' | 'unattributed'

/** The floor of one channel in one log, after it was merged. */
export interface QuietFloor {
  readonly floors: Floors
  /** See `hashChannel`. Channels with the same hash share the higher floor. */
  readonly channelHash: number
  readonly seq: number
  /** The id of the message at `seq`, if that is the last message that the channel has evicted from any log. */
  readonly id: string | undefined
}

/**
 * The maximum number of proxy floors of one log. The oldest floors beyond that are merged into `evicted`, which applies
 * to every cursor. That does little harm, because a cursor from before those floors is very old.
 */
const maxProxyFloors = 8

export class Floors {
  /** The quiet floors by the hash of their channel. `QuietFloors` adds and removes them. */
  readonly quiet = new Map<number, QuietFloor>()
  readonly #seqs: Record<FloorKind, number> = {
    evicted: 0,
    expired: 0,
    aged: 0,
    highestOfChannels: 0,
    failed: 0,
    unattributed: 0,
  }
  readonly #proxies: { readonly forgotten: NodeId; readonly seq: number }[] = []
  readonly #prefixes = new PrefixFloors()

  /** Records up to this sequence number may have been evicted from any channel, without that channel keeping track. */
  get evicted(): number {
    return this.#seqs.evicted
  }

  /** Like `evicted`, but not for long-lived channels (see `RetentionRules`). It stays 0 without such channels. */
  get expired(): number {
    return this.#seqs.expired
  }

  /**
   * Records up to this sequence number are older than `--retention-seconds`. A read of history from the JetStream
   * stream may skip them.
   */
  get aged(): number {
    return this.#seqs.aged
  }

  /** The highest sequence number that any channel has evicted from this log. */
  get highestOfChannels(): number {
    return this.#seqs.highestOfChannels
  }

  /** The sequence number of the latest record whose payload this node has lost because of a bug. */
  get failed(): number {
    return this.#seqs.failed
  }

  /** Raises a floor to at least `seq`. Returns true if the floor was lower. */
  raise(kind: FloorKind, seq: number): boolean {
    if (kind === 'evicted' || kind === 'expired') this.raise('unattributed', seq)
    if (seq <= this.#seqs[kind]) return false
    this.#seqs[kind] = seq
    return true
  }

  /** Like `raise`, for the floor of one channel, which the caller adds to `QuietFloors`. */
  merge(kind: MergedFloor, seq: number): void {
    this.#seqs[kind] = Math.max(this.#seqs[kind], seq)
  }

  /**
   * Returns the sequence number up to which the merged floors may concern this channel: its quiet floor, or the highest
   * loss that no quiet floor attributes to a channel.
   */
  forQuietChannel(channelHash: number): number {
    return Math.max(this.#seqs.unattributed, this.#prefixes.highest, this.quiet.get(channelHash)?.seq ?? 0)
  }

  /**
   * Adds a floor that replaces the discarded log of the dead node `forgotten`. `seq` is the first record of this log
   * that was ordered after all of that node's records, so a cursor before `seq` may have missed some of them.
   */
  addProxy(forgotten: NodeId, seq: number): void {
    this.#proxies.push({ forgotten, seq })
    this.raise('unattributed', seq)
    const excess = this.#proxies.length - maxProxyFloors
    for (const oldest of this.#proxies.splice(0, excess)) this.raise('evicted', oldest.seq)
  }

  /**
   * Returns the floor for all channels, as it applies to a cursor that names these origins. A cursor that names a
   * forgotten origin is exempt from that origin's proxy floor, because its own sequence number gives the exact answer.
   */
  forCursor(named: readonly NodeId[] = []): number {
    let floor = this.evicted
    for (const { forgotten, seq } of this.#proxies) {
      if (seq > floor && !named.includes(forgotten)) floor = seq
    }
    return floor
  }

  /** Remembers the floor of a channel that is being removed early, as a prefix floor. */
  addRemovedChannel(tenant: string, name: string, seq: number): void {
    this.#prefixes.add(tenant, name, seq, this.evicted)
  }

  /** Adds one of the `prefixes` of another node. */
  addPrefix(prefix: string, seq: number): void {
    this.#prefixes.addPrefix(prefix, seq, this.evicted)
  }

  /** All prefix floors, in the form in which they are sent to a node that is catching up. */
  get prefixes(): readonly { readonly prefix: string; readonly seq: number }[] {
    return this.#prefixes.all
  }

  get highestOfPrefixes(): number {
    return this.#prefixes.highest
  }

  /**
   * Returns the highest prefix floor that applies to the channel `name`. If `isPrefix` is true, the result covers all
   * channels whose names begin with `name`.
   */
  forRemovedChannel(tenant: string, name: string, isPrefix: boolean): number {
    return this.#prefixes.of(tenant, name, isPrefix)
  }
}
