// The mutants of `src/core/observer`, sorted by file.
// Each comment states the rule that the mutant breaks.
import type { Mutants } from './mutant.js'

export const observerMutants: Mutants = {
  /** An observer does not forward the writes that have waited during its pause. */
  staleAtObserver: {
    file: 'core/observer/forwards.ts',
    edits: [['results.isStale(pending.publisher, pending.sinceMs)', 'false']],
    caughtBy: 'pausedNodeRefuses',
  },
  /** An observer acknowledges a publish once it has committed the message itself. */
  showBeforeAck: {
    file: 'core/observer/forwards.ts',
    edits: [['this.#hasCommitted(outcome.ids)', 'true']],
    caughtBy: ['observers', 1, 'unreadable write'],
  },
  /** An observer sends a publish to a second node only if the first has refused it. */
  forwardOnce: {
    file: 'core/observer/forwards.ts',
    edits: [['this.#end(name, pending, inDoubt)\n', 'pending.sentTo = undefined\n']],
    caughtBy: 'outcomeIsLost',
  },

  /** An observer delivers copied records only when all of them have arrived. */
  wholeCopies: {
    file: 'core/observer/observer-log.ts',
    edits: [['const isCommitting = !this.serves && !this.draining', 'const isCommitting = true']],
    caughtBy: ['observers', 4, 'causality'],
  },
  /** The lag of an observer includes the lag of its source. */
  lagAddsUp: {
    file: 'core/observer/observer-log.ts',
    edits: [['sentMs - behindMs', 'sentMs']],
    caughtBy: 'observersLoseMembers',
  },
  /** The lag of an observer counts from when it sent a ping, and not from when the pong arrived. */
  lagByRoundTrip: {
    file: 'core/observer/observer-log.ts',
    edits: [['sentMs - behindMs', 'this.now.ms - behindMs']],
    caughtBy: 'linkIsSlow',
  },
  /** An observer moves to a better source. */
  followBetterSource: {
    file: 'core/observer/observer-log.ts',
    edits: [['return wasBetter && isBetter', 'return false']],
    caughtBy: 'observerPrefersMembers',
  },
  /** An observer leaves a source through which it reaches no member. */
  leaveSilentSource: {
    file: 'core/observer/observer-log.ts',
    edits: [['if (this.id) return this.#lastHeartbeatMs', 'if (this.id) return Infinity']],
    caughtBy: 'sourceFallsSilent',
  },
  /** R14: an observer drops all that it has when its source has another history. */
  startOver: {
    file: 'core/observer/observer-log.ts',
    edits: [['if (isForeign) {', 'if (false) {']],
    caughtBy: 'observerOutlivesMajority',
  },
  /** A member tells its observers for how long it has been cut off, also in a cluster without users. */
  lagOfSource: {
    file: 'core/mesh/quorum-lease.ts',
    edits: [['if (minimum === 1) return 0', 'if (!this.mesh.needsLease) return 0']],
    caughtBy: 'observerOfCutOffMember',
  },
  /** An observer says that it stops. */
  observerSaysGoodbye: {
    file: 'core/observer/observer-log.ts',
    edits: [['removed: [this.self]', 'removed: []']],
    caughtBy: 'stoppedObserverHasLeft',
  },
}
