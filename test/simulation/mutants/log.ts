// The mutants of `src/core/log`, sorted by file.
// Each comment states the rule that the mutant breaks. R1 to R14 are defined in src/core/mesh/README.md.
import type { Mutants } from './mutant.js'

export const logMutants: Mutants = {
  /** R1: Lamport time never runs behind the clock. */
  wallFloor: {
    file: 'core/log/hybrid-logical-clock.ts',
    edits: [['Math.max(this.#time + 1, Math.floor(this.clockMs(nowMs)) * ticksPerMs)', 'this.#time + 1']],
    caughtBy: ['blackout', 3, 'publisher order'],
  },

  /** R8: the heaviest publisher is evicted first, at every node. */
  publisherIsCopied: {
    file: 'core/log/record-store.ts',
    edits: [["if (this.publisher !== '') record.publisher = this.publisher", '']],
    caughtBy: ['crowded', 5, 'unfair eviction'],
  },
  /** R8: a cursor that names a forgotten origin needs no later record to show that it has read that origin. */
  proxyFloor: {
    file: 'core/log/floors.ts',
    edits: [[' && !named.includes(forgotten)', '']],
    caughtBy: 'readerStopsAtForgottenEnd',
  },
  /** A node that joins learns the range of sequence numbers that a dedup record covers. */
  rangesTravel: {
    file: 'core/log/record-store.ts',
    edits: [['const coversRange = dedupKey !== undefined && since < number', 'const coversRange = false']],
    caughtBy: ['producers', 32, 'wrong deduplication'],
  },
}
