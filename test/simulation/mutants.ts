import type { Scenario } from '../scenarios/support/scenario.js'
import type { scenarios } from './subject.js'

type Scenarios = typeof scenarios
type ScenarioName = { [Name in keyof Scenarios]: Scenarios[Name] extends Scenario ? Name : never }[keyof Scenarios]

/** A core without one of its rules. It shows that the rule is needed, and that a test would notice its loss. */
export interface Mutant {
  /** Each replaces a text that occurs exactly once in the files that `load-subject.ts` reads, mainly `src/core`. */
  readonly edits: readonly (readonly [from: string, to: string])[]
  /** What fails with the mutant and passes without it: a scenario, or this check of the simulator at this seed. */
  readonly caughtBy: ScenarioName | readonly [profile: string, seed: number, rule: string]
}

const allHold = 'this.#matrixClock.allHold(origin.id, seq)'
const alwaysOpen = ['isOpen: () => !this.viewChange.frozen', 'isOpen: () => true'] as const
const resumeAtCursor = 'if (cursor) return this.at(cursor)'

/** Each comment states the rule that the mutant breaks. R1 to R11 are in src/core/mesh/README.md. */
export const mutants = {
  // Order and replication

  /** R1: Lamport time never runs behind the clock. */
  wallFloor: {
    edits: [['Math.max(this.#time + 1, Math.floor(this.clockMs(nowMs)) * ticksPerMs)', 'this.#time + 1']],
    caughtBy: ['blackout', 1, 'C9'],
  },
  /** R1: a new node takes over the cluster's clock. */
  sharedClock: {
    edits: [['    if (!ready) return\n', '    return\n']],
    caughtBy: 'wrongClock',
  },
  /** R2: a record is committed once all members have confirmed it. */
  possession: {
    edits: [[`origin.received >= seq && ${allHold}`, 'true']],
    caughtBy: ['crashes', 1, 'I4'],
  },
  /** R2: a publish succeeds once all members hold the message. */
  ackAll: {
    edits: [["ack === 'local' && this.mesh.options.quorum === 1", 'true']],
    caughtBy: ['crashes', 1, 'I3'],
  },
  /** A refused batch has stored nothing, even if its conflict is found at the commit. */
  refusedBatch: {
    edits: [['conflict && !duplicates.includes(false)', 'conflict && duplicates.length > 0']],
    caughtBy: ['conflicts', 1, 'C6'],
  },
  /** A batch that is stored in part names the messages that are not stored. */
  partialBatch: {
    edits: [['{ ...stored, errors: conflict.errors }', 'stored']],
    caughtBy: ['conflicts', 1, 'key'],
  },
  /** R2: only agreed views exclude members. A node does not ignore members that it cannot reach. */
  agreedViews: {
    edits: [
      [
        allHold,
        `this.mesh.detector.reachable(this.mesh.now.ms)
          .every(({ id }) => !this.#matrixClock.has(id) || this.#matrixClock.of(id, origin.id) >= seq)`,
      ],
    ],
    caughtBy: ['messages', 8, 'C3'],
  },
  /** R3: a report of a member counts only once this node holds the member's own log up to it. */
  rowsNeedLog: {
    edits: [['if (receivedOf(id) < (pending[member] ?? missing())) continue', '']],
    caughtBy: ['messages', 6, 'I4'],
  },
  /** A batch is delivered once all members hold all of it. */
  wholeBatches: {
    edits: [['if (first) first.batchRemaining = count - 1', '']],
    caughtBy: 'killInBatch',
  },
  /** R1: the clock of a new cluster starts after the messages that it took over from the old one. */
  clockAfterMessages: {
    edits: [['lamport.advanceClock(lamport.time / ticksPerMs, now.ms)', '']],
    caughtBy: ['hours', 60, 'hangup'],
  },
  /** R1: the first messages of a new cluster are accepted before its clock is known here. */
  admitEarlyMessages: {
    edits: [[' || lamport.admits(time, nowMs, this.mesh.latestMs)', '']],
    caughtBy: 'messageBeforeClock',
  },

  // The latest write

  /** A member refuses the writes that have waited during its pause. */
  staleAtMember: {
    edits: [['results.isStale(publish.publisher, sinceMs)', 'false']],
    caughtBy: 'pausedNodeRefuses',
  },
  /** An observer does not forward the writes that have waited during its pause. */
  staleAtObserver: {
    edits: [['results.isStale(pending.publisher, pending.sinceMs)', 'false']],
    caughtBy: 'pausedNodeRefuses',
  },
  /** A write that was queued before a pause has waited during it, however late the queue is released. */
  staleInQueue: {
    edits: [['sinceMs < this.#staleBeforeMs', 'sinceMs >= 0 && this.nowMs < this.#staleBeforeMs']],
    caughtBy: 'queuedWriteIsStale',
  },
  /** A jump of the cluster's clock shortens the life of no last value. */
  clockJump: {
    edits: [['(jumpMs > options.clockToleranceMs ? jumpMs : 0)', '0']],
    caughtBy: 'wrongClockDeletesNothing',
  },
  /** The time for which a machine was suspended is no jump of the cluster's clock. */
  suspensionIsNoJump: {
    edits: [['this.now.ms + suspendedMs', 'this.now.ms']],
    caughtBy: 'valueExpiresDuringSuspension',
  },
  /** A read waits for the messages that were acknowledged before it. */
  readBarrier: {
    edits: [['ends?.every(isCommitted) ? sinceMs', 'ends ? sinceMs']],
    caughtBy: 'readsIncludeAcknowledged',
  },
  /** Only the answer to a later ping tells an observer what was acknowledged before a read. */
  barrierAfterPing: {
    edits: [['if (read.sinceMs < pingedMs) read.ends', 'read.ends']],
    caughtBy: 'earlierPongDoesNotCount',
  },

  // Views

  /** R4: a node accepts nothing between its STATE message and the new view. */
  freeze: {
    edits: [alwaysOpen, ['viewChange.pausedTooLong || viewChange.frozen', 'viewChange.pausedTooLong']],
    caughtBy: ['crashes', 8, 'I2'],
  },
  /** R4: publishes during a view change wait for the new view. */
  queueWhileFrozen: {
    edits: [alwaysOpen],
    caughtBy: ['crashes', 8, 'I2'],
  },
  /** R6: the target of a view is the most that any member holds, not what the proposer holds. */
  targetOfAll: {
    edits: [
      ['{ have, committed }] of this.states', '{ have, committed }] of [...this.states].filter(([id]) => id === self)'],
    ],
    caughtBy: ['crashes', 1, 'I2'],
  },
  /** R6: fetched records stay out of the log until the whole target is here. */
  staging: {
    edits: [
      ["if (result === 'broken') this.check()", 'staging.move(page.parts.map(({ origin, to }) => [origin, to]))'],
    ],
    caughtBy: ['swarm', 3, 'C2'],
  },
  /** R6: a joining node drops what it has copied if no member of the new view has committed it. */
  dropOrphans: {
    edits: [['if (this.#heldTarget) return', 'return']],
    caughtBy: 'orphansAreDropped',
  },
  /** Promise 2: a node that knows of records that nobody can supply reports a gap. */
  knownLoss: {
    edits: [['if (this.catchUp.detectLoss())', 'if (false)']],
    caughtBy: 'laggingMemberSurvives',
  },
  /** It reports that gap only once. */
  lossOnce: {
    edits: [['this.#announced.add(peer.state)', '']],
    caughtBy: 'lossIsAnnouncedOnce',
  },
  /** Promise 2: a page that announces more records is evidence of them, like a heartbeat. */
  unfinishedCopy: {
    edits: [['id === this.#unfinished || ', '']],
    caughtBy: 'laggingMemberSurvives',
  },
  /** A serving node reports no loss for records that may still arrive after a network partition. */
  silenceIsNoLoss: {
    edits: [['viewChange.hasSteppedOut ? detector.reachable', 'true ? detector.reachable']],
    caughtBy: 'otherSideDiesUncopied',
  },
  /** A view has lost nothing as long as one of its members survives. */
  survivorHoldsAll: {
    edits: [['if (state.members.some(survives)) return false', '']],
    caughtBy: 'unsentRecordIsNoLoss',
  },
  /** A node that catches up waits for a closed link to be restored. */
  awaitClosedLink: {
    edits: [['now.ms - leader.heardMs < options.suspectTimeoutMs', 'false']],
    caughtBy: 'laggingMemberGoesOn',
  },
  /** A loss concerns only the cursors from before it. The checker must not let the node choose the extent. */
  lossExtent: {
    edits: [['roster.hasLoss ? time + 1 : 0', 'roster.hasLoss ? time + 60_000 * 1024 : 0']],
    caughtBy: ['majorityrestarts', 2, 'horizon'],
  },
  /** A member that is left alone has lost nothing. The checker must not take the node's own report as an excuse. */
  loneSurvivor: {
    edits: [
      [
        'roster.hasLoss || proposal.hasOrphans',
        'roster.hasLoss || proposal.hasOrphans || (proposal.members.length === 1 && this.view.members.length > 1)',
      ],
    ],
    caughtBy: ['crashes', 5, 'gap'],
  },
  /** R2: a joining node keeps its copies once it has confirmed all messages of a view. */
  keepTarget: {
    edits: [['if (this.#heldTarget) return', '']],
    caughtBy: 'memberDiesAtInstall',
  },
  /** Promise 5: a node is proposed for a view only when it is current. */
  admitCurrent: {
    edits: [
      ['return isCurrentWith(ours, theirs) && isCurrentWith(theirs, ours)', 'return true'],
      [' || !currentWith.includes(leader.id)', ''],
      ['const isSlow = serves', 'const isSlow = false'],
    ],
    caughtBy: ['weak', 27, 'frozen'],
  },
  /** Promise 5: a member that lags behind a greater view is not ready. */
  laggingIsUnready: {
    edits: [['isStuck || isGraceOver ? betterPeer : undefined', 'undefined']],
    caughtBy: ['weak', 27, 'current'],
  },
  /** Promise 5: a member that confirms records, but ever later, is excluded. */
  excludeStragglers: {
    edits: [['const isHalfKeepingUp = ', 'const isHalfKeepingUp = false && ']],
    caughtBy: 'memberFallsBehind',
  },
  /** Promise 5: the members agree to exclude a slow member even if it is older than the proposer. */
  excludeOldest: {
    edits: [['(id < from && !isLate)', 'id < from']],
    caughtBy: 'oldestFallsBehind',
  },
  /** R9: a member that returns to the view is not excluded again for its former silence. */
  cleanReturn: {
    edits: [['this.busyUntilMs = 0\n    this.excludedUntilMs = 0', '']],
    caughtBy: 'memberReturns',
  },
  /** R9: a joining node takes no member away from the others, even if its clock makes it look the oldest. */
  joinWhole: {
    edits: [
      ['else if (this.mesh.catchUp.leader)', 'else if (this.mesh.catchUp.leader && this.#wantedMembers.length < 2)'],
      ['const isJoining = ', 'const isJoining = false && '],
      ['peer.state.isLagging ? peer.id : viewText(peer.state.view)', 'peer.id'],
    ],
    caughtBy: 'oldestNodeJoins',
  },
  /** R9: a view change waits the whole suspicion time for a silent member. */
  waitForMembers: {
    edits: [['waitedMs > suspectMs || !isLivingMember(id)', 'true']],
    caughtBy: 'outageMeetsViewChange',
  },
  /** R9: messages go through a neighbour before a silent link makes its peer suspect. */
  earlyDetour: {
    edits: [
      ['if (quiet) peer.quietMs = nowMs', 'return undefined'],
      ['replicator.rerouted(id, nowMs)', '{}'],
    ],
    caughtBy: 'cutCable',
  },
  /** A node founds a cluster only if no other node answers, not even to refuse it. */
  oneCluster: {
    edits: [[' && this.#isAlone', '']],
    caughtBy: ['names', 7, 'refused'],
  },
  /** A node that has always been alone stops serving when others start and refuse it. */
  refusedLater: {
    edits: [[' : !this.#hadPeer))', ' : false))']],
    caughtBy: 'firstNodeIsRefused',
  },
  /** A restarted node replaces its former life, even if its clock was set back. */
  livingOutranks: {
    edits: [['if (isFirstAlive !== isSecondAlive) return isFirstAlive', '']],
    caughtBy: ['clocksback', 4, 'C7'],
  },

  // Cursors and gaps

  /** R7: a cursor names every origin. Its time alone is not enough. */
  vectorCursor: {
    edits: [
      [
        resumeAtCursor,
        `if (cursor) {
          const at = this.at(cursor)
          for (const origin of at.orderedLog.origins)
            at.seqs[origin.slot] = Math.min(origin.committed, origin.upTo(cursor.time))
          return at
        }`,
      ],
    ],
    caughtBy: ['crashes', 1, 'C4'],
  },
  /** R7: cursors keep the numbers of origins that this node does not know. */
  keepUnknownOrigins: {
    edits: [[resumeAtCursor, 'if (cursor) return Object.assign(this.at(cursor), { unknownOrigins: [] })']],
    caughtBy: ['crashes', 1, 'C5'],
  },
  /** R7: an unknown origin is a gap only for cursors that share no origin with this node. */
  commonHistory: {
    edits: [['isRelated ||= mark !== gapReported', '']],
    caughtBy: 'subscriberHops',
  },
  /** R7: a waiting subscriber that was ahead of its node has not missed what the node had yet to fetch. */
  aheadIsRead: {
    edits: [['this.#withoutLogsReadElsewhere(before, ahead)', 'before']],
    caughtBy: 'subscriberWaitsAhead',
  },
  /** R8: each channel remembers what it evicted of each origin. */
  floors: {
    edits: [['channel.raise(origin, seq, nowMs)', '']],
    caughtBy: ['tiny', 4, 'C4'],
  },
  /** R8: the heaviest publisher is evicted first, at every node. */
  publisherIsCopied: {
    edits: [["if (this.publisher !== '') record.publisher = this.publisher", '']],
    caughtBy: ['crowded', 5, 'fair'],
  },
  /** R8: the floors of a channel outlive its early removal. */
  prefixFloors: {
    edits: [['origin.prefixFloors.add(channel.tenant, channel.name, seq, origin.evictedUpTo)', '']],
    caughtBy: ['crowded', 5, 'silent'],
  },
  /** R8: a node that copies learns of the floors of removed channels. */
  prefixFloorsAreCopied: {
    edits: [['this.#log.store.sharedFloors(origin)', '[] as Floor[]']],
    caughtBy: 'floodOfChannelsSparesOthers',
  },
  /** R8: a copied prefix counts for all channels if subscribers are waiting. */
  prefixFloorsWake: {
    edits: [[' && this.subscribers.waiting === 0', '']],
    caughtBy: 'removedChannelWakesSubscriber',
  },
  /** R7: a cursor keeps an unknown origin after its gap was reported, because the origin may return. */
  keepReported: {
    edits: [["originStatus === 'beyond')", "originStatus === 'beyond' && mark !== gapReported)"]],
    caughtBy: ['swarm', 2, 'C5'],
  },
  /** A stream gets no new messages while it reads the ones that it has missed. */
  catchUpFirst: {
    edits: [['if (subscription.isBehind) continue', '']],
    caughtBy: ['swarm', 58, 'C4'],
  },

  // Dead origins

  /** R8: all members forget an origin together, and do not deliver its old messages again if it returns. */
  forgetTogether: {
    edits: [
      ['get forgotten(): readonly LogEnd[] {', 'get forgotten() { return []'],
      ['forgottenOf(id: NodeId): number {', 'forgottenOf(id) { return 0'],
    ],
    caughtBy: 'silentNodeReturns',
  },
  /** R8: no origin is forgotten while a node outside of the view may still know it. */
  forgetWhole: {
    edits: [['!detector.mayLiveOutside(proposed, nowMs)', 'true']],
    caughtBy: 'splitOutlastsMessages',
  },
  /** R8: an origin is forgotten only when later messages reveal the gap to cursors that do not name it. */
  forgetLast: {
    edits: [['later !== undefined && nowMs - later.sinceMs > gapRetentions * this.options.retentionMs', 'true']],
    caughtBy: 'otherSideForgets',
  },
  /** R8: a cursor that names a forgotten origin needs no later record to show that it has read that origin. */
  proxyFloor: {
    edits: [[' && !named.includes(forgotten)', '']],
    caughtBy: 'readerStopsAtForgottenEnd',
  },
  /** R8: the other side of a partition gets a gap for an origin that was forgotten early. */
  proxyFloorNeeded: {
    edits: [['member.proxyFloors.push({ forgotten: id, seq: later.seq })', '']],
    caughtBy: 'dieOftenApart',
  },
  /** R8: a node without `--join` learns where dead origins end, like any node that joins. */
  founderLearnsEnds: {
    edits: [[' || mesh.viewChange.installs === 1', '']],
    caughtBy: 'readerStopsAtForgottenEnd',
  },
  /** R8: there are never more dead origins than cursors have capacity for. */
  boundedPast: {
    edits: [['listedInCursors.length <= deadMax', 'true']],
    caughtBy: 'diesOften',
  },
  /** R8: a cursor that names a later record has read a dead origin, even if it does not name it. */
  oldIsRead: {
    edits: [['[...end.after].some(([member, seq]) => reached(member) > seq)', 'false']],
    caughtBy: 'machineSleeps',
  },
  /** R8: the messages of a forgotten origin leave the rings. */
  evictForgotten: {
    edits: [['this.forgetting.set(origin, seq)', '']],
    caughtBy: ['retention', 42, 'I9'],
  },
  /** R8: a joining node learns where dead origins end, or it would report false gaps. */
  learnEnds: {
    edits: [['tombstones.learnEnds([], ends)', '{}']],
    caughtBy: 'lateLifeMeetsCursor',
  },

  // A majority

  /** No view has fewer members than `quorum`. */
  majorityViews: {
    edits: [['members.length < mesh.options.quorum', 'false']],
    caughtBy: ['majority', 11, 'majority'],
  },
  /** R11: a restarted node has no vote until a quorum has admitted it. */
  recovery: {
    edits: [['const isSafe = overlapsEarlierQuorums || isHandedOver', 'const isSafe = true']],
    caughtBy: ['majorityrestarts', 7, 'deaf'],
  },
  /** R11: a view waits for absent nodes that may hold acknowledged messages. */
  awaitAbsent: {
    edits: [['isSafe || isComplete ? [] : absent', '[]']],
    caughtBy: 'restartedNodeWaits',
  },
  /** R11: if too few nodes remember, every cursor gets a gap. */
  gapAfterLoss: {
    edits: [['roster.hasLoss ? time + 1 : 0', '0']],
    caughtBy: 'holderDiesToo',
  },
  /** The cursors of a dead cluster get a gap, even if a joining node brings an incomplete copy of its messages. */
  gapAfterOrphans: {
    edits: [['roster.hasLoss || proposal.hasOrphans', 'roster.hasLoss']],
    caughtBy: 'orphansJoinNewMajority',
  },
  /** A node without `--join` is ready from its start, but does not vouch for the logs that it has copied. */
  founderDoesNotVouch: {
    edits: [['ready && hasBeenInView(view)', 'ready']],
    caughtBy: 'founderKeepsOrphans',
  },
  /** A joining node that loses its links for a moment causes no gap. */
  orphansAwaitFounder: {
    edits: [['if (!states.some(({ ready }) => ready)) return false', '']],
    caughtBy: 'copyIsInterrupted',
  },
  /** Nor does a node without `--join`, because it waits for its leader. */
  founderAwaitsLeader: {
    edits: [['if (isCaughtUp && viewChange.view.id.ballot === 0) return true', '']],
    caughtBy: 'founderCopyIsInterrupted',
  },
  /** R11: a restarted node without `--join` does not count as a separately founded cluster. */
  leaderNeedsRoster: {
    edits: [['state.ready && mayLead(state)', 'state.ready']],
    caughtBy: 'staleMemberMeetsFounder',
  },
  /** A node that has announced its leaving proposes no view, not even to report a gap. */
  leaverAnnouncesNothing: {
    edits: [['if (!this.isOut) this.#propose(this.#wantedMembers)', 'this.#propose(this.#wantedMembers)']],
    caughtBy: 'leavingHolderProposesNothing',
  },
  /** The cursors of a dead cluster also get a gap if the node with the copy founds the next cluster. */
  gapAfterFounding: {
    edits: [['if (orderedLog.origins.some(isOrphan)) viewChange.announceLoss()', '']],
    caughtBy: 'orphansFoundCluster',
  },
  /** The records of a founder's own view are no such copy. */
  ownViewIsNoOrphan: {
    edits: [['received > 0 && !viewChange.view.members.includes(id)', 'received > 0']],
    caughtBy: ['dense', 24, 'gap'],
  },
  /** R11: a member that copies from a separately founded cluster owes the gap, even if that cluster dies meanwhile. */
  gapAfterForeignCopy: {
    edits: [['isForeignTo(leader.state.roster, { view: this.view.id, roster: this.roster })', 'false']],
    caughtBy: 'memberCopiesOrphans',
  },
  /** R11: subscribers that are waiting get that gap, too. */
  gapForWaiting: {
    edits: [['if (before.time < horizon) this.channels.touchAll()', '']],
    caughtBy: 'separateFoundersMeet',
  },
  /** R11: clusters that were founded separately report a gap when they meet. */
  foreignRoster: {
    edits: [['|| voters.some((voter) => isForeignTo(bestRoster, voter))', '']],
    caughtBy: 'equalFoundersMeet',
  },
  /** R11: joining nodes form no view among themselves, which would count as another cluster. */
  noViewOfJoiners: {
    edits: [['options.quorum > 1 && !isCaughtUp', 'false && !isCaughtUp']],
    caughtBy: 'startTogether',
  },
  /** R11: a frozen node may propose the first view of a cluster. */
  frozenFounder: {
    edits: [[' && !readiness.mayFound', '']],
    caughtBy: 'frozenNodeFounds',
  },
  /** R11: `--dead-node-timeout` also ends for a node that is known only from the roster. */
  goneFromRoster: {
    edits: [[' || this.silentMs(id, nowMs) >= this.options.deadNodeTimeoutMs', '']],
    caughtBy: 'forgetAcrossRestarts',
  },
  /** R11: a restarted node continues the count of `--dead-node-timeout`. */
  silenceInRoster: {
    edits: [['this.#silentSinceMs.set(id, nowMs - silentMs)', 'this.#silentSinceMs.set(id, nowMs)']],
    caughtBy: 'forgetAcrossRestarts',
  },
  /** A node that has just started reports no gap before its former cluster can have found it. */
  expectWhileNew: {
    edits: [['this.#isNew || detector.living', 'detector.living']],
    caughtBy: 'firstNodeRestarts',
  },
  /** Nor does it while it waits for its first view with a ready node. */
  expectUntilAdmitted: {
    edits: [['this.#isNew || detector.living(now.ms).some(({ state }) => state.ready)', 'this.#isNew']],
    caughtBy: 'firstNodeRestarts',
  },
  /** It reports the gap once it has joined a cluster that does not know the cursor either. */
  expectNoMore: {
    edits: [['if (this.#hadPeer || options.address', 'if (options.address']],
    caughtBy: 'onlyNodeRestarts',
  },
  /** A node that cannot read the frames of an older one does not serve alone. */
  incompatibleYields: {
    edits: [['incompatible ? incompatible < self :', 'incompatible ? false :']],
    caughtBy: 'incompatibleNodeYields',
  },
  /** The older node goes on. */
  olderServes: {
    edits: [['incompatible ? incompatible < self :', 'incompatible ? true :']],
    caughtBy: 'incompatibleNodeYields',
  },
  /** A node that works with other members serves in spite of a protocol error. */
  linkedServes: {
    edits: [['if (viewChange.view.members.some((id) => detector.get(id)?.linked)) return false', '']],
    caughtBy: 'incompatibleNodeYields',
  },
  /** R11: a goodbye hands the vote over, so a planned restart needs no third node. */
  handOver: {
    edits: [['overlapsEarlierQuorums || isHandedOver', 'overlapsEarlierQuorums']],
    caughtBy: 'plannedRestartWhileOneIsDown',
  },
  /** R11: while the quorums of the nodes differ, a view needs a majority of all nodes. */
  resizeMajority: {
    edits: [['isResizing: new Set(quorums).size > 1', 'isResizing: false']],
    caughtBy: 'partitionWhileGrowing',
  },
  /** R11: in a cluster of 2 of 2 or 3 of 4, fewer votes suffice. */
  smallCluster: {
    edits: [['votes + quorum > nodesByName.size && keepsSize', 'false']],
    caughtBy: 'evenClustersRecover',
  },
  /** R11: a cursor that has visited a separately founded cluster gets a gap when it returns. */
  gapAfterVisit: {
    edits: [['isRelated ||= mark !== gapReported', 'isRelated = true']],
    caughtBy: ['majorityrestarts', 2439, 'majority'],
  },
  /** A joining node forgets what the members have forgotten before it gives messages their ids. */
  forgetBeforeJoining: {
    edits: [['if (!mesh.isCaughtUp) forget(mesh, sync, sync.target)', '']],
    caughtBy: 'joinWhileForgetting',
  },
  /** A node that reaches too few members is not ready. */
  minorityUnready: {
    edits: [['viewChange.tooFew ?? length', 'length']],
    caughtBy: 'memberIsCutOff',
  },
  /** R10: what a node has accepted while it was cut off does not come late. */
  dropClosed: {
    edits: [['dropClosed(orderedLog, sync, decision))', 'decision)']],
    caughtBy: 'memberIsCutOff',
  },
  /** R10: the holes of a closed log are passed after all messages of the view change, so these have one id. */
  holesComeLast: {
    edits: [['merge(mesh, trimmedDecisions)', 'merge(mesh, decisions)']],
    caughtBy: ['majority', 27, 'ids'],
  },
  /** Records that the previous view has committed get their ids without the holes that another view has left. */
  holesOfMembersOnly: {
    edits: [['commit(entry, ofMembers)', 'commit(entry)']],
    caughtBy: 'droppedRecordMeetsOldView',
  },
  /** R10: records stay if a view that the majority does not know may have acknowledged them. */
  keepOtherViews: {
    edits: [['compareViews(view, earlierClosing.view) <= 0', 'true']],
    caughtBy: 'emptyNodeCompletesMajority',
  },

  // Losses

  /** Each cursor names a node of its cluster. */
  cursorNamesCluster: {
    edits: [['entries.push([oldest, 0, none])', '{}']],
    caughtBy: 'restartBeforeFirstCursorMoves',
  },
  /** A gap stays due at an observer that still knows the former cluster. */
  gapStaysDue: {
    edits: [['cursor.marks.includes(gapPending)', 'false']],
    caughtBy: 'cursorVisitsOldObserver',
  },

  // Idempotency keys

  /** A key is free after the retention time, even if no other key was used since. */
  keysExpire: {
    edits: [
      ['!dedupRecord || this.#hasExpired(dedupRecord, nowMs)) return undefined', '!dedupRecord) return undefined'],
    ],
    caughtBy: 'useKeyAgain',
  },
  /** A record says up to where its node knew the keys. All nodes decide by that, not by their own options. */
  keysAgreed: {
    edits: [['completeDedupKeys(orderedLog.seen(), Math.ceil(options.retentionMs))', 'completeDedupKeys(0)']],
    caughtBy: 'useKeyAgain',
  },
  /** A record holds its key for whole milliseconds, because frames carry no other numbers. */
  wholeHoldMs: {
    edits: [['Math.ceil(options.retentionMs)', 'options.retentionMs']],
    caughtBy: 'oddRetention',
  },
  /** A holder covers only numbers that are stored. A high-water mark would drop a message that was lost on the way. */
  exactRanges: {
    edits: [['dedupRecord && dedupRecord.since <= number ? dedupRecord : undefined', 'dedupRecord']],
    caughtBy: 'retrySkippedNumber',
  },
  /** The holder of a request covers all of its messages. */
  wholeRequest: {
    edits: [['entry.since = previous.since\n', '\n']],
    caughtBy: ['producers', 1, 'key'],
  },
  /** Settled numbers stay covered, for an old attempt that wakes up in a paused node. */
  settledStayCovered: {
    edits: [
      ['nextSince <= dedupRecord.number', 'true'],
      ['isAdjacent ? previous.since : number', 'number'],
    ],
    caughtBy: 'wakeOldAttempt',
  },
  /** A node that joins learns the range of a holder. */
  rangesTravel: {
    edits: [['const coversRange = dedupKey !== undefined && since < number', 'const coversRange = false']],
    caughtBy: ['producers', 1, 'key'],
  },
  /** A request waits for the previous one of its producer. */
  producerOrder: {
    edits: [['else if (this.#isEarly(publish)) this.#waitForPrevious(publish, sinceMs)', '']],
    caughtBy: ['producers', 1, 'C9'],
  },

  // Observers

  /** An observer delivers copied records only when all of them have arrived. */
  wholeAnswers: {
    edits: [['const isCommitting = !this.serves && !this.draining', 'const isCommitting = true']],
    caughtBy: ['observers', 1, 'C2'],
  },
  /** An observer answers a publish once it has committed the message itself. */
  showBeforeAck: {
    edits: [['this.#hasCommitted(outcome.ids)', 'true']],
    caughtBy: ['observers', 1, 'own'],
  },
  /** An observer sends a publish to a second node only if the first has refused it. */
  forwardOnce: {
    edits: [['this.#end(name, pending, inDoubt)\n', 'pending.sentTo = undefined\n']],
    caughtBy: 'sourceIsCutOff',
  },
  /** An observer is as far behind as its source, and the way from there. */
  lagAddsUp: {
    edits: [['sentMs - behindMs', 'sentMs']],
    caughtBy: 'observersLoseMembers',
  },
  /** The lag is the age of the request, not of the answer. */
  lagByRoundTrip: {
    edits: [['sentMs - behindMs', 'this.now.ms - behindMs']],
    caughtBy: 'linkIsSlow',
  },
  /** An observer moves to the larger side of a partition. */
  followLargerSide: {
    edits: [['return wasBetter && isBetter', 'return false']],
    caughtBy: 'sourceIsCutOff',
  },
  /** An observer leaves a source through which it hears no member. */
  leaveSilentSource: {
    edits: [['if (this.id) return this.#heardMs', 'if (this.id) return Infinity']],
    caughtBy: 'sourceFallsSilent',
  },
  /** An origin is forgotten only after a later message, because observers forget it later than members. */
  forgetAfterMessage: {
    edits: [['origin.received === 0 && !mayBeUnseen', '!mayBeUnseen']],
    caughtBy: 'observerMissesQuietRestart',
  },
  /** An origin is not forgotten while an observer may serve that has not learned of its end. */
  forgetAfterLag: {
    edits: [['if (this.#hasDiedRecently(origin, nowMs)) return false', '']],
    caughtBy: 'observerMissesRestart',
  },
  /** An observer drops all that it has when its source belongs to another cluster. */
  startOver: {
    edits: [['this.log.isForeignTo(following)', 'false']],
    caughtBy: 'restartBeforeFirstCursorMoves',
  },
  /** R10: a node that has lost the majority is ready again only in a new view. */
  readyInNewView: {
    edits: [['this.pausedTooLong || this.tooFew !== undefined', 'this.pausedTooLong || (this.tooFew = undefined)']],
    caughtBy: ['majority', 2845, 'deaf'],
  },
  /** R10: a node without a majority excludes nobody for being stalled, and readmits those that it has excluded. */
  noExclusionWithoutMajority: {
    edits: [
      ['this.frozen || this.tooFew !== undefined', 'this.frozen'],
      ['excludedUntilMs && this.tooFew === undefined', 'excludedUntilMs'],
      ['wasAway && !differs ? 0 : ', ''],
    ],
    caughtBy: ['majority', 10754, 'C7'],
  },

  // Patterns, retention rules and messages on several channels

  /** A new pattern takes the floors of its channels. */
  patternTakesFloors: {
    edits: [['pattern.cover(channel)\n    this.addHeap', 'this.addHeap']],
    caughtBy: ['features', 2, 'pattern'],
  },
  /** Each later eviction raises the floors of a pattern. */
  patternFollowsFloors: {
    edits: [['for (const pattern of channel.patterns) pattern.cover(channel)', '']],
    caughtBy: ['features', 2, 'pattern'],
  },
  /** A pattern learns of new channels. */
  patternLearns: {
    edits: [['for (const pattern of patterns) this.#link(pattern, channel)', '']],
    caughtBy: ['features', 1, 'C4'],
  },
  /** A message wakes the subscribers of its patterns. */
  patternWakes: {
    edits: [['for (const pattern of channel.patterns) this.#markChanged(pattern)', '']],
    caughtBy: ['features', 1, 'C2'],
  },
  /** A poll whose search stops answers immediately. */
  searchAnswers: {
    edits: [['found.length > 0 || start.hasMore || (gap', 'found.length > 0 || (gap']],
    caughtBy: 'searchStops',
  },
  /** A message in several rings comes once. */
  mergeOnce: {
    edits: [['if (previous?.is(earliest.entry)) chargeSkip', 'if (false) chargeSkip']],
    caughtBy: ['features', 1, 'shared'],
  },
  /** A full ring removes a message from itself only. */
  ownRing: {
    edits: [['this.#evictFrom(channel, channel.ring.at(0) as Entry)', 'this.evict(channel.ring.at(0) as Entry)']],
    caughtBy: 'sharedWithBusy',
  },
  /** A subscriber learns only of the channels that it follows. */
  ownChannels: {
    edits: [['all.filter(isSelected)', 'all']],
    caughtBy: ['features', 1, 'shared'],
  },
  /** An expired message is skipped. */
  skipExpired: {
    edits: [[' || entry.expiresMs <= nowMs) return false', ') return false']],
    caughtBy: 'signalExpires',
  },
  /** A message whose time to live is over leaves no gap. */
  signalsLeaveNoFloor: {
    edits: [['entry.expiresMs > this.nowMs && !isReplaced', '!isReplaced']],
    caughtBy: 'signalExpires',
  },
  /** An origin is not forgotten before its last values are carried over. */
  lastValueKeepsOrigin: {
    edits: [['lastValueSeqs.size === 0', 'true']],
    caughtBy: 'valuesOutliveTheirOrigin',
  },
  /** A copy of a last value never overwrites a later write. */
  lastValuePlace: {
    edits: [['as Entry).sort(byOrderPosition)', 'as Entry)']],
    caughtBy: 'copyMeetsNewerValue',
  },
  /** A copy is no new message. */
  lastValueOnce: {
    edits: [['return this.#isBefore(lastValue.original)', 'return true']],
    caughtBy: ['lasting', 5, 'lastValue'],
  },
  /** A cursor between two values of the same Lamport time knows which of them it has passed. */
  lastValueTie: {
    edits: [['if (this.#isBefore(orderPosition)) this.lastOrigin = origin.id', '']],
    caughtBy: 'pagesAcrossCopies',
  },
  /** The direct push leaves out a subscriber with several changed channels, which need one order. */
  directOrder: {
    edits: [['each.changedIn !== channel.changedIn', 'true']],
    caughtBy: ['swarm', 1, 'direct'],
  },
  /** The direct push leaves out a channel that has evicted a new message in the same step. */
  directGap: {
    edits: [[' || findGap([channel], this.#reading)', '']],
    caughtBy: 'batchOverrunsRing',
  },
  /** A subscriber that reads old values gets no gap for what is forgotten ahead of it. */
  lastValueExcuse: {
    edits: [
      ['time = Math.max(horizon, Math.min(...timesBeforeFirst))', ''],
      ['Math.max(firstOf(origin).seq - 1, hasGap ?', 'Math.max(0, true ?'],
    ],
    caughtBy: 'pagesAcrossCopies',
  },
  /** That excuse ends for an origin that the serving node has forgotten, or another node would repeat its values. */
  lastValueExcuseEnds: {
    edits: [['if (hasValues) reading.limitExcuses()', '']],
    caughtBy: 'pagesAcrossForgottenOrigin',
  },
  /** It also ends for records that the serving node lacks, or another node would skip the values among them. */
  lastValueExcuseShrinks: {
    edits: [['Math.min(this.#reportedOf(id), committed)', 'this.#reportedOf(id)']],
    caughtBy: 'pagesAcrossUnknownCopy',
  },
  /** A cursor that lacks a carried original gets a gap. */
  lastValueGap: {
    edits: [['compareOrderPositions(entry, orderPositionOf(latest)) === 0', 'false']],
    caughtBy: 'lateValueIsCarried',
  },
  /** A cursor that lacks an old value gets a gap. */
  lastValueOld: {
    edits: [['channel.markOldValue(mergeBeforeMs - options.retentionMs, sharedFloor)', '']],
    caughtBy: 'deletionIsMissed',
  },
  /** A deletion stays after its time to live. */
  lastValueTombstone: {
    edits: [
      ['entry.lastValue ? this.orderedLog.expiryOf', 'entry.lastValue && endMs > nowMs ? this.orderedLog.expiryOf'],
    ],
    caughtBy: 'deletionMeetsOlderValue',
  },
  /** No value ends before the one that it replaces. */
  lastValueInherits: {
    edits: [['replaced?.lastValue?.untilMs ?? 0', '0']],
    caughtBy: 'nodeWithoutRule',
  },
  /** A node is not ready before it has restored its file. */
  stateFileReady: {
    edits: [['super.refusal ?? this.durable.refusal', 'super.refusal']],
    caughtBy: ['statefiles', 2, 'stateFile'],
  },
  /** A starting node also waits for the files of the other members. */
  stateFileOfOthers: {
    edits: [['this.#restorer === undefined', '!this.isRestoring']],
    caughtBy: ['statefiles', 5, 'stateFile'],
  },
  /** A node without `--join` and without a file has not served while it lacks a quorum. */
  stateFileQuorum: {
    edits: [['this.#hasQuorum && ', '']],
    caughtBy: ['statefilesmajority', 12, 'stateFile'],
  },
  /** A starting node waits until it has committed what another member has restored. */
  stateFileInFlight: {
    edits: [[' && !this.#hasUncommittedCopies', '']],
    caughtBy: 'readyAfterLastCopy',
  },
  /** Nothing is saved before the file is restored. */
  stateFilePartial: {
    edits: [['this.mesh.isCaughtUp && !this.isRestoring', 'this.mesh.isCaughtUp']],
    caughtBy: ['statefiles', 2, 'stateFile'],
  },
  /** New values are ordered after restored ones, even if the clock has gone back. */
  stateFileClock: {
    edits: [['lamport.witness(lastValue.original.time)', '']],
    caughtBy: ['statefiles', 10, 'stateFile'],
  },
  /** The values are on disk before the header that includes them. */
  stateFileSyncsFirst: {
    edits: [
      ['yield this.disk.sync(file)\n    yield this.disk.write(file, header', 'yield this.disk.write(file, header'],
    ],
    caughtBy: ['statefiles', 2, 'stateFile'],
  },
  /** A save ends only when its header is on disk. */
  stateFileSyncsHeader: {
    edits: [['header, 0)\n    yield this.disk.sync(file)', 'header, 0)']],
    caughtBy: ['statefiles', 3, 'stateFile'],
  },
  /** A value that changes during a rewrite goes to the new file, too. */
  stateFileRewrite: {
    edits: [["if (next) yield this.#append('next', next.written, bytes)", '']],
    caughtBy: 'changeDuringRewrite',
  },
  /** After a failed write, the file is rewritten. */
  stateFileReset: {
    edits: [['    this.#current = undefined\n', '']],
    caughtBy: ['statefiles', 4, 'stateFile'],
  },
  /** A restored value that subscribers have passed gives them a gap. */
  stateFileGap: {
    edits: [['this.channels.lastValues.raiseFloorForCopy(run[0])', ';']],
    caughtBy: 'lateFileGivesGap',
  },
  /** Members restore one after the other. */
  stateFileTurns: {
    edits: [
      [
        'this.#restorer !== self || this.#hasUncommittedCopies',
        'this.mesh.origin.committed < this.mesh.origin.received',
      ],
    ],
    caughtBy: 'membersRestoreInTurn',
  },
  /** A node without `--join` waits for its cluster before it restores. */
  stateFileFounder: {
    edits: [[' && !this.expectsCluster', '']],
    caughtBy: 'restartAppendsNothing',
  },
  /** A restored value stays pending until it is committed. */
  stateFilePending: {
    edits: [['this.#pending.push(...wanted)', '']],
    caughtBy: 'droppedCopiesAreRepeated',
  },
  /** A member ages the values in its file by its own wall clock. */
  stateFileJump: {
    edits: [['const jumpMs = this.#jumpMs', 'const jumpMs = 0']],
    caughtBy: 'firstClockIsAhead',
  },
  /** A wall clock that is behind those of most nodes does not prolong the life of a value. */
  stateFileSlowClock: {
    edits: [['clocks.checkedWallMs', 'this.wallMs']],
    caughtBy: 'expiredValueStaysAway',
  },
  /** A wall clock that has gone back does not prolong the life of a value. */
  stateFileClockBack: {
    edits: [['stoppedMs >= 0 && ', '']],
    caughtBy: 'expiredValueStaysAway',
  },
  /** A time to live also runs while all nodes are stopped. */
  stateFileTtl: {
    edits: [['copy.ttlMs - stoppedMs', 'copy.ttlMs']],
    caughtBy: 'ttlRunsWhileStopped',
  },
  /** A replaced state is no gap. */
  replacedState: {
    edits: [['this.retention.isState && this.ring.length > 0', 'false']],
    caughtBy: 'stateIsReplaced',
  },
  /** An expired state is a gap. */
  expiredState: {
    edits: [['this.retention.isState && this.ring.length > 0', 'this.retention.isState']],
    caughtBy: 'stateIsReplaced',
  },
  /** `earliest` reports a beginning that is gone. */
  earliestGap: {
    edits: [["start.isEarliest = from === 'earliest'", '']],
    caughtBy: 'beginningIsGone',
  },
  /** A gap is told once. */
  gapOnce: {
    edits: [["if ('reported' in cursor) reading.reported = cursor.reported", '']],
    caughtBy: 'busyBesideQuiet',
  },

  // Ages

  /** A dead origin stays for the longest age. */
  ageKeepsOrigin: {
    edits: [['if (isNeeded(origin)) return false', '']],
    caughtBy: 'quietCursorOutlivesRestart',
  },
  /** Cursors leave out retired origins. */
  ageRetires: {
    edits: [['origin.isRetired = origin.received === seq &&', 'origin.isRetired = false &&']],
    caughtBy: 'dayOfRestarts',
  },
  /** Subscribers of long-lived channels ignore the expired messages of other channels. */
  ageSoftFloor: {
    edits: [["this.hasLongLived ? 'expiredUpTo' : 'evictedUpTo'", "'evictedUpTo'"]],
    caughtBy: 'quietCursorOutlivesRestart',
  },
  /** So do the subscribers that are already waiting. */
  ageWaiting: {
    edits: [['reading.isLongLived = channels.every(', 'reading.isLongLived = false && channels.every(']],
    caughtBy: 'longPartitionSparesWaitingSubscriber',
  },
  /** A long-lived channel keeps its floors for the longest age. */
  ageLongFloor: {
    edits: [['if (rules.isLongLived(channel.retention))', 'if (false)']],
    caughtBy: 'overrunIsRemembered',
  },
  /** Expiry under other rules counts for all channels. */
  ageFingerprint: {
    edits: [[' && floor.fingerprint === this.channels.rules.fingerprint', '']],
    caughtBy: 'ruleIsNew',
  },
  /** A retired origin that has returned is listed in cursors again. */
  ageReturn: {
    edits: [
      ['origin.isRetired = origin.received === seq && this.#ends.get(id)?.seq === seq', 'origin.isRetired = true'],
    ],
    caughtBy: 'retiredNodeReturns',
  },
  /** No origin is retired while a node may live outside the view. */
  agePartition: {
    edits: [['!this.rules.hasLongLived || detector.mayLiveOutside(proposed, nowMs)', '!this.rules.hasLongLived']],
    caughtBy: 'noRetirementInPartition',
  },
  /** A retired origin leaves a floor when it is forgotten. */
  ageForgottenFloor: {
    edits: [['const member = seq > 0 &&', 'const member = !origin?.retirement && seq > 0 &&']],
    caughtBy: 'forgottenAfterPartition',
  },
  /** Eviction begins with the retention rule whose channels use the most memory. */
  ageShares: {
    edits: [
      [
        'let rule = tenant?.rules.get(retention)',
        'retention = tenant?.rules.keys().next().value ?? retention\n    let rule = tenant?.rules.get(retention)',
      ],
    ],
    caughtBy: 'floodSparesQuietPattern',
  },

  // Presence

  /** A close does not end a lease. */
  closeLeavesGrace: {
    edits: [['write(presenceGraceMs)', 'write(1)']],
    caughtBy: 'pageReloads',
  },
  /** A close shortens a lease. */
  closeShortens: {
    edits: [["if (news === 'closed' && Math.max(", 'if (false && Math.max(']],
    caughtBy: 'pageCloses',
  },
  /** A node renews the leases of its subscribers. */
  renewLeases: {
    edits: [['if (localSession.dueMs <= nowMs) {', "if (news === 'asked') {"]],
    caughtBy: 'connectionStaysOpen',
  },
  /** An announcer that was paused removes nobody at first. */
  cautiousAnnouncer: {
    edits: [['if (nowMs - awakeMs > recoveryMs)', 'if (false)']],
    caughtBy: 'announcerIsPaused',
  },
  /** An outage spares only the leases that were running when it began. */
  outagesDoNotAddUp: {
    edits: [
      ['fromMs <= endMs && nowMs < untilMs', 'nowMs < untilMs'],
      ['Math.min(presenceGraceMs, nowMs - awakeMs + recoveryMs)', 'presenceGraceMs'],
    ],
    caughtBy: 'pausesInARow',
  },
  /** The same as the simulator sees it. */
  outagesDoNotAddUpInClusters: {
    edits: [['fromMs <= endMs && nowMs < untilMs', 'nowMs < untilMs + this.options.presenceGraceMs']],
    caughtBy: ['ghosts', 4, 'ghost'],
  },
  /** Requests that have waited through a long pause make nobody present. */
  oldRequests: {
    edits: [['if (this.mayBeOutdated(nowMs))', 'if (false)']],
    caughtBy: 'oldPollWakesUp',
  },
  /** A node stops renewing the lease of a presence session that has left. */
  leaveEndsRenewals: {
    edits: [['if (this.hasLeft(localSession))', 'if (false)']],
    caughtBy: 'leaveBehindProxy',
  },
  /** A leave waits a moment for the first lease of another tab. */
  handover: {
    edits: [['nowMs < record.acceptedAtMs + handoverMs', 'false']],
    caughtBy: 'leaveOvertakesJoin',
  },
  /** The announcer copies a state before it expires. */
  copyStates: {
    edits: [['present: this.#refreshMs', 'present: 1e9']],
    caughtBy: 'stateLasts',
  },
  /** The announcer erases the state of a member that has left. */
  eraseStates: {
    edits: [['left: never }', 'left: 1e9 }']],
    caughtBy: 'stateEndsWithMember',
  },
  /** A copy never replaces a newer update. */
  copiesHaveVersions: {
    edits: [['Number.parseInt(tail, 10)', 'version']],
    caughtBy: 'copyCrossesUpdate',
  },
  /** A repeated state never replaces the copy of a later update. */
  repeatsKeepLaterCopies: {
    edits: [['if (!stored?.text ||', 'if (true ||']],
    caughtBy: 'repeatIsOutdated',
  },
  /** A list with members is published again before it expires. */
  refreshLists: {
    edits: [['Math.min(this.options.presenceTimeoutMs, this.options.retentionMs / 2)', '1e9']],
    caughtBy: 'roomIsQuiet',
  },
  /** Other messages do not evict leases and lists. */
  pinnedLeases: {
    edits: [[' || channelsOf(entry)[0]?.retention.pinnedMs !== undefined', '']],
    caughtBy: 'otherMessagesPass',
  },
  /** A stopping node shortens no lease. */
  stopKeepsLeases: {
    edits: [
      ['release(input.subscriber, this.ready &&', 'release(input.subscriber,'],
      ['if (this.ready || this.#log.isStarting) ', ''],
      ['if (this.draining) return stopping\n    return this.#hindrance', 'return this.#hindrance'],
    ],
    caughtBy: 'nodeStops',
  },
  /** The announcer waits while no record is committed. */
  announcerWaits: {
    edits: [['!this.orderedLog.origins.some(isWaiting)', 'true']],
    caughtBy: 'reloadDuringFailure',
  },
  /** A founder that has just restarted announces nothing. */
  founderWaits: {
    edits: [['this.now.ms < this.#startedMs + this.options.bootstrapMs', 'false']],
    caughtBy: 'founderRestarts',
  },
  /** After a view change, all lists are published again. */
  repeatLists: {
    edits: [['if (term !== this.#term) this.#repeatAll(nowMs)', '']],
    caughtBy: 'viewChanges',
  },
  /** A late list is not delivered. */
  skipLateLists: {
    edits: [['entry.time >= this.time || !isPresenceName(entry.channel)', 'true']],
    caughtBy: ['presencesplits', 4, 'presence'],
  },

  // Purges

  /** A purge writes its markers twice, so that they follow messages with `ack: local`. */
  purgeTwice: {
    edits: [["['first', 'second'].map(", "['first'].map("]],
    caughtBy: 'purgeCoversLocalAck',
  },
  /** A retried purge removes no later messages. */
  purgeKeys: {
    edits: [['...(keyOf && { dedupKey', '...(keyOf && false && { dedupKey']],
    caughtBy: 'retriesUndoNoPurge',
  },
  /** A purge removes only earlier messages. */
  purgeEarlier: {
    edits: [['if (orderPositionOf(entry).time >= marker.time) return true', '']],
    caughtBy: 'purgeOutlastsMerge',
  },
  /** The purge of a channel spares channels with longer names. */
  purgeExact: {
    edits: [['channel.name === marker.prefix', 'channel.name.startsWith(marker.prefix)']],
    caughtBy: 'purgeTakesOnlyEarlier',
  },
  /** A purge spares the member lists of rooms. */
  purgeSparesLists: {
    edits: [[' || channel.retention.pinnedMs) return true', ') return true']],
    caughtBy: 'purgeSparesOtherChannels',
  },
  /** A message on several channels stays in the others. */
  purgeShared: {
    edits: [['if (channelsOf(entry).length === 1) this.#expire(entry)', 'if (entry) this.#expire(entry)']],
    caughtBy: 'purgeSparesOtherChannels',
  },
  /** A delivery does not name a channel from which its message was purged. */
  purgeSharedNames: {
    edits: [['if (time >= purges.latest) return all', 'if (time) return all']],
    caughtBy: 'purgeSparesOtherChannels',
  },
  /** A message that arrives after its purge is removed. */
  purgeLateCopies: {
    edits: [['if (!entry.kept) continue\n      for (const channel', 'continue\n      for (const channel']],
    caughtBy: 'purgeOutlastsMerge',
  },
  /** The gap for a purged message has the reason `purged`. */
  purgeReason: {
    edits: [["? 'purged' : gap", '? gap : gap']],
    caughtBy: 'purgeTakesOnlyEarlier',
  },
  /** That holds for a message that arrives after its purge, too. */
  purgeReasonLate: {
    edits: [['if (marker) marker.missedBefore =', 'if (marker && false) marker.missedBefore =']],
    caughtBy: 'purgeOutlastsMerge',
  },
  /** A later eviction keeps its own reason. */
  purgeReasonEnds: {
    edits: [['time < missedBefore', 'time <= missedBefore']],
    caughtBy: 'evictionAfterPurge',
  },
  /** A purged value with a time to live gives a gap. */
  purgeValueGap: {
    edits: [['if (lastValue && !lastValue.original && expiresMs > this.nowMs)', 'if (false)']],
    caughtBy: 'purgeTakesOnlyEarlier',
  },
  /** No pattern matches a marker. */
  markersHidden: {
    edits: [
      [
        'index(channel: Channel): void {\n    if (isMarkerName(channel.name)) return\n    const tenant',
        'index(channel: Channel): void {\n    const tenant',
      ],
    ],
    caughtBy: 'purgeTakesOnlyEarlier',
  },
  /** A marker lasts for the longest age of any message. */
  markerOutlivesShared: {
    edits: [['Math.max(this.ages[0], ...', 'Math.max(this.usual.ageMs, ...']],
    caughtBy: 'purgeSparesOtherChannels',
  },
  /** A marker lasts as long as the values that it purges. */
  markerOutlivesValues: {
    edits: [['(rule) => rule.lastsMs ?? 0)', '() => 0)']],
    caughtBy: 'markerCoversUnseenValue',
  },
  /** A marker lasts as long as each value that it removes. */
  markerOutlivesRemoved: {
    edits: [['if (entry.lastValue && count < 0)', 'if (false)']],
    caughtBy: 'markerOutlivesFormerRule',
  },
  /** A marker is restored even if its file is older than the current rules allow for values. */
  markerNeverTooOld: {
    edits: [['!isMarker && lastsMs', 'lastsMs']],
    caughtBy: 'markerOutlivesFormerRule',
  },
  /** A marker lasts as long as each value that it keeps from being restored. */
  markerOutlivesFiles: {
    edits: [['this.#formerRule.untilMs)', '0)']],
    caughtBy: 'extendedMarkerSpreads',
  },
  /** A member replicates a marker that it has extended. */
  markerExtensionSpreads: {
    edits: [['this.#purges.extended.add(marker)', '']],
    caughtBy: 'extendedMarkerSpreads',
  },
  /** It does so only once. */
  markerExtensionEnds: {
    edits: [['this.#purges.extended.delete(marker)', '']],
    caughtBy: 'extendedMarkerSpreads',
  },
  /** It also saves that marker. */
  markerExtensionSaved: {
    edits: [['this.changed?.add(record.channelRef as Channel)', '']],
    caughtBy: 'extendedMarkerIsSaved',
  },
  /** The copy of a marker gives no subscriber a gap. */
  markerCopiedQuietly: {
    edits: [['isReplacedByCopy && !isMarkerName(channel.name)', 'isReplacedByCopy']],
    caughtBy: 'markerFollowsLongestRule',
  },
  /** Each node applies its own rules to a marker. */
  markerByOwnRules: {
    edits: [['purgedMs + lastsMs', '0']],
    caughtBy: 'markerFollowsLongestRule',
  },
  /** A marker lasts for the age of a former rule that a state file reveals. */
  markerByFormerRule: {
    edits: [['this.#formerRule.ageMs = ageMs', '']],
    caughtBy: 'fileRevealsFormerRule',
  },
  /** That rule is forgotten when all its values have expired. */
  formerRuleForgotten: {
    edits: [['Math.ceil(clockMs) + ageMs', 'Infinity']],
    caughtBy: 'fileRevealsFormerRule',
  },
  /** A rule that is still in force does not prolong the markers of other channels. */
  currentRuleIsNotFormer: {
    edits: [['Math.max(lastsMs, this.#formerRule.ageMs)', 'this.#formerRule.ageMs']],
    caughtBy: 'sameRulesProlongNoMarker',
  },
  /** Nor does a marker that was extended. */
  markerIsNoFormerRule: {
    edits: [['if (isMarkerName(channel) || kindOf', 'if (kindOf']],
    caughtBy: 'sameRulesProlongNoMarker',
  },
  /** The markers of a file apply before any of its values is restored. */
  fileMarkersFirst: {
    edits: [['if (isMarker) store', 'if (false) store']],
    caughtBy: 'fileAppliesOwnMarkers',
  },
  /** They apply while the file is loaded, before a jump of the clock can expire them. */
  fileMarkersAtLoad: {
    edits: [['.filter((value) => !this.#applyPurge(value)).reverse()', '.reverse()']],
    caughtBy: 'fileAppliesOwnMarkers',
  },
  /** A marker lasts for the current age of its JetStream stream. */
  streamMarkerRaised: {
    edits: [['storedMs + markerAgeMsOf(this.reader.stream)', '0']],
    caughtBy: 'markerFollowsStreamAge',
  },
  /** Saved values are erased before their marker expires. */
  eraseBeforeExpiry: {
    edits: [['Math.min(windowMs, reader.stream?.maxAgeMs ?? 0)', 'windowMs']],
    caughtBy: 'eraseCoversUnloadedValues',
  },
  /** Every member remembers the observers of the others. */
  absentRemembered: {
    edits: [['this.see(allObservers)', '']],
    caughtBy: 'lostObserverIsNamed',
  },
  /** An observer is remembered for its own `--max-observer-lag`. */
  absentOwnLag: {
    edits: [['lagSeconds ? 1000 * lagSeconds : options', 'options']],
    caughtBy: 'lostObserverIsNamed',
  },
  /** Then it is forgotten. */
  absentForgotten: {
    edits: [['now.ms > sighting.followedMs + rememberedMs', 'false']],
    caughtBy: 'lostObserverIsNamed',
  },
  /** It is not forgotten while a member is missing. */
  absentWithMember: {
    edits: [['if (mayFollowMissingMember)', 'if (false)']],
    caughtBy: 'observerOfMissingMember',
  },
  /** Nor is it forgotten before that member is suspected. */
  absentUntilSuspected: {
    edits: [['servingMs = lagMs + options.suspectTimeoutMs', 'servingMs = lagMs']],
    caughtBy: 'observerOfMissingMember',
  },
  /** A member that has restarted is not missing. */
  absentAfterRestart: {
    edits: [['!superseded && !detector.isGone(id, now.ms)', 'true']],
    caughtBy: 'observerOfMissingMember',
  },
  /** An observer says that it stops. */
  observerSaysGoodbye: {
    edits: [['removed: [this.self]', 'removed: []']],
    caughtBy: 'stoppedObserverHasLeft',
  },
  /** Its source notes that immediately. */
  goodbyeNoted: {
    edits: [['this.#absentObservers.see(input.message.observers)', '{}']],
    caughtBy: 'stoppedObserverHasLeft',
  },
  /** Its source remembers that for longer than the other members remember the observer. */
  goodbyeRemembered: {
    edits: [['2 * servingMs', 'servingMs']],
    caughtBy: 'stoppedObserverHasLeft',
  },
  /** A restarted observer replaces its former process. */
  absentReplaced: {
    edits: [['{observer.url}', '{observer.id}']],
    caughtBy: 'restartedObserverIsPresent',
  },
  /** The number of remembered observers is limited. */
  absentBounded: {
    edits: [['this.#sightings.size <= rememberedObserversMax', 'true']],
    caughtBy: 'absentObserversAreBounded',
  },
  /** A purged value is not restored from a file. */
  purgedNotRestored: {
    edits: [['if (this.#purges.covering(tenant, channel, position.time)) return false', '']],
    caughtBy: 'purgeOutlastsStaleFile',
  },
  /** A marker from a file gives other channels no gap. */
  markerRestoredQuietly: {
    edits: [['if (isMarkerName(copy.channel)) return', '']],
    caughtBy: 'purgeOutlastsStaleFile',
  },
  /** The state file is rewritten after a purge. */
  purgeRewritesFile: {
    edits: [['this.state.purgeVersion !== purgeVersion', 'false']],
    caughtBy: 'purgeLeavesStateFile',
  },
  /** Purges do not keep the disk busy. */
  purgeRewritesRarely: {
    edits: [[' && this.state.clockMs >= clockMs + purgeRewriteMs', '']],
    caughtBy: 'purgeLeavesStateFile',
  },
  /** A value that waits for its removal is not saved. */
  purgedNotSaved: {
    edits: [['if (isPurged) continue', '']],
    caughtBy: 'purgeLeavesStateFile',
  },
  /** An observer that starts over keeps its markers. */
  markersOutliveRecords: {
    edits: [['const hasExpired = clockMs >= marker.untilMs', 'const hasExpired = true']],
    caughtBy: 'observerRemembersPurge',
  },
  /** It drops those of a former cluster whose clock was ahead. */
  markersFromFuture: {
    edits: [['marker.time > clockMs * ticksPerMs', 'false']],
    caughtBy: 'observerForgetsFuturePurge',
  },
  /** An expired marker is forgotten. */
  markersExpire: {
    edits: [['this.purges.expire(this.orderedLog.clockMs())', '']],
    caughtBy: 'markersHaveQuota',
  },
  /** Markers have a quota. */
  markerQuota: {
    edits: [['added.length > this.quota.capacityFor(ownerOf(first))', 'false']],
    caughtBy: 'markersHaveQuota',
  },
  /** A step removes a bounded number of messages. */
  purgeBounded: {
    edits: [
      [
        'while (eviction.mayContinue()) {\n      eviction.work++\n      const entry = channel',
        'while (true) {\n      const entry = channel',
      ],
    ],
    caughtBy: 'largePurgeIsSpread',
  },
  /** Later ticks remove the rest. */
  purgeContinues: {
    edits: [['    this.channels.applyPurges()\n', '']],
    caughtBy: 'largePurgeIsSpread',
  },
  /** Other messages expire meanwhile. */
  purgeAfterExpiry: {
    edits: [
      ['    this.channels.expire(nowMs)\n', '    this.channels.applyPurges()\n    this.channels.expire(nowMs)\n'],
    ],
    caughtBy: 'repeatedPurgeDelaysNoExpiry',
  },
  /** A refused purge creates no channels. */
  refusedPurgeIsFree: {
    edits: [
      [
        'if (refusal) return refusal\n      // Create',
        'if (refusal) for (const each of added) channels.open(tenant, each.channel)\n      if (refusal) return refusal\n      // Create',
      ],
    ],
    caughtBy: 'markersHaveQuota',
  },
  /** A poll waits until its channels are purged. */
  purgeDefersPolls: {
    edits: [['!channels.purges.isRemoving(request)', 'true']],
    caughtBy: 'largePurgeIsSpread',
  },
  /** Polls of other channels do not wait. */
  purgeDefersNoOthers: {
    edits: [[' && this.concerns(selection, (marker) => this.pending.has(marker))', '']],
    caughtBy: 'largePurgeIsSpread',
  },
  /** On JetStream, a history read skips purged messages. */
  streamHidesPurged: {
    edits: [
      ['if (read.hasPurged)', 'if (false)'],
      ['followed.filter((name) => !purges.covering(tenant, name, offset))', 'followed'],
    ],
    caughtBy: 'markerHidesHistory',
  },
  /** It gives a gap for a purged message. */
  streamPurgeGap: {
    edits: [['if (isPurged && offset > this.#reportedUpTo) this.#reportPurged()', '']],
    caughtBy: 'markerHidesHistory',
  },
  /** It gives a gap for messages that NATS may have deleted for a purge. */
  streamErasedGap: {
    edits: [['if (this.#hasUnreadPurge(page)) this.#reportPurged()', '']],
    caughtBy: 'markerHidesHistory',
  },
  /** A node that has loaded such a hole gives other channels no gap for it, even if their cursors are old. */
  streamOldHole: {
    edits: [['meetsHole ? 0 : this.agedUpTo(request)', 'this.agedUpTo(request)']],
    caughtBy: 'oldHoleSparesOthers',
  },
  /** A channel that has begun after the purge gets no such gap from `earliest`. */
  streamNewChannel: {
    edits: [['if (this.start.isFresh) return false', '']],
    caughtBy: 'newChannelHasNoGap',
  },
  /** Nor does it if its read takes several responses. */
  streamNewChannelCursor: {
    edits: [['Math.max(this.scanner.offset, this.#purgedUpTo)', 'this.scanner.offset']],
    caughtBy: 'newChannelHasNoGap',
  },
  /** A history read delivers no last value that awaits its removal. */
  streamReadAwaitsRemoval: {
    edits: [['if (this.purges.isRemoving(this.request)) return true', '']],
    caughtBy: 'purgedValuesDuringHistoryRead',
  },
  /** NATS deletes nothing for a marker that is a duplicate. */
  eraseSkipsDuplicates: {
    edits: [[' && !committed[i]?.first', '']],
    caughtBy: 'retriedPurgeErasesNoMore',
  },
  /** Those holes give other channels no gap. */
  streamPurgeHoles: {
    edits: [['seqAfter(this.purges.latest - 1)', '0']],
    caughtBy: 'markerHidesHistory',
  },
  /** A hole does not make a scan go back again. */
  streamScansHoles: {
    edits: [['skipsSeqs && !this.needsAllChannels', 'skipsSeqs']],
    caughtBy: 'scanCrossesHoles',
  },
  /** A read is repeated if its messages are purged before it ends. */
  streamReadRepeats: {
    edits: [['if (read.hasPurged)', 'if (false)']],
    caughtBy: 'purgeDuringHistoryRead',
  },
  /** A node loads the markers that are older than its messages. */
  streamLoadsMarkers: {
    edits: [[' || this.stream?.hasMarkers === true', '']],
    caughtBy: 'markerHidesHistory',
  },
  /** A marker lasts for the age of its stream. */
  streamMarkerAge: {
    edits: [['Math.max(untilMs, hiddenMs)', 'untilMs']],
    caughtBy: 'markerFollowsStreamAge',
  },
  /** NATS deletes purged messages only after the deduplication window. */
  eraseAfterRetries: {
    edits: [['context.results.nowMs - ageMs + delayMs', '0']],
    caughtBy: 'eraseAwaitsRetries',
  },
  /** A tenant stays open until then. */
  eraseKeepsTenant: {
    edits: [[' || tenant.eraser.pending.size > 0', '']],
    caughtBy: 'eraseAwaitsRetries',
  },
  /** A purged value is deleted from the saved values. */
  purgeSavedValues: {
    edits: [['purges.covering(tenant, channel, 0)?.time ?? 0', '0']],
    caughtBy: 'purgeDeletesSavedValues',
  },

  // Centrifugo's protocol

  /** A recovery that meets a gap fails. */
  recoveryGap: {
    edits: [['page && !page.gap;', 'page;']],
    caughtBy: ['centrifugo', 2, 'recovered'],
  },
  /** An offset names one message. The newest message is no substitute for it. */
  recoveryOffset: {
    edits: [['computeOffset(id) === offset', 'id !== ""']],
    caughtBy: ['centrifugosplits', 1, 'C2'],
  },
  /** No push follows a reply with messages until the client has confirmed it. */
  recoveryConfirmation: {
    edits: [['!missed || missed.messages.length > 0', '!missed']],
    caughtBy: ['centrifugolate', 4, 'C4'],
  },
  /** A subscribe that replaces a subscription recovers only from the position that was sent last. */
  recoveryReplacement: {
    edits: [['position.epoch !== epoch || position.offset !== offset', 'false']],
    caughtBy: ['centrifugolate', 4, 'C2'],
  },
  /** The search covers as many messages as a reply may carry. */
  recoverySearch: {
    edits: [['findId(offset, recoveryMessages + 1, true)', 'findId(offset, 1, true)']],
    caughtBy: ['centrifugocalm', 8, 'needless'],
  },

  // Webhooks

  /** A term begins above the version that a 409 has named. */
  webhookPrefix: {
    edits: [['computePrefixAbove(this.#storedVersion)', "''"]],
    caughtBy: 'webhookPassesAnyVersion',
  },
  /** A stored version has a maximum length. */
  webhookVersionLength: {
    edits: [['foreignPart.length <= webhookLimits.versionLength', 'true']],
    caughtBy: 'webhookIgnoresLongVersion',
  },
  /** A newly named version ends the backoff. */
  webhookNewVersion: {
    edits: [['this.#storedVersion = version\n    this.failures = 0', 'this.#storedVersion = version']],
    caughtBy: 'webhookConflictAfterOutage',
  },
  /** A version that was named before does not end the backoff. */
  webhookSameVersion: {
    edits: [['version === this.#storedVersion', 'false']],
    caughtBy: 'webhookLastingConflict',
  },
  /** Only the current sender continues above a named version. */
  webhookOnlySender: {
    edits: [
      ['return this.isSender && !hasNewcomer', "return (this.isSender || this.#storedVersion !== '') && !hasNewcomer"],
    ],
    caughtBy: 'webhookFormerSender',
  },
  /** A prefix exceeds all later versions of the stored term. */
  webhookIncrement: {
    edits: [['if (digits === undefined) return `', 'if (true) return `']],
    caughtBy: 'webhookFormerSender',
  },
  /** A term sends its `reset` alone. */
  webhookLoneReset: {
    edits: [['!term.isAccepted', 'false']],
    caughtBy: 'webhookLateAfterMigration',
  },
  /** The numbers that senders append do not count towards the length of a version. */
  webhookOwnNumbers: {
    edits: [['foreignPart.length', 'version.length']],
    caughtBy: 'webhookLongVersionFailover',
  },
  /** The time of smaller batches begins after `Retry-After`. */
  webhookSmallerAfterDelay: {
    edits: [['this.#dueMs + smallerForMs', 'nowMs + smallerForMs']],
    caughtBy: 'webhookLimitWithRetryAfter',
  },
  /** The first refusal reduces a batch to 8 KiB. */
  webhookSmallerBytes: {
    edits: [['Math.min(smallerBytes,', 'Math.min(Infinity,']],
    caughtBy: 'webhookLimitWithRetryAfter',
  },
  /** A refused body is halved. */
  webhookSplit: {
    edits: [['term.batch.count > 1', 'false']],
    caughtBy: 'webhookBodyLimit',
  },
  /** A single event is not split, but reported. */
  webhookLoneEvent: {
    edits: [['term.batch.count > 1', 'true']],
    caughtBy: 'webhookRefusedAlone',
  },
  /** Batches return to their full size. */
  webhookFullSize: {
    edits: [['untilMs: this.#dueMs + smallerForMs', 'untilMs: Infinity']],
    caughtBy: 'webhookRefusedAlone',
  },
  /** `Retry-After` delays the next request. */
  webhookDelay: {
    edits: [['Math.min(retryAfterMs, retryAfterMaxMs)', '0']],
    caughtBy: 'webhookRetryAfter',
  },
  /** `Retry-After` counts for at most a minute. */
  webhookDelayMax: {
    edits: [['Math.min(retryAfterMs, retryAfterMaxMs)', 'retryAfterMs']],
    caughtBy: 'webhookRetryAfter',
  },
} as const satisfies Record<string, Mutant>
