// Holds what a node must know about each retained revocation, mostly outside the JavaScript heap.
//
// A revocation is a last value, but has no subscribers, no history and no floors. So it has no `Channel`, which would
// take a kilobyte. Its record refers to a `RevocationRow` instead, whose names lie in an `Arena`, and whose times lie in
// typed arrays.

import { missing } from '../../shared/missing.js'
import { Arena, indexOf, noRegion, rowBits, slabRows } from '../log/arena.js'
import { ByteSlice } from '../log/record.js'
import type { ChannelRef, Entry, RecordStore } from '../log/record-store.js'
import { revocationTenant } from './names.js'

/** Whom a revocation affects, and where. Its record in the log encodes these fields in its channel name. */
export interface RevocationNames {
  readonly kind: 'tokens' | 'ban'
  readonly tenant: string
  readonly user: string
  /**
   * What the user is removed from, or undefined for all channels. A revocation with a target is called a *removal*.
   * - A channel such as `doc:7` also stands for `doc:7:*`.
   * - A `patternName` must end in its only `*`.
   *
   * Each of these channels also stands for its presence room.
   */
  readonly target?: string | undefined
}

export const formatChannel = ({ kind, tenant, user, target }: RevocationNames): string =>
  (target === undefined ? [kind, tenant, user] : [kind, tenant, user, target]).join('\0')

export const parseChannel = (channel: string): RevocationNames => {
  const [kind, tenant = '', user = '', target] = channel.split('\0')
  return { kind: kind === 'ban' ? 'ban' : 'tokens', tenant, user, target }
}

/**
 * The beginnings of *sort keys*. A sort key has a revocation's names in the order in which they are searched, so that
 * the result of each search is a range of keys.
 */
export const keyPrefixes = {
  ofUser: (user: string): string => `${user}\0`,
  /** A user's bans, and revocations for all channels. */
  ofWhole: (user: string): string => `${user}\0w\0`,
  /** A user's removals in one tenant. The target follows, and then `\0`. */
  ofRemovals: (user: string, tenant: string): string => `${user}\0r\0${tenant}\0`,
  /** One revocation. Only its idempotency key follows. */
  ofNames: ({ kind, tenant, user, target }: RevocationNames): string =>
    `${user}\0${target === undefined ? 'w' : 'r'}\0${tenant}\0${target ?? ''}\0${kind}\0`,
}

/** The content of a row. */
export interface RowFields extends RevocationNames {
  readonly atMs: number
  readonly untilMs: number
  /** The idempotency key of a ban's record, if it had one. */
  readonly key: string | undefined
  /** The value of `Revocations.version` just after the revocation arrived at this node. */
  readonly version: number
}

/** The record id of a free row. */
const noRecord = -1

/** The columns of 1,024 rows. The first four locate a row's sort key in the arena. */
class RevocationSlab {
  readonly regions = new Int32Array(slabRows).fill(noRegion)
  readonly offsets = new Int32Array(slabRows)
  readonly lengths = new Int32Array(slabRows)
  readonly ranks = new Int32Array(slabRows)
  /** The row id of each revocation's record in the `RecordStore`. */
  readonly recordIds = new Int32Array(slabRows).fill(noRecord)
  readonly atMs = new Float64Array(slabRows)
  readonly untilMs = new Float64Array(slabRows)
  readonly versions = new Float64Array(slabRows)

  constructor(
    readonly number: number,
    readonly records: RecordStore,
    readonly keys: Arena,
  ) {}

  rowIdOf(index: number): number {
    return (this.number << rowBits) | index
  }

  recordAt(index: number): Entry | undefined {
    const recordId = this.recordIds[index] ?? missing()
    return recordId === noRecord ? undefined : this.records.entry(recordId)
  }
}

/** Stands for the channel of one retained revocation. After its deletion, only `value` may be read. */
export class RevocationRow implements ChannelRef {
  constructor(
    readonly slab: RevocationSlab,
    readonly index: number,
  ) {}

  get tenant(): string {
    return revocationTenant
  }

  get name(): string {
    return formatChannel(this.read())
  }

  /** The revocation's record, or undefined if this row has been deleted. */
  get value(): Entry | undefined {
    const entry = this.slab.recordAt(this.index)
    return entry?.channelRef === this ? entry : undefined
  }

  get sortKey(): string {
    const { bytes, at, length } = this.slab.keys.borrow(this.slab, this.index)
    return bytes.toString('utf8', at, at + length)
  }

  get sortKeyBytes(): number {
    return this.slab.lengths[this.index] ?? missing()
  }

  get atMs(): number {
    return this.slab.atMs[this.index] ?? missing()
  }

  get untilMs(): number {
    return this.slab.untilMs[this.index] ?? missing()
  }

  get version(): number {
    return this.slab.versions[this.index] ?? missing()
  }

  read(): RowFields {
    const { atMs, untilMs, version } = this
    const [user = '', scope, tenant = '', target, kind, key] = this.sortKey.split('\0')
    return {
      kind: kind === 'ban' ? 'ban' : 'tokens',
      tenant,
      user,
      target: scope === 'r' ? target : undefined,
      atMs,
      untilMs,
      key: key || undefined,
      version,
    }
  }
}

/** Allocates the rows for the revocations of one `RecordStore`. */
export class RevocationTable {
  readonly #slabs: RevocationSlab[] = []
  readonly #keys = new Arena((rowId) => this.#slabOf(rowId))
  readonly #freeIds: number[] = []
  /** The lowest id that has never been used. */
  #nextId = 0

  constructor(private readonly records: RecordStore) {}

  /** Yields the records of all rows. Rows may be added and deleted meanwhile. */
  *entries(): Generator<Entry, undefined> {
    for (let rowId = 0; rowId < this.#nextId; rowId++) {
      const entry = this.#slabOf(rowId).recordAt(indexOf(rowId))
      if (entry) yield entry
    }
  }

  /** Adds a row, and makes it the channel of `entry`. */
  add(entry: Entry, fields: RowFields): RevocationRow {
    const rowId = this.#freeIds.pop() ?? this.#createId()
    const row = new RevocationRow(this.#slabOf(rowId), indexOf(rowId))
    const { slab, index } = row
    const sortKey = Buffer.from(keyPrefixes.ofNames(fields) + (fields.key ?? ''))
    slab.lengths[index] = sortKey.length
    this.#keys.store([row], new ByteSlice(sortKey, 0, sortKey.length))
    slab.recordIds[index] = entry.rowId
    slab.atMs[index] = fields.atMs
    slab.untilMs[index] = fields.untilMs
    slab.versions[index] = fields.version
    entry.channelRef = row
    return row
  }

  /** Deletes the row of `entry`. The record keeps its channel's name, because it may be read until the step ends. */
  delete(entry: Entry): void {
    const { slab, index, tenant, name } = entry.channelRef as RevocationRow
    entry.channelRef = { tenant, name }
    slab.recordIds[index] = noRecord
    this.#freeIds.push(slab.rowIdOf(index))
    this.#keys.free(slab, index)
    // The key's memory can be reused at once, because readers get copies of keys, and never views of that memory.
    this.#keys.endStep()
  }

  #createId(): number {
    const rowId = this.#nextId
    this.#nextId++
    if (indexOf(rowId) === 0) this.#slabs.push(new RevocationSlab(this.#slabs.length, this.records, this.#keys))
    return rowId
  }

  #slabOf(rowId: number): RevocationSlab {
    return this.#slabs[rowId >> rowBits] ?? missing()
  }
}
