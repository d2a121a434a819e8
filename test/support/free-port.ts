import { freePort as findPort, host } from '../../src/node/node-plans.js'

export { host }

/** A port that was free a moment ago, for processes that must know their port before they start. */
export const freePort = (): Promise<number> => findPort(0)
