// Turns errors into HTTP responses: their headers, and the JSON body that clients get.

import type { ByteString } from '../../shared/byte-string.js'
import {
  type Code,
  type ErrorDetails,
  errorRowOf,
  errorTable,
  internalError,
  type Limit,
  NodeError,
} from '../../shared/errors.js'
import { toByteString } from '../json/to-byte-string.js'
import type { Identity } from './access/authenticator.js'
import type { NodeHandle } from './node-handle.js'

/** Returns the headers that HTTP expects with this error's status, as a list in which names and values alternate. */
const headersOf = (code: Code, retryAfterSeconds = 1): readonly string[] => {
  const { status, retry } = errorRowOf(code)
  if (status === 426) return ['Upgrade', 'websocket']
  if (status === 401) return ['WWW-Authenticate', 'Bearer realm="carillon"']
  const isTemporary = status === 429 || status === 503
  return retry && isTemporary ? ['Retry-After', String(retryAfterSeconds)] : []
}

/** Throws NodeError if the node takes no requests, because it is still joining its cluster or is stopping. */
export const checkReady = ({ draining, serves }: Pick<NodeHandle, 'draining' | 'serves'>): void => {
  if (draining) throw new NodeError('draining', 'the node is stopping')
  if (!serves) throw new NodeError('not_ready', 'the node is not ready yet')
}

export const hasExpired = 'the token has expired'

/** An error in the form in which it is sent to a client. */
export interface ErrorResponse {
  readonly code: Code
  readonly status: number
  readonly message?: string
  /**
   * The user whose request is refused, if the user is known although authentication has failed. It is not sent to the
   * client.
   */
  readonly user?: string | undefined
  /** The name of the limit that the request has run into, if that is the cause. */
  readonly limit?: Limit | undefined
  readonly retryAfterSeconds?: number | undefined
  readonly headers: readonly string[]
  readonly body: ByteString
}

/**
 * An error whose HTTP response has additional headers. If `isBare` is true, the response has no body, which is what
 * clients of Tryton (an ERP system) expect.
 */
export class ErrorWithHeaders extends NodeError {
  /**
   * The client that is being refused, for the access log. It is set only if the client's token or API key is genuine.
   */
  identity: Identity | undefined
  /** The user id in a token that has a correct signature but was rejected, for example because it has expired. */
  user: string | undefined
  /** The claim `tenants` of such a token. */
  tenants: unknown

  constructor(
    code: Code,
    message: string,
    readonly headers: readonly string[],
    readonly isBare = false,
  ) {
    super(code, message)
  }
}

interface ResponseDetails extends ErrorDetails {
  /** True if the publish may have succeeded despite this error. */
  readonly unknown?: boolean
  /** True if the user is banned, so that a client need not fetch a new token. */
  readonly banned?: true
  /**
   * If only some messages of a published batch were stored, this holds the JSON body that a fully successful publish
   * would have returned.
   */
  readonly stored?: ByteString
}

/** Creates an error response. The body repeats the value of `Retry-After`, because WebSocket frames have no headers. */
export const createErrorResponse = (code: Code, message: string, details: ResponseDetails = {}): ErrorResponse => {
  const { unknown = false, limit, banned, channels, maxBytes, retryAfterSeconds } = details
  const { status } = errorTable[code]
  const errors = details.errors?.map((each) => ({ ...each, status: errorTable[each.code].status }))
  const body = {
    error: { code, message, limit, max_bytes: maxBytes, banned, channels, errors },
    ...(unknown ? { outcome: 'unknown' } : {}),
    ...(details.stored && { outcome: 'partial', ...JSON.parse(details.stored) }),
    ...(retryAfterSeconds === undefined ? {} : { retry_after: retryAfterSeconds }),
  }
  const headers = headersOf(code, retryAfterSeconds)
  return { code, status, message, limit, retryAfterSeconds, headers, body: toByteString(JSON.stringify(body)) }
}

/** The response to a request that is shed. It is built once, because shedding must cost less than serving. */
export const shedding = createErrorResponse(
  'overloaded',
  'the node is overloaded and has stored nothing: retry later',
  {
    limit: 'queue_delay',
    retryAfterSeconds: 1,
  },
)

/**
 * The refusal under which the metrics count a shed request of a throttled address. If it counted as overload, any
 * client could make the node raise an alert and send new clients elsewhere.
 */
export const throttling: ErrorResponse = { ...shedding, limit: 'throttled' }

export const requestMemoryFull = createErrorResponse('overloaded', 'the memory for requests is full', {
  limit: 'request_memory',
})

export const connectionMemoryFull = createErrorResponse('overloaded', 'the memory for connections is full', {
  limit: 'connection_memory',
})

/**
 * Creates the response for a caught error. Any error other than a NodeError is a bug, whose details are hidden from the
 * client.
 */
export const toErrorResponse = (error: unknown): ErrorResponse => {
  if (error instanceof ErrorWithHeaders) {
    const response = createErrorResponse(error.code, error.message, error)
    const user = error.identity?.publisher ?? error.user
    return { ...response, user, headers: error.headers, body: error.isBare ? '' : response.body }
  }
  if (error instanceof NodeError) return createErrorResponse(error.code, error.message, error)
  return createErrorResponse(internalError.code, internalError.reason)
}

/** Formats an error response as one line of text for operators. */
export const describeRefusal = ({ code, limit, message }: Pick<ErrorResponse, 'code' | 'limit' | 'message'>): string =>
  `${code}${limit ? ` (limit ${limit})` : ''}: ${message}`
