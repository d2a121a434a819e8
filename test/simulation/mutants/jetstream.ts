// The mutants of `src/core/jetstream`, sorted by file.
// Each comment states the rule that the mutant breaks.
import type { Mutants } from './mutant.js'

export const jetStreamMutants: Mutants = {
  /** Saved values are erased before their marker expires. */
  eraseBeforeExpiry: {
    file: 'core/jetstream/eraser.ts',
    edits: [['Math.min(windowMs, reader.stream?.maxAgeMs ?? 0)', 'windowMs']],
    caughtBy: 'eraseCoversUnloadedValues',
  },
  /** A silent node counts for as long as it may serve from memory. */
  silentNodeServes: {
    file: 'core/jetstream/jetstream-log.ts',
    edits: [['Math.max(outageMs, maxObserverLagMs)', 'maxObserverLagMs']],
    caughtBy: 'silentNodeIsOutwaited',
  },
  /** Silence counts only while this node is connected to NATS. */
  silenceSinceConnected: {
    file: 'core/jetstream/jetstream-log.ts',
    edits: [['Math.max(lastSeenMs, connectedMs)', 'lastSeenMs']],
    caughtBy: 'ownOutageIsNoSilence',
  },
  /** NATS deletes purged messages only after the deduplication window. */
  eraseAfterRetries: {
    file: 'core/jetstream/eraser.ts',
    edits: [['context.results.nowMs - ageMs + delayMs', '0']],
    caughtBy: 'eraseAwaitsRetries',
  },

  /** A history read reports a gap for a purged message. */
  streamPurgeGap: {
    file: 'core/jetstream/history/forward-read.ts',
    edits: [['if (isPurged && offset > this.#reportedUpTo) this.#reportPurged()', '']],
    caughtBy: 'markerHidesHistory',
  },
  /** A history read reports a gap for messages that NATS may have deleted for a purge. */
  streamErasedGap: {
    file: 'core/jetstream/history/forward-read.ts',
    edits: [['if (this.#hasUnreadPurge(page)) this.#reportPurged()', '']],
    caughtBy: 'markerHidesHistory',
  },
  /** A channel that has begun after the purge gets no such gap from `earliest`. */
  streamNewChannel: {
    file: 'core/jetstream/history/forward-read.ts',
    edits: [['if (this.start.query.isFresh) return false', '']],
    caughtBy: 'newChannelHasNoGap',
  },
  /** A channel that has begun after a purge has no gap, even if its read takes several responses. */
  streamNewChannelCursor: {
    file: 'core/jetstream/history/forward-read.ts',
    edits: [['Math.max(this.scanner.offset, this.#purgedUpTo)', 'this.scanner.offset']],
    caughtBy: 'newChannelHasNoGap',
  },

  /** A history read delivers no last value that awaits its removal. */
  streamReadAwaitsRemoval: {
    file: 'core/jetstream/history/history-read.ts',
    edits: [['if (this.purges.isRemoving(this.request)) return true', '']],
    caughtBy: 'purgedValuesDuringHistoryRead',
  },
  /** The holes that a purge leaves in a JetStream stream cause no gap on other channels. */
  streamPurgeHoles: {
    file: 'core/jetstream/history/history-read.ts',
    edits: [['seqAfter(this.purges.latest - 1)', '0']],
    caughtBy: 'markerHidesHistory',
  },

  /** A hole does not make a scan go back again. */
  streamScansHoles: {
    file: 'core/jetstream/history/page-scanner.ts',
    edits: [['skipsSeqs && !this.needsAllChannels', 'skipsSeqs']],
    caughtBy: 'scanCrossesHoles',
  },

  /** History reads share the bound on pages. */
  historyNeedsSlot: {
    file: 'core/jetstream/history/scheduler.ts',
    edits: [['if (!this.tenant.shared.pages.admit(this)) return', '']],
    caughtBy: 'historySharesBound',
  },
  /** On JetStream, a history read skips purged messages. */
  streamHidesPurged: {
    file: 'core/jetstream/history/scheduler.ts',
    edits: [['if (read.hasPurged)', 'if (false)']],
    alsoIn: [
      {
        file: 'core/jetstream/history/message-filter.ts',
        edits: [['followed.filter((name) => !purges.findCovering(tenant, name, offset))', 'followed']],
      },
    ],
    caughtBy: 'markerHidesHistory',
  },
  /** A read is repeated if its messages are purged before it ends. */
  streamReadRepeats: {
    file: 'core/jetstream/history/scheduler.ts',
    edits: [['if (read.hasPurged)', 'if (false)']],
    caughtBy: 'purgeDuringHistoryRead',
  },

  /** A tenant stays open until its purged messages are erased. */
  eraseKeepsTenant: {
    file: 'core/jetstream/jetstream-log.ts',
    edits: [[' || tenant.eraser.pending.size > 0', '']],
    caughtBy: 'eraseAwaitsRetries',
  },

  /** The reader that has least left to fetch gets the next slot. */
  smallestLoadFirst: {
    file: 'core/jetstream/page-queue.ts',
    edits: [['a.remainingBytes < b.remainingBytes', 'false']],
    caughtBy: 'smallTenantOvertakes',
  },
  /** A reader that clients are waiting for comes before all others. */
  awaitedLoadFirst: {
    file: 'core/jetstream/page-queue.ts',
    edits: [['a.isAwaited === b.isAwaited', 'true']],
    caughtBy: 'awaitedTenantOvertakes',
  },

  /** Each page of a load needs a slot. */
  loadNeedsSlot: {
    file: 'core/jetstream/reader.ts',
    edits: [['if (pages.admit(this)) this.onSlotFree()', 'this.onSlotFree()']],
    caughtBy: 'loadsShareOneBound',
  },
  /** A tenant that is loaded already also catches up in pages. */
  catchUpInPages: {
    file: 'core/jetstream/reader.ts',
    edits: [['if (hasBacklog) this.#loadPage()', 'if (hasBacklog && !this.isLoaded) this.#loadPage()']],
    caughtBy: 'catchUpSharesBound',
  },
  /** The time that a reader waits for a slot is no silence of NATS. */
  queuedIsNotSilent: {
    file: 'core/jetstream/reader.ts',
    edits: [[' && !this.#queuedRequest', '']],
    caughtBy: 'waitingIsNoSilence',
  },
  /** A node loads the markers that are older than its messages. */
  streamLoadsMarkers: {
    file: 'core/jetstream/reader.ts',
    edits: [[' || this.stream?.hasMarkers === true', '']],
    caughtBy: 'markerHidesHistory',
  },

  /** A node that has loaded such a hole gives other channels no gap for it, even if their cursors are old. */
  streamOldHole: {
    file: 'core/jetstream/tenant-log.ts',
    edits: [['meetsHole ? 0 : this.agedUpTo(request)', 'this.agedUpTo(request)']],
    caughtBy: 'oldHoleSparesOthers',
  },

  /** A marker lasts for the current age of its JetStream stream. */
  streamMarkerRaised: {
    file: 'core/jetstream/tenant.ts',
    edits: [['storedMs + markerAgeMsOf(this.reader.stream)', '0']],
    caughtBy: 'markerFollowsStreamAge',
  },
  /** NATS deletes nothing for a marker that is a duplicate. */
  eraseSkipsDuplicates: {
    file: 'core/jetstream/tenant.ts',
    edits: [[' && !committed[i]?.first', '']],
    caughtBy: 'retriedPurgeErasesNoMore',
  },

  /** Repairs share the bound on pages. */
  repairNeedsSlot: {
    file: 'core/jetstream/values.ts',
    edits: [[' || !shared.pages.admit(this)', '']],
    caughtBy: 'valuesShareBound',
  },
  /** A purged value is deleted from the saved values. */
  purgeSavedValues: {
    file: 'core/jetstream/values.ts',
    edits: [['purges.findCovering(tenant, channel, 0)?.time ?? 0', '0']],
    caughtBy: 'purgeDeletesSavedValues',
  },
}
