import type { Code } from '../core/errors.js'

/**
 * Close codes of WebSockets. After 4400 to 4403 a client should not reconnect unchanged. After the others it should.
 */
export const closeCodes = {
  goingAway: 1001,
  unsupported: 1003,
  tryLater: 1013,
  malformed: 4400,
  unauthorized: 4401,
  forbidden: 4403,
  slow: 4408,
  tooMany: 4429,
} as const

const codes: { readonly [code in Code]?: number } = {
  draining: closeCodes.goingAway,
  not_ready: closeCodes.tryLater,
  overloaded: closeCodes.tryLater,
  auth_unavailable: closeCodes.tryLater,
  unauthorized: closeCodes.unauthorized,
  forbidden: closeCodes.forbidden,
  timeout: closeCodes.slow,
  too_many_requests: closeCodes.tooMany,
}

/** Returns the close code for an error. Permanent errors count as malformed requests. */
export const closeCodeOf = (code: string): number => codes[code as Code] ?? closeCodes.malformed
