// The mutants of `src/core/delivery`, sorted by file.
// Each comment states the rule that the mutant breaks. R1 to R14 are defined in src/core/mesh/README.md.
import type { Mutants } from './mutant.js'

export const deliveryMutants: Mutants = {
  /** R7: a cursor names every origin. Its time alone is not enough. */
  vectorCursor: {
    file: 'core/delivery/delivery-builder.ts',
    edits: [
      [
        'if (cursor) return this.at(cursor, createCursorQuery(isLongLived, request))',
        `if (cursor) {
          const at = this.at(cursor, createCursorQuery(isLongLived, request))
          for (const origin of at.orderedLog.origins)
            at.seqs[origin.slot] = Math.min(origin.committed, origin.upTo(cursor.time))
          return at
        }`,
      ],
    ],
    caughtBy: ['crashes', 1, 'causality'],
  },
  /** R7: cursors keep the numbers of origins that this node does not know. */
  keepUnknownOrigins: {
    file: 'core/delivery/delivery-builder.ts',
    edits: [
      [
        'if (cursor) return this.at(cursor, createCursorQuery(isLongLived, request))',
        'if (cursor) return Object.assign(this.at(cursor, createCursorQuery(isLongLived, request)), { unknownOrigins: [] })',
      ],
    ],
    caughtBy: 'cursorVisitsLaggingObserver',
  },
  /** R7: a waiting subscriber that was ahead of its node has not missed what the node had yet to fetch. */
  aheadIsRead: {
    file: 'core/delivery/delivery-builder.ts',
    edits: [['this.#withoutLogsReadElsewhere(before, ahead)', 'before']],
    caughtBy: 'subscriberWaitsAhead',
  },
  /** A subscriber learns only of the channels that it follows. */
  ownChannels: {
    file: 'core/delivery/delivery-builder.ts',
    edits: [['all.filter(isSelected)', 'all']],
    caughtBy: ['features', 1, 'multi-channel message'],
  },
  /**
   * The gap exemption of a paged read of last values ends for an origin that the serving node has forgotten. Otherwise
   * another node would repeat that origin's values.
   */
  gapExemptionEnds: {
    file: 'core/delivery/delivery-builder.ts',
    edits: [['if (hasValues) reading.clampGapExemption()', '']],
    caughtBy: 'pagesAcrossForgottenOrigin',
  },
  /** `earliest` reports a gap if the beginning was evicted. */
  earliestGap: {
    file: 'core/delivery/delivery-builder.ts',
    edits: [["isEarliest: from === 'earliest'", 'isEarliest: false']],
    caughtBy: 'beginningIsEvicted',
  },
  /** Waiting subscribers of long-lived channels ignore the expired messages of other channels. */
  ageWaiting: {
    file: 'core/delivery/delivery-builder.ts',
    edits: [['const isLongLived = channels.every(', 'const isLongLived = false && channels.every(']],
    caughtBy: 'longPartitionSparesWaitingSubscriber',
  },
  /** A delivery does not name a channel from which its message was purged. */
  purgeSharedNames: {
    file: 'core/delivery/delivery-builder.ts',
    edits: [['if (time >= purges.latest) return all', 'if (time) return all']],
    caughtBy: 'purgeSparesOtherChannels',
  },
  /** The gap for a purged message has the reason `purged`. */
  purgeReason: {
    file: 'core/delivery/delivery-builder.ts',
    edits: [["? 'purged' : gap", '? gap : gap']],
    caughtBy: 'purgeRemovesOnlyEarlier',
  },
  /** A later eviction keeps its own reason. */
  purgeReasonEnds: {
    file: 'core/delivery/delivery-builder.ts',
    edits: [['time < missedBefore', 'time <= missedBefore']],
    caughtBy: 'evictionAfterPurge',
  },

  /** The direct push leaves out a subscriber with several changed channels, which need one order. */
  directOrder: {
    file: 'core/delivery/direct-push.ts',
    edits: [['each.lastChangedRound !== channel.lastChangedRound', 'true']],
    caughtBy: ['swarm', 3, 'direct push'],
  },
  /** The direct push leaves out a channel that has evicted a new message in the same step. */
  directGap: {
    file: 'core/delivery/direct-push.ts',
    edits: [[' || findGap([channel], this.#reading)', '']],
    caughtBy: 'batchOverrunsRing',
  },

  /** A subscriber that reads old values gets no gap for what is forgotten ahead of it. */
  lastValueGapExemption: {
    file: 'core/delivery/gaps.ts',
    edits: [
      ['time = Math.max(horizon, Math.min(...timesBeforeFirst))', ''],
      ['Math.max(firstOf(origin).seq - 1, hasGap ?', 'Math.max(0, true ?'],
    ],
    caughtBy: 'pagesAcrossCopies',
  },

  /** R8: a copied prefix counts for all channels if subscribers are waiting. */
  prefixFloorsWake: {
    file: 'core/delivery/message-store.ts',
    edits: [[' && this.subscribers.waiting === 0', '']],
    caughtBy: 'removedChannelWakesSubscriber',
  },
  /** R11: when a majority has lost its state, subscribers that are already waiting receive the gap, too. */
  gapForWaiting: {
    file: 'core/delivery/message-store.ts',
    edits: [['if (before.time < horizon) this.channels.markAllChanged()', '']],
    caughtBy: 'separateFoundersMeet',
  },
  /** A restored value that subscribers have passed gives them a gap. */
  stateFileGap: {
    file: 'core/delivery/message-store.ts',
    edits: [['this.channels.lastValues.raiseFloorForCopy(run[0])', ';']],
    caughtBy: 'lateFileGivesGap',
  },
  /** Expiry under other rules counts for all channels. */
  ageFingerprint: {
    file: 'core/delivery/message-store.ts',
    edits: [[' && floor.fingerprint === this.channels.rules.fingerprint', '']],
    caughtBy: 'ruleIsNew',
  },
  /** Later ticks remove the messages that one step of a purge has left. */
  purgeContinues: {
    file: 'core/delivery/message-store.ts',
    edits: [['    this.channels.applyPurges()\n', '']],
    caughtBy: 'largePurgeIsSpread',
  },
  /** Other messages still expire while a purge is in progress. */
  purgeAfterExpiry: {
    file: 'core/delivery/message-store.ts',
    edits: [
      ['    this.channels.expire(nowMs)\n', '    this.channels.applyPurges()\n    this.channels.expire(nowMs)\n'],
    ],
    caughtBy: 'repeatedPurgeDelaysNoExpiry',
  },

  /** R7: a cursor drops what it has read in another history. */
  leaveHistory: {
    file: 'core/delivery/read-position.ts',
    edits: [['    this.unknownOrigins = []\n    this.reported', '    this.reported']],
    caughtBy: 'oneIdAfterRestart',
  },
  /** R7: a cursor drops the time of another history. */
  foreignTime: {
    file: 'core/delivery/read-position.ts',
    edits: [['    this.missed = reason\n    this.time = 0', '    this.missed = reason']],
    caughtBy: 'visitToFormerHistory',
  },
  /** R7: a cursor that is later than the log of a node, but lacks some of it, has another history. */
  incomparableCursor: {
    file: 'core/delivery/read-position.ts',
    edits: [['isLater ? this.mayBeOfLaterHistory :', 'isLater ? false :']],
    caughtBy: 'visitToFormerHistory',
  },
  /** R7: a cursor from a discarded history changes no id. */
  ownId: {
    file: 'core/delivery/read-position.ts',
    edits: [['isAtId || !this.#coversUnknownRecords', 'isAtId']],
    caughtBy: 'oneIdAfterRestart',
  },
  /** Each cursor names a node of its cluster. */
  cursorNamesCluster: {
    file: 'core/delivery/read-position.ts',
    edits: [['entries.push([history, 0])', '{}']],
    caughtBy: 'restartBeforeFirstCursorMoves',
  },
  /** An expired message is skipped. */
  skipExpired: {
    file: 'core/delivery/read-position.ts',
    edits: [[' || entry.expiresMs <= nowMs) return false', ') return false']],
    caughtBy: 'signalExpires',
  },
  /** The copy of a last value is not delivered as a new message. */
  lastValueOnce: {
    file: 'core/delivery/read-position.ts',
    edits: [['return !lastValue?.original || this.#isBefore(lastValue.original)', 'return true']],
    caughtBy: ['lasting', 5, 'last value'],
  },
  /** A cursor between two values of the same Lamport time knows which of them it has passed. */
  lastValueTie: {
    file: 'core/delivery/read-position.ts',
    edits: [['if (this.#isBefore(orderPosition)) this.lastOrigin = origin.id', '']],
    caughtBy: 'pagesAcrossCopies',
  },
  /**
   * The gap exemption of a paged read of last values ends for records that the serving node lacks. Otherwise another
   * node would skip the values among them.
   */
  gapExemptionShrinks: {
    file: 'core/delivery/read-position.ts',
    edits: [['Math.min(this.#reportedOf(id), committed)', 'this.#reportedOf(id)']],
    caughtBy: 'pagesAcrossUnknownCopy',
  },
  /** A gap is reported once. */
  gapOnce: {
    file: 'core/delivery/read-position.ts',
    edits: [["if ('reported' in cursor) reading.reported = cursor.reported", '']],
    caughtBy: 'busyBesideQuiet',
  },

  /** A push subscriber receives no new messages while it reads the ones that it has missed. */
  catchUpFirst: {
    file: 'core/delivery/subscribers.ts',
    edits: [['if (subscription.isBehind) continue', '']],
    caughtBy: ['swarm', 58, 'causality'],
  },
  /** R7: a node that is out of contact refuses a cursor that may come from a later history. */
  outdatedRefuses: {
    file: 'core/delivery/subscribers.ts',
    edits: [['start.mayBeOfLaterHistory && ', 'false && ']],
    caughtBy: 'outdatedObserverRefuses',
  },
  /** R7: a cursor that has read nothing names its history, and not a node. */
  emptyCursorNamesHistory: {
    file: 'core/cluster/cluster-log.ts',
    edits: [['() => this.pageHeader.history', '() => this.orderedLog.ids[0]']],
    caughtBy: 'emptyCursorDuringMerge',
  },
  /** A poll whose search stops responds immediately. */
  searchResponds: {
    file: 'core/delivery/subscribers.ts',
    edits: [['found.length > 0 || start.hasMore || values || (gap', 'found.length > 0 || values || (gap']],
    caughtBy: 'searchStops',
  },
  /** A poll waits until its channels are purged. */
  purgeDefersPolls: {
    file: 'core/delivery/subscribers.ts',
    edits: [['!channels.purges.isRemoving(request)', 'true']],
    caughtBy: 'largePurgeIsSpread',
  },

  /** A message in several rings is delivered once. */
  mergeOnce: {
    file: 'core/delivery/unread.ts',
    edits: [['if (previous?.is(earliest.entry)) chargeSkip', 'if (false) chargeSkip']],
    caughtBy: ['features', 3, 'multi-channel message'],
  },
}
