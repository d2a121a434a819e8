// The mutants of `src/core/cluster`, sorted by file.
// Each comment states the rule that the mutant breaks. R1 to R14 are defined in src/core/mesh/README.md.
import type { Mutants } from './mutant.js'

export const clusterMutants: Mutants = {
  /** A jump of the cluster's clock shortens the lifetime of no last value. */
  clockJump: {
    file: 'core/cluster/cluster-log.ts',
    edits: [['(jumpMs > options.clockToleranceMs ? jumpMs : 0)', '0']],
    caughtBy: 'wrongClockDeletesNothing',
  },
  /** The time for which a machine was suspended is no jump of the cluster's clock. */
  suspensionIsNoJump: {
    file: 'core/cluster/cluster-log.ts',
    edits: [['this.now.ms + suspendedMs', 'this.now.ms']],
    caughtBy: 'valueExpiresDuringSuspension',
  },

  /** R9: a member that returns to the view is not excluded again for its former silence. */
  cleanReturn: {
    file: 'core/cluster/failure-detector.ts',
    edits: [['this.busyUntilMs = 0\n    this.excludedUntilMs = 0', '']],
    caughtBy: 'memberReturns',
  },
  /** R9: messages go through a relay before a silent link makes its peer suspect. */
  earlyDetour: {
    file: 'core/cluster/failure-detector.ts',
    edits: [['if (quiet) peer.quietMs = nowMs', 'return undefined']],
    alsoIn: [{ file: 'core/mesh/mesh-log.ts', edits: [['replicator.onRerouted(id, nowMs)', '{}']] }],
    caughtBy: 'oneLinkIsCut',
  },
  /** A restarted node replaces its former incarnation, even if its clock was set back. */
  restartOutranks: {
    file: 'core/cluster/failure-detector.ts',
    edits: [['if (isFirstAlive !== isSecondAlive) return isFirstAlive', '']],
    caughtBy: ['clocksback', 4, 'stuck'],
  },
  /** R10: no timeout takes a node off the roster. */
  noTimeoutInRoster: {
    file: 'core/mesh/history.ts',
    edits: [
      ['hasDeparted: (id) => detector.hasDeparted(id)', 'hasDeparted: (id) => detector.isDead(id, this.mesh.now.ms)'],
    ],
    caughtBy: 'timeoutGivesNoMajority',
  },

  /** R8: a node that copies learns of the floors of removed channels. */
  prefixFloorsAreCopied: {
    file: 'core/cluster/page-sender.ts',
    edits: [['this.#log.store.sharedFloors(origin)', '[] as Floor[]']],
    caughtBy: 'floodOfChannelsSparesOthers',
  },

  /** R11: a restarted node has no vote until a quorum has admitted it. */
  recovery: {
    file: 'core/cluster/quorum.ts',
    edits: [['const hasLatestMessages = isHandedOver ||', 'const hasLatestMessages = true ||']],
    caughtBy: 'restartedNodeWaits',
  },
  /** R11: a view waits for absent nodes that may hold acknowledged messages. */
  awaitAbsent: {
    file: 'core/cluster/quorum.ts',
    edits: [['isMajority && hasLatestMessages ?', 'isMajority ?']],
    caughtBy: 'restartedNodeWaits',
  },
  /** R11: a node that leaves gracefully hands its vote over, so a planned restart needs no third node. */
  handOver: {
    file: 'core/cluster/quorum.ts',
    edits: [['isHandedOver || electorates', 'electorates']],
    caughtBy: 'plannedRestartWhileOneIsDown',
  },
  /** R11: in a cluster of 2 of 2 or 3 of 4, fewer votes suffice. */
  smallCluster: {
    file: 'core/cluster/quorum.ts',
    edits: [['votes === others && isHalfEnough', 'false']],
    caughtBy: 'evenClustersRecover',
  },
  /** R11: half of the votes suffice only if a node of the other half has restarted. */
  halfNeedsRestart: {
    file: 'core/cluster/quorum.ts',
    edits: [['hasStopped && others <', 'others <']],
    caughtBy: 'halfIsRemoved',
  },
  /** R11: half of the votes also suffice if a node of the other half has left. */
  halfHasLeft: {
    file: 'core/cluster/quorum.ts',
    edits: [[' || nodes.some(({ id }) => hasLeft(id))', '']],
    caughtBy: 'stopDuringViewChange',
  },
  /** R10: a node that has left needs no place in the next roster. */
  leftIsNotGone: {
    file: 'core/cluster/quorum.ts',
    edits: [[' && !hasLeft(node.id)', '']],
    caughtBy: 'stopDuringViewChange',
  },
  /** R10: a view needs a majority of the previous members. */
  majorityOfRoster: {
    file: 'core/cluster/quorum.ts',
    edits: [['isMajority && hasLatestMessages ?', 'hasLatestMessages ?']],
    caughtBy: 'handOverNeedsMajority',
  },
  /** R10: until a view is known to be installed, a quorum also counts without its new nodes. */
  jointQuorum: {
    file: 'core/cluster/quorum.ts',
    edits: [['[previous, previous.filter(({ isNew }) => !isNew)]', '[previous]']],
    caughtBy: 'partitionWhileGrowing',
  },
  /** R10: until a view is known to be installed, a quorum also counts with the nodes that it drops. */
  jointShrinking: {
    file: 'core/cluster/quorum.ts',
    edits: [['[nodes, nodes.filter(({ isGone })', '[nodes.filter(({ isGone })']],
    caughtBy: 'partitionWhileRemoving',
  },
  /** R12: a cluster has at most twice the lowest minimum of its members. */
  clusterSize: {
    file: 'core/cluster/quorum.ts',
    edits: [['findLowestMinimum([...admitted, newcomer])', 'newcomer.minimum']],
    caughtBy: 'fifthNodeWaits',
  },
  /** R12: replacements are admitted if an unfinished enlargement has left too few nodes. */
  replacementsWhileGrowing: {
    file: 'core/cluster/quorum.ts',
    edits: [[' && names.size >= findLowestMinimum(candidates)', '']],
    caughtBy: 'newNodeOutlivesCluster',
  },

  /** A read waits for the messages that were acknowledged before it. */
  readBarrier: {
    file: 'core/cluster/read-barrier.ts',
    edits: [['ends?.every(isCommitted) ? sinceMs', 'ends ? sinceMs']],
    caughtBy: 'readsIncludeAcknowledged',
  },
  /** Only the response to a later ping tells an observer what was acknowledged before a read. */
  barrierAfterPing: {
    file: 'core/cluster/read-barrier.ts',
    edits: [['if (read.sinceMs < pingedMs) read.ends', 'read.ends']],
    caughtBy: 'earlierPongDoesNotCount',
  },

  /** R8: all members forget an origin together, and do not deliver its old messages again if it returns. */
  forgetTogether: {
    file: 'core/cluster/tombstones.ts',
    edits: [
      ['get forgotten(): readonly LogEnd[] {', 'get forgotten() { return []'],
      ['forgottenOf(id: NodeId): number {', 'forgottenOf(id) { return 0'],
    ],
    caughtBy: 'silentNodeReturns',
  },
  /** R8: no origin is forgotten while a node outside of the view may still know it. */
  forgetWhole: {
    file: 'core/cluster/tombstones.ts',
    edits: [['!detector.mayLiveOutside(proposed, nowMs)', 'true']],
    caughtBy: 'absentMemberStaysInCursors',
  },
  /** R8: an origin is forgotten only when later messages reveal the gap to cursors that do not name it. */
  forgetLast: {
    file: 'core/cluster/tombstones.ts',
    edits: [['later !== undefined && nowMs - later.sinceMs > gapRetentions * this.options.retentionMs', 'true']],
    caughtBy: 'observerMissesQuietRestart',
  },
  /** R8: a cursor with the Lamport time of a forgotten message, but before it, receives a gap. */
  proxyFloorNeeded: {
    file: 'core/cluster/tombstones.ts',
    edits: [['if (member) member.floors.addProxy(id, later.seq)', '']],
    caughtBy: 'forgottenAfterTie',
  },
  /** R8: there are never more dead origins than cursors have capacity for. */
  boundedPast: {
    file: 'core/cluster/tombstones.ts',
    edits: [['listedInCursors.length <= maxDead', 'true']],
    caughtBy: 'crashesOften',
  },
  /** R8: a cursor that names a later record has read a dead origin, even if it does not name it. */
  oldIsRead: {
    file: 'core/cluster/tombstones.ts',
    edits: [['[...end.after].some(([member, seq]) => reached(member) > seq)', 'false']],
    caughtBy: 'machineIsSuspended',
  },
  /** An origin is not forgotten while an observer may serve that has not learned of its end. */
  forgetAfterLag: {
    file: 'core/cluster/tombstones.ts',
    edits: [['if (this.#hasDiedRecently(origin, nowMs)) return false', '']],
    caughtBy: 'observerMissesRestart',
  },
  /** An origin is not forgotten before its last values are copied forward. */
  lastValueKeepsOrigin: {
    file: 'core/cluster/tombstones.ts',
    edits: [['lastValueSeqs.size === 0', 'true']],
    caughtBy: 'valuesOutliveTheirOrigin',
  },
  /** A dead origin stays for the longest age. */
  ageKeepsOrigin: {
    file: 'core/cluster/tombstones.ts',
    edits: [['if (isNeeded(origin)) return false', '']],
    caughtBy: 'quietCursorOutlivesRestart',
  },
  /** Cursors leave out retired origins. */
  ageRetires: {
    file: 'core/cluster/tombstones.ts',
    edits: [['origin.isRetired = origin.received === seq &&', 'origin.isRetired = false &&']],
    caughtBy: 'dayOfRestarts',
  },
  /** A retired origin that has returned is listed in cursors again. */
  ageReturn: {
    file: 'core/cluster/tombstones.ts',
    edits: [
      ['origin.isRetired = origin.received === seq && this.#ends.get(id)?.seq === seq', 'origin.isRetired = true'],
    ],
    caughtBy: 'retiredNodeReturns',
  },
  /** No origin is retired while a node may live outside the view. */
  agePartition: {
    file: 'core/cluster/tombstones.ts',
    edits: [['!this.rules.hasLongLived || detector.mayLiveOutside(proposed, nowMs)', '!this.rules.hasLongLived']],
    caughtBy: 'absentMemberStaysInCursors',
  },
  /** A retired origin leaves a floor when it is forgotten. */
  ageForgottenFloor: {
    file: 'core/cluster/tombstones.ts',
    edits: [['const member = seq > 0 &&', 'const member = !origin?.retirement && seq > 0 &&']],
    caughtBy: 'forgottenAfterTie',
  },

  /** Staging evicts the records beyond its share. */
  stagingEvicts: {
    file: 'core/cluster/staging.ts',
    edits: [['this.#chargedBytes > eviction.maxStagedBytes', 'false']],
    caughtBy: 'fullObserverCatchesUp',
  },
  /** A message that staging evicts raises the floor of its channel. */
  stagedEvictionFloor: {
    file: 'core/cluster/staging.ts',
    edits: [["if (kind === 'message') {", 'if (false) {']],
    caughtBy: 'stagedEvictionGivesGap',
  },
  /** A floor that does not fit into staging applies to all channels. */
  stagedFloorOverflow: {
    file: 'core/cluster/staging.ts',
    edits: [['else staged.lost = Math.max(staged.lost, floor.seq)', '']],
    caughtBy: 'stagedFloorsOverflow',
  },
  /** Staging evicts no last value. */
  stagingPinsValues: {
    file: 'core/cluster/staging.ts',
    edits: [['lastValue !== undefined || ', '']],
    caughtBy: 'stagingKeepsValues',
  },
  /** Staged last values do not displace staged messages. */
  stagedValuesAreApart: {
    file: 'core/cluster/staging.ts',
    edits: [["if (kind === 'message') this.#messageBytes", "if (kind !== 'key') this.#messageBytes"]],
    caughtBy: 'stagedValuesSpareMessages',
  },
  /** Staging evicts a payload before its key. */
  stagingPinsKeys: {
    file: 'core/cluster/staging.ts',
    edits: [['if (keepsKey)', 'if (false)']],
    caughtBy: 'stagingKeepsKeys',
  },
  /** Staged keys do not displace staged messages. */
  stagedKeysAreApart: {
    file: 'core/cluster/staging.ts',
    edits: [['this.#messageBytes - this', 'this.bytes - this']],
    caughtBy: 'stagedKeysSpareMessages',
  },
  /** Staging evicts the keys beyond the node's quota. */
  stagingEvictsKeys: {
    file: 'core/cluster/staging.ts',
    edits: [['this.#keyCount > maxKeys', 'false']],
    caughtBy: 'stagedKeysHaveLimit',
  },
}
