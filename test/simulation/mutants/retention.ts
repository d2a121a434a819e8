// The mutants of `src/core/retention`, sorted by file.
// Each comment states the rule that the mutant breaks. R1 to R14 are defined in src/core/mesh/README.md.
import type { Mutants } from './mutant.js'

export const retentionMutants: Mutants = {
  /** A new pattern inherits the floors of its channels. */
  patternInheritsFloors: {
    file: 'core/retention/channel-map.ts',
    edits: [['pattern.inheritFloors(channel)\n    this.addHeap', 'this.addHeap']],
    caughtBy: ['features', 2, 'pattern mismatch'],
  },
  /** A pattern learns of new channels. */
  patternLearns: {
    file: 'core/retention/channel-map.ts',
    edits: [['for (const pattern of patterns) this.#link(pattern, channel)', '']],
    caughtBy: ['features', 1, 'pattern mismatch'],
  },
  /** No pattern matches a marker. */
  markersHidden: {
    file: 'core/retention/channel-map.ts',
    edits: [
      [
        'index(channel: Channel): void {\n    if (isMarkerName(channel.name)) return\n    const tenant',
        'index(channel: Channel): void {\n    const tenant',
      ],
    ],
    caughtBy: 'purgeRemovesOnlyEarlier',
  },

  /** R8: the floors of a channel outlive its early removal. */
  prefixFloors: {
    file: 'core/retention/channel-registry.ts',
    edits: [['origin.floors.addRemovedChannel(channel.tenant, channel.name, seq)', '']],
    caughtBy: ['crowded', 5, 'unreported eviction'],
  },

  /** Copied floors do not create excess channels. */
  floorsEvictChannels: {
    file: 'core/retention/channels.ts',
    edits: [
      [
        'this.#onContentChanged(channel, true)\n    this.#evictExcessChannels()',
        'this.#onContentChanged(channel, true)',
      ],
    ],
    caughtBy: 'smallNodeCopiesFloors',
  },
  /** A channel keeps its floors until its subscribers are woken. */
  dropAwaitsWake: {
    file: 'core/retention/channels.ts',
    edits: [['return channel.lastChangedRound === this.#round\n', 'return false\n']],
    caughtBy: 'copyEvictsAwaitedChannel',
  },
  /** A node far beyond its memory keeps no further presence records. */
  presenceOverflows: {
    file: 'core/retention/channels.ts',
    edits: [['if (overflowing) this.#evictPresence(overflowing)', '']],
    caughtBy: 'smallNodeCopiesRooms',
  },
  /** R8: each channel remembers what it evicted of each origin. */
  floors: {
    file: 'core/retention/channels.ts',
    edits: [['channel.raiseFloor(origin, seq, nowMs)', '']],
    caughtBy: ['tiny', 21, 'unreported gap'],
  },
  /** R8: the messages of a forgotten origin leave the rings. */
  evictForgotten: {
    file: 'core/retention/channels.ts',
    edits: [['this.forgetting.set(origin, seq)', '']],
    caughtBy: ['retention', 2, 'corrupt ring'],
  },
  /** Each later eviction raises the floors of a pattern. */
  patternFollowsFloors: {
    file: 'core/retention/channels.ts',
    edits: [['for (const pattern of channel.patterns) pattern.inheritFloors(channel)', '']],
    caughtBy: ['features', 2, 'pattern mismatch'],
  },
  /** A message wakes the subscribers of its patterns. */
  patternWakes: {
    file: 'core/retention/channels.ts',
    edits: [['for (const pattern of channel.patterns) this.#markChanged(pattern)', '']],
    caughtBy: ['features', 1, 'unreported gap'],
  },
  /** A full ring removes a message from itself only. */
  ownRing: {
    file: 'core/retention/channels.ts',
    edits: [['this.#evictFrom(channel, channel.ring.at(0) as Entry)', 'this.evict(channel.ring.at(0) as Entry)']],
    caughtBy: 'sharedWithBusy',
  },
  /** A message whose time to live is over leaves no gap. */
  signalsLeaveNoFloor: {
    file: 'core/retention/channels.ts',
    edits: [['entry.expiresMs > this.nowMs && !isReplaced', '!isReplaced']],
    caughtBy: 'signalExpires',
  },
  /** A copy of a last value never overwrites a later write. */
  lastValuePlace: {
    file: 'core/retention/channels.ts',
    edits: [[' || byOrderPosition(a, b)', '']],
    caughtBy: 'discardedValuesAreOlder',
  },
  /** A cursor that lacks an old value gets a gap. */
  lastValueOld: {
    file: 'core/retention/channels.ts',
    edits: [['channel.markOldValue(mergeBeforeMs - options.retentionMs, sharedFloor)', '']],
    caughtBy: 'deletionIsMissed',
  },
  /** A deletion stays after its time to live. */
  lastValueTombstone: {
    file: 'core/retention/channels.ts',
    edits: [
      ['entry.lastValue ? this.orderedLog.expiryOf', 'entry.lastValue && endMs > nowMs ? this.orderedLog.expiryOf'],
    ],
    caughtBy: 'discardedValuesAreOlder',
  },
  /** A long-lived channel keeps its floors for the longest age. */
  ageLongFloor: {
    file: 'core/retention/channels.ts',
    edits: [['if (rules.isLongLived(channel.retention))', 'if (false)']],
    caughtBy: 'overrunIsRemembered',
  },
  /** Other messages do not evict leases and lists. */
  pinnedLeases: {
    file: 'core/retention/channels.ts',
    edits: [[" || channelsOf(entry)[0]?.retention.kind === 'presence'", '']],
    caughtBy: 'otherMessagesPass',
  },
  /** A purge removes only earlier messages. */
  purgeEarlier: {
    file: 'core/retention/channels.ts',
    edits: [['if (orderPositionOf(entry).time >= marker.time) return true', '']],
    caughtBy: 'purgesOutlastHistories',
  },
  /** The purge of a channel spares channels with longer names. */
  purgeExact: {
    file: 'core/retention/channels.ts',
    edits: [['channel.name === marker.prefix', 'channel.name.startsWith(marker.prefix)']],
    caughtBy: 'purgeRemovesOnlyEarlier',
  },
  /** A purge spares the member lists of rooms. */
  purgeSparesLists: {
    file: 'core/retention/channels.ts',
    edits: [[" || channel.retention.kind === 'presence') return true", ') return true']],
    caughtBy: 'purgeSparesOtherChannels',
  },
  /** A message on several channels stays in the others. */
  purgeShared: {
    file: 'core/retention/channels.ts',
    edits: [['if (channelsOf(entry).length === 1) this.#expire(entry)', 'if (entry) this.#expire(entry)']],
    caughtBy: 'purgeSparesOtherChannels',
  },
  /** A message that arrives after its purge is removed. */
  purgeLateCopies: {
    file: 'core/retention/channels.ts',
    edits: [['if (!entry.isRetained) continue\n      for (const channel', 'continue\n      for (const channel']],
    caughtBy: 'observerRemembersPurge',
  },
  /** A purged value with a time to live gives a gap. */
  purgeValueGap: {
    file: 'core/retention/channels.ts',
    edits: [['if (lastValue && !lastValue.original && expiresMs > this.nowMs)', 'if (false)']],
    caughtBy: 'purgeRemovesOnlyEarlier',
  },
  /** A marker lasts as long as each value that it removes. */
  markerOutlivesRemoved: {
    file: 'core/retention/channels.ts',
    edits: [['this.lastValues.extendMarker(entry, orderPositionOf(entry).time, this.orderedLog.expiryOf(entry))', '']],
    caughtBy: 'markerOutlivesFormerRule',
  },
  /** The copy of a marker gives no subscriber a gap. */
  markerCopiedQuietly: {
    file: 'core/retention/channels.ts',
    edits: [['isReplacedByCopy && !isMarkerName(channel.name)', 'isReplacedByCopy']],
    caughtBy: 'markerFollowsLongestRule',
  },
  /** An expired marker is forgotten. */
  markersExpire: {
    file: 'core/retention/channels.ts',
    edits: [['this.purges.expire(this.orderedLog.clockMs())', '']],
    caughtBy: 'markersHaveQuota',
  },
  /** A step removes a bounded number of messages. */
  purgeBounded: {
    file: 'core/retention/channels.ts',
    edits: [
      [
        'while (eviction.mayContinue()) {\n      eviction.work++\n      const entry = channel',
        'while (true) {\n      const entry = channel',
      ],
    ],
    caughtBy: 'largePurgeIsSpread',
  },

  /** A key is free after the retention time, even if no other key was used since. */
  keysExpire: {
    file: 'core/retention/dedup-keys.ts',
    edits: [
      ['!dedupRecord || this.#hasExpired(dedupRecord, nowMs)) return undefined', '!dedupRecord) return undefined'],
    ],
    caughtBy: 'useKeyAgain',
  },
  /**
   * A dedup record covers only sequence numbers that are stored. A high-water mark would drop the retry of a message
   * that was lost in transit.
   */
  exactRanges: {
    file: 'core/retention/dedup-keys.ts',
    edits: [['dedupRecord && dedupRecord.since <= number ? dedupRecord : undefined', 'dedupRecord']],
    caughtBy: 'retrySkippedNumber',
  },
  /** An expired dedup record yields to the record that repeats its number. */
  expiredRivalYields: {
    file: 'core/retention/dedup-keys.ts',
    edits: [['isWindowApart || rival', 'rival']],
    caughtBy: 'retryAfterExpiry',
  },
  /** The dedup record of a request covers all of its messages. */
  wholeRequest: {
    file: 'core/retention/dedup-keys.ts',
    edits: [['entry.since = previous.since\n', '\n']],
    caughtBy: ['producers', 2, 'wrong deduplication'],
  },
  /** Settled numbers stay covered, for an old attempt that has waited in a paused node. */
  settledStayCovered: {
    file: 'core/retention/dedup-keys.ts',
    edits: [
      ['nextSince <= dedupRecord.number', 'true'],
      ['isAdjacent ? previous.since : number', 'number'],
    ],
    caughtBy: 'retrySettledNumber',
  },

  /** No value ends before the one that it replaces. */
  lastValueInherits: {
    file: 'core/retention/last-values.ts',
    edits: [['replaced?.lastValue?.untilMs ?? 0', '0']],
    caughtBy: 'nodeWithoutRule',
  },
  /** A marker lasts as long as each value that it keeps from being restored. */
  markerOutlivesFiles: {
    file: 'core/retention/last-values.ts',
    edits: [['this.#formerRule.untilMs)', '0)']],
    caughtBy: 'extendedMarkerSpreads',
  },
  /** A member replicates a marker that it has extended. */
  markerExtensionSpreads: {
    file: 'core/retention/last-values.ts',
    edits: [['this.#purges.extended.add(marker)', '']],
    caughtBy: 'extendedMarkerSpreads',
  },
  /** A member replicates a marker that it has extended only once. */
  markerExtensionEnds: {
    file: 'core/retention/last-values.ts',
    edits: [['this.#purges.extended.delete(marker)', '']],
    caughtBy: 'extendedMarkerSpreads',
  },
  /** A member saves a marker that it has extended. */
  markerExtensionSaved: {
    file: 'core/retention/last-values.ts',
    edits: [['this.changed?.add(record.channelRef as Channel)', '']],
    caughtBy: 'extendedMarkerIsSaved',
  },
  /** Each node applies its own rules to a marker. */
  markerByOwnRules: {
    file: 'core/retention/last-values.ts',
    edits: [['purgedMs + lifetimeMs', '0']],
    caughtBy: 'markerFollowsLongestRule',
  },
  /** A marker lasts for the age of a former rule that a state file reveals. */
  markerByFormerRule: {
    file: 'core/retention/last-values.ts',
    edits: [['this.#formerRule.ageMs = ageMs', '']],
    caughtBy: 'fileRevealsFormerRule',
  },
  /** A former rule that a state file reveals is forgotten when all its values have expired. */
  formerRuleForgotten: {
    file: 'core/retention/last-values.ts',
    edits: [['Math.ceil(clockMs) + ageMs', 'Infinity']],
    caughtBy: 'fileRevealsFormerRule',
  },
  /** A rule that is still in force does not prolong the markers of other channels. */
  currentRuleIsNotFormer: {
    file: 'core/retention/last-values.ts',
    edits: [['Math.max(lifetimeMs, this.#formerRule.ageMs)', 'this.#formerRule.ageMs']],
    caughtBy: 'sameRulesProlongNoMarker',
  },
  /** An extended marker does not prolong the markers of other channels. */
  markerIsNoFormerRule: {
    file: 'core/retention/last-values.ts',
    edits: [['if (isMarkerName(channel) || kindOf', 'if (kindOf']],
    caughtBy: 'sameRulesProlongNoMarker',
  },
  /** A purged value is not restored from a file. */
  purgedNotRestored: {
    file: 'core/retention/last-values.ts',
    edits: [['if (this.#purges.findCovering(tenant, channel, position.time)) return false', '']],
    caughtBy: 'purgeOutlastsStaleFile',
  },
  /** A marker from a file gives other channels no gap. */
  markerRestoredQuietly: {
    file: 'core/retention/last-values.ts',
    edits: [['if (isMarkerName(copy.channel)) return', '']],
    caughtBy: 'purgeOutlastsStaleFile',
  },
  /** A marker lasts for the age of its stream. */
  streamMarkerAge: {
    file: 'core/retention/last-values.ts',
    edits: [['Math.max(untilMs, hiddenMs)', 'untilMs']],
    caughtBy: 'markerFollowsStreamAge',
  },
}
