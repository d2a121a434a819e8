import { freePort as findPort } from '../../src/server/runtime/listening.js'

export const host = '127.0.0.1'

/** A port that was free a moment ago, for processes that must know their port before they start. */
export const freePort = (): Promise<number> => findPort(0)
