// The mutants of `src/core/ephemeral`, sorted by file.
// Each comment states the rule that the mutant breaks.
import type { Mutants } from './mutant.js'

export const ephemeralMutants: Mutants = {
  /** A node passes the messages of other nodes on, so that they reach observers and come from them. */
  ephemeralIsPassedOn: {
    file: 'core/ephemeral/ephemeral-messages.ts',
    edits: [['this.#log.forwardEphemeral(aged, from)', 'if (!from) this.#log.forwardEphemeral(aged, from)']],
    caughtBy: ['ephemeral', 1, 'ephemeral lost'],
  },
  /** A node remembers each sender's newest message, for the polls that were not waiting when it came. */
  ephemeralIsRemembered: {
    file: 'core/ephemeral/ephemeral-messages.ts',
    edits: [['this.#values.add(arrival)', '']],
    caughtBy: ['ephemeral', 1, 'ephemeral lost'],
  },
  /** A page of values moves its reader's cursor past them. */
  valuesCursorAdvances: {
    file: 'core/ephemeral/newest-values.ts',
    edits: [['cursor.advance(visited)', '(hasMore ? cursor.advance(visited) : cursor)']],
    caughtBy: ['ephemeral', 1, 'ephemeral repeated'],
  },
  /** A node drops a message that is repeated, or was overtaken by a later one of its sender. */
  ephemeralSequences: {
    file: 'core/ephemeral/sequences.ts',
    edits: [['if (sequence <= last) return false', 'if (sequence === last) return false']],
    caughtBy: ['ephemeral', 1, 'ephemeral order'],
  },
}
