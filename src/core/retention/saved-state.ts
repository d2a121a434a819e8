// The interface through which the state file (`--state-file`) reads and restores the last values of a member.
import type { ValueCopy } from './last-values.js'

/** A value as the file holds it. `time` is the Lamport time at which it was saved, from which its `ttlMs` counts. */
export type SavedValue = ValueCopy & { readonly seq: number; readonly time: number }

/** One moment by two clocks, each in whole milliseconds since 1970. */
export interface SaveTime {
  /** The cluster's clock, rounded up. No value that the node holds was published later. */
  readonly clockMs: number
  /** The wall clock of the node's machine. */
  readonly wallMs: number
}

export type Slices = Generator<SavedValue[], undefined>

/** A member's last values, as the state file sees them. Call the methods only between two steps of the engine. */
export interface SavedState extends SaveTime {
  /** True once this node holds everything that its file held. Until then, nothing may be written to the file. */
  readonly isComplete: boolean
  /** The channels whose values this node has yet to restore, and which its cluster lacks. Purge markers are left out. */
  readonly unrestored: readonly Pick<SavedValue, 'tenant' | 'channel'>[]
  /** Changes with each purge. The file must then be rewritten, because it may hold purged values. */
  readonly purgeVersion: number
  /** A hash of the options that `load` checks a file against. It is written into the file. */
  readonly fingerprint: string
  /**
   * Takes the content of the file, before the engine's first step. A later value of a channel replaces an earlier one.
   * `saved` is the time of the last save. `hasSameOptions` is true if the writer of the file had the same
   * `fingerprint`. If it is false, this method throws a NodeError when the file does not fit this node's options.
   */
  load(values: Iterable<SavedValue>, saved: SaveTime, hasSameOptions: boolean): void
  /**
   * Returns all values in slices, so that the engine can run steps between two slices. A value that changes in the
   * meantime may be left out. The next call of `changes` then returns that value.
   */
  snapshot(): Slices
  /** Returns the values that have changed since the last call, in slices. */
  changes(): Slices
}
