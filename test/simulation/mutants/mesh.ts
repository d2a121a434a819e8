// The mutants of `src/core/mesh`, sorted by file.
// Each comment states the rule that the mutant breaks. R1 to R14 are defined in src/core/mesh/README.md.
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

  /** R14: a member drops its records before it copies those of another history. */
  discardForeign: {
    file: 'core/mesh/catch-up.ts',
    edits: [['this.mesh.discardHistory()\n', '\n']],
    caughtBy: 'servingMajorityWins',
  },
  /** R14: a member discards its history only for a source that responds. */
  discardNeedsPage: {
    file: 'core/mesh/catch-up.ts',
    edits: [['!isForeign || !hasMembers(history.roster)', 'true']],
    caughtBy: 'deadSourceTakesNothing',
  },
  /** A member that finds a node ahead of it stops serving, and copies. */
  copyWhenBehind: {
    file: 'core/mesh/catch-up.ts',
    edits: [['isCaughtUp && !outranks(best.state, standing)', 'isCaughtUp']],
    caughtBy: ['partitions', 1, 'stuck'],
  },

  /** R14: a node drops its partial copy before it founds a cluster. */
  dropOrphans: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['    this.discardHistory()\n    this.clocks.start()', '    this.clocks.start()']],
    caughtBy: 'founderDropsOrphans',
  },

  /** A starting node also waits for the files of the other members. */
  stateFileOfOthers: {
    file: 'core/mesh/durable-state.ts',
    edits: [['this.#restorer === undefined', '!this.isRestoring']],
    caughtBy: ['statefiles', 7, 'state file'],
  },
  /** A starting node waits until it has committed what another member has restored. */
  stateFileInFlight: {
    file: 'core/mesh/durable-state.ts',
    edits: [[' && !this.#hasUncommittedCopies', '']],
    caughtBy: 'readyAfterLastCopy',
  },
  /** R14: a member serves nobody until the values of its discarded history are committed. */
  keptValuesFirst: {
    file: 'core/mesh/durable-state.ts',
    edits: [['.flat().reverse())\n    this.#hasServed = false', '.flat().reverse())']],
    caughtBy: 'discardedValuesReturn',
  },
  /** R14: a member also keeps the values that it holds, but has not committed. */
  keepHeldValues: {
    file: 'core/mesh/durable-state.ts',
    edits: [['origin === own ?', 'true ?']],
    caughtBy: 'heldValueReturns',
  },
  /** Nothing is saved before the file is restored. */
  stateFilePartial: {
    file: 'core/mesh/durable-state.ts',
    edits: [['this.mesh.isCaughtUp && !this.isRestoring', 'this.mesh.isCaughtUp']],
    caughtBy: ['statefiles', 19, 'state file'],
  },
  /** New values are ordered after restored ones, even if the clock has gone back. */
  stateFileClock: {
    file: 'core/mesh/durable-state.ts',
    edits: [['clock.witness(lastValue.original.time)', '']],
    caughtBy: ['statefiles', 75, 'state file'],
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

  /** R14: the history of a serving majority stays. */
  servingWins: {
    file: 'core/mesh/history.ts',
    edits: [['if (a.hasQuorum !== b.hasQuorum) return a.hasQuorum', '']],
    caughtBy: 'servingMajorityWins',
  },
  /** R14: a history that has had members outranks one that has not. */
  membersWin: {
    file: 'core/mesh/history.ts',
    edits: [['hasMembers(a.roster) !== hasMembers(b.roster)', 'false']],
    caughtBy: 'membersOutrankFounder',
  },
  /** R14: otherwise the older history stays. */
  olderWins: {
    file: 'core/mesh/history.ts',
    edits: [['a.history < b.history', 'a.history > b.history']],
    caughtBy: 'olderMajorityWins',
  },
  /** R14: a member that has discarded its history owes all subscribers a gap. */
  discardOwesGap: {
    file: 'core/mesh/history.ts',
    edits: [['this.roster.hasLoss || mayHaveMessages', 'false']],
    caughtBy: 'servingMajorityWins',
  },
  /** R2: a joining node keeps its copies once it has confirmed all messages of a view. */
  keepTarget: {
    file: 'core/mesh/history.ts',
    edits: [
      [
        'return this.roster.history !== this.mesh.self',
        'return this.roster.history !== this.mesh.self && (this.accepted.ballot === 0 || this.mesh.viewChange.installs > 0)',
      ],
    ],
    caughtBy: 'memberDiesAtInstall',
  },

  /** R8: a joining node learns where dead origins end, or it would report false gaps. */
  learnEnds: {
    file: 'core/mesh/install-view.ts',
    edits: [['tombstones.learnEnds([], sync.ends)', '{}']],
    caughtBy: 'lateIncarnationMeetsCursor',
  },
  /** The sequence numbers of dropped records count as committed at the time of the view that skips them. */
  skippedTime: {
    file: 'core/mesh/install-view.ts',
    edits: [['origin.skip(seq, sync.time,', 'origin.skip(seq, origin.time,']],
    caughtBy: 'skippedNumbersComeLate',
  },
  /** A joining node forgets what the members have forgotten before it gives messages their ids. */
  forgetBeforeJoining: {
    file: 'core/mesh/install-view.ts',
    edits: [['  forget(mesh, sync, target)\n', '']],
    caughtBy: 'joinWhileForgetting',
  },
  /** R10: what a node has accepted while it was partitioned is never delivered. */
  dropClosed: {
    file: 'core/mesh/proposal.ts',
    edits: [['sameView(roster.view, latest) ? held : seq', 'held']],
    caughtBy: 'memberIsCutOff',
  },
  /** R10: a returning member does not use the numbers of its dropped records again. */
  freshNumbers: {
    file: 'core/mesh/install-view.ts',
    edits: [['of sync.starts)', 'of sync.starts.slice(0, 0))']],
    caughtBy: ['partitions', 1, 'log order'],
  },

  /** R3: a report of a member counts only once this node holds the member's own log up to it. */
  rowsNeedLog: {
    file: 'core/mesh/matrix-clock.ts',
    edits: [['if (log.received < (pending[member] ?? missing())) continue', '']],
    caughtBy: ['messages', 6, 'commit order'],
  },

  /** A step of a node's own wall clock does not move its estimates of the other clocks. */
  steppedClock: {
    file: 'core/mesh/gossip.ts',
    edits: [
      ['clocks.wallMs - now.ms', 'clocks.wallMs - now.wall'],
      ['offsetMs + now.ms - now.wall', 'offsetMs'],
    ],
    caughtBy: ['dense', 70013, 'horizon ahead'],
  },

  /** Any input but a batch ends the postponement of commits. */
  postponedRead: {
    file: 'core/mesh/mesh-log.ts',
    edits: [
      ['if (!isBatch) this.replication.commitPostponed()', "if (input?.type === 'tick') this.replication.commit()"],
    ],
    caughtBy: 'readSeesPostponed',
  },
  /** A commit is not postponed if a subscriber waits for the record. */
  postponedAwaited: {
    file: 'core/mesh/replication.ts',
    edits: [['this.#isAwaited ||= store.isAwaited(run)', '']],
    caughtBy: 'awaitedIsNotPostponed',
  },
  /** Nor if the subscriber has come after the record. */
  postponedForLate: {
    file: 'core/mesh/replication.ts',
    edits: [['this.#isAwaited = this.#origins.some(hasUncommitted)', 'this.#isAwaited = false']],
    caughtBy: 'lateSubscriberEndsPostponement',
  },
  /** Nor while a publish waits. */
  postponedForPublish: {
    file: 'core/mesh/replication.ts',
    edits: [[' || admission.size > 0', '']],
    caughtBy: 'waitingPublishEndsPostponement',
  },

  /** A member that lacks presence records is not the presence leader. */
  leaderHasAllRooms: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['members.find((id) => !lacksRooms(id)) ?? members[0]', 'members[0]']],
    caughtBy: 'smallNodeDoesNotLead',
  },
  /** R4: publishes during a view change wait for the new view. */
  queueWhileFrozen: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['isOpen: () => !this.viewChange.frozen', 'isOpen: () => true']],
    caughtBy: ['crashes', 10, 'log order'],
  },
  /** A node is not ready before it has restored its file. */
  stateFileReady: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['super.refusal ?? this.durable.refusal', 'super.refusal']],
    caughtBy: ['statefiles', 3, 'state file'],
  },
  /** R14: the last values of a discarded history are restored. */
  keepValues: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['this.durable.keepValues()', '']],
    caughtBy: 'discardedValuesReturn',
  },
  /** R14: a member claims a serving majority only if it has heard from one recently. */
  recentQuorum: {
    file: 'core/mesh/mesh-log.ts',
    edits: [[' && this.#recentMembers.length >= this.history.quorum', '']],
    caughtBy: 'servingMajorityWins',
  },
  /** R14: a heartbeat ages while its receiver is paused. */
  recentAfterPause: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['clockMs - sentMs(id)', 'this.now.ms - (detector.get(id)?.aliveMs ?? 0)']],
    caughtBy: 'pausedMemberYields',
  },
  /** R14: a history that has never had a message is no loss. */
  unusedHistory: {
    file: 'core/mesh/mesh-log.ts',
    edits: [[' && !isUnused', '']],
    caughtBy: 'unusedNodeJoins',
  },
  /** The presence leader waits while no record is committed. */
  presenceLeaderWaits: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['!this.orderedLog.origins.some(isWaiting)', 'true']],
    caughtBy: 'reloadDuringFailure',
  },
  /** The source of an observer records immediately that the observer has stopped. */
  goodbyeNoted: {
    file: 'core/mesh/mesh-log.ts',
    edits: [['this.#absentObservers.recordFollowing(input.message.observers)', '{}']],
    caughtBy: 'stoppedObserverHasLeft',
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
    edits: [['forgotten }] of this.states', 'forgotten }] of [...this.states].filter(([id]) => id === self)']],
    caughtBy: 'tailOfDeadNodeIsKept',
  },
  /** A loss concerns only the cursors from before it. The checker must not let the node choose the extent. */
  lossExtent: {
    file: 'core/mesh/proposal.ts',
    edits: [['roster.hasLoss ? time + 1 : 0', 'roster.hasLoss ? time + 60_000 * 1024 : 0']],
    caughtBy: ['restarts', 5, 'horizon ahead'],
  },
  /** A node is proposed for a view only when it is current. */
  admitCurrent: {
    file: 'core/mesh/proposal.ts',
    edits: [['state.currentWith.some((id) => sources.includes(id))', 'true']],
    alsoIn: [
      {
        file: 'core/mesh/view-change.ts',
        edits: [
          ['!this.mesh.catchUp.currentWith.some((id) => members.includes(id))', 'false'],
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

  /** A node founds a cluster only if no other node responds, not even to refuse it. */
  oneCluster: {
    file: 'core/mesh/readiness.ts',
    edits: [[' && this.#isAlone', '']],
    caughtBy: 'nodeIsRefused',
  },
  /** A node that has always been alone stops serving when others start and refuse it. */
  refusedLater: {
    file: 'core/mesh/readiness.ts',
    edits: [['!this.#hadPeer && ', 'false && ']],
    caughtBy: 'firstNodeIsRefused',
  },
  /** A node that reaches too few members is not ready. */
  minorityUnready: {
    file: 'core/mesh/view-change.ts',
    edits: [
      ['      this.wait()\n      return\n    }\n\n    this.#attempts++', '      return\n    }\n\n    this.#attempts++'],
    ],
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
    caughtBy: ['messages', 2, 'commit order'],
  },

  /** A member that confirms records, but ever later, is excluded. */
  excludeStragglers: {
    file: 'core/mesh/replicator.ts',
    edits: [['const isHalfKeepingUp = ', 'const isHalfKeepingUp = false && ']],
    caughtBy: 'memberFallsBehind',
  },

  /** A crash of a minority loses nothing. The checker must not accept a node's own report as a justification. */
  loneSurvivor: {
    file: 'core/mesh/view-change.ts',
    edits: [
      [
        'view: proposal.id, nodes, hasLoss }',
        'view: proposal.id, nodes, hasLoss: nodes.length > proposal.members.length }',
      ],
    ],
    caughtBy: ['crashes', 2, 'quorum'],
  },
  /** The members agree to exclude a slow member even if it is older than the proposer. */
  excludeOldest: {
    file: 'core/mesh/view-change.ts',
    edits: [['id < from && !isLate', 'id < from']],
    caughtBy: 'oldestFallsBehind',
  },
  /** A node that copies proposes no view. */
  joinersProposeNothing: {
    file: 'core/mesh/view-change.ts',
    edits: [["if (name === 'normal' || (name === 'waiting' && this.mesh.isCaughtUp))", "if (name !== 'leaving')"]],
    caughtBy: ['weak', 1, 'stuck'],
  },
  /** No view has fewer members than `quorum`. */
  majorityViews: {
    file: 'core/mesh/view-change.ts',
    edits: [['members.length < minimum || ', '']],
    caughtBy: ['resizes', 4, 'quorum'],
  },
  /** The lease for revocations needs the same quorum as a view. */
  leaseQuorum: {
    file: 'core/mesh/quorum-lease.ts',
    edits: [['[history.quorum - 2]', '[this.mesh.minimum - 2]']],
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
  /** R14: a view that may lack acknowledged messages begins a new history. */
  forkHasOwnId: {
    file: 'core/mesh/view-change.ts',
    edits: [['isFork || isContested', 'false']],
    caughtBy: 'observerOutlivesMajority',
  },
  /** R14: so does a view with a member that has accepted the first view of another history. */
  contestedHasOwnId: {
    file: 'core/mesh/view-change.ts',
    edits: [['isFork || isContested', 'isFork']],
    caughtBy: 'forkOutlivesProposer',
  },
  /** R6: a member commits what another member of its view has committed. */
  commitDecided: {
    file: 'core/mesh/view-sync.ts',
    edits: [['replication.commitUpTo(decided)', '{}']],
    caughtBy: 'tailOfDeadNodeIsKept',
  },
  /** R10: a member drops the records beyond the target of its view. */
  truncateTails: {
    file: 'core/mesh/view-sync.ts',
    edits: [['origin.truncate(target.get(origin.id) ?? 0)', '{}']],
    caughtBy: ['cuts', 256, 'diverged'],
  },
}
