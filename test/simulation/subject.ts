// Everything that tests use of a mutant. A mutant is a bundle of this file.
import * as ages from '../unit/core/channels/age-scenarios.js'
import * as lastValue from '../unit/core/channels/last-value-scenarios.js'
import * as purges from '../unit/core/channels/purge-scenarios.js'
import * as channels from '../unit/core/channels/scenarios.js'
import * as streamPurges from '../unit/core/jetstream/purge-scenarios.js'
import { killInBatch } from '../unit/core/mesh/batch-scenarios.js'
import { retrySkippedNumber, useKeyAgain, wakeOldAttempt } from '../unit/core/mesh/key-scenarios.js'
import * as latest from '../unit/core/mesh/latest-write-scenarios.js'
import * as membership from '../unit/core/mesh/membership-scenarios.js'
import * as orphans from '../unit/core/mesh/orphan-scenarios.js'
import * as quorum from '../unit/core/mesh/quorum-scenarios.js'
import * as viewScenarios from '../unit/core/mesh/scenarios.js'
import * as stateFile from '../unit/core/mesh/state-file-scenarios.js'
import * as observerScenarios from '../unit/core/observer/scenarios.js'
import * as presence from '../unit/core/presence/scenarios.js'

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
  ...purges,
  ...streamPurges,
  killInBatch,
  useKeyAgain,
  retrySkippedNumber,
  wakeOldAttempt,
}
