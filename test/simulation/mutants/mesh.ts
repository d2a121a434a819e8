// The mutants of `src/core/mesh`, sorted by file.
// Each comment states the rule that the mutant breaks. R1 to R11 are defined in src/core/mesh/README.md.
import type { Mutants } from './mutant.js'

export const meshMutants: Mutants = {
  /** Every member remembers the observers of the others. */
  absentRemembered: {
    file: 'core/mesh/absent-observers.ts',
    edits: [['this.recordFollowing(allObservers)', '']],
    caughtBy: 'lostObserverIsNamed',
  },
  /** An observer is remembered for its own `--max-observer-lag`. */
  absentOwnLag: {
    file: 'core/mesh/absent-observers.ts',
    edits: [['lagSeconds ? 1000 * lagSeconds : options', 'options']],
    caughtBy: 'lostObserverIsNamed',
  },
  /** An absent observer is forgotten once it can no longer be serving. */
  absentForgotten: {
    file: 'core/mesh/absent-observers.ts',
    edits: [['now.ms > sighting.followedMs + rememberedMs', 'false']],
    caughtBy: 'lostObserverIsNamed',
  },
  /** An absent observer is not forgotten while a member that it may follow is missing. */
  absentWithMember: {
    file: 'core/mesh/absent-observers.ts',
    edits: [['if (mayFollowMissingMember)', 'if (false)']],
    caughtBy: 'observerOfMissingMember',
  },
  /** An absent observer is not forgotten before a member that it may follow can be suspected. */
  absentUntilSuspected: {
    file: 'core/mesh/absent-observers.ts',
    edits: [['servingMs = lagMs + options.suspectTimeoutMs', 'servingMs = lagMs']],
    caughtBy: 'observerOfMissingMember',
  },
  /** A member that has restarted is not missing. */
  absentAfterRestart: {
    file: 'core/mesh/absent-observers.ts',
    edits: [['!superseded && !detector.isDead(id, now.ms)', 'true']],
    caughtBy: 'observerOfMissingMember',
  },
  /** The source of an observer remembers its graceful stop for longer than the other members remember the observer. */
  goodbyeRemembered: {
    file: 'core/mesh/absent-observers.ts',
    edits: [['2 * servingMs', 'servingMs']],
    caughtBy: 'stoppedObserverHasLeft',
  },
  /** A restarted observer replaces its former process. */
  absentReplaced: {
    file: 'core/mesh/absent-observers.ts',
    edits: [['{observer.url}', '{observer.id}']],
    caughtBy: 'restartedObserverIsPresent',
  },
  /** The number of remembered observers is limited. */
  absentBounded: {
    file: 'core/mesh/absent-observers.ts',
    edits: [['this.#sightings.size <= maxRememberedObservers', 'true']],
    caughtBy: 'absentObserversAreBounded',
  },

  /** R6: fetched records stay out of the log until the whole target is here. */
  staging: {
    file: 'core/mesh/catch-up.ts',
    edits: [
      ["if (result === 'broken') this.check()", 'staging.move(page.parts.map(({ origin, to }) => [origin, to]))'],
    ],
    caughtBy: 'idsOfLaterViewAreDropped',
  },
  /** R6: records that a node holds take over no ids or evictions from a sender outside the new view. */
  foreignCopiesDropped: {
    file: 'core/mesh/catch-up.ts',
    edits: [['if (staging.hasCopiesUpTo(id, to)) this.#dropIf(id, isForeign)', '']],
    caughtBy: 'evictionsOfAbsentSenderAreDropped',
  },
  /** R6: a node takes over no id that covers more than the new view holds. */
  laterIdsDropped: {
    file: 'core/mesh/catch-up.ts',
    edits: [['if (staging.hasPositionBeyond(', 'if (false && staging.hasPositionBeyond(']],
    caughtBy: 'idsOfLaterViewAreDropped',
  },
  /** A node without `--join` does not go on alone with the copy of a cluster that it can reach. */
  founderJoinsWithCopy: {
    file: 'core/mesh/catch-up.ts',
    edits: [['if (holdsCopy && survivor) return survivor', '']],
    caughtBy: 'founderJoinsAfterFailedView',
  },
  /** Such a node keeps serving if it has copied nothing. */
  founderNeedsCopy: {
    file: 'core/mesh/catch-up.ts',
    edits: [['id !== self && received > 0', 'received > 0']],
    caughtBy: 'founderWithoutCopyServes',
  },
  /** Such a node does not wait for a cluster that has fallen silent. */
  founderNeedsSurvivor: {
    file: 'core/mesh/catch-up.ts',
    edits: [['compareViews(state.view, viewChange.promised) > 0', 'true']],
    caughtBy: 'founderOutlivesSilentCluster',
  },
  /** R6: a node does not wait for a transfer from itself. */
  noTransferFromSelf: {
    file: 'core/mesh/catch-up.ts',
    edits: [['if (peer === self) continue', '']],
    caughtBy: 'ownRecordsNeedNoTransfer',
  },
  /** R6: a joining node drops what it has copied if no member of the new view has committed it. */
  dropOrphans: {
    file: 'core/mesh/catch-up.ts',
    edits: [['if (this.#heldTarget) return', 'return']],
    caughtBy: 'orphansAreDropped',
  },
  /** A node reports the gap for records that no node can supply only once. */
  lossOnce: {
    file: 'core/mesh/catch-up.ts',
    edits: [['this.#announced.add(peer.state)', '']],
    caughtBy: 'lossIsAnnouncedOnce',
  },
  /** A page that announces more records is evidence of them, like a heartbeat. */
  unfinishedCopy: {
    file: 'core/mesh/catch-up.ts',
    edits: [['id === this.#unfinished || ', '']],
    caughtBy: 'laggingMemberSurvives',
  },
  /** A serving node reports no loss for records that may still arrive after a network partition. */
  silenceIsNoLoss: {
    file: 'core/mesh/catch-up.ts',
    edits: [['viewChange.hasLeftView ? detector.reachable', 'true ? detector.reachable']],
    caughtBy: 'otherSideDiesUncopied',
  },
  /** A view has lost nothing as long as one of its members survives. */
  survivorHoldsAll: {
    file: 'core/mesh/catch-up.ts',
    edits: [['if (state.members.some(survives)) return false', '']],
    caughtBy: 'unsentRecordIsNoLoss',
  },
  /** A node that catches up waits for a closed link to be restored. */
  awaitClosedLink: {
    file: 'core/mesh/catch-up.ts',
    edits: [['now.ms - leader.lastReceivedMs < options.suspectTimeoutMs', 'false']],
    caughtBy: 'laggingMemberGoesOn',
  },
  /** R2: a joining node keeps its copies once it has confirmed all messages of a view. */
  keepTarget: {
    file: 'core/mesh/catch-up.ts',
    edits: [['if (this.#heldTarget) return', '']],
    caughtBy: 'memberDiesAtInstall',
  },
  /** A member that lags behind a greater view is not ready. */
  laggingIsUnready: {
    file: 'core/mesh/catch-up.ts',
    edits: [['isStuck || isGraceOver ? betterPeer : undefined', 'undefined']],
    caughtBy: ['weak', 27, 'stale weak node'],
  },
  /** A node without `--join` that loses its links while it copies causes no gap, because it waits for its leader. */
  founderAwaitsLeader: {
    file: 'core/mesh/catch-up.ts',
    edits: [['if (isCaughtUp && viewChange.view.id.ballot === 0) return true', '']],
    caughtBy: 'founderCopyIsInterrupted',
  },
  /** R11: a restarted node without `--join` does not count as a separately founded cluster. */
  leaderNeedsRoster: {
    file: 'core/mesh/catch-up.ts',
    edits: [['state.ready && mayLead(state)', 'state.ready']],
    caughtBy: 'staleMemberMeetsFounder',
  },

  /** A starting node also waits for the files of the other members. */
  stateFileOfOthers: {
    file: 'core/mesh/durable-state.ts',
    edits: [['this.#restorer === undefined', '!this.isRestoring']],
    caughtBy: ['statefiles', 5, 'state file'],
  },
  /** A node without `--join` and without a file has not served while it lacks a quorum. */
  stateFileQuorum: {
    file: 'core/mesh/durable-state.ts',
    edits: [['this.#hasQuorum && ', '']],
    caughtBy: ['statefilesmajority', 12, 'state file'],
  },
  /** A starting node waits until it has committed what another member has restored. */
  stateFileInFlight: {
    file: 'core/mesh/durable-state.ts',
    edits: [[' && !this.#hasUncommittedCopies', '']],
    caughtBy: 'readyAfterLastCopy',
  },
  /** Nothing is saved before the file is restored. */
  stateFilePartial: {
    file: 'core/mesh/durable-state.ts',
    edits: [['this.mesh.isCaughtUp && !this.isRestoring', 'this.mesh.isCaughtUp']],
    caughtBy: ['statefiles', 2, 'state file'],
  },
  /** New values are ordered after restored ones, even if the clock has gone back. */
  stateFileClock: {
    file: 'core/mesh/durable-state.ts',
    edits: [['clock.witness(lastValue.original.time)', '']],
    caughtBy: ['statefiles', 10, 'state file'],
  },
  /** Members restore one after the other. */
  stateFileTurns: {
    file: 'core/mesh/durable-state.ts',
    edits: [
      [
        'this.#restorer !== self || this.#hasUncommittedCopies',
        'this.mesh.origin.committed < this.mesh.origin.received',
      ],
    ],
    caughtBy: 'membersRestoreInTurn',
  },
  /** A restored value stays pending until it is committed. */
  stateFilePending: {
    file: 'core/mesh/durable-state.ts',
    edits: [['this.#pending.push(...wanted)', '']],
    caughtBy: 'droppedCopiesAreRepeated',
  },
  /** A member ages the values in its file by its own wall clock. */
  stateFileJump: {
    file: 'core/mesh/durable-state.ts',
    edits: [['const jumpMs = this.#jumpMs', 'const jumpMs = 0']],
    caughtBy: 'firstClockIsAhead',
  },
  /** A wall clock that is behind those of most nodes does not prolong the lifetime of a value. */
  stateFileSlowClock: {
    file: 'core/mesh/durable-state.ts',
    edits: [['clocks.checkedWallMs', 'this.wallMs']],
    caughtBy: 'expiredValueStaysAway',
  },
  /** A wall clock that has gone back does not prolong the lifetime of a value. */
  stateFileClockBack: {
    file: 'core/mesh/durable-state.ts',
    edits: [['stoppedMs >= 0 && ', '']],
    caughtBy: 'expiredValueStaysAway',
  },
  /** A time to live also runs while all nodes are stopped. */
  stateFileTtl: {
    file: 'core/mesh/durable-state.ts',
    edits: [['copy.ttlMs - stoppedMs', 'copy.ttlMs']],
    caughtBy: 'ttlRunsWhileStopped',
  },
  /** A marker is restored even if its file is older than the current rules allow for values. */
  markerNeverTooOld: {
    file: 'core/mesh/durable-state.ts',
    edits: [['!isMarker && lifetimeMs', 'lifetimeMs']],
    caughtBy: 'markerOutlivesFormerRule',
  },
  /** The markers of a file apply before any of its values is restored. */
  fileMarkersFirst: {
    file: 'core/mesh/durable-state.ts',
    edits: [['if (isMarker) store', 'if (false) store']],
    caughtBy: 'fileAppliesOwnMarkers',
  },
  /** The markers of a file apply while it is loaded, before a jump of the clock can expire them. */
  fileMarkersAtLoad: {
    file: 'core/mesh/durable-state.ts',
    edits: [['.filter((value) => !this.#applyPurge(value)).reverse()', '.reverse()']],
    caughtBy: 'fileAppliesOwnMarkers',
  },
  /** A value that waits for its removal is not saved. */
  purgedNotSaved: {
    file: 'core/mesh/durable-state.ts',
    edits: [['if (isPurged) continue', '']],
    caughtBy: 'purgeLeavesStateFile',
  },

  /** R1: a new node takes over the cluster's clock. */
  sharedClock: {
    file: 'core/mesh/gossip.ts',
    edits: [['    if (!ready) return\n', '    return\n']],
    caughtBy: 'wrongClock',
  },
  /** R1: the clock of a new cluster starts after the messages that it took over from the old one. */
  clockAfterMessages: {
    file: 'core/mesh/gossip.ts',
    edits: [['clock.advanceClock(clock.time / ticksPerMs, now.ms)', '']],
    caughtBy: ['hours', 60, 'protocol error'],
  },

  /** R8: a node without `--join` learns where dead origins end, like any node that joins. */
  founderLearnsEnds: {
    file: 'core/mesh/install-view.ts',
    edits: [[' || mesh.viewChange.installs === 1', '']],
    caughtBy: 'readerStopsAtForgottenEnd',
  },
  /** R8: a joining node learns where dead origins end, or it would report false gaps. */
  learnEnds: {
    file: 'core/mesh/install-view.ts',
    edits: [['tombstones.learnEnds([], ends)', '{}']],
    caughtBy: 'lateIncarnationMeetsCursor',
  },
  /** A joining node forgets what the members have forgotten before it gives messages their ids. */
  forgetBeforeJoining: {
    file: 'core/mesh/install-view.ts',
    edits: [['if (!mesh.isCaughtUp) forget(mesh, sync, sync.target)', '']],
    caughtBy: 'joinWhileForgetting',
  },
  /** R10: what a node has accepted while it was partitioned is not delivered late. */
  dropClosed: {
    file: 'core/mesh/install-view.ts',
    edits: [['dropClosed(orderedLog, sync, decision))', 'decision)']],
    caughtBy: 'memberIsCutOff',
  },
  /** R10: the holes of a closed log are passed after all messages of the view change, so these have one id. */
  holesComeLast: {
    file: 'core/mesh/install-view.ts',
    edits: [['merge(mesh, trimmedDecisions)', 'merge(mesh, decisions)']],
    caughtBy: ['majority', 27, 'id mismatch'],
  },
  /** Records that the previous view has committed get their ids without the holes that another view has left. */
  holesOfMembersOnly: {
    file: 'core/mesh/install-view.ts',
    edits: [['commit(entry, ofMembers)', 'commit(entry)']],
    caughtBy: 'droppedRecordMeetsOldView',
  },

  /** R3: a report of a member counts only once this node holds the member's own log up to it. */
  rowsNeedLog: {
    file: 'core/mesh/matrix-clock.ts',
    edits: [['if (receivedOf(id) < (pending[member] ?? missing())) continue', '']],
    caughtBy: ['messages', 6, 'commit order'],
  },

  /** A member that lacks presence records is not the presence leader. */
  leaderHasAllRooms: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['members.find((id) => !lacksRooms(id)) ?? members[0]', 'members[0]']],
    caughtBy: 'smallNodeDoesNotLead',
  },
  /** R4: a node accepts nothing between its STATE message and the new view. */
  freeze: {
    file: 'core/mesh/mesh-log.ts',
    edits: [
      ['isOpen: () => !this.viewChange.frozen', 'isOpen: () => true'],
      ['viewChange.pausedTooLong || viewChange.frozen', 'viewChange.pausedTooLong'],
    ],
    caughtBy: ['crashes', 8, 'bad view start'],
  },
  /** R4: publishes during a view change wait for the new view. */
  queueWhileFrozen: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['isOpen: () => !this.viewChange.frozen', 'isOpen: () => true']],
    caughtBy: ['crashes', 8, 'bad view start'],
  },
  /** A node that knows of records that nobody can supply reports a gap. */
  knownLoss: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['if (this.catchUp.detectLoss())', 'if (false)']],
    caughtBy: 'laggingMemberSurvives',
  },
  /** A member that outlives the others while it is paused reports a gap. */
  lossInPause: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['if (this.catchUp.detectLossInPause())', 'if (false)']],
    caughtBy: 'pausedMemberSurvives',
  },
  /** The cursors of a dead cluster also get a gap if the node with the copy founds the next cluster. */
  gapAfterFounding: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['if (orderedLog.origins.some(isOrphan)) viewChange.announceLoss()', '']],
    caughtBy: 'orphansFoundCluster',
  },
  /** The records of a founder's own view do not count as an incomplete copy from a dead cluster. */
  ownViewIsNoOrphan: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['received > 0 && !viewChange.view.members.includes(id)', 'received > 0']],
    caughtBy: ['dense', 24, 'false gap'],
  },
  /** A node is not ready before it has restored its file. */
  stateFileReady: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['super.refusal ?? this.durable.refusal', 'super.refusal']],
    caughtBy: ['statefiles', 2, 'state file'],
  },
  /** A node without `--join` waits for its cluster before it restores. */
  stateFileFounder: {
    file: 'core/mesh/mesh-log.ts',
    edits: [[' && !this.expectsCluster', '']],
    caughtBy: 'restartAppendsNothing',
  },
  /** The presence leader waits while no record is committed. */
  presenceLeaderWaits: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['!this.orderedLog.origins.some(isWaiting)', 'true']],
    caughtBy: 'reloadDuringFailure',
  },
  /** A founder that has just restarted announces nothing. */
  founderWaits: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['this.now.ms < this.#startedMs + this.options.bootstrapMs', 'false']],
    caughtBy: 'founderRestarts',
  },
  /** The source of an observer records immediately that the observer has stopped. */
  goodbyeNoted: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['this.#absentObservers.recordFollowing(input.message.observers)', '{}']],
    caughtBy: 'stoppedObserverHasLeft',
  },

  /** R2: a publish succeeds once all members hold the message. */
  ackAll: {
    file: 'core/mesh/own-log.ts',
    edits: [["ack === 'local' && this.mesh.minimum === 1", 'true']],
    caughtBy: ['crashes', 1, 'log order'],
  },
  /** A batch is delivered once all members hold all of it. */
  wholeBatches: {
    file: 'core/mesh/own-log.ts',
    edits: [['if (first) first.batchRemaining = count - 1', '']],
    caughtBy: 'killInBatch',
  },
  /**
   * A record says up to which position its origin knew the dedup keys. All nodes decide by that position, and not by
   * their own options.
   */
  keysAgreed: {
    file: 'core/mesh/own-log.ts',
    edits: [['completeDedupKeys(orderedLog.committedTime(), Math.ceil(options.retentionMs))', 'completeDedupKeys(0)']],
    caughtBy: 'useKeyAgain',
  },
  /** The lifetime of a dedup key is rounded to whole milliseconds, because frames carry only integers. */
  wholeHoldMs: {
    file: 'core/mesh/own-log.ts',
    edits: [['Math.ceil(options.retentionMs)', 'options.retentionMs']],
    caughtBy: 'oddRetention',
  },

  /** R6: the target of a view is the most that any member holds, not what the proposer holds. */
  targetOfAll: {
    file: 'core/mesh/proposal.ts',
    edits: [
      ['{ have, committed }] of this.states', '{ have, committed }] of [...this.states].filter(([id]) => id === self)'],
    ],
    caughtBy: ['crashes', 1, 'bad view start'],
  },
  /** A loss concerns only the cursors from before it. The checker must not let the node choose the extent. */
  lossExtent: {
    file: 'core/mesh/proposal.ts',
    edits: [['roster.hasLoss ? time + 1 : 0', 'roster.hasLoss ? time + 60_000 * 1024 : 0']],
    caughtBy: ['majorityrestarts', 2, 'horizon ahead'],
  },
  /** A node is proposed for a view only when it is current. */
  admitCurrent: {
    file: 'core/mesh/proposal.ts',
    edits: [['return isCurrentWith(ours, theirs) && isCurrentWith(theirs, ours)', 'return true']],
    alsoIn: [
      {
        file: 'core/mesh/view-change.ts',
        edits: [
          [' || !currentWith.includes(leader.id)', ''],
          ['const isSlow = serves', 'const isSlow = false'],
        ],
      },
    ],
    caughtBy: ['weak', 27, 'frozen too long'],
  },
  /** R9: a view change waits the whole suspicion time for a silent member. */
  waitForMembers: {
    file: 'core/mesh/proposal.ts',
    edits: [['waitedMs > suspectMs || !isLivingMember(id)', 'true']],
    caughtBy: 'outageMeetsViewChange',
  },
  /** R11: if too few nodes remember, every cursor gets a gap. */
  gapAfterLoss: {
    file: 'core/mesh/proposal.ts',
    edits: [['roster.hasLoss ? time + 1 : 0', '0']],
    caughtBy: 'holderDiesToo',
  },
  /** A node without `--join` is ready from its start, but does not vouch for the logs that it has copied. */
  founderDoesNotVouch: {
    file: 'core/mesh/proposal.ts',
    edits: [['ready && hasBeenInView(view)', 'ready']],
    caughtBy: 'founderKeepsOrphans',
  },
  /** A joining node that loses its links for a moment causes no gap. */
  orphansAwaitFounder: {
    file: 'core/mesh/proposal.ts',
    edits: [['if (!states.some(({ ready }) => ready)) return false', '']],
    caughtBy: 'copyIsInterrupted',
  },
  /** R10: records stay if a view that the majority does not know may have acknowledged them. */
  keepOtherViews: {
    file: 'core/mesh/proposal.ts',
    edits: [['compareViews(view, earlierClosing.view) <= 0', 'true']],
    caughtBy: 'emptyNodeCompletesMajority',
  },

  /** A node founds a cluster only if no other node responds, not even to refuse it. */
  oneCluster: {
    file: 'core/mesh/readiness.ts',
    edits: [[' && this.#isAlone', '']],
    caughtBy: ['names', 7, 'second cluster'],
  },
  /** A node that has always been alone stops serving when others start and refuse it. */
  refusedLater: {
    file: 'core/mesh/readiness.ts',
    edits: [[' : !this.#hadPeer))', ' : false))']],
    caughtBy: 'firstNodeIsRefused',
  },
  /** A node that has just started reports no gap before its former cluster can have found it. */
  expectWhileNew: {
    file: 'core/mesh/readiness.ts',
    edits: [['this.#isNew || detector.listAlive', 'detector.listAlive']],
    caughtBy: 'firstNodeRestarts',
  },
  /** A node that has just started reports no gap while it waits for its first view with a ready node. */
  expectUntilAdmitted: {
    file: 'core/mesh/readiness.ts',
    edits: [['this.#isNew || detector.listAlive(now.ms).some(({ state }) => state.ready)', 'this.#isNew']],
    caughtBy: 'firstNodeRestarts',
  },
  /** A node that has just started reports the gap once it has joined a cluster that does not know the cursor either. */
  expectNoMore: {
    file: 'core/mesh/readiness.ts',
    edits: [['if (this.#hadPeer || options.address', 'if (options.address']],
    caughtBy: 'onlyNodeRestarts',
  },
  /** A node that cannot read the frames of an older one does not serve alone. */
  incompatibleYields: {
    file: 'core/mesh/readiness.ts',
    edits: [['incompatible ? incompatible < self :', 'incompatible ? false :']],
    caughtBy: 'incompatibleNodeYields',
  },
  /** Of two nodes that cannot read each other's frames, the older one keeps serving. */
  olderServes: {
    file: 'core/mesh/readiness.ts',
    edits: [['incompatible ? incompatible < self :', 'incompatible ? true :']],
    caughtBy: 'incompatibleNodeYields',
  },
  /** A node that works with other members serves in spite of a protocol error. */
  linkedServes: {
    file: 'core/mesh/readiness.ts',
    edits: [['if (viewChange.view.members.some((id) => detector.get(id)?.linked)) return false', '']],
    caughtBy: 'incompatibleNodeYields',
  },
  /** A node that reaches too few members is not ready. */
  minorityUnready: {
    file: 'core/mesh/readiness.ts',
    edits: [['viewChange.tooFew === undefined && length', 'length']],
    caughtBy: 'memberIsCutOff',
  },

  /** R2: a record is committed once all members have confirmed it. */
  possession: {
    file: 'core/mesh/replication.ts',
    edits: [[`origin.received >= seq && this.#matrixClock.allHold(origin.id, seq)`, 'true']],
    caughtBy: ['crashes', 1, 'commit order'],
  },
  /** R2: only agreed views exclude members. A node does not ignore members that it cannot reach. */
  agreedViews: {
    file: 'core/mesh/replication.ts',
    edits: [
      [
        'this.#matrixClock.allHold(origin.id, seq)',
        `this.mesh.detector.reachable(this.mesh.now.ms)
          .every(({ id }) => !this.#matrixClock.has(id) || this.#matrixClock.of(id, origin.id) >= seq)`,
      ],
    ],
    caughtBy: ['messages', 8, 'out of order'],
  },
  /** R1: the first messages of a new cluster are accepted before its clock is known here. */
  admitEarlyMessages: {
    file: 'core/mesh/replication.ts',
    edits: [[' || clock.isPlausible(time, nowMs, this.mesh.latestMs)', '']],
    caughtBy: 'messageBeforeClock',
  },

  /** A member that confirms records, but ever later, is excluded. */
  excludeStragglers: {
    file: 'core/mesh/replicator.ts',
    edits: [['const isHalfKeepingUp = ', 'const isHalfKeepingUp = false && ']],
    caughtBy: 'memberFallsBehind',
  },

  /**
   * A member that is left alone has lost nothing. The checker must not accept the node's own report as a justification.
   */
  loneSurvivor: {
    file: 'core/mesh/view-change.ts',
    edits: [
      [
        'roster.hasLoss || proposal.hasOrphans',
        'roster.hasLoss || proposal.hasOrphans || (proposal.members.length === 1 && this.view.members.length > 1)',
      ],
    ],
    caughtBy: ['crashes', 5, 'false gap'],
  },
  /** The members agree to exclude a slow member even if it is older than the proposer. */
  excludeOldest: {
    file: 'core/mesh/view-change.ts',
    edits: [['(id < from && !isLate)', 'id < from']],
    caughtBy: 'oldestFallsBehind',
  },
  /** R9: a joining node takes no member away from the others, even if its clock makes it look the oldest. */
  joinWhole: {
    file: 'core/mesh/view-change.ts',
    edits: [
      ['else if (this.mesh.catchUp.leader)', 'else if (this.mesh.catchUp.leader && this.#wantedMembers.length < 2)'],
      ['const isJoining = ', 'const isJoining = false && '],
    ],
    alsoIn: [
      {
        file: 'core/mesh/proposal.ts',
        edits: [['peer.state.isLagging ? peer.id : viewText(peer.state.view)', 'peer.id']],
      },
    ],
    caughtBy: 'oldestNodeJoins',
  },
  /** No view has fewer members than `quorum`. */
  majorityViews: {
    file: 'core/mesh/view-change.ts',
    edits: [['members.length < mesh.minimum', 'false']],
    caughtBy: ['majority', 46, 'quorum'],
  },
  /** The cursors of a dead cluster get a gap, even if a joining node brings an incomplete copy of its messages. */
  gapAfterOrphans: {
    file: 'core/mesh/view-change.ts',
    edits: [['roster.hasLoss || proposal.hasOrphans', 'roster.hasLoss']],
    caughtBy: 'orphansJoinNewMajority',
  },
  /** A node that has announced its leaving proposes no view, not even to report a gap. */
  leaverAnnouncesNothing: {
    file: 'core/mesh/view-change.ts',
    edits: [['if (!this.isOut) this.#propose(this.#wantedMembers)', 'this.#propose(this.#wantedMembers)']],
    caughtBy: 'leavingHolderProposesNothing',
  },
  /** R11: a member that copies from a separately founded cluster owes the gap, even if that cluster dies meanwhile. */
  gapAfterForeignCopy: {
    file: 'core/mesh/view-change.ts',
    edits: [['isForeignTo(leader.state.roster, { view: this.view.id, roster: this.roster })', 'false']],
    caughtBy: 'memberCopiesOrphans',
  },
  /** R11: joining nodes form no view among themselves, which would count as another cluster. */
  noViewOfJoiners: {
    file: 'core/mesh/view-change.ts',
    edits: [['minimum > 1 && !isCaughtUp', 'false && !isCaughtUp']],
    caughtBy: 'startTogether',
  },
  /** R11: a frozen node may propose the first view of a cluster. */
  frozenFounder: {
    file: 'core/mesh/view-change.ts',
    edits: [[' && !readiness.mayBootstrap', '']],
    caughtBy: 'frozenNodeFounds',
  },
  /** The lease for revocations needs the same quorum as a view. */
  leaseQuorum: {
    file: 'core/mesh/quorum-lease.ts',
    edits: [['[viewChange.quorum - 2]', '[this.mesh.minimum - 2]']],
    caughtBy: 'leaseNeedsMajority',
  },
  /** R13: a member is left out after its second stall. */
  repeatedStalls: {
    file: 'core/mesh/stalls.ts',
    edits: [['isBlamed: isRepeat', 'isBlamed: false']],
    caughtBy: 'pausingMemberIsLeftOut',
  },
  /** R13: a node that is left out stays out for as long as it keeps pausing. */
  probation: {
    file: 'core/mesh/stalls.ts',
    edits: [[' || history?.isBlamed)', ')']],
    caughtBy: 'pausingMemberIsLeftOut',
  },
  /** R13: a stall is forgotten after a minute. */
  stallWindow: {
    file: 'core/mesh/stalls.ts',
    edits: [['calmMs >= stallLimits.windowMs', 'false']],
    caughtBy: 'rarePausesExcludeNobody',
  },
  /** R13: a pause counts only if a record waits for it. */
  stallsOnly: {
    file: 'core/mesh/stalls.ts',
    edits: [['late.includes(peer.id)', 'true']],
    caughtBy: 'harmlessPausesExcludeNobody',
  },
  /** R13: a node is left out only while a quorum of the members blames it. */
  blameNeedsQuorum: {
    file: 'core/mesh/stalls.ts',
    edits: [['length >= quorum', 'length >= 1']],
    caughtBy: 'pausingMemberIsNeeded',
  },
  /** R13: a member that a quorum blames has no say. */
  blamedHaveNoSay: {
    file: 'core/mesh/stalls.ts',
    edits: [['!suspects.includes(id)', 'true']],
    caughtBy: 'flakyNodesKeepTheirQuorum',
  },
  /** R13: a node that was paused itself blames nobody. */
  pausedBlamesNobody: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['this.stalls.clear()', '']],
    caughtBy: 'pausingNodesKeepEachOther',
  },
  /** R10: a node that has lost the majority is ready again only in a new view. */
  readyInNewView: {
    file: 'core/mesh/view-change.ts',
    edits: [['this.pausedTooLong || this.tooFew !== undefined', 'this.pausedTooLong || (this.tooFew = undefined)']],
    caughtBy: 'readyOnlyInNewView',
  },
  /** R10: a node without a majority excludes nobody for being stalled, and readmits those that it has excluded. */
  noExclusionWithoutMajority: {
    file: 'core/mesh/view-change.ts',
    edits: [
      ['this.frozen || this.tooFew !== undefined', 'this.frozen'],
      ['isExcluded(this.#nowMs) && this.tooFew === undefined', 'isExcluded(this.#nowMs)'],
      ['wasAway && !differs ? 0 : ', ''],
    ],
    caughtBy: ['majority', 10754, 'stuck'],
  },
}
