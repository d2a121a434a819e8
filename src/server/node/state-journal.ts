// The format of the state file, and the order of the writes that keeps it valid through a crash at any moment.
//
//   header: magic and version | cluster's time of the last save | length of the file | wall-clock time of the last save
//           | SHA-256 of the body and the fields before
//   body:   fingerprint of the writer's options | name of the cluster
//           | slices of values, encoded like records between nodes
//
// A save appends the values that have changed, syncs them, and then syncs a header that includes them. Bytes beyond the
// header's length are thus the rest of an interrupted save, and any other difference is damage. The header lies within
// one sector, which disks write atomically. Once the file has doubled, and after a purge, it is rewritten under another
// name and renamed.
//
// This file does no I/O itself, so the simulator runs it on a simulated disk.
import { createHash } from 'node:crypto'
import { coreDefaults } from '../../core/options.js'
import type { SavedState, SavedValue, SaveTime, Slices } from '../../core/retention/saved-state.js'
import { refuseOption } from '../../shared/errors.js'
import { BinaryReader, BinaryWriter } from '../cluster/wire/binary.js'
import { packRecords, parseRecords } from '../cluster/wire/records.js'

const magic = 'carillon state 3\n'
const offsets = { savedMs: 18, length: 24, wallMs: 30, digest: 36, body: 68 }
/** The previous version differs only in that its body has no fingerprint. */
const previousMagic = 'carillon state 2\n'
const integerBytes = 6

/**
 * - `slackBytes`: the file is rewritten when it has grown to twice the size of its last rewrite, plus this much.
 * - `maxSlices`: how many slices of a rewrite are written before the latest changes get their turn.
 * - `idleMs`: how often the time in the header is updated while no value changes.
 */
export const journalLimits = { slackBytes: 2 ** 20, maxSlices: 16, idleMs: 60_000 }

/** A rewrite that removes purged values from the file begins at least this long after the previous rewrite began. */
export const purgeRewriteMs = 20_000

const clockJumpMs = coreDefaults.clockToleranceMs

/** The state file (`current`), and the temporary file that will replace it (`next`). */
export type FileName = 'current' | 'next'

/** The operations on the two files. The caller of `StateJournal.save` waits for the result of each. */
export interface Disk<Result> {
  /** Creates an empty `next`. */
  create(): Result
  write(file: FileName, bytes: Uint8Array, at: number): Result
  sync(file: FileName): Result
  /** Durably renames `next` to `current`. */
  rename(): Result
}

/** The part of a file that has been written so far. */
class Written {
  length = offsets.body
  readonly hash = createHash('sha256')
}

export class StateJournal<Result> {
  #current: Written | undefined
  #next: { readonly written: Written; readonly slices: Slices } | undefined
  #rewriteAt = 0
  #savedMs = 0
  #checkedMs = 0
  /** When the latest rewrite began, and which purges it includes. */
  #rewritten = { clockMs: 0, purgeVersion: 0 }

  constructor(
    private readonly state: SavedState,
    private readonly cluster: string,
    private readonly disk: Disk<Result>,
    private readonly limits = journalLimits,
  ) {}

  /** True if a rewrite is in progress, so that `save` should be called again without delay. */
  get isRewriting(): boolean {
    return this.#next !== undefined
  }

  /**
   * Passes the content of the file to the engine. Throws NodeError, whose message continues "the state file ...", if
   * the node must not start with it.
   */
  load(file: Buffer): void {
    const { body, saved } = parseFile(file)
    const isLatestVersion = file.toString('latin1', 0, magic.length) === magic
    const fingerprint = isLatestVersion ? body.text(file.length) : undefined
    const cluster = body.text(file.length)
    if (cluster !== this.cluster)
      refuseOption(`belongs to the cluster "${cluster}", not "${this.cluster}": correct --cluster or --state-file`)
    this.state.load(readValues(body), saved, fingerprint === this.state.fingerprint)
  }

