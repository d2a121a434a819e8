// The mutants of `src/core/channels`, sorted by file.
// Each comment states the rule that the mutant breaks.
import type { Mutants } from './mutant.js'

export const channelsMutants: Mutants = {
  /** An evicted message counts as later than a retained one only if the id of the latter does not cover it. */
  lossIsPlacedById: {
    file: 'core/channels/channel.ts',
    edits: [['return seqAtEntry < seq', 'return true']],
    caughtBy: 'earlierEvictionIsNoGap',
  },
  /** A replaced value causes no gap. */
  replacedState: {
    file: 'core/channels/channel.ts',
    edits: [['retainsOnlyNewest(this.retention) && this.ring.length > 0', 'false']],
    caughtBy: 'stateIsReplaced',
  },
  /** An expired value causes a gap. */
  expiredState: {
    file: 'core/channels/channel.ts',
    edits: [['retainsOnlyNewest(this.retention) && this.ring.length > 0', 'retainsOnlyNewest(this.retention)']],
    caughtBy: 'stateIsReplaced',
  },

  /** A retried purge removes no later messages. */
  purgeKeys: {
    file: 'core/channels/purges.ts',
    edits: [['...(keyOf && { dedupKey', '...(keyOf && false && { dedupKey']],
    caughtBy: 'retriesUndoNoPurge',
  },
  /** An observer that starts over keeps its markers. */
  markersOutliveRecords: {
    file: 'core/channels/purges.ts',
    edits: [['const hasExpired = clockMs >= marker.untilMs', 'const hasExpired = true']],
    caughtBy: 'observerRemembersPurge',
  },
  /** An observer that starts over drops the markers of a former cluster whose clock was ahead. */
  markersFromFuture: {
    file: 'core/channels/purges.ts',
    edits: [['marker.time > clockMs * ticksPerMs', 'false']],
    caughtBy: 'observerForgetsFuturePurge',
  },
  /** Markers have a quota. */
  markerQuota: {
    file: 'core/channels/purges.ts',
    edits: [['added.length > this.quota.capacityFor(ownerOf(first))', 'false']],
    caughtBy: 'markersHaveQuota',
  },
  /** A purge in progress does not delay the polls of other channels. */
  purgeDefersNoOthers: {
    file: 'core/channels/purges.ts',
    edits: [[' && this.hasMarkerFor(selection, (marker) => this.pending.has(marker))', '']],
    caughtBy: 'largePurgeIsSpread',
  },

  /** Subscribers of long-lived channels ignore the expired messages of other channels. */
  ageSoftFloor: {
    file: 'core/channels/retention-rules.ts',
    edits: [["this.hasLongLived ? 'expired' : 'evicted'", "'evicted'"]],
    caughtBy: 'quietCursorOutlivesRestart',
  },
  /** A marker lasts for the longest age of any message. */
  markerOutlivesShared: {
    file: 'core/channels/retention-rules.ts',
    edits: [['Math.max(this.ages[0], ...', 'Math.max(this.byDefault.ageMs, ...']],
    caughtBy: 'purgeSparesOtherChannels',
  },
  /** A marker lasts as long as the values that it purges. */
  markerOutlivesValues: {
    file: 'core/channels/retention-rules.ts',
    edits: [['Math.max(this.ages[0], ...valueAges)', 'this.ages[0]']],
    caughtBy: 'markerCoversUnseenValue',
  },
}
