// The opening handshake of a WebSocket (RFC 6455, section 4.2), which all routes that accept WebSockets share.
import { hash } from 'node:crypto'
import { type ServerOptions, WebSocketServer } from 'ws'
import { NodeError } from '../../../shared/errors.js'
import { refuse } from '../../json/fields.js'
import { isSameOrigin } from '../access/cors.js'
import { ErrorWithHeaders } from '../errors.js'
import type { HttpOptions } from '../limits.js'
import type { HttpRequest } from '../request.js'
import { type Agreement, negotiateCompression } from './extensions.js'

/** How long the node waits for a client to respond to a close frame, before it destroys the socket. */
const closeMs = 2000

/** The only version of the protocol. Its drafts name a page's origin in another header, which is not checked. */
const supportedVersion = '13'

/**
 * Creates the object with which the `ws` library parses frames. Its own compression is turned off, because it keeps
 * a compressor and a decompressor for each client.
 */
export const createFrameParser = ({ maxClientFrameBytes, maxFragments }: HttpOptions): WebSocketServer => {
  const options: ServerOptions & { readonly closeTimeout: number } = {
    noServer: true,
    clientTracking: false,
    perMessageDeflate: false,
    maxPayload: maxClientFrameBytes,
    maxFragments: maxFragments,
    closeTimeout: closeMs,
  }
  return new WebSocketServer(options)
}

/**
 * True if the request asks for a WebSocket. If `Upgrade` lists several protocols, the request must also have a
 * WebSocket key.
 */
export const isWebSocketRequest = ({ headers }: HttpRequest): boolean => {
  const protocols = (headers.upgrade ?? '').toLowerCase().split(/[\t ]*,[\t ]*/)
  const isUpgrade = /\bupgrade\b/i.test(headers.connection ?? '')
  if (!isUpgrade || !protocols.includes('websocket')) return false
  return protocols.length === 1 || headers['sec-websocket-key'] !== undefined
}

/**
 * Refuses a WebSocket from a web page whose origin is not allowed. The node must check the origin itself, because
 * browsers do not apply CORS to WebSockets.
 */
const checkOrigin = ({ headers, context, connection }: HttpRequest): void => {
  const { origin } = headers
  if (origin === undefined || context.cors.allows(origin)) return
  // Some native libraries, such as Starscream, send the socket's own scheme and host. No page has such an origin.
  const httpOrigin = origin.replace(/^ws(s?):/, 'http$1:')
  if (isSameOrigin(httpOrigin, headers, context.trustedProxies.has(connection.address))) return
  const advice = 'allow them with --cors-origin, or have the proxy pass on the Host header'
  throw new NodeError('forbidden', `pages of this origin may not connect here: ${advice}`)
}

/** Throws NodeError unless the request is a valid WebSocket handshake from an allowed origin. */
export const checkUpgrade = (request: HttpRequest): void => {
  if (!isWebSocketRequest(request))
    throw new NodeError('upgrade_required', 'this path accepts only WebSocket connections')
  checkOrigin(request)
  const { 'sec-websocket-key': key = '', 'sec-websocket-version': version } = request.headers
  if (version !== supportedVersion) {
    // The response must list the supported versions (RFC 6455, section 4.4).
    const headers = ['Sec-WebSocket-Version', supportedVersion]
    throw new ErrorWithHeaders('bad_request', `Sec-WebSocket-Version must be ${supportedVersion}`, headers)
  }
  if (!/^[+/\dA-Za-z]{22}==$/.test(key)) refuse('Missing or invalid Sec-WebSocket-Key header')
}

/** Returns the first of these subprotocols that the client offers, if any. */
export const chooseSubprotocol = ({ headers }: HttpRequest, supported: readonly string[]): string | undefined => {
  const offered = headers['sec-websocket-protocol']?.split(',') ?? []
  return supported.find((name) => offered.some((each) => each.trim() === name))
}

/** Returns the response that completes the handshake (RFC 6455, section 4.2.2). */
export const formatUpgrade = (
  request: HttpRequest,
  subprotocols: readonly string[],
  compression?: Agreement,
): string => {
  // The specification prescribes this hash of the client's key and a fixed GUID.
  const accept = hash('sha1', `${request.headers['sec-websocket-key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`, 'base64')
  const chosen = chooseSubprotocol(request, subprotocols)
  const protocol = chosen ? `Sec-WebSocket-Protocol: ${chosen}\r\n` : ''
  const extension = compression ? `Sec-WebSocket-Extensions: ${compression.response}\r\n` : ''
  const head = 'HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n'
  return `${head}Sec-WebSocket-Accept: ${accept}\r\n${protocol}${extension}\r\n`
}

/** Completes the handshake, and calls `begin`, which must replace the connection's handler. */
export const upgrade = (request: HttpRequest, subprotocols: readonly string[], begin: () => void): void => {
  const { connection } = request
  // Cork the socket, so that the upgrade response and the first frame are sent in one packet.
  connection.socket.cork()
  try {
    connection.write(formatUpgrade(request, subprotocols, negotiateCompression(request)))
    begin()
    connection.proceed()
  } finally {
    connection.socket.uncork()
  }
}
