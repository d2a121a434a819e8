import { once } from 'node:events'
import { isIP, type LookupFunction, type Socket } from 'node:net'
import { connect } from 'node:tls'
import { WebSocket } from 'ws'
import { parseAddress } from '../../runtime/address.js'
import { dayOf, peerDial } from '../../runtime/tls.js'
import type { BackendOptions } from '../backend.js'
import { isAnswer, PeerError, tooSlow } from '../wire/peer-error.js'
import { agree, announce, type Protocols, protocolHeader } from '../wire/protocol.js'
import { type Handshake, HandshakeSession, type Hello } from './handshake.js'
import { type PeerOptions, socketOptions } from './limits.js'

interface DialDependencies extends Pick<BackendOptions, 'self' | 'tls'> {
  readonly protocols: Protocols
  readonly options: PeerOptions
  readonly signal: AbortSignal
  readonly address: string
  /** One of the IP addresses of the name in `address`. */
  readonly ip: string | undefined
  handshake(protocol: number): Handshake
  met(hello: Hello): PeerError | undefined
  greeted(hello: Hello, socket: WebSocket, protocol: number): void
}

/** Why there is no link: the close code of the WebSocket, or an error code of the system. */
export interface Failure {
  readonly code: number | string
  /** An explanation, if this side found the error. */
  readonly reason?: string
}

const codeOf = (error: Error): string => ('code' in error ? String(error.code) : error.message)

/** Names the node in the logs of proxies. Names may contain any text, so encode them for the header. */
export const userAgentOf = (name: string): string => `carillon (${encodeURIComponent(name)})`

/** Returns a lookup for a known IP address. The certificate is still checked for the host name. */
const answering =
  (address: string): LookupFunction =>
  (_host, options, done) => {
    const family = isIP(address)
    if (options.all) done(null, [{ address, family }])
    else done(null, address, family)
  }

/** One attempt to link an address: connect, run the handshake, and report one result. */
class Dial {
  readonly #dependencies: DialDependencies
  readonly #socket: WebSocket
  #raw: Socket | undefined
  #announced: unknown
  #greeting: HandshakeSession | undefined
  #failure: Failure | undefined
  /** With TLS 1.3, the peer checks our certificate after this point, and closes the connection if its CA is wrong. */
  #isSecure = false
  #isConnected = false
  #isExpired = false

