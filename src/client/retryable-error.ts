import { RefusedError } from './errors.js'
import type { FetchReply } from './ports.js'

/**
 * Error codes of nodes. An error response without one of them comes from something else, such as a proxy.
 * test/client/codes.test.ts compares this list with the server's.
 */
const codes: ReadonlySet<unknown> = new Set([
  'bad_request',
  'bad_json',
  'bad_channel',
  'bad_cursor',
  'bad_key',
  'unauthorized',
  'forbidden',
  'not_found',
  'method_not_allowed',
  'timeout',
  'key_conflict',
  'too_large',
  'unsupported_media_type',
  'unsupported_encoding',
  'headers_too_large',
  'wrong_host',
  'expectation_failed',
  'upgrade_required',
  'too_many_requests',
  'not_ready',
  'draining',
  'auth_unavailable',
  'overloaded',
  'too_few_copies',
  'outcome_unknown',
  'bad_option',
  'internal',
])

export const isNodeCode = (code: unknown): code is string => codes.has(code)

export const tooFast = 'too_many_requests'

type Details = Partial<Omit<RetryableError, keyof Error | 'server' | 'why' | 'isTooFast'>>

/** One server failed. Another one, or the same one later, may succeed. */
export class RetryableError extends Error {
  /** True if the request may have been executed anyway. */
  readonly inDoubt: boolean = false
  /** Delay that the server asked for. */
  readonly hintMs: number = 0
  /** True if the node ended the stream for a normal reason. The client switches without a pause. */
  readonly isFarewell: boolean = false
  /** Error code in the body of the response. */
  readonly code: string = ''
  /** HTTP status, or 0 without a response. */
  readonly status: number = 0
  /** The error to throw if every server responds like this one. */
  readonly refusal: RefusedError | undefined

  constructor(
    readonly server: string,
    readonly why: string,
    details: Details = {},
  ) {
    super(`${server}: ${why}`)
    Object.assign(this, details)
  }

  /** True for a rate limit. The node works, and others would refuse, too. */
  get isTooFast(): boolean {
    return this.code === tooFast && this.hintMs > 0
  }
}

const speaksHttp = 'this port speaks http, not https'
const unknownAuthority =
  'the authority of its certificate is unknown; set NODE_EXTRA_CA_CERTS to the file of that authority'

/** Errors of Node.js for failed connections, with words for those that say too little. The request was not sent. */
const notSent: ReadonlyMap<string, string | undefined> = new Map([
  ['ECONNREFUSED', 'connection refused'],
  ['ENOTFOUND', undefined],
  ['EAI_AGAIN', undefined],
  ['EHOSTUNREACH', undefined],
  ['ENETUNREACH', undefined],
  ['UND_ERR_CONNECT_TIMEOUT', undefined],
  ['ERR_SSL_WRONG_VERSION_NUMBER', undefined],
  ['UNABLE_TO_VERIFY_LEAF_SIGNATURE', unknownAuthority],
  ['UNABLE_TO_GET_ISSUER_CERT_LOCALLY', unknownAuthority],
  ['SELF_SIGNED_CERT_IN_CHAIN', unknownAuthority],
  ['DEPTH_ZERO_SELF_SIGNED_CERT', unknownAuthority],
  ['CERT_HAS_EXPIRED', undefined],
  ['ERR_TLS_CERT_ALTNAME_INVALID', undefined],
])

const causeOf = (error: unknown): unknown => (error instanceof Error && error.cause) || error

const codeOf = (error: unknown): string => {
  const cause = causeOf(error)
  // A host name with several addresses fails with an AggregateError of all attempts.
  const first = cause instanceof AggregateError ? cause.errors[0] : cause
  return first instanceof Error && 'code' in first ? String(first.code) : ''
}

/** True if the server closed the connection without an answer. Ports with TLS do so on a plain request. */
const isClosedUnread = (cause: unknown): boolean => {
  const { message, socket } = cause as { message?: string; socket?: { bytesRead?: number } }
  return message === 'socket hang up' || socket?.bytesRead === 0
}

/** Describes an error of a connection, and what to do if it has a usual cause. */
export const wordsFor = (server: string, error: unknown): string => {
  const cause = causeOf(error)
  if (!(cause instanceof Error)) return String(cause)
  if (/SSL routines.*wrong version number/.test(cause.message)) return speaksHttp
  const hint = server.startsWith('http:') && isClosedUnread(cause) ? '; perhaps this port speaks https' : ''
  return (notSent.get(codeOf(error)) ?? cause.message) + hint
}

