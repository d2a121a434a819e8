// One attempt to open a link to a peer address: the connection, the handshake, and a diagnosis if either fails.
//
// `Links` calls `dial` for each attempt that the dialer asks for. `dial` always resolves within the time limit
// of the handshake. It recognizes common configuration mistakes, such as dialling a client port or forgetting TLS.
import { once } from 'node:events'
import type { IncomingMessage } from 'node:http'
import { isIP, type LookupFunction, type Socket, type TcpSocketConnectOpts } from 'node:net'
import { connect } from 'node:tls'
import { type ClientOptions, WebSocket } from 'ws'
import { parseAddress } from '../../runtime/address.js'
import { connectBuffered } from '../../runtime/socket-internals.js'
import { formatDay, peerDialOptions } from '../../runtime/tls.js'
import type { ClusterTransportOptions } from '../transport.js'
import { isResponse, PeerError, tooSlow } from '../wire/peer-error.js'
import { formatRange, negotiateVersion, type Protocols, protocolHeader } from '../wire/versions.js'
import { type HandshakeEvents, HandshakeExchange, type PeerHandshake } from './handshake.js'
import { type PeerOptions, socketOptions } from './limits.js'

interface DialDependencies
  extends Pick<ClusterTransportOptions, 'self' | 'tls'>,
    Pick<HandshakeEvents, 'onHello' | 'onAuthenticated'> {
  readonly protocols: Protocols
  readonly options: PeerOptions
  readonly signal: AbortSignal
  readonly address: string
  /** The IP address to connect to, if `address` has a host name that may resolve to several. */
  readonly ip: string | undefined
  handshake(protocol: number): PeerHandshake
}

/** Why a connection attempt has failed: a WebSocket close code, or an error code of the operating system. */
export interface DialFailure {
  readonly code: number | string
  /**
   * An explanation of the failed connection attempt, for the operator. It is present only if this node, rather than the
   * peer, has detected the error.
   */
  readonly reason?: string
}

const codeOf = (error: Error): string => ('code' in error ? String(error.code) : error.message)

/**
 * Returns the `User-Agent` that names this node in the logs of proxies. The name is percent-encoded, because it may
 * contain any characters.
 */
export const formatUserAgent = (name: string): string => `carillon (${encodeURIComponent(name)})`

/**
 * Returns a DNS lookup function that always yields this IP address. The certificate is still checked against the host
 * name.
 */
const fixedLookup =
  (address: string): LookupFunction =>
  (_host, options, done) => {
    const family = isIP(address)
    if (options.all) done(null, [{ address, family }])
    else done(null, address, family)
  }

/** Opens the TCP connection of a WebSocket. `path` is that of the request, and would name a Unix socket. */
const createConnection = (({ path: _path, ...options }: TcpSocketConnectOpts & { readonly path?: string }): Socket =>
  connectBuffered(options)) as NonNullable<ClientOptions['createConnection']>

/** One attempt to open a link to a peer address. It connects, runs the handshake, and reports exactly one result. */
class Dial {
  readonly #socket: WebSocket
  #exchange: HandshakeExchange | undefined
  /** Why the attempt has failed. Only the first failure is kept, because later ones are its consequences. */
  #failure: DialFailure | undefined
  /**
   * True once our side of the TLS handshake is done. With TLS 1.3 the peer checks our certificate only afterwards, so a
   * reset from then on suggests that it has refused the certificate.
   */
  #isSecure = false
  /**
   * True from when the TCP connection is accepted until the server accepts the WebSocket upgrade, or the attempt times
   * out.
   */
  #awaitsUpgrade = false

