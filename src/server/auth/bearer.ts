// Finds the credentials in a request (bearer token, ticket or cookie), and creates the errors of RFC 6750 that refuse
// them.
import type { IncomingHttpHeaders } from 'node:http'
import type { AuthRequest, Identity } from '../http/access/authenticator.js'
import { isSameOrigin } from '../http/access/cors.js'
import { ErrorWithHeaders } from '../http/errors.js'
import { bareAddress } from '../runtime/address.js'

/**
 * Returns the token that a browser offers as a WebSocket subprotocol, in base64url. Browsers cannot set other headers
 * on a WebSocket.
 */
const readSubprotocolToken = (protocols: string | undefined): string | undefined => {
  const encoded = protocols && /(?:^|[, ])carillon\.token\.([\w-]+)/.exec(protocols)?.[1]
  return encoded ? Buffer.from(encoded, 'base64url').toString('latin1') : undefined
}

/** Returns the token from `Authorization: Bearer …`, or from the subprotocols of a WebSocket. */
export const readBearer = ({
  authorization = '',
  'sec-websocket-protocol': protocols,
}: IncomingHttpHeaders): string | undefined =>
  /^bearer +(\S+) *$/i.exec(authorization)?.[1] ?? readSubprotocolToken(protocols)

/**
 * The maximum number of cookies in one request that are checked for a valid token. Each check verifies a signature, and
 * a malicious request could hold a thousand cookies.
 */
const maxCookies = 8

/**
 * Returns the unquoted values of the cookies with this name. A browser sends several if they were set for different
 * paths or domains, and an outdated one may come first.
 */
export const readCookies = ({ cookie = '' }: IncomingHttpHeaders, name: string): readonly string[] => {
  if (name === '') return []
  const pairs = cookie.split(';').map((pair) => pair.trim())
  const named = pairs.filter((pair) => pair.startsWith(`${name}=`))
  const values = named.map((pair) => pair.slice(name.length + 1).trim())
  const distinct = new Set(values.map((value) => value.replace(/^"(.*)"$/, '$1')))
  return [...distinct].filter((value) => value !== '').slice(0, maxCookies)
}

/**
 * Returns the ticket (a short-lived stand-in for a token) from a URL's query string. Tickets contain no characters that
 * need percent-decoding.
 */
export const readTicket = (query = ''): string | undefined => /(?:^|&)ticket=([\w.-]+)(?:&|$)/.exec(query)?.[1]

/** True if the client uses HTTPS, as far as this node and the proxies in front of it know. */
const isSecure = ({ 'x-forwarded-proto': protocol, forwarded }: IncomingHttpHeaders, isTls: boolean): boolean =>
  isTls || /^\s*(?:https|wss)\b/i.test(String(protocol)) || /\bproto="?(?:https|wss)\b/i.test(String(forwarded))

/**
 * True if the request comes from a page of this site or from a program that is not a browser. This check prevents
 * cross-site request forgery: browsers also send our cookies with requests that other sites make.
 */
const isFromOwnPage = ({ headers, address, clientAddress }: AuthRequest, isTls: boolean): boolean => {
  const { origin, 'sec-fetch-site': site } = headers
  // Trust `Sec-Fetch-Site` first. Scripts cannot forge it, and it stays correct even if a proxy rewrites `Host`.
  if (site === 'same-origin') return true
  if (origin === undefined) return site === undefined || site === 'none'
  const isBehindProxy = clientAddress !== bareAddress(address)
  const scheme = isSecure(headers, isTls) ? 'https://' : 'http://'
  return origin.toLowerCase().startsWith(scheme) && isSameOrigin(origin, headers, isBehindProxy)
}

/** Returns the request's headers, but without `Cookie` if a page of another site made the request. */
export const withOwnCookies = (caller: AuthRequest, isTls: boolean): IncomingHttpHeaders => {
  const { headers } = caller
  if (headers.cookie === undefined || isFromOwnPage(caller, isTls)) return headers
  const { cookie: _, ...others } = headers
  return others
}

export const foreignCookie =
  'cookies are accepted only from pages of the same origin: send a token or a ticket, or have the proxy pass on Host and X-Forwarded-Proto'

const scheme = 'Bearer realm="carillon"'

/** Replaces characters that RFC 6750 does not allow in an error_description. */
const sanitize = (text: string): string => text.replaceAll('"', "'").replace(/[^ -~]|\\/g, '?')

const challenge = (error: string, message: string): string =>
  `${scheme}, error="${error}", error_description="${sanitize(message)}"`

const withChallenge = (code: 'unauthorized' | 'forbidden', message: string, challenge: string): ErrorWithHeaders =>
  new ErrorWithHeaders(code, message, ['WWW-Authenticate', challenge])

/**
 * Returns the 401 error for a request without credentials. RFC 6750, section 3.1, asks for a challenge without an error
 * code.
 */
export const tokenNeeded = (message = 'a token is needed: Authorization: Bearer TOKEN'): ErrorWithHeaders =>
  withChallenge('unauthorized', message, scheme)

export const invalidToken = (message: string): ErrorWithHeaders =>
  withChallenge('unauthorized', message, challenge('invalid_token', message))

/**
 * Returns the 403 error for a valid token that does not permit the request. The error does not reveal whether the
 * channel or tenant exists.
 */
export const insufficientScope = (message: string): ErrorWithHeaders =>
  withChallenge('forbidden', message, challenge('insufficient_scope', message))

/** Attaches the refused client's identity to the error, so that the log can name the client, and returns the error. */
export const attachIdentity = (identity: Identity, error: ErrorWithHeaders): Error => Object.assign(error, { identity })
