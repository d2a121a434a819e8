// Translates Carillon's errors into the numbers of Centrifugo's client protocol. They tell an SDK whether to retry.

import { type Code, NodeError } from '../../../shared/errors.js'
import type { ErrorResponse } from '../../http/errors.js'

/** The codes of error replies. After `tokenExpired`, an SDK requests a new token from the application. */
export const errorCodes = {
  internal: 100,
  permissionDenied: 103,
  alreadySubscribed: 105,
  limitExceeded: 106,
  badRequest: 107,
  notAvailable: 108,
  tokenExpired: 109,
  tooManyRequests: 111,
  unrecoverablePosition: 112,
} as const

/** The codes of closed connections. An SDK reconnects after those from 3000 to 3499. */
export const closeCodes = {
  tooLarge: 1009,
  shutdown: 3001,
  serverError: 3004,
  expired: 3005,
  slow: 3008,
  forceReconnect: 3011,
  tooManyRequests: 3013,
  invalidToken: 3500,
  badRequest: 3501,
  permissionDenied: 3507,
} as const

/** The codes with which a node ends a subscription. After `insufficient`, an SDK subscribes again from its position. */
export const unsubscribeCodes = { server: 2000, insufficient: 2500 } as const

const translations: { readonly [code in Code]?: readonly [error: number, close: number] } = {
  unauthorized: [errorCodes.tokenExpired, closeCodes.expired],
  forbidden: [errorCodes.permissionDenied, closeCodes.permissionDenied],
  not_found: [errorCodes.notAvailable, closeCodes.badRequest],
  bad_cursor: [errorCodes.unrecoverablePosition, closeCodes.badRequest],
  timeout: [errorCodes.internal, closeCodes.slow],
  too_large: [errorCodes.limitExceeded, closeCodes.tooLarge],
  quota_exceeded: [errorCodes.limitExceeded, closeCodes.tooManyRequests],
  too_many_requests: [errorCodes.tooManyRequests, closeCodes.tooManyRequests],
  overloaded: [errorCodes.tooManyRequests, closeCodes.tooManyRequests],
  draining: [errorCodes.internal, closeCodes.shutdown],
  moved: [errorCodes.internal, closeCodes.forceReconnect],
}

/**
 * Returns the protocol's error code and close code for a refusal. An error that is not in the table is classified by
 * its HTTP status.
 */
const translate = ({ code, status }: ErrorResponse): readonly [error: number, close: number] => {
  const translation = translations[code]
  if (translation) return translation
  return status >= 500 ? [errorCodes.internal, closeCodes.serverError] : [errorCodes.badRequest, closeCodes.badRequest]
}

export const closeCodeOf = (refusal: ErrorResponse): number => translate(refusal)[1]

/** Returns the field `error` of a reply. */
export const toReplyError = (refusal: ErrorResponse) => {
  const [code] = translate(refusal)
  const temporary = code === errorCodes.internal || code === errorCodes.tooManyRequests
  return { code, message: refusal.message ?? refusal.code, temporary }
}

/**
 * Returns the refusal for a subscription token. An SDK keeps its token after "permission denied", so a token that a
 * removal covers is reported as expired. The SDK then asks the application, which may have granted the channel again.
 */
export const toTokenRefusal = (refusal: ErrorResponse): ErrorResponse => {
  const isRemoved = refusal.code === 'forbidden' && refusal.retryAfterSeconds !== undefined
  return isRemoved ? { ...refusal, code: 'unauthorized' } : refusal
}

/** Throws the error for a feature of the protocol that Carillon does not have. */
export const refuseUnavailable = (advice: string): never => {
  throw new NodeError('not_found', `not available: ${advice}`)
}
