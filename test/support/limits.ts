// The limits of test nodes.
//
// A node defends itself against a slow machine: after a pause it refuses publishes, it sheds requests that have waited,
// and it excludes silent peers. On a busy test machine, that would fail tests by chance. So test nodes are tolerant,
// unless a test turns a defence on, or the runner asks for production limits, as it does for the soak.

import { coreDefaults } from '../../src/core/options.js'
import { type LimitOverrides, type Limits, limitsVariable } from '../../src/server/config/limits.js'
import { sheddingDefaults } from '../../src/server/runtime/work-queue.js'

const dayMs = 86_400_000

/** Each defence as it is in production. A test passes one to a launcher to turn it on. */
export const production = {
  /** In seconds, for the option of this name. */
  suspectTimeout: coreDefaults.suspectTimeoutMs / 1000,
  pauseDetection: { core: { stalePauseMs: coreDefaults.stalePauseMs } },
  loadShedding: { http: { shedding: sheddingDefaults } },
}

/** The flags that give a process the suspect timeout of production. */
export const suspectFlags = ['--suspect-timeout', `${production.suspectTimeout}`]

const tolerant: typeof production = {
  // Longer than any stall, but shorter than a wait may take. A node that is killed and restarted before its peers have
  // found its port closed is admitted only after this time.
  suspectTimeout: 30,
  pauseDetection: { core: { stalePauseMs: dayMs } },
  loadShedding: {
    http: {
      shedding: {
        ...sheddingDefaults,
        maxDelayMs: dayMs,
        maxConnectDelayMs: dayMs,
        maxEphemeralDelayMs: dayMs,
        targetMs: dayMs,
        floodMs: dayMs,
        throttleMs: dayMs,
      },
    },
  },
}

export const testDefaults = process.env['CARILLON_TEST_PRODUCTION'] ? production : tolerant

/** Returns the default limits of test nodes, with these on top. */
export const withDefaults = (limits: LimitOverrides = {}): LimitOverrides => {
  const defaults: LimitOverrides = { ...testDefaults.pauseDetection, ...testDefaults.loadShedding }
  const parts = Object.keys({ ...defaults, ...limits }) as (keyof Limits)[]
  return Object.fromEntries(parts.map((part) => [part, { ...defaults[part], ...limits[part] }]))
}

/**
 * Returns the environment variable that gives these limits to a process, and to the workers and nodes that it starts.
 */
export const limitsEnv = (limits?: LimitOverrides): NodeJS.ProcessEnv => ({
  [limitsVariable]: JSON.stringify(withDefaults(limits)),
})

// Some nodes are started by the code under test, such as an example from the documents. They inherit the defaults.
Object.assign(process.env, limitsEnv())
