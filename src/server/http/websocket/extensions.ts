// Negotiates the WebSocket extension `permessage-deflate` (RFC 7692, sections 5 and 7.1).
import type { HttpRequest } from '../request.js'

/** The offer that the node has accepted. */
export interface Agreement {
  /** True if a message to the client may refer to the previous one. */
  readonly hasContextTakeover: boolean
  /** The value of the response header `Sec-WebSocket-Extensions`. */
  readonly response: string
}

/**
 * The parameters that the node can heed. It always compresses with a window of 15 bits, because subscribers share their
 * frames, so it declines an offer that asks for a smaller window. It can inflate with any window.
 */
const acceptable = [
  /^server_no_context_takeover$/,
  /^client_no_context_takeover$/,
  /^server_max_window_bits=15$/,
  /^client_max_window_bits(=([89]|1[0-5]))?$/,
]

/** Returns a parameter without white space and quotes: `name` or `name=value` (RFC 6455, section 9.1). */
const normalize = (parameter: string): string =>
  parameter
    .split('=')
    .map((part, i) => (i === 0 ? part.trim() : part.trim().replace(/^"(\d+)"$/, '$1')))
    .join('=')

/** Returns undefined for another extension, and for an offer with an unknown, invalid or repeated parameter. */
const acceptOffer = (offer: string): Agreement | undefined => {
  const [name, ...parameters] = offer.split(';').map(normalize)
  if (name !== 'permessage-deflate') return undefined
  const known = acceptable.filter((pattern) => parameters.some((parameter) => pattern.test(parameter)))
  if (known.length < parameters.length) return undefined

  // With `client_no_context_takeover`, each message of the client can be inflated on its own, so the node keeps no
  // decompressor. The client's requests about the server's side must be confirmed by repeating them.
  const confirmed = parameters.filter((parameter) => parameter.startsWith('server_'))
  return {
    hasContextTakeover: !parameters.includes('server_no_context_takeover'),
    response: [name, 'client_no_context_takeover', ...confirmed].join('; '),
  }
}

/** The number of offers in one handshake that the node considers. Clients send one or two. */
export const maxOffers = 8

/**
 * Matches the `User-Agent` of clients on Apple's network stack: native apps, and WebKit, which all browsers on iOS use.
 * Chromium calls itself `AppleWebKit/537.36`. Safari is reported to close a socket that mixes compressed and plain
 * frames, as a node's do, and Centrifugo's SDKs would then reconnect for ever.
 */
const appleClient = /\bCFNetwork\/|\bAppleWebKit\/(?!537\.)/

/** Accepts the first of the client's offers that the node can heed. Returns undefined if there is none. */
export const negotiateCompression = ({ headers, query, context }: HttpRequest): Agreement | undefined => {
  const isUnwanted = query.split('&').includes('compress=0') || appleClient.test(headers['user-agent'] ?? '')
  if (!context.options.compression || isUnwanted) return undefined
  const offers = headers['sec-websocket-extensions']?.split(',', maxOffers) ?? []
  return offers.map(acceptOffer).find((agreement) => agreement !== undefined)
}
