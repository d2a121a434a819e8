// Classifies the failure of one attempt at a request: whether a node or a proxy responded, whether a retry can help,
// and whether the request may have been executed.

import { parseJson } from '../../../shared/parse-json.js'

/**
 * Why one attempt at a request has failed. Unless `isRefusal` is set, a retry may succeed, at another server or later
 * at the same server.
 */
export interface Failure {
  readonly reason: string
  /** True if the request may have been executed despite the failure. */
  readonly inDoubt?: boolean
  /** True if the error came from a Carillon node, and not from a proxy or the network. */
  readonly isFromNode?: boolean
  /** True if the server rejects the request as invalid or forbidden, so that repeating it cannot help. */
  readonly isRefusal?: boolean
  /** True if the node has refused the token because its user is banned, so that a new token cannot help. */
  readonly banned?: true | undefined
  /** The channels and patterns for which a node has refused a subscription. */
  readonly channels?: readonly string[] | undefined
  /** The limit in bytes that a `too_large` request has exceeded. Undefined for other limits, such as of JSON values. */
  readonly maxBytes?: number | undefined
  /** True if the attempt timed out because nothing arrived from the server. */
  readonly isTimeout?: boolean
  /** True if the WebSocket that carried the request has closed. That also happens while its node is healthy. */
  readonly isSocketLost?: true
  readonly code?: string
  readonly status?: number
  /** How long the server asked the client to wait before retrying (`Retry-After`), in milliseconds. */
  readonly retryAfterMs?: number
  /** If a node has refused a batch, the errors of the individual messages that caused the refusal. */
  readonly errors?: readonly BatchError[]
  /**
   * The body of the response to a partly successful publish: the node has stored the whole batch except for the
   * messages listed in `errors`. Undefined for other failures.
   */
  readonly partial?: object
}

export interface BatchError {
  readonly index: number
  readonly code: string
  readonly message: string
  readonly status: number
  /** Present if a revocation covers the message's token: the seconds until a new token is not covered. */
  readonly retry_after?: number
}

/** The parts of an HTTP response that the client reads. */
export interface HttpReply {
  readonly status: number
  readonly text: string
  readonly retryAfter?: string | null
  readonly upgrade?: string | null
  readonly redirectedTo?: string | undefined
}

/**
 * True if an error code looks like Carillon's. Cloud gateways return errors of the same shape, but with numeric or
 * capitalized codes.
 */
const isNodeCode = (code: unknown): code is string => typeof code === 'string' && /^[a-z_]+$/.test(code)

export const rateLimitCode = 'too_many_requests'

/** The longest `Retry-After` delay that the client honors. Longer delays are reduced to this value. */
const maxRetryAfterMs = 3_600_000

interface ErrorBody {
  readonly error?: {
    readonly code?: unknown
    readonly message?: string
    readonly banned?: true
    readonly errors?: unknown
    readonly channels?: string[]
    readonly max_bytes?: number
  }
  readonly outcome?: string
  /**
   * How many seconds to wait before retrying. The body repeats the `Retry-After` header, which browsers may hide from
   * scripts.
   */
  readonly retry_after?: number
}

/** Returns how many milliseconds the server asks the client to wait, from the body or else from the rounded `Retry-After`. */
const readRetryAfterMs = (body: ErrorBody, header?: string | null): number => {
  const seconds = Number(body.retry_after) || Number(header) || 0
  return Math.min(maxRetryAfterMs, Math.max(0, seconds) * 1000)
}

/** The error codes of temporary conditions at a node. The request itself is fine, and can be retried. */
const transientCodes = /^(not_ready|draining|overloaded|auth_unavailable|too_many_requests|timeout|internal)$/

/** An error frame has no HTTP status. This supplies the status for the errors that failover tells apart by status. */
const inferStatus = (code: string): Pick<Failure, 'status'> => {
  if (code === 'unauthorized') return { status: 401 }
  if (/^(bad_|too_large)/.test(code)) return { status: 400 }
  return {}
}

