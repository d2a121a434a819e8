// The mutants of the files in `src/server` that the simulator runs, sorted by file.
// Each comment states the rule that the mutant breaks.
import type { Mutants } from './mutant.js'

export const serverMutants: Mutants = {
  /** The values are on disk before the header that includes them. */
  stateFileSyncsFirst: {
    file: 'server/node/state-journal.ts',
    edits: [
      ['yield this.disk.sync(file)\n    yield this.disk.write(file, header', 'yield this.disk.write(file, header'],
    ],
    caughtBy: ['statefiles', 4, 'state file'],
  },
  /** A save ends only when its header is on disk. */
  stateFileSyncsHeader: {
    file: 'server/node/state-journal.ts',
    edits: [['header, 0)\n    yield this.disk.sync(file)', 'header, 0)']],
    caughtBy: ['statefiles', 3, 'state file'],
  },
  /** A value that changes during a rewrite goes to the new file, too. */
  stateFileRewrite: {
    file: 'server/node/state-journal.ts',
    edits: [["if (next) yield this.#append('next', next.written, bytes)", '']],
    caughtBy: 'changeDuringRewrite',
  },
  /** After a failed write, the file is rewritten. */
  stateFileReset: {
    file: 'server/node/state-journal.ts',
    edits: [['    this.#current = undefined\n', '']],
    caughtBy: ['statefiles', 4, 'state file'],
  },
  /** The state file is rewritten after a purge. */
  purgeRewritesFile: {
    file: 'server/node/state-journal.ts',
    edits: [['this.state.purgeVersion !== purgeVersion', 'false']],
    caughtBy: 'purgeLeavesStateFile',
  },
  /** Purges do not keep the disk busy. */
  purgeRewritesRarely: {
    file: 'server/node/state-journal.ts',
    edits: [[' && this.state.clockMs >= clockMs + purgeRewriteMs', '']],
    caughtBy: 'purgeLeavesStateFile',
  },

  /** A recovery that meets a gap fails. */
  recoveryGap: {
    file: 'server/protocols/centrifugo/recovery.ts',
    edits: [['page && !page.gap;', 'page;']],
    caughtBy: ['centrifugo', 2, 'false recovery'],
  },
  /** An offset names one message. The newest message is no substitute for it. */
  recoveryOffset: {
    file: 'server/protocols/centrifugo/recovery.ts',
    edits: [['computeOffset(id) === offset', 'id !== ""']],
    caughtBy: ['centrifugosplits', 1, 'unreported gap'],
  },
  /** A recovery from an old position is checked against the quiet floor of its channel. */
  recoveryQuietFloor: {
    file: 'core/log/floors.ts',
    edits: [['this.quiet.get(channelHash)?.seq ?? 0', '0']],
    caughtBy: ['centrifugoquiet', 7, 'unreported gap'],
  },
  /** The search covers as many messages as a reply may carry. */
  recoverySearch: {
    file: 'server/protocols/centrifugo/recovery.ts',
    edits: [['findId(offset, maxRecoveryMessages + 1, true)', 'findId(offset, 1, true)']],
    caughtBy: ['centrifugocalm', 20, 'failed recovery'],
  },
}