  constructor(private readonly dependencies: DialDependencies) {
    const { address, self, tls, protocols } = dependencies
    // Request the path `/peer`. A peer port accepts any path, but a client port responds with 404, which reveals that
    // `--join` names the wrong port.
    this.#socket = new WebSocket(`${tls ? 'wss' : 'ws'}://${address}/peer`, {
      ...(tls ? peerDialOptions(tls) : !dependencies.options.standardSockets && { createConnection }),
      ...socketOptions(dependencies.options),
      ...(dependencies.ip && { lookup: fixedLookup(dependencies.ip) }),
      headers: { 'User-Agent': formatUserAgent(self.name), [protocolHeader]: formatRange(protocols) },
      finishRequest: (request) => {
        request.on('socket', (raw) => {
          raw.once('connect', () => {
            this.#awaitsUpgrade = true
          })
          raw.once('secureConnect', () => {
            this.#isSecure = true
          })
        })
        request.end()
      },
      // Use a WebSocket mask of zeros, which is cheaper. Masking protects old proxies from malicious web pages, and is
      // not needed between nodes.
      generateMask: (mask) => mask.fill(0),
    })
  }

  /** Resolves with undefined once the handshake has succeeded, or with the failure once the socket has closed. */
  run(): Promise<DialFailure | undefined> {
    const { options, signal } = this.dependencies
    const socket = this.#socket
    return new Promise((resolve) => {
      const abort = (): void => socket.terminate()
      const timer = setTimeout(() => this.#expire(), options.preauthMs)
      const settle = (failure?: DialFailure): void => {
        clearTimeout(timer)
        signal.removeEventListener('abort', abort)
        resolve(failure)
      }
      signal.addEventListener('abort', abort)
      socket.on('upgrade', (response) => {
        this.#awaitsUpgrade = false
        socket.once('open', () => this.#startHandshake(response, settle))
      })
      socket.on('error', (error) => {
        const code = codeOf(error)
        const isResetAfterTls = this.#isSecure && !isResponse(code)
        this.#failure ??= { code: isResetAfterTls ? 'CERTIFICATE_REFUSED' : code }
      })
      socket.on('close', (code) => settle(this.#failure ?? { code }))
    })
  }

  /**
   * True if the address accepted a plain connection and then closed it without a response, as a server with TLS would.
   */
  get closedWithoutResponse(): boolean {
    return this.#awaitsUpgrade && !this.dependencies.tls && !this.dependencies.signal.aborted
  }

  /** Ends an attempt that has run out of time, during the handshake or before it. */
  #expire(): void {
    this.#awaitsUpgrade = false
    this.#failure ??= this.#exchange ? tooSlow : { code: 'ETIMEDOUT' }
    if (this.#exchange) this.#exchange.refuse(tooSlow)
    else this.#socket.terminate()
  }

  /**
   * Agrees on a protocol version from the upgrade response, and starts the handshake. Calls `done` if that succeeds.
   */
  #startHandshake({ socket: raw, headers }: IncomingMessage, done: () => void): void {
    const { protocols, handshake, options, onHello, onAuthenticated } = this.dependencies
    const protocol = negotiateVersion(protocols, headers[protocolHeader.toLowerCase()])
    if (protocol instanceof PeerError) {
      this.#failure ??= protocol
      this.#socket.close(protocol.code)
      return
    }
    this.#exchange = new HandshakeExchange({
      socket: this.#socket,
      raw: raw.setNoDelay(true),
      handshake: handshake(protocol),
      options,
      on: {
        onHello,
        onAuthenticated: (connection) => {
          onAuthenticated(connection)
          done()
        },
        onRefused: (refusal) => {
          this.#failure ??= refusal
        },
      },
    })
  }
}

interface TlsServer {
  /**
   * When the server's certificate expires, in milliseconds since 1970. Undefined if the server has presented no
   * certificate.
   */
  readonly certificateEndMs?: number
}

/**
 * Tests whether the server at this address speaks TLS, and returns undefined if it does not. This helps to diagnose a
 * plain connection that was closed without a response, which either a TLS server or a proxy without an upstream may do.
 */
const detectTls = async ({ address, ip, options, signal }: DialDependencies): Promise<TlsServer | undefined> => {
  const { host, port } = parseAddress(address) ?? { host: '', port: 0 }
  // This connection only tests whether the server speaks TLS, and sends no data, so it need not verify the certificate.
  const socket = connect({ host, port, ...(ip && { lookup: fixedLookup(ip) }), rejectUnauthorized: false })
  // The socket may emit more errors after the first error has ended the probe. Ignore them, so that they are not thrown
  // as unhandled.
  socket.on('error', () => {})
  try {
    await once(socket, 'secureConnect', { signal: AbortSignal.any([signal, AbortSignal.timeout(options.preauthMs)]) })
    return { certificateEndMs: Date.parse(socket.getPeerCertificate().valid_to) }
  } catch (error) {
    // A TLS alert, such as a demand for a client certificate, also proves that the server speaks TLS. Any other error
    // means that the server speaks another protocol.
    const { code = '' } = error as NodeJS.ErrnoException
    return code.includes('ALERT') ? {} : undefined
  } finally {
    socket.destroy()
  }
}

/**
 * Returns an explanation for the error `CERT_HAS_EXPIRED`, which means that either the peer's certificate or its CA has
 * expired. `endMs`, the expiry time of the peer's certificate, distinguishes the two cases.
 */
const explainExpiry = (endMs = Number.POSITIVE_INFINITY): string =>
  endMs < Date.now()
    ? `its certificate expired on ${formatDay(endMs)}: renew it`
    : 'the CA of its certificate has expired'

/** Tries to open a link. Resolves with undefined on success, and otherwise with the reason for the failure. */
export const dial = async (dependencies: DialDependencies): Promise<DialFailure | undefined> => {
  const attempt = new Dial(dependencies)
  const failure = await attempt.run()
  if (!failure) return undefined

  const hasExpired = failure.code === 'CERT_HAS_EXPIRED'
  const mayLackTls = !isResponse(failure.code) && attempt.closedWithoutResponse
  if (!hasExpired && !mayLackTls) return failure

  // These two failures are ambiguous. A second connection, which only starts TLS, finds their cause.
  const server = await detectTls(dependencies)
  if (hasExpired) return { ...failure, reason: explainExpiry(server?.certificateEndMs) }
  return server ? { code: 'TLS_MISSING' } : failure
}
