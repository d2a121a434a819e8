// The code under test, with the simulator and the scenarios that run it. `load-subject.ts` bundles this file once for
// each mutant.
import * as ages from '../scenarios/ages.js'
import { killInBatch } from '../scenarios/batches.js'
import * as channels from '../scenarios/channels.js'
import { retryAfterExpiry, retrySettledNumber, retrySkippedNumber, useKeyAgain } from '../scenarios/dedup-keys.js'
import * as histories from '../scenarios/histories.js'
import * as jetStreamDeadNodes from '../scenarios/jetstream-dead-nodes.js'
import * as jetStreamLoads from '../scenarios/jetstream-loads.js'
import * as jetStreamPurges from '../scenarios/jetstream-purges.js'
import * as lastValue from '../scenarios/last-values.js'
import * as latest from '../scenarios/latest-write.js'
import * as membership from '../scenarios/membership.js'
import * as memory from '../scenarios/memory.js'
import * as observers from '../scenarios/observers.js'
import * as orphans from '../scenarios/orphans.js'
import * as postponedCommits from '../scenarios/postponed-commits.js'
import * as presence from '../scenarios/presence.js'
import * as publishWindow from '../scenarios/publish-window.js'
import * as purges from '../scenarios/purges.js'
import * as quorum from '../scenarios/quorum.js'
import * as quorumModel from '../scenarios/quorum-model.js'
import * as stalls from '../scenarios/stalls.js'
import * as stateFile from '../scenarios/state-file.js'
import * as views from '../scenarios/views.js'
import * as webhooks from '../scenarios/webhooks.js'

export { Engine } from '../../src/core/engine.js'
export { MeshLog } from '../../src/core/mesh/mesh-log.js'
export { minimize } from './minimize.js'
export { simulate } from './simulate.js'

export const scenarios = {
  ...views,
  ...observers,
  ...channels,
  ...lastValue,
  ...ages,
  ...postponedCommits,
  ...presence,
  ...webhooks,
  ...quorum,
  ...quorumModel,
  ...stalls,
  ...orphans,
  ...histories,
  ...latest,
  ...membership,
  ...stateFile,
  ...purges,
  ...jetStreamPurges,
  ...jetStreamLoads,
  ...jetStreamDeadNodes,
  ...memory,
  ...publishWindow,
  killInBatch,
  useKeyAgain,
  retrySkippedNumber,
  retrySettledNumber,
  retryAfterExpiry,
}
