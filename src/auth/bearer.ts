import type { IncomingHttpHeaders } from 'node:http'
import type { AuthRequest, Identity } from '../http/access/authenticator.js'
import { isSameOrigin } from '../http/access/cors.js'
import { ErrorWithHeaders } from '../http/errors.js'
import { bareAddress } from '../runtime/address.js'

/** Browsers cannot set headers of a WebSocket. They offer the token as a subprotocol instead, in base64url. */
const offeredToken = (protocols: string | undefined): string | undefined => {
  const encoded = protocols && /(?:^|[, ])carillon\.token\.([\w-]+)/.exec(protocols)?.[1]
  return encoded ? Buffer.from(encoded, 'base64url').toString('latin1') : undefined
}

/** Returns the token from `Authorization: Bearer …`, or from the subprotocols of a WebSocket. */
export const bearerOf = ({
  authorization = '',
  'sec-websocket-protocol': protocols,
}: IncomingHttpHeaders): string | undefined => /^bearer +(\S+) *$/i.exec(authorization)?.[1] ?? offeredToken(protocols)

/** Each cookie may cost the check of a signature, and a head has room for a thousand. */
const cookiesMax = 8

/**
 * Returns the values of the first cookies with this name, without quotes.
 * Browsers send several if they were set for different paths or domains. An outdated one may come first.
 */
export const cookiesOf = ({ cookie = '' }: IncomingHttpHeaders, name: string): readonly string[] => {
  if (name === '') return []
  const pairs = cookie.split(';').map((pair) => pair.trim())
  const values = pairs.filter((pair) => pair.startsWith(`${name}=`)).map((pair) => pair.slice(name.length + 1).trim())
  const distinct = new Set(values.map((value) => value.replace(/^"(.*)"$/, '$1')))
  return [...distinct].filter((value) => value !== '').slice(0, cookiesMax)
}

/** Returns the ticket from a query string. Tickets contain no characters that need decoding. */
export const ticketOf = (query = ''): string | undefined => /(?:^|&)ticket=([\w.-]+)(?:&|$)/.exec(query)?.[1]

/** True if the client uses HTTPS, as far as this node and the proxies in front of it know. */
const isSecure = ({ 'x-forwarded-proto': protocol, forwarded }: IncomingHttpHeaders, isTls: boolean): boolean =>
  isTls || /^\s*(?:https|wss)\b/i.test(String(protocol)) || /\bproto="?(?:https|wss)\b/i.test(String(forwarded))

/** True for programs, and for pages of this site. Browsers send cookies with requests of other sites, too. */
const isFromOwnPage = ({ headers, address, clientAddress }: AuthRequest, isTls: boolean): boolean => {
  const { origin, 'sec-fetch-site': site } = headers
  // Pages cannot set this header. It also holds where a proxy changes the Host header.
  if (site === 'same-origin') return true
  if (origin === undefined) return site === undefined || site === 'none'
  const isBehindProxy = clientAddress !== bareAddress(address)
  const scheme = isSecure(headers, isTls) ? 'https://' : 'http://'
  return origin.toLowerCase().startsWith(scheme) && isSameOrigin(origin, headers, isBehindProxy)
}

/** Returns the headers without a cookie that a page of another site made the browser send. */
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
const plain = (text: string): string => text.replaceAll('"', "'").replace(/[^ -~]|\\/g, '?')

const challenge = (error: string, message: string): string =>
  `${scheme}, error="${error}", error_description="${plain(message)}"`

const withChallenge = (code: 'unauthorized' | 'forbidden', message: string, challenge: string): ErrorWithHeaders =>
  new ErrorWithHeaders(code, message, ['WWW-Authenticate', challenge])

/** RFC 6750: a request without a token gets no further details. */
export const tokenNeeded = (message = 'a token is needed: Authorization: Bearer …'): ErrorWithHeaders =>
  withChallenge('unauthorized', message, scheme)

export const invalidToken = (message: string): ErrorWithHeaders =>
  withChallenge('unauthorized', message, challenge('invalid_token', message))

/**
 * The token is valid but does not permit this request. The error is the same whether the requested thing exists or
 * not.
 */
export const insufficient = (message: string): ErrorWithHeaders =>
  withChallenge('forbidden', message, challenge('insufficient_scope', message))

/** Notes for the log which client an error refuses. Returns the error. */
export const refusing = (identity: Identity, error: ErrorWithHeaders): Error => Object.assign(error, { identity })
