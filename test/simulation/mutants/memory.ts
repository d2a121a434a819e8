// The mutants of `src/core/memory`, sorted by file.
// Each comment states the rule that the mutant breaks.
import type { Mutants } from './mutant.js'

export const memoryMutants: Mutants = {
  /** Eviction begins with the retention rule whose channels use the most memory. */
  ageShares: {
    file: 'core/memory/accounts.ts',
    edits: [
      [
        'let rule = tenant?.rules.get(retention)',
        'retention = tenant?.rules.keys().next().value ?? retention\n    let rule = tenant?.rules.get(retention)',
      ],
    ],
    caughtBy: 'floodSparesQuietPattern',
  },

  /** Retained messages make room for staged records. */
  stagedSharesLimit: {
    file: 'core/memory/eviction.ts',
    edits: [['this.maxBytes - this.stagedBytes', 'this.maxBytes']],
    caughtBy: 'fullObserverCatchesUp',
  },
  /** Staging may use the memory that retained messages leave free. */
  stagingUsesFreeMemory: {
    file: 'core/memory/eviction.ts',
    edits: [[', this.maxBytes - this.total.bytes)', ')']],
    caughtBy: 'emptyObserverCatchesUp',
  },
  /** Excess channels are evicted whatever the work budget says. */
  excessChannelsIgnoreBudget: {
    file: 'core/memory/eviction.ts',
    edits: [['this.hasExcessChannels || ', '']],
    caughtBy: 'smallNodeCopiesChannels',
  },
}
