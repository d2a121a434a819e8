// Explains the connection errors of Node.js, and decides whether a failed request may have reached the server.
import type { Failure } from './core/failure.js'

const speaksHttp = 'this port speaks http, not https'
const unknownAuthority =
  'its certificate is from an unknown CA; set NODE_EXTRA_CA_CERTS to the certificate file of that CA'

/**
 * The Node.js error codes which prove that a request was never sent. Each code maps to a clearer error message, or to
 * undefined if Node.js's own message is good enough.
 */
const notSentCodes: ReadonlyMap<string, string | undefined> = new Map([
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
  ['bad port', 'fetch and browsers never connect to this port; start the node on another one'],
])

/** Returns the underlying error, because `fetch` wraps every network error in a generic TypeError. */
const findCause = (error: unknown): unknown => (error instanceof Error && error.cause ? error.cause : error)

/** Returns the code of an error, or its message if it has no code, as with the errors that `fetch` raises itself. */
const getErrorCode = (error: unknown): string => {
  const cause = findCause(error)
  // Use the first attempt's error if there are several: a host name with multiple addresses fails with an
  // AggregateError.
  const first = cause instanceof AggregateError ? cause.errors[0] : cause
  if (!(first instanceof Error)) return ''
  // Deno's errors have no code.
  if (/tcp connect error.*refused/.test(first.message)) return 'ECONNREFUSED'
  return String('code' in first ? first.code : first.message)
}

export const isConnectionRefused = (error: unknown): boolean => getErrorCode(error) === 'ECONNREFUSED'

/**
 * True if the server closed the connection without sending anything, as a TLS port does when it receives plain HTTP.
 * nginx does the same when it has run out of connections.
 */
const isClosedUnread = (cause: unknown): boolean => {
  const { message, socket } = cause as { message?: string; socket?: { bytesRead?: number } }
  return message === 'socket hang up' || socket?.bytesRead === 0
}

/** Describes a connection error for the user, with advice if the error has a common cause. */
export const describeConnectionError = (server: string, error: unknown): string => {
  const cause = findCause(error)
  if (!(cause instanceof Error)) return String(cause)
  if (/SSL routines.*wrong version number/.test(cause.message)) return speaksHttp
  const description = notSentCodes.get(getErrorCode(error)) ?? cause.message
  const isPlainHttp = /^(http|ws):/.test(server)
  if (isPlainHttp && isClosedUnread(cause))
    return `${description}; perhaps this port speaks https, or a proxy is full or has no ready node`
  return description
}

/**
 * True if an established connection has failed. It can do so with the code of a failed connect, such as EHOSTUNREACH.
 */
const wasConnected = (error: unknown): boolean => {
  const { syscall } = (findCause(error) ?? {}) as { syscall?: string }
  return syscall === 'read' || syscall === 'write'
}

/**
 * Converts an error of `fetch`, `ws` or a socket to a `Failure`. Unlike browsers, Node.js reports why a connection has
 * failed.
 */
export const describeNetworkError = (url: string, error: unknown): Failure => ({
  reason: describeConnectionError(url, error),
  inDoubt: wasConnected(error) || !notSentCodes.has(getErrorCode(error)),
})