  /**
   * Saves all values that the node holds, by yielding disk operations that the caller must await one by one. It appends
   * the latest changes, and begins or continues a rewrite of the file if one is due.
   *
   * Returns false, and writes nothing, if the node has not restored the file yet. After a failed operation, call
   * `reset`.
   */
  *save(): Generator<Result, boolean> {
    const { state, disk, limits } = this
    if (!state.isComplete) return false
    // A jump of the cluster's clock changes the expiry time of every value.
    if (state.clockMs - this.#checkedMs > clockJumpMs) this.reset()
    this.#checkedMs = state.clockMs

    const current = this.#current
    const lengthBefore = current?.length ?? 0
    const needsRewrite = !current || lengthBefore > this.#rewriteAt
    if (!this.#next && needsRewrite) yield* this.#beginRewrite()
    if (!this.#next && this.#mustDropPurged) yield* this.#beginRewrite()

    const next = this.#next
    const isRewritten = yield* this.#continueRewrite(current ? limits.maxSlices : Number.POSITIVE_INFINITY)
    const wasComplete = state.isComplete
    for (const slice of state.changes()) {
      const bytes = encode(slice)
      if (current) yield this.#append('current', current, bytes)
      if (next) yield this.#append('next', next.written, bytes)
    }

    // The node has discarded its history during this save, so the rewritten file may lack the values that it restores.
    if (!wasComplete || !state.isComplete) return false
    if (next && isRewritten) {
      yield* this.#commit('next', next.written)
      yield disk.rename()
      this.#current = next.written
      this.#next = undefined
      this.#rewriteAt = 2 * next.written.length + limits.slackBytes
    } else if (current) {
      const hasGrown = current.length > lengthBefore
      const isHeaderStale = state.clockMs - this.#savedMs > limits.idleMs
      if (hasGrown || isHeaderStale) yield* this.#commit('current', current)
    }
    return true
  }

  /** True from a purge until the file has been rewritten. A rewrite in progress may be the one for a purge. */
  get mayContainPurged(): boolean {
    return this.state.purgeVersion !== this.#rewritten.purgeVersion || this.isRewriting
  }

  /** True if the file may still hold purged values, and the previous rewrite is long enough ago to start another. */
  get #mustDropPurged(): boolean {
    const { clockMs, purgeVersion } = this.#rewritten
    return this.state.purgeVersion !== purgeVersion && this.state.clockMs >= clockMs + purgeRewriteMs
  }

  /** Makes the next save rewrite the file. After a failed write or sync, nobody knows what has reached the disk. */
  reset(): void {
    this.#current = undefined
    this.#next = undefined
    // Drop the list of changes, which would grow for as long as the disk fails. The rewrite includes them.
    this.state.changes()
  }

  /** Creates the temporary file, takes a snapshot of the values, and writes the fingerprint and the cluster's name. */
  *#beginRewrite(): Generator<Result> {
    yield this.disk.create()
    this.#rewritten = { clockMs: this.state.clockMs, purgeVersion: this.state.purgeVersion }
    // Without a current file, discard the pending changes: they cannot be appended, and the snapshot includes them.
    if (!this.#current) this.state.changes()
    this.#next = { written: new Written(), slices: this.state.snapshot() }
    const writer = new BinaryWriter(0)
    for (const text of [this.state.fingerprint, this.cluster]) writer.text(text)
    yield this.#append('next', this.#next.written, writer.bytes)
  }

  /** Writes up to `count` slices of the snapshot. Returns true if none is left. */
  *#continueRewrite(count: number): Generator<Result, boolean> {
    for (let i = 0; this.#next && i < count; i++) {
      const { value: slice } = this.#next.slices.next()
      if (!slice) return true
      yield this.#append('next', this.#next.written, encode(slice))
    }
    return false
  }

  /** Appends bytes to a file, and includes them in its length and checksum. */
  #append(file: FileName, written: Written, bytes: Uint8Array): Result {
    written.hash.update(bytes)
    written.length += bytes.length
    return this.disk.write(file, bytes, written.length - bytes.length)
  }

  /** Makes the appended bytes durable: syncs them, and then writes and syncs a header that includes them. */
  *#commit(file: FileName, { length, hash }: Written): Generator<Result> {
    // Do not record a jump of the clock during this save. The values were written with their expiry times from before
    // the jump, and would look expired when the file is loaded.
    this.#savedMs = Math.min(this.state.clockMs, this.#checkedMs + clockJumpMs)
    const header = Buffer.alloc(offsets.body)
    header.write(magic)
    header.writeUIntBE(this.#savedMs, offsets.savedMs, integerBytes)
    header.writeUIntBE(length, offsets.length, integerBytes)
    header.writeUIntBE(this.state.wallMs, offsets.wallMs, integerBytes)
    const digest = hash.copy().update(header.subarray(0, offsets.digest)).digest()
    header.set(digest, offsets.digest)

    yield this.disk.sync(file)
    yield this.disk.write(file, header, 0)
    yield this.disk.sync(file)
  }
}

/**
 * Returns the body of the file and the time of its last save. Unless the file is intact, throws NodeError, whose
 * message continues "the state file ...".
 */
export const parseFile = (file: Buffer): { body: BinaryReader; saved: SaveTime } => {
  const remedy = 'restore it from a backup, or move it away so that the node copies the state from its cluster'
  const isKnownVersion = [magic, previousMagic].includes(file.toString('latin1', 0, magic.length))
  if (!isKnownVersion || file.length < offsets.body)
    return refuseOption(`is damaged, or is not a state file of this version of Carillon: ${remedy}`)
  const integerAt = (offset: number): number => file.readUIntBE(offset, integerBytes)
  const body = file.subarray(offsets.body, integerAt(offsets.length))
  const digest = createHash('sha256').update(body).update(file.subarray(0, offsets.digest)).digest()
  if (!digest.equals(file.subarray(offsets.digest, offsets.body))) refuseOption(`is damaged: ${remedy}`)
  return {
    body: new BinaryReader(body),
    saved: { clockMs: integerAt(offsets.savedMs), wallMs: integerAt(offsets.wallMs) },
  }
}

/** Encodes values in the format of records between nodes: a table of metadata, and the payloads. */
const encode = (slice: readonly SavedValue[]): Buffer => {
  const writer = new BinaryWriter(0)
  for (const part of packRecords(slice, 0)) writer.block(part)
  return writer.bytes
}

/** Yields the values of all remaining slices in the file's body. It is the inverse of `encode`. */
function* readValues(body: BinaryReader): Generator<SavedValue> {
  while (!body.isAtEnd) yield* parseRecords([body.block(), body.block()], 0) as SavedValue[]
}
