/** Why one attempt has failed. Another server, or the same one later, may succeed unless `isRefusal` is set. */
export interface Failure {
  readonly why: string
  /** True if the request may have been executed anyway. */
  readonly inDoubt?: boolean
  /** True if a node itself gave the error, and not a proxy or the network. */
  readonly isFromNode?: boolean
  /** True if the server refuses the request itself. */
  readonly isRefusal?: boolean
  /** True if nothing has arrived within the time limit. */
  readonly isTimeout?: boolean
  readonly code?: string
  readonly status?: number
  /** The delay that the server asked for. */
  readonly hintMs?: number
}

/** The parts of an HTTP response that the client reads. */
export interface HttpReply {
  readonly status: number
  readonly text: string
  readonly retryAfter?: string | null
  readonly upgrade?: string | null
  readonly redirectedTo?: string | undefined
}

export const messageOf = (error: unknown): string => (error instanceof Error ? error.message : String(error))

/** Returns undefined for text that is not JSON. */
export const parseJson = (text: string): unknown => {
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}

/** Gateways of clouds have errors of the same shape, but their codes are numbers or have capitals. */
const isNodeCode = (code: unknown): code is string => typeof code === 'string' && /^[a-z_]+$/.test(code)

export const tooFast = 'too_many_requests'

/** Longest accepted delay. */
const hintMaxMs = 3_600_000

interface ErrorBody {
  readonly error?: { readonly code?: unknown; readonly message?: string }
  readonly outcome?: string
  /** Delay in seconds. Browsers may hide the header, so the body contains it, too. */
  readonly retry_after?: number
}

const hintOf = ({ retry_after: seconds }: ErrorBody, header?: string | null): number =>
  Math.min(hintMaxMs, Math.max(0, Number(header) || Number(seconds) || 0) * 1000)

/** Errors that have nothing to do with the request. */
const passingCodes = /^(not_ready|draining|overloaded|auth_unavailable|too_many_requests|timeout|internal)$/

/** Describes an error that a node has sent in a frame. */
export const failureOfFrame = (frame: ErrorBody): Failure => {
  const { code, message: why = 'the stream ended' } = frame.error ?? {}
  if (!isNodeCode(code)) return { why }
  const status = code === 'unauthorized' ? { status: 401 } : /^(bad_|too_large)/.test(code) && { status: 400 }
  return { why, code, ...status, isFromNode: true, isRefusal: !passingCodes.test(code), hintMs: hintOf(frame) }
}

/** Error statuses of nodes that are worth a retry. */
const passingStatuses = new Set([408, 425, 429])

/**
 * Statuses with which a proxy refuses the request itself. The client gives up if all servers return one.
 * Other statuses, such as 403 and 404, may come from a proxy whose node is briefly unavailable.
 */
const requestRefused = new Set([400, 401, 409, 411, 413, 414, 415, 417, 422, 431])

/** Describes a response that is not the expected answer: an error, or a page of something else than a node. */
export const failureOfReply = (
  path: string,
  { status, text, retryAfter, upgrade, redirectedTo: url }: HttpReply,
): Failure => {
  const body: ErrorBody = parseJson(text) ?? {}
  const code = body.error?.code
  const hintMs = hintOf(body, retryAfter)
  const moved = url && `redirected to ${url.endsWith(path) ? url.slice(0, -path.length) : url}, use that URL`
  // The redirect probably changed POST to GET or dropped the token.
  if (moved && isNodeCode(code) && (status === 401 || status === 405))
    return { why: moved, code: 'redirected', status, isRefusal: true }
  if (isNodeCode(code) && status >= 400) {
    const isRefusal = status < 500 && !passingStatuses.has(status)
    const inDoubt = body.outcome === 'unknown' || (status >= 500 && status !== 503)
    const why = body.error?.message ?? `status ${status}`
    return { why, code, status, hintMs, inDoubt, isRefusal, isFromNode: true }
  }
  const isPeerPort = status === 426 && upgrade === 'websocket'
  const why = isPeerPort
    ? 'this is the port for other nodes; use the client port, by default 7400'
    : `status ${status}, not from a node`
  return {
    why: moved || why,
    ...(status === 429 && { code: tooFast }),
    status,
    hintMs,
    // Envoy and Varnish also return 503 if the node fails after receiving the request.
    inDoubt: status < 400 || status >= 500,
    isRefusal: requestRefused.has(status) || isPeerPort,
  }
}