  constructor(dependencies: DialDependencies) {
    this.#dependencies = dependencies
    const { address, self, tls, protocols } = dependencies
    // A peer port takes any path. A client port answers 404 for this one, which reveals the mistake.
    this.#socket = new WebSocket(`${tls ? 'wss' : 'ws'}://${address}/peer`, {
      ...(tls ? peerDial(tls) : {}),
      ...socketOptions(dependencies.options),
      ...(dependencies.ip && { lookup: answering(dependencies.ip) }),
      headers: { 'User-Agent': userAgentOf(self.name), [protocolHeader]: announce(protocols) },
      finishRequest: (request) => {
        request.on('socket', (raw) => {
          raw.once('connect', () => {
            this.#isConnected = true
          })
          raw.once('secureConnect', () => {
            this.#isSecure = true
          })
        })
        request.end()
      },
      // Masks protect old proxies from web pages. Nodes use a mask of zeros, which costs less.
      generateMask: (mask) => mask.fill(0),
    })
  }

  run(): Promise<Failure | undefined> {
    const { options, signal } = this.#dependencies
    const socket = this.#socket
    return new Promise((resolve) => {
      const abort = (): void => socket.terminate()
      const timer = setTimeout(() => this.#expire(), options.preauthMs)
      const settle = (failure?: Failure): void => {
        clearTimeout(timer)
        signal.removeEventListener('abort', abort)
        resolve(failure)
      }
      signal.addEventListener('abort', abort)
      socket.on('upgrade', ({ socket: raw, headers }) => {
        this.#raw = raw.setNoDelay(true)
        this.#announced = headers[protocolHeader.toLowerCase()]
      })
      socket.on('open', () => this.#greet(settle))
      socket.on('error', (error) => {
        const code = codeOf(error)
        this.#fail({ code: this.#isSecure && !isAnswer(code) ? 'CERTIFICATE_REFUSED' : code })
      })
      socket.on('close', (code) => settle(this.#failure ?? { code }))
    })
  }

  /** The address accepted a connection without TLS and closed it without a response. */
  get isCutOff(): boolean {
    return (
      this.#isConnected &&
      !this.#isExpired &&
      !this.#dependencies.tls &&
      !this.#raw &&
      !this.#dependencies.signal.aborted
    )
  }

  /** Only the first failure counts. The others follow from it. */
  #fail(failure: Failure): void {
    this.#failure ??= failure
  }

  #expire(): void {
    this.#isExpired = true
    if (this.#greeting) {
      this.#fail(tooSlow)
      this.#greeting.refuse(tooSlow)
      return
    }
    this.#fail({ code: 'ETIMEDOUT' })
    this.#socket.terminate()
  }

  #greet(done: () => void): void {
    const { protocols, handshake, options, met, greeted } = this.#dependencies
    if (!this.#raw) return
    const protocol = agree(protocols, this.#announced)
    if (protocol instanceof PeerError) {
      this.#fail(protocol)
      this.#socket.close(protocol.code)
      return
    }
    this.#greeting = new HandshakeSession({
      socket: this.#socket,
      raw: this.#raw,
      handshake: handshake(protocol),
      options,
      on: {
        met,
        greeted: (hello) => {
          greeted(hello, this.#socket, protocol)
          done()
        },
        refused: (refusal) => this.#fail(refusal),
      },
    })
  }
}

interface TlsServer {
  /** When its certificate ends, in calendar milliseconds. Undefined if it did not show one. */
  readonly certificateEndMs?: number
}

/**
 * Returns undefined if no server at this address speaks TLS. A server with TLS closes an unencrypted connection without
 * a response, like a proxy without a server behind it.
 */
const detectTls = async ({ address, ip, options, signal }: DialDependencies): Promise<TlsServer | undefined> => {
  const { host, port } = parseAddress(address) ?? { host: '', port: 0 }
  // Nothing is sent, so the certificate does not matter.
  const socket = connect({ host, port, ...(ip && { lookup: answering(ip) }), rejectUnauthorized: false })
  // Errors may follow the one that ends the attempt.
  socket.on('error', () => {})
  try {
    await once(socket, 'secureConnect', { signal: AbortSignal.any([signal, AbortSignal.timeout(options.preauthMs)]) })
    return { certificateEndMs: Date.parse(socket.getPeerCertificate().valid_to) }
  } catch (error) {
    // An alert is TLS, too: the server may ask for a certificate. Other errors mean that it sent something else.
    const { code = '' } = error as NodeJS.ErrnoException
    return code.includes('ALERT') ? {} : undefined
  } finally {
    socket.destroy()
  }
}

/** A certificate also counts as expired if its CA has expired. */
const expired = (endMs = Number.POSITIVE_INFINITY): string =>
  endMs < Date.now() ? `its certificate expired on ${dayOf(endMs)}: renew it` : 'the CA of its certificate has expired'

/** Returns why there is no link, or undefined if there is one. */
export const dial = async (dependencies: DialDependencies): Promise<Failure | undefined> => {
  const attempt = new Dial(dependencies)
  const failure = await attempt.run()
  const hasExpired = failure?.code === 'CERT_HAS_EXPIRED'
  if (!failure || (!hasExpired && (isAnswer(failure.code) || !attempt.isCutOff))) return failure
  const server = await detectTls(dependencies)
  if (hasExpired) return { ...failure, reason: expired(server?.certificateEndMs) }
  return server ? { code: 'TLS_MISSING' } : failure
}
