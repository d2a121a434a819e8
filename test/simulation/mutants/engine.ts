// The mutants of the files that lie directly in `src/core`, sorted by file.
// Each comment states the rule that the mutant breaks.
import type { Mutants } from './mutant.js'

export const engineMutants: Mutants = {
  /** A refused batch has stored nothing, even if its conflict is found at the commit. */
  refusedBatch: {
    file: 'core/admission.ts',
    edits: [['conflict && !duplicates.includes(false)', 'conflict && duplicates.length > 0']],
    caughtBy: ['conflicts', 1, 'phantom'],
  },
  /** A batch that is stored in part names the messages that are not stored. */
  partialBatch: {
    file: 'core/admission.ts',
    edits: [['{ ...stored, errors: conflict.errors }', 'stored']],
    caughtBy: ['conflicts', 1, 'wrong deduplication'],
  },
  /** A member refuses the writes that have waited during its pause. */
  staleAtMember: {
    file: 'core/admission.ts',
    edits: [['results.isStale(publish.publisher, sinceMs)', 'false']],
    caughtBy: 'pausedNodeRefuses',
  },
  /** A request waits for the previous one of its producer. */
  producerOrder: {
    file: 'core/admission.ts',
    edits: [['else if (this.#isEarly(publish)) this.#waitForPrevious(publish, sinceMs)', '']],
    caughtBy: ['producers', 1, 'publisher order'],
  },
  /** A user whose window is full waits outside the log. */
  publishWindow: {
    file: 'core/admission.ts',
    edits: [['if (mustWait) this.#waitForWindow', 'if (false) this.#waitForWindow']],
    caughtBy: 'lightUserOvertakes',
  },
  /** A publish does not overtake those of its user that wait for the window. */
  windowOrder: {
    file: 'core/admission.ts',
    edits: [['this.#waiting.has(user) ||', '']],
    caughtBy: 'waitingPublishesKeepOrder',
  },
  /** The window grows on a network with a long round trip. */
  windowGrows: {
    file: 'core/publish-window.ts',
    edits: [['isFast ? this.#size + work', 'isFast ? this.#size']],
    caughtBy: 'windowFillsSlowLinks',
  },
  /** A refused purge creates no channels. */
  refusedPurgeIsFree: {
    file: 'core/admission.ts',
    edits: [
      [
        'if (refusal) return refusal\n      // Create',
        'if (refusal) for (const each of added) channels.getOrCreate(tenant, each.channel)\n      if (refusal) return refusal\n      // Create',
      ],
    ],
    caughtBy: 'markersHaveQuota',
  },
  /** A process that has not confirmed a revocation stays missing, unless a member has excluded it. */
  missingMayServe: {
    file: 'core/coverage.ts',
    edits: [['Math.max(...estimates) : Number.POSITIVE_INFINITY', 'Math.max(...estimates) : 0']],
    caughtBy: 'lostObserverMayServe',
  },

  /** A node that lacks presence records refuses subscriptions to rooms. */
  refusesLackingRooms: {
    file: 'core/engine.ts',
    edits: [['if (mayLackRoom) return lacksRooms', '']],
    caughtBy: 'smallNodeDoesNotLead',
  },
  /** The budget sees staged records as messages, so it does not lower their limit. */
  stagedCountsAsRetained: {
    file: 'core/engine.ts',
    edits: [['eviction.total.bytes + eviction.stagedBytes', 'eviction.total.bytes']],
    caughtBy: 'emptyObserverCatchesUp',
  },
  /** Staging also evicts while no page arrives. */
  sweepEvictsStaged: {
    file: 'core/engine.ts',
    edits: [['this.#log.staging?.evictToLimit()', '']],
    caughtBy: 'stagingYieldsToLowerLimit',
  },
  /** A stopping node shortens no lease. */
  stopKeepsLeases: {
    file: 'core/engine.ts',
    edits: [
      ['endMemberships(input.subscriber, this.ready &&', 'endMemberships(input.subscriber,'],
      ['if (this.ready || this.#log.isStarting) ', ''],
    ],
    alsoIn: [
      {
        file: 'core/cluster/cluster-log.ts',
        edits: [['if (this.draining) return stopping\n    return this.#unavailability', 'return this.#unavailability']],
      },
    ],
    caughtBy: 'nodeStops',
  },
  /** A node ends the presence of its own removed members, also while there is no presence leader. */
  ownSessions: {
    file: 'core/engine.ts',
    edits: [['this.#leases.onLeaseChanged(lease)\n        if (isLeader', 'if (isLeader']],
    caughtBy: 'removalWithoutLeader',
  },

  /** A write that was queued before a pause has waited during it, however late the queue is released. */
  staleInQueue: {
    file: 'core/results.ts',
    edits: [['sinceMs < this.#staleBeforeMs', 'sinceMs >= 0 && this.nowMs < this.#staleBeforeMs']],
    caughtBy: 'queuedWriteIsStale',
  },
}
