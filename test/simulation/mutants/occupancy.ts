// The mutants of `src/core/occupancy`, sorted by file.
// Each comment states the rule that the mutant breaks.
import type { Mutants } from './mutant.js'

export const occupancyMutants: Mutants = {
  /** A term begins above the version that a 409 has named. */
  webhookPrefix: {
    file: 'core/occupancy/webhook-feed.ts',
    edits: [['computePrefixAbove(this.#storedVersion)', "''"]],
    caughtBy: 'webhookPassesAnyVersion',
  },
  /** A stored version has a maximum length. */
  webhookVersionLength: {
    file: 'core/occupancy/webhook-feed.ts',
    edits: [['foreignPart.length <= webhookLimits.versionLength', 'true']],
    caughtBy: 'webhookIgnoresLongVersion',
  },
  /** A newly named version ends the backoff. */
  webhookNewVersion: {
    file: 'core/occupancy/webhook-feed.ts',
    edits: [['this.#storedVersion = version\n    this.failures = 0', 'this.#storedVersion = version']],
    caughtBy: 'webhookConflictAfterOutage',
  },
  /** A version that was named before does not end the backoff. */
  webhookSameVersion: {
    file: 'core/occupancy/webhook-feed.ts',
    edits: [['version === this.#storedVersion', 'false']],
    caughtBy: 'webhookLastingConflict',
  },
  /** Only the current sender continues above a named version. */
  webhookOnlySender: {
    file: 'core/occupancy/webhook-feed.ts',
    edits: [
      ['return this.isSender && !hasNewcomer', "return (this.isSender || this.#storedVersion !== '') && !hasNewcomer"],
    ],
    caughtBy: 'webhookFormerSender',
  },
  /** A prefix exceeds all later versions of the stored term. */
  webhookIncrement: {
    file: 'core/occupancy/webhook-feed.ts',
    edits: [['if (digits === undefined) return `', 'if (true) return `']],
    caughtBy: 'webhookFormerSender',
  },
  /** A term sends its `reset` alone. */
  webhookLoneReset: {
    file: 'core/occupancy/webhook-feed.ts',
    edits: [['!term.isAccepted', 'false']],
    caughtBy: 'webhookLateAfterMigration',
  },
  /** The numbers that senders append do not count towards the length of a version. */
  webhookOwnNumbers: {
    file: 'core/occupancy/webhook-feed.ts',
    edits: [['foreignPart.length', 'version.length']],
    caughtBy: 'webhookLongVersionFailover',
  },
  /** The time of smaller batches begins after `Retry-After`. */
  webhookSmallerAfterDelay: {
    file: 'core/occupancy/webhook-feed.ts',
    edits: [['this.#dueMs + smallerForMs', 'nowMs + smallerForMs']],
    caughtBy: 'webhookLimitWithRetryAfter',
  },
  /** The first refusal reduces a batch to 8 KiB. */
  webhookSmallerBytes: {
    file: 'core/occupancy/webhook-feed.ts',
    edits: [['Math.min(smallerBytes,', 'Math.min(Infinity,']],
    caughtBy: 'webhookLimitWithRetryAfter',
  },
  /** A refused body is halved. */
  webhookSplit: {
    file: 'core/occupancy/webhook-feed.ts',
    edits: [['term.batch.count > 1', 'false']],
    caughtBy: 'webhookBodyLimit',
  },
  /** A single event is not split, but reported. */
  webhookLoneEvent: {
    file: 'core/occupancy/webhook-feed.ts',
    edits: [['term.batch.count > 1', 'true']],
    caughtBy: 'webhookRefusedAlone',
  },
  /** Batches return to their full size. */
  webhookFullSize: {
    file: 'core/occupancy/webhook-feed.ts',
    edits: [['untilMs: this.#dueMs + smallerForMs', 'untilMs: Infinity']],
    caughtBy: 'webhookRefusedAlone',
  },
  /** `Retry-After` delays the next request. */
  webhookDelay: {
    file: 'core/occupancy/webhook-backoff.ts',
    edits: [['Math.min(retryAfterMs, backoffLimits.maxRetryAfterMs)', '0']],
    caughtBy: 'webhookRetryAfter',
  },
  /** `Retry-After` counts for at most a minute. */
  webhookDelayMax: {
    file: 'core/occupancy/webhook-backoff.ts',
    edits: [['Math.min(retryAfterMs, backoffLimits.maxRetryAfterMs)', 'retryAfterMs']],
    caughtBy: 'webhookRetryAfter',
  },
}
