// The peer port, on which a node accepts WebSocket connections from other nodes.
//
// `Links` owns the listener, and runs the handshake on each accepted connection. The listener limits how many
// unauthenticated connections there are and how long they last, so that an attacker can neither exhaust the node nor
// keep real peers out.
import { once } from 'node:events'
import { createServer, type IncomingMessage, type Server, type ServerResponse, STATUS_CODES } from 'node:http'
import { createServer as createSecureServer, Server as SecureServer } from 'node:https'
import type { AddressInfo, Server as NetServer, Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import { type WebSocket, WebSocketServer } from 'ws'
import { listenOnOtherAddresses, ownPort } from '../../runtime/listening.js'
import { acceptBufferedSockets } from '../../runtime/socket-internals.js'
import { describeEndpoints, peerPortOptions, type Tls } from '../../runtime/tls.js'
import { closeCodes, PeerError, tooSlow } from '../wire/peer-error.js'
import { formatRange, type Protocols, protocolHeader } from '../wire/versions.js'
import { type PeerOptions, socketOptions } from './limits.js'

/** An incoming WebSocket whose peer has not yet proven that it knows the cluster's secret. */
export interface UnauthenticatedPeer {
  readonly socket: WebSocket
  readonly raw: Socket
  readonly from: string
  /** The header in which the peer has announced its protocol versions. It is not validated yet. */
  readonly announced: unknown
  /**
   * When the TCP connection was accepted, by `performance.now()`. This tells whether the peer's certificate was checked
   * before or after a reload changed the CAs.
   */
  readonly sinceMs: number
  /**
   * Must be called once the peer is authenticated, so that the limits for unauthenticated connections no longer apply
   * to it.
   */
  release(): void
}

export interface PeerListenerEvents {
  /**
   * Starts the handshake with a new peer. Returns a function with which the listener aborts the handshake if it takes
   * too long.
   */
  onAccepted(peer: UnauthenticatedPeer): (refusal: PeerError) => void
  onRefused(from: string, reason: string, code: number | string): void
}

interface Handshaking extends Pick<UnauthenticatedPeer, 'raw' | 'from' | 'sinceMs'> {
  readonly timer: NodeJS.Timeout
  refuse(refusal: PeerError): void
}

interface BeforeTls extends Pick<Handshaking, 'raw' | 'from' | 'sinceMs'> {
  readonly ends: string
}

/** The error that node:http reports for bytes that are not HTTP. */
interface ParseError extends NodeJS.ErrnoException {
  readonly rawPacket?: Buffer
}

/** The first byte that a client sends on a TLS connection: the record type of a handshake. */
const tlsHandshake = 22

const peersOnly = 'This port is for other nodes. Clients use the client port, by default 7400.\n'
const tlsUnexpected = 'it uses TLS and this node does not: use --tls-cert and --tls-key on all nodes or on none'
const tlsMissing = 'it does not use TLS and this node does: use --tls-cert and --tls-key on all nodes or on none'

/**
 * Accepts WebSockets from other nodes, and limits the number and duration of unauthenticated connections. It refuses
 * requests from web pages, because a browser inside a trusted network would connect on behalf of any site.
 */
export class PeerListener {
  readonly #options: PeerOptions
  readonly #on: PeerListenerEvents
  readonly #server: Server
  /**
   * Additional servers, one for each further IP address of the listen host name. They pass their connections to
   * `#server`.
   */
  #others: readonly NetServer[] = []
  readonly #sockets: WebSocketServer
  readonly #unauthenticated = new Map<Socket, Handshaking>()
  /** The connections whose TLS handshake has not finished, by their local and remote addresses. */
  readonly #beforeTls = new Map<string, BeforeTls>()

  constructor(
    { options, tls, protocols }: { options: PeerOptions; tls: Tls | undefined; protocols: Protocols },
    on: PeerListenerEvents,
  ) {
    this.#options = options
    this.#on = on
    this.#sockets = new WebSocketServer({ noServer: true, clientTracking: false, ...socketOptions(options) })
    this.#sockets.on('headers', (headers) => headers.push(`${protocolHeader}: ${formatRange(protocols)}`))

    const httpOptions = { maxHeaderSize: options.maxPreauthBytes }
    const refuse = (_request: IncomingMessage, response: ServerResponse): void => {
      response
        .writeHead(426, { Connection: 'close', Upgrade: 'websocket', 'Content-Type': 'text/plain' })
        .end(peersOnly)
    }
    this.#server = tls
      ? createSecureServer({ ...httpOptions, ...peerPortOptions(tls), handshakeTimeout: options.preauthMs }, refuse)
      : createServer(httpOptions, refuse)

    if (tls) this.#server.on('connection', (raw) => this.#awaitTls(raw))
    this.#server.on('tlsClientError', (error: NodeJS.ErrnoException, raw: TLSSocket) => {
      // A stopping node ends its attempts to connect in the middle of a handshake. That is no sign of wrong
      // credentials.
      const hasHungUp = error.code === 'ECONNRESET' && !raw.authorizationError
      on.onRefused(
        raw.remoteAddress ?? '',
        explainTlsFailure(error, raw),
        hasHungUp ? 'ECONNRESET' : closeCodes.wrongSecret,
      )
    })
    this.#server.on(tls ? 'secureConnection' : 'connection', (raw) => this.#accept(raw))
    this.#server.on('upgrade', (request, raw, head) => this.#upgrade(request, raw as Socket, head))
    this.#server.on('clientError', (error: ParseError, raw) => this.#respondToParseError(raw as Socket, error))
  }

  applyConfig(tls: Tls): void {
    if (this.#server instanceof SecureServer) this.#server.setSecureContext(peerPortOptions(tls))
  }

  get unauthenticated(): number {
    return this.#unauthenticated.size
  }

  /**
   * Listens on the same port at all of these IP addresses. If `port` is 0, the port that is assigned for the first
   * address is used for all of them.
   */
  async listen(addresses: readonly string[], port: number): Promise<{ port: number }> {
    const [first = '', ...others] = addresses
    await once(this.#server.listen({ ...ownPort, port, host: first }), 'listening')
    const mayUseInternals = !this.#options.standardSockets && !(this.#server instanceof SecureServer)
    if (mayUseInternals) acceptBufferedSockets(this.#server, this.#options.silentMs)
    const bound = { port: (this.#server.address() as AddressInfo).port }
    this.#others = await listenOnOtherAddresses(this.#server, others, bound)
    return bound
  }

  /** Stops accepting peers, and closes the unauthenticated ones. Resolves when all connections have closed. */
  async close(): Promise<void> {
    for (const { raw } of [...this.#beforeTls.values(), ...this.#unauthenticated.values()]) raw.destroy()
    const servers = [this.#server, ...this.#others].filter(({ listening }) => listening)
    const closeServer = (server: NetServer): Promise<void> => new Promise((resolve) => server.close(() => resolve()))
    await Promise.all(servers.map(closeServer))
  }

  /** Tracks a connection during its TLS handshake. Such connections have the same limit as unauthenticated peers. */
  #awaitTls(raw: Socket): void {
    const isFull = this.#beforeTls.size >= this.#options.maxUnauthenticated
    const oldest = isFull ? oldestOfBusiest(this.#beforeTls.values()) : undefined
    if (oldest) {
      this.#beforeTls.delete(oldest.ends)
      oldest.raw.destroy()
    }

    const ends = describeEndpoints(raw)
    this.#beforeTls.set(ends, { raw, from: raw.remoteAddress ?? '', ends, sinceMs: performance.now() })
    raw.on('close', () => this.#beforeTls.delete(ends))
  }

  /**
   * Registers a connection as unauthenticated, and starts the time limit of its handshake. If there are too many such
   * connections, another is closed to make space.
   */
  #accept(raw: Socket): void {
    const sinceMs = this.#beforeTls.get(describeEndpoints(raw))?.sinceMs ?? performance.now()
    this.#beforeTls.delete(describeEndpoints(raw))
    raw.setNoDelay(true)
    if (this.#unauthenticated.size >= this.#options.maxUnauthenticated) this.#evictOldest()

    const timer = setTimeout(() => this.#unauthenticated.get(raw)?.refuse(tooSlow), this.#options.preauthMs)
    const from = raw.remoteAddress ?? ''
    this.#unauthenticated.set(raw, {
      raw,
      from,
      sinceMs,
      timer,
      refuse: ({ reason, code }) => this.#refuse(raw, reason, code, 503),
    })
    raw.on('close', () => this.#release(raw))
  }

  /**
   * Finds the remote address with the most unauthenticated connections, and closes its oldest connection. Real nodes
   * authenticate within milliseconds, so idle connections cannot keep them out.
   */
  #evictOldest(): void {
    const oldest = oldestOfBusiest(this.#unauthenticated.values())
    if (!oldest) return
    this.#release(oldest.raw)
    oldest.refuse(new PeerError(closeCodes.tryLater, 'too many unauthenticated peers'))
  }

  #release(raw: Socket): void {
    clearTimeout(this.#unauthenticated.get(raw)?.timer)
    this.#unauthenticated.delete(raw)
  }

  /**
   * Refuses a connection with an HTTP error status. Just closing it would be unsafe: a new node that gets no response
   * from any address assumes that there is no cluster, and starts its own.
   */
  #refuse(raw: Socket, reason: string, code: number, status = code): void {
    this.#on.onRefused(raw.remoteAddress ?? '', reason, code)
    raw.on('error', () => {})
    raw.end(emptyResponse(status), () => raw.destroy())
  }

  /**
   * Completes the WebSocket upgrade of an incoming peer, and starts its handshake. A request with an `Origin` header
   * comes from a web page, and is refused.
   */
  #upgrade(request: IncomingMessage, raw: Socket, head: Buffer): void {
    const from = raw.remoteAddress ?? ''
    const waiting = this.#unauthenticated.get(raw)
    if (!waiting) return
    if (request.headers.origin !== undefined) {
      this.#refuse(raw, 'a web page', 403)
      return
    }
    // Ignore socket errors here: each is followed by the event `close`, which is handled.
    raw.on('error', () => {})
    this.#sockets.handleUpgrade(request, raw, head, (socket) => {
      socket.on('error', () => this.#on.onRefused(from, 'broken frames', closeCodes.badFrame))
      const announced = request.headers[protocolHeader.toLowerCase()]
      const { sinceMs } = waiting
      waiting.refuse = this.#on.onAccepted({ socket, raw, from, announced, sinceMs, release: () => this.#release(raw) })
    })
  }

  /**
   * Responds to input that is not HTTP, or whose headers are too large. node:http leaves that response to us, because
   * we listen for `clientError`.
   */
  #respondToParseError(raw: Socket, { code, rawPacket }: ParseError): void {
    if (!raw.writable) {
      raw.destroy()
      return
    }
    const status = code === 'HPE_HEADER_OVERFLOW' ? 431 : 400
    const isTls = rawPacket?.[0] === tlsHandshake
    this.#refuse(raw, isTls ? tlsUnexpected : 'not a WebSocket', status)
  }
}

/** Returns an explanation for the operator of why the TLS handshake of an incoming peer has failed. */
const explainTlsFailure = ({ code, message }: NodeJS.ErrnoException, { authorizationError }: TLSSocket): string => {
  // Despite its declared type, Node.js sets `authorizationError` to an error code and not to an Error.
  const refused = authorizationError ? String(authorizationError) : undefined
  if (refused === 'CERT_HAS_EXPIRED') return 'its certificate has expired: renew it'
  if (refused) return `its certificate is refused (${refused}): check its --tls-cert and the --peer-ca of this node`
  return code === 'ERR_SSL_HTTP_REQUEST' ? tlsMissing : `no TLS: ${code ?? message}`
}

/** Returns the oldest connection from the address that has the most connections. */
const oldestOfBusiest = <Waiting extends { readonly from: string }>(all: Iterable<Waiting>): Waiting | undefined => {
  const byAddress = new Map<string, Waiting[]>()
  for (const waiting of all) {
    const earlier = byAddress.get(waiting.from) ?? []
    byAddress.set(waiting.from, [...earlier, waiting])
  }

  let busiest: Waiting[] = []
  for (const connections of byAddress.values()) {
    if (connections.length > busiest.length) busiest = connections
  }
  return busiest[0]
}

const emptyResponse = (status: number): string =>
  `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n`
