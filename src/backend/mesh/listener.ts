import { once } from 'node:events'
import { createServer, type IncomingMessage, type Server, type ServerResponse, STATUS_CODES } from 'node:http'
import { createServer as createSecureServer, Server as SecureServer } from 'node:https'
import type { AddressInfo, Server as NetServer, Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import { type WebSocket, WebSocketServer } from 'ws'
import { listenToo, ownPort } from '../../runtime/listening.js'
import type { Tls } from '../../runtime/tls.js'
import { endsOf, peerPort } from '../../runtime/tls.js'
import { closeCodes, PeerError, tooSlow } from '../wire/peer-error.js'
import { announce, type Protocols, protocolHeader } from '../wire/protocol.js'
import { type PeerOptions, socketOptions } from './limits.js'

/** A WebSocket whose peer has not proven the secret yet. */
export interface UnauthenticatedPeer {
  readonly socket: WebSocket
  readonly raw: Socket
  readonly from: string
  /** The protocols that the peer supports, as it wrote them. */
  readonly announced: unknown
  /** When its TCP connection was accepted, by `performance.now()`. The CAs of that time have checked it. */
  readonly sinceMs: number
  /** Call it once the peer is authenticated. */
  release(): void
}

export interface PeerListenerEvents {
  /** Starts the handshake. Returns a function that ends it, for when it takes too long. */
  accepted(peer: UnauthenticatedPeer): (refusal: PeerError) => void
  refused(from: string, reason: string, code: number): void
}

interface Handshaking {
  readonly raw: Socket
  readonly from: string
  readonly sinceMs: number
  readonly timer: NodeJS.Timeout
  refuse(refusal: PeerError): void
}

interface BeforeTls extends Pick<Handshaking, 'raw' | 'from' | 'sinceMs'> {
  readonly ends: string
}

/** The error of Node for bytes that are not HTTP. */
interface ParseError extends NodeJS.ErrnoException {
  readonly rawPacket?: Buffer
}

/** The first byte of a TLS connection. */
const tlsHandshake = 22

const peersOnly = 'This port is for other nodes. Clients use the client port, by default 7400.\n'
const tlsUnexpected = 'it speaks TLS and this node does not: use --tls-cert and --tls-key on all nodes or on none'
const tlsMissing = 'it speaks no TLS and this node does: use --tls-cert and --tls-key on all nodes or on none'

/** Says why a TLS handshake failed. */
const tlsFailure = ({ code, message }: NodeJS.ErrnoException, { authorizationError }: TLSSocket): string => {
  // Node.js sets an error code here, not an error.
  const refused = authorizationError ? String(authorizationError) : undefined
  if (refused === 'CERT_HAS_EXPIRED') return 'its certificate has expired: renew it'
  if (refused) return `its certificate is refused (${refused}): check its --tls-cert and the --peer-ca of this node`
  return code === 'ERR_SSL_HTTP_REQUEST' ? tlsMissing : `no TLS: ${code ?? message}`
}

/** Returns the first connection of the address that has the most. */
const oldestOfBusiest = <Waiting extends { readonly from: string }>(all: Iterable<Waiting>): Waiting | undefined => {
  const byAddress = new Map<string, Waiting[]>()
  for (const waiting of all) byAddress.set(waiting.from, [...(byAddress.get(waiting.from) ?? []), waiting])
  return [...byAddress.values()].reduce((most, each) => (each.length > most.length ? each : most), [])[0]
}

const plain = (status: number): string =>
  `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n`

/**
 * The peer port. It accepts WebSockets, and limits the number and time of unauthenticated peers from the first byte. It
 * refuses web pages, because a browser on a trusted network would send requests for anyone.
 */
export class PeerListener {
  readonly #options: PeerOptions
  readonly #on: PeerListenerEvents
  readonly #server: Server
  /** Servers for the other addresses of the host. They pass their connections to `#server`. */
  #others: readonly NetServer[] = []
  readonly #sockets: WebSocketServer
  readonly #unauthenticated = new Map<Socket, Handshaking>()
  /** Connections whose TLS handshake has not ended, by `endsOf`. */
  readonly #beforeTls = new Map<string, BeforeTls>()

  constructor(
    { options, tls, protocols }: { options: PeerOptions; tls: Tls | undefined; protocols: Protocols },
    on: PeerListenerEvents,
  ) {
    this.#options = options
    this.#on = on
    this.#sockets = new WebSocketServer({ noServer: true, clientTracking: false, ...socketOptions(options) })
    this.#sockets.on('headers', (headers) => headers.push(`${protocolHeader}: ${announce(protocols)}`))
    const plain = { maxHeaderSize: options.preauthBytes }
    const refuse = (_request: IncomingMessage, response: ServerResponse): void => {
      response
        .writeHead(426, { Connection: 'close', Upgrade: 'websocket', 'Content-Type': 'text/plain' })
        .end(peersOnly)
    }
    this.#server = tls
      ? createSecureServer({ ...plain, ...peerPort(tls), handshakeTimeout: options.preauthMs }, refuse)
      : createServer(plain, refuse)
    if (tls) this.#server.on('connection', (raw) => this.#awaitTls(raw))
    this.#server.on('tlsClientError', (error: NodeJS.ErrnoException, raw: TLSSocket) =>
      on.refused(raw.remoteAddress ?? '', tlsFailure(error, raw), closeCodes.wrongSecret),
    )
    this.#server.on(tls ? 'secureConnection' : 'connection', (raw) => this.#accept(raw))
    this.#server.on('upgrade', (request, raw, head) => this.#upgrade(request, raw as Socket, head))
    this.#server.on('clientError', (error: ParseError, raw) => this.#answerError(raw as Socket, error))
  }

  renew(tls: Tls): void {
    if (this.#server instanceof SecureServer) this.#server.setSecureContext(peerPort(tls))
  }

  get unauthenticated(): number {
    return this.#unauthenticated.size
  }

  /** Listens on the first address, and with the same port on the others. */
  async listen(addresses: readonly string[], port: number): Promise<{ port: number }> {
    const [first = '', ...others] = addresses
    await once(this.#server.listen({ ...ownPort, port, host: first }), 'listening')
    const bound = { port: (this.#server.address() as AddressInfo).port }
    this.#others = await listenToo(this.#server, others, bound)
    return bound
  }

  /** Accepts no more peers and closes unauthenticated ones. Resolves when all connections are closed. */
  async close(): Promise<void> {
    for (const { raw } of [...this.#beforeTls.values(), ...this.#unauthenticated.values()]) raw.destroy()
    const servers = [this.#server, ...this.#others].filter(({ listening }) => listening)
    await Promise.all(servers.map((server) => new Promise<void>((resolve) => server.close(() => resolve()))))
  }

  /** These connections have the same limit as unauthenticated peers. */
  #awaitTls(raw: Socket): void {
    const oldest = this.#beforeTls.size >= this.#options.unauthenticatedMax && oldestOfBusiest(this.#beforeTls.values())
    if (oldest) {
      this.#beforeTls.delete(oldest.ends)
      oldest.raw.destroy()
    }
    const ends = endsOf(raw)
    this.#beforeTls.set(ends, { raw, from: raw.remoteAddress ?? '', ends, sinceMs: performance.now() })
    raw.on('close', () => this.#beforeTls.delete(ends))
  }

  #accept(raw: Socket): void {
    const sinceMs = this.#beforeTls.get(endsOf(raw))?.sinceMs ?? performance.now()
    this.#beforeTls.delete(endsOf(raw))
    raw.setNoDelay(true)
    if (this.#unauthenticated.size >= this.#options.unauthenticatedMax) this.#makeRoom()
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
   * Closes the oldest unauthenticated peer of the address with the most. Nodes need only milliseconds to authenticate,
   * so silent connections cannot keep them out.
   */
  #makeRoom(): void {
    const oldest = oldestOfBusiest(this.#unauthenticated.values())
    if (!oldest) return
    this.#release(oldest.raw)
    oldest.refuse(new PeerError(closeCodes.tryLater, 'too many unauthenticated peers'))
  }

  #release(raw: Socket): void {
    clearTimeout(this.#unauthenticated.get(raw)?.timer)
    this.#unauthenticated.delete(raw)
  }

  /** Answers before closing, because a new node founds a cluster if it gets no response anywhere. */
  #refuse(raw: Socket, reason: string, code: number, status = code): void {
    this.#on.refused(raw.remoteAddress ?? '', reason, code)
    raw.on('error', () => {})
    raw.end(plain(status), () => raw.destroy())
  }

  #upgrade(request: IncomingMessage, raw: Socket, head: Buffer): void {
    const from = raw.remoteAddress ?? ''
    const waiting = this.#unauthenticated.get(raw)
    if (!waiting) return
    if (request.headers.origin !== undefined) {
      this.#refuse(raw, 'a web page', 403)
      return
    }
    // An error is always followed by 'close', which is handled.
    raw.on('error', () => {})
    this.#sockets.handleUpgrade(request, raw, head, (socket) => {
      socket.on('error', () => this.#on.refused(from, 'broken frames', closeCodes.badFrame))
      const announced = request.headers[protocolHeader.toLowerCase()]
      const { sinceMs } = waiting
      waiting.refuse = this.#on.accepted({ socket, raw, from, announced, sinceMs, release: () => this.#release(raw) })
    })
  }

  /** Answers bytes that are not HTTP, and headers that are too large. Node.js leaves this to `clientError`. */
  #answerError(raw: Socket, { code, rawPacket }: ParseError): void {
    if (!raw.writable) {
      raw.destroy()
      return
    }
    const status = code === 'HPE_HEADER_OVERFLOW' ? 431 : 400
    const isTls = rawPacket?.[0] === tlsHandshake
    this.#refuse(raw, isTls ? tlsUnexpected : 'not a WebSocket', status)
  }
}
