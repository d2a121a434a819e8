import type { InnerBus } from '../core/bus.js'
import { BusError, type Circumstances, type Code, internalError, type Limit } from '../core/errors.js'
import { bodyOf } from '../json/latin1.js'
import type { Identity } from './access/authenticator.js'

export const statuses = {
  bad_request: 400,
  bad_json: 400,
  bad_channel: 400,
  bad_cursor: 400,
  bad_key: 400,
  unauthorized: 401,
  forbidden: 403,
  not_found: 404,
  method_not_allowed: 405,
  timeout: 408,
  key_conflict: 409,
  too_large: 413,
  unsupported_media_type: 415,
  unsupported_encoding: 415,
  expectation_failed: 417,
  wrong_host: 421,
  upgrade_required: 426,
  too_many_requests: 429,
  headers_too_large: 431,
  not_ready: 503,
  draining: 503,
  auth_unavailable: 503,
  overloaded: 503,
  too_few_copies: 503,
  outcome_unknown: 503,
  moved: 503,
  node_running: 409,
  bad_option: 500,
  internal: 500,
} as const satisfies { readonly [code in Code]: number }

const moreHeaders = (status: number, retryAfterSeconds = 1): readonly string[] => {
  if (status === 426) return ['Upgrade', 'websocket']
  if (status === 401) return ['WWW-Authenticate', 'Bearer realm="carillon"']
  return status === 429 || status === 503 ? ['Retry-After', String(retryAfterSeconds)] : []
}

/** Throws BusError while the node joins or drains. */
export const checkReady = ({ draining, serves }: Pick<InnerBus, 'draining' | 'serves'>): void => {
  if (draining) throw new BusError('draining', 'the node is stopping')
  if (!serves) throw new BusError('not_ready', 'the node is not ready yet')
}

/** An error as a client gets it. */
export interface ErrorResponse {
  readonly code: string
  readonly status: number
  /** The limit that was reached. */
  readonly limit?: Limit | undefined
  readonly headers: readonly string[]
  readonly body: string
}

/** An error whose response has headers of its own. `isBare`: it has no body, as Tryton's clients expect. */
export class ErrorWithHeaders extends BusError {
  /** The client that is refused, if its token or key is genuine. */
  identity: Identity | undefined

  constructor(
    code: Code,
    message: string,
    readonly headers: readonly string[],
    readonly isBare = false,
  ) {
    super(code, message)
  }
}

interface More extends Circumstances {
  /** True if the request may have succeeded. */
  readonly unknown?: boolean
}

/** Creates an error response. The body repeats a long `Retry-After`, because WebSocket frames have no headers. */
export const errorResponseOf = (code: Code, message: string, more: More = {}): ErrorResponse => {
  const { unknown = false, limit, retryAfterSeconds } = more
  const status = statuses[code]
  const body = {
    error: { code, message, limit },
    ...(unknown ? { outcome: 'unknown' } : {}),
    ...(retryAfterSeconds === undefined ? {} : { retry_after: retryAfterSeconds }),
  }
  return { code, status, limit, headers: moreHeaders(status, retryAfterSeconds), body: bodyOf(JSON.stringify(body)) }
}

/**
 * Creates the response for a caught error. Anything but a BusError is a bug, whose details the client does not
 * get.
 */
export const errorResponseFor = (error: unknown): ErrorResponse => {
  if (error instanceof ErrorWithHeaders) {
    const response = errorResponseOf(error.code, error.message)
    return { ...response, headers: error.headers, body: error.isBare ? '' : response.body }
  }
  if (error instanceof BusError) return errorResponseOf(error.code, error.message, error)
  return errorResponseOf(internalError.code, internalError.reason)
}