/** Converts a node's error frame to a `Failure`. */
export const parseErrorFrame = (frame: ErrorBody): Failure => {
  const { code, banned, channels, message: reason = 'the stream ended' } = frame.error ?? {}
  if (!isNodeCode(code)) return { reason }
  return {
    reason,
    code,
    banned,
    channels,
    ...inferStatus(code),
    isFromNode: true,
    isRefusal: !transientCodes.test(code),
    retryAfterMs: readRetryAfterMs(frame),
  }
}

/** The 4xx statuses after which a request is retried, because they describe a temporary condition. */
const transientStatuses = new Set([408, 425, 429])

/**
 * The HTTP statuses with which a proxy says that the request itself is invalid. The client gives up if every server
 * returns such a status. 403 and 404 are deliberately omitted, because a proxy may return them while the node behind it
 * is briefly unavailable.
 */
const invalidRequestStatuses = new Set([400, 401, 409, 411, 413, 414, 415, 417, 422, 431])

/** A request of up to this many characters is too small for any firewall's limit. */
export const maxSmallRequestSize = 1024

/**
 * True if a request of this size may have been refused for its size alone, so that its parts may pass. Firewalls say
 * that with status 403, as AWS's common rule set does above 8 KiB.
 */
export const mayBeTooLarge = ({ status, isFromNode }: Pick<Failure, 'status' | 'isFromNode'>, size: number): boolean =>
  status === 413 || (status === 403 && !isFromNode && size > maxSmallRequestSize)

/** Tells the user which server URL to configure, given the URL to which a request for `path` was redirected. */
const describeRedirect = (url: string, path: string): string => {
  const server = url.endsWith(path) ? url.slice(0, -path.length) : url
  return `redirected to ${server}, use that URL`
}

/** Classifies an unexpected HTTP response: an error from a node, or a page from something else, such as a proxy. */
export const parseErrorReply = (
  path: string,
  { status, text, retryAfter, upgrade, redirectedTo: url }: HttpReply,
): Failure => {
  const body: ErrorBody = parseJson(text) ?? {}
  const { code, banned, max_bytes: maxBytes } = body.error ?? {}
  const retryAfterMs = readRetryAfterMs(body, retryAfter)
  const redirectAdvice = url && describeRedirect(url, path)

  // A 401 or 405 after a redirect means that the redirect dropped the token or changed POST to GET, so report the
  // redirect.
  const isRedirectSymptom = isNodeCode(code) && (status === 401 || status === 405)
  if (redirectAdvice && isRedirectSymptom)
    return { reason: redirectAdvice, code: 'redirected', status, isRefusal: true }

  if (isNodeCode(code) && status >= 400) {
    const isRefusal = code === 'quota_exceeded' || (status < 500 && !transientStatuses.has(status))
    const inDoubt = body.outcome === 'unknown' || (status >= 500 && status !== 503)
    const reason = body.error?.message ?? `status ${status}`
    const errors = Array.isArray(body.error?.errors) ? body.error.errors.filter((each) => isNodeCode(each?.code)) : []
    const partial = body.outcome === 'partial' && { partial: body }
    return {
      reason,
      code,
      banned,
      maxBytes,
      status,
      retryAfterMs,
      inDoubt,
      isRefusal,
      isFromNode: true,
      errors,
      ...partial,
    }
  }

  // The response does not come from a node's client port.
  const isPeerPort = status === 426 && upgrade === 'websocket'
  const reason = isPeerPort
    ? 'this is the port for other nodes; use the client port, by default 7400'
    : `status ${status}, not from a node`
  return {
    reason: redirectAdvice || reason,
    ...(status === 429 && { code: rateLimitCode }),
    status,
    retryAfterMs,
    // Treat a proxy's 5xx as an unknown outcome: Envoy and Varnish return even a 503 when the node failed after it had
    // received the request.
    inDoubt: status < 400 || status >= 500,
    isRefusal: invalidRequestStatuses.has(status) || isPeerPort,
  }
}
