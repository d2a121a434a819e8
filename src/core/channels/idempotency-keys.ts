import { precedes } from '../log/lamport-order.js'
import type { Entry, OriginLog } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import { costs } from './usage.js'

/** An expired message is still compared with records that were on their way when it expired. */
const graceMs = 10_000

const nameOf = ({ database, extra }: Entry): string => `${database}\0${extra.key}`

/**
 * The messages that hold an idempotency key.
 *
 * 1. The node that accepts a publish asks whether a message still holds its key (`get`). If not, the record says up to
 *    where this node had seen the order (`seen`).
 * 2. When the record is committed, every node decides by the two records alone (`claim`): it repeats a message with its
 *    key that comes after `seen`. Otherwise it is a new message.
 */
export class IdempotencyKeys {
  /** By database and key, the latest message in canonical order; the one that was committed first comes first. */
  readonly #holders = new Map<string, Entry>()

  constructor(
    readonly options: CoreOptions,
    /** Called with an entry that is not needed for its key any more. */
    readonly released: (entry: Entry) => void,
    /** Called with the heap that a key takes, and with the negative amount when it is released. */
    readonly count: (database: string, bytes: number) => void,
  ) {}

  get size(): number {
    return this.#holders.size
  }

  holders(): IterableIterator<Entry> {
    return this.#holders.values()
  }

  /** The message that holds this key now. */
  get(database: string, key: string, nowMs: number): Entry | undefined {
    const holder = this.#holders.get(`${database}\0${key}`)
    return holder && this.#isOver(holder, nowMs) ? undefined : holder
  }

  /** Whether this record must be kept for its key. */
  holds(entry: Entry): boolean {
    return entry.extra.key !== undefined && this.#holders.get(nameOf(entry))?.is(entry) === true
  }

  /** The message that `entry` repeats, if it does. Otherwise `entry` holds the key from now on. */
  claim(entry: Entry, nowMs: number): Entry | undefined {
    const holder = this.#holders.get(nameOf(entry))
    const { seen = 0 } = entry.extra
    if (holder && holder.time > seen && !this.#isOver(holder, nowMs - graceMs)) return holder
    this.hold(entry)
    return undefined
  }

  /** `entry` is a message. If both sides of a split accepted its key, the later one holds it, on every node. */
  hold(entry: Entry): void {
    const name = nameOf(entry)
    const table = this.#holders
    const holder = table.get(name)
    if (holder && !precedes(holder, entry)) return
    if (holder) this.#release(name, holder)
    table.set(name, entry)
    this.count(entry.database, costs.key + name.length)
    const { keysMax } = this.options
    if (table.size <= keysMax) return
    // A new iterator passes all deleted entries of a Map. So one pass releases a thousandth of the keys.
    for (const [oldest, each] of table) {
      if (table.size <= Math.ceil(keysMax * 0.999)) break
      this.#release(oldest, each)
    }
  }

  /** Releases the messages that no record can repeat any more. */
  expire(nowMs: number): void {
    for (const [name, holder] of this.#holders) {
      if (!this.#isOver(holder, nowMs - graceMs)) break
      this.#release(name, holder)
    }
  }

  /** Releases the keys of this origin up to a record. */
  forget(origin: OriginLog, seq: number): void {
    // Nearly always nothing is held any more.
    if (origin.first > Math.min(seq, origin.received)) return
    for (const [name, holder] of this.#holders)
      if (holder.origin === origin && holder.seq <= seq) this.#release(name, holder)
  }

  release(entry: Entry): void {
    if (this.holds(entry)) this.#release(nameOf(entry), entry)
  }

  #release(name: string, holder: Entry): void {
    this.#holders.delete(name)
    this.count(holder.database, -costs.key - name.length)
    this.released(holder)
  }

  /** By the monotonic clock: a wall clock that is wrong or jumps ends no keys. */
  #isOver(entry: Entry, nowMs: number): boolean {
    // Records from JetStream do not say how long they hold their key.
    return nowMs - entry.bornMs > (entry.extra.holdMs ?? this.options.retentionMs)
  }
}