/** Converts any error of a request or stream to a `RetryableError`. Refusals are returned unchanged. */
export const toClientError = (server: string, error: unknown): RetryableError | RefusedError => {
  if (error instanceof RetryableError || error instanceof RefusedError) return error
  return new RetryableError(server, wordsFor(server, error), { inDoubt: !notSent.has(codeOf(error)) })
}

/** Error codes of streams that are worth a retry. */
const retryableCodes = new Set([
  'not_ready',
  'draining',
  'overloaded',
  'auth_unavailable',
  'too_many_requests',
  'timeout',
  'internal',
])

/** Converts the error with which a node ended a stream. */
export const streamError = (
  server: string,
  { code = '', message = code }: { readonly code?: string; readonly message?: string },
  hintMs = 0,
): Error =>
  isNodeCode(code) && !retryableCodes.has(code)
    ? new RefusedError(code, message, 0, server)
    : new RetryableError(server, message || 'the stream ended', { hintMs })

/** Error statuses of nodes that are worth a retry. */
const retryableStatuses = new Set([408, 425, 429])

/**
 * Statuses with which a proxy refuses the request itself. The client gives up if all servers return one.
 * Other statuses, such as 403 and 404, may come from a proxy whose node is briefly unavailable.
 */
const requestRefused = new Set([400, 401, 409, 411, 413, 414, 415, 417, 422, 431])

/** Longest accepted delay. Timers overflow after 24 days. */
const hintMaxMs = 3_600_000

interface ErrorBody {
  readonly error?: { readonly code?: unknown; readonly message?: string }
  readonly outcome?: string
  /** Delay in seconds. Browsers may hide the header, so the body contains it, too. */
  readonly retry_after?: number
}

/** Returns undefined for text that is no JSON. */
export const parseJson = (text: string): unknown => {
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}

const hintOf = ({ headers }: Reply, { retry_after: body = 0 }: ErrorBody): number =>
  Math.min(hintMaxMs, Math.max(0, Number(headers.get('retry-after')) || Number(body) || 0) * 1000)

type Reply = Pick<FetchReply, 'status' | 'headers' | 'redirected' | 'url'>

/** Names the server to which a redirect led, without the path of the request. Undefined without a redirect. */
const redirectWords = ({ redirected, url = '' }: Reply, path: string): string | undefined =>
  redirected ? `redirected to ${url.slice(0, url.endsWith(path) ? -path.length : undefined)}, use that URL` : undefined

/** Converts a response other than 2xx: to `RetryableError` if another server may succeed, else to `RefusedError`. */
export const errorFor = (server: string, path: string, reply: Reply, text: string): RetryableError | RefusedError => {
  const { status } = reply
  const json = parseJson(text)
  const body: ErrorBody = typeof json === 'object' && json !== null ? json : {}
  const code = body.error?.code
  if (!isNodeCode(code)) return proxyError(server, path, reply, hintOf(reply, body))
  const moved = redirectWords(reply, path)
  // The redirect probably changed POST to GET or dropped the token.
  if (moved !== undefined && (status === 401 || status === 405)) {
    const refusal = new RefusedError('redirected', moved, status, server)
    return new RetryableError(server, moved, { status, refusal })
  }
  const why = body.error?.message ?? `status ${status}`
  if (status < 500 && !retryableStatuses.has(status)) return new RefusedError(code, why, status, server)
  const inDoubt = body.outcome === 'unknown' || (status >= 500 && status !== 503)
  return new RetryableError(server, why, { inDoubt, hintMs: hintOf(reply, body), code, status })
}

/** The port for other nodes answers every request like this. */
const wrongPort = ({ status, headers }: Reply): string | undefined =>
  status === 426 && headers.get('upgrade') === 'websocket'
    ? 'this is the port for other nodes; use the client port, by default 7400'
    : undefined

const proxyError = (server: string, path: string, reply: Reply, hintMs: number): RetryableError => {
  const { status } = reply
  const wrong = wrongPort(reply)
  const why = redirectWords(reply, path) ?? wrong ?? `status ${status}, not from a node`
  const refusal = requestRefused.has(status) || wrong ? new RefusedError('refused', why, status, server) : undefined
  // Envoy and Varnish also return 503 if the node fails after receiving the request.
  const inDoubt = status < 400 || status >= 500
  return new RetryableError(server, why, { hintMs, status, code: status === 429 ? tooFast : '', refusal, inDoubt })
}

/** Returns an error for a 2xx response that is not from a node, such as a login page. */
export const foreignResponse = (server: string, path: string, reply: Reply): RetryableError => {
  const { status } = reply
  const why = redirectWords(reply, path) ?? `status ${status}, but the response is not from a node`
  return new RetryableError(server, why, { status, inDoubt: true })
}
