// The mutants of `src/core/presence`, sorted by file.
// Each comment states the rule that the mutant breaks.
import type { Mutants } from './mutant.js'

export const presenceMutants: Mutants = {
  /** A closed connection leaves its lease a grace period. */
  closeLeavesGrace: {
    file: 'core/presence/leases.ts',
    edits: [['write(presenceGraceMs)', 'write(1)']],
    caughtBy: 'tabReloads',
  },
  /** A closed connection shortens its lease. */
  closeShortens: {
    file: 'core/presence/leases.ts',
    edits: [["if (news === 'closed' && Math.max(", 'if (false && Math.max(']],
    caughtBy: 'tabCloses',
  },
  /** A new presence leader ends the leases of removed members that the former one has not ended. */
  leaderInheritsRemovals: {
    file: 'core/presence/leases.ts',
    edits: [['if (isOpen) this.endIfRevoked(', 'if (false) this.endIfRevoked(']],
    caughtBy: 'removalOutlivesLeader',
  },
  /** A new presence leader leaves a lease alone that was written after the removal. */
  leaderKeepsLaterLeases: {
    file: 'core/presence/leases.ts',
    edits: [[' && lease.ring.at(0)?.expiresMs === expiresMs', '']],
    caughtBy: 'returnOutlivesLeader',
  },
  /** A node renews the leases of its subscribers. */
  renewLeases: {
    file: 'core/presence/leases.ts',
    edits: [['if (localSession.dueMs <= nowMs) {', "if (news === 'polled') {"]],
    caughtBy: 'connectionStaysOpen',
  },
  /** Requests that have waited through a long pause make nobody present. */
  oldRequests: {
    file: 'core/presence/leases.ts',
    edits: [['if (this.mayBeOutdated(nowMs))', 'if (false)']],
    caughtBy: 'pollWaitsThroughPause',
  },
  /** A node stops renewing the lease of a presence session that has left. */
  leaveEndsRenewals: {
    file: 'core/presence/leases.ts',
    edits: [['if (this.hasLeft(localSession))', 'if (false)']],
    caughtBy: 'leaveBehindProxy',
  },
  /** A repeated state never replaces the copy of a later update. */
  repeatsKeepLaterCopies: {
    file: 'core/presence/leases.ts',
    edits: [['if (!stored?.text ||', 'if (true ||']],
    caughtBy: 'repeatIsOutdated',
  },

  /** A presence leader that was paused removes nobody at first. */
  cautiousPresenceLeader: {
    file: 'core/presence/rooms.ts',
    edits: [['if (nowMs - awakeMs > recoveryMs)', 'if (false)']],
    caughtBy: 'presenceLeaderIsPaused',
  },
  /** An outage spares only the leases that were running when it began. */
  outagesDoNotAddUp: {
    file: 'core/presence/rooms.ts',
    edits: [
      ['fromMs <= endMs && nowMs < untilMs', 'nowMs < untilMs'],
      ['Math.min(presenceGraceMs, nowMs - awakeMs + recoveryMs)', 'presenceGraceMs'],
    ],
    caughtBy: 'pausesInARow',
  },
  /** An outage spares only the leases that were running when it began. Here a seed checks that for a whole cluster. */
  outagesDoNotAddUpInClusters: {
    file: 'core/presence/rooms.ts',
    edits: [['fromMs <= endMs && nowMs < untilMs', 'nowMs < untilMs + this.options.presenceGraceMs']],
    caughtBy: ['ghosts', 6, 'stale member'],
  },
  /** A leave waits a moment for the first lease of another tab. */
  handover: {
    file: 'core/presence/rooms.ts',
    edits: [['nowMs < record.acceptedAtMs + handoverMs', 'false']],
    caughtBy: 'leaveOvertakesJoin',
  },
  /** The presence leader copies a state before it expires. */
  copyStates: {
    file: 'core/presence/rooms.ts',
    edits: [['present: this.#refreshMs', 'present: 1e9']],
    caughtBy: 'stateLasts',
  },
  /** The presence leader erases the state of a member that has left. */
  eraseStates: {
    file: 'core/presence/rooms.ts',
    edits: [['left: never }', 'left: 1e9 }']],
    caughtBy: 'stateEndsWithMember',
  },
  /** A list with members is published again before it expires. */
  refreshLists: {
    file: 'core/presence/rooms.ts',
    edits: [['Math.min(this.options.presenceTimeoutMs, this.options.retentionMs / 2)', '1e9']],
    caughtBy: 'roomIsQuiet',
  },
  /** After a view change, all lists are published again. */
  repeatLists: {
    file: 'core/presence/rooms.ts',
    edits: [['if (term !== this.#term) this.#repeatAll(nowMs)', '']],
    caughtBy: 'viewChanges',
  },

  /** A copy never replaces a newer update. */
  copiesHaveVersions: {
    file: 'core/presence/states.ts',
    edits: [['Number.parseInt(tail, 10)', 'version']],
    caughtBy: 'copyCrossesUpdate',
  },
}
