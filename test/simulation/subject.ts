// Everything that tests use of a mutant. A mutant is a bundle of this file.
import * as ages from '../core/channels/age-scenarios.js'
import * as lastValue from '../core/channels/last-value-scenarios.js'
import * as channels from '../core/channels/scenarios.js'
import { killInBatch } from '../core/mesh/batch-scenarios.js'
import { retrySkippedNumber, useKeyAgain, wakeOldAttempt } from '../core/mesh/key-scenarios.js'
import * as latest from '../core/mesh/latest-write-scenarios.js'
import * as membership from '../core/mesh/membership-scenarios.js'
import * as orphans from '../core/mesh/orphan-scenarios.js'
import * as quorum from '../core/mesh/quorum-scenarios.js'
import * as viewScenarios from '../core/mesh/scenarios.js'
import * as stateFile from '../core/mesh/state-file-scenarios.js'
import * as observerScenarios from '../core/observer/scenarios.js'
import * as presence from '../core/presence/scenarios.js'

export { Engine } from '../../src/core/engine.js'
export { MeshLog } from '../../src/core/mesh/mesh-log.js'
export { minimize } from './minimize.js'
export { simulate } from './simulate.js'

export const scenarios = {
  ...viewScenarios,
  ...observerScenarios,
  ...channels,
  ...lastValue,
  ...ages,
  ...presence,
  ...quorum,
  ...orphans,
  ...latest,
  ...membership,
  ...stateFile,
  killInBatch,
  useKeyAgain,
  retrySkippedNumber,
  wakeOldAttempt,
}
