// Paces the TLS handshakes of the client port, so that a flood of new connections cannot stall existing clients.
import type { Socket } from 'node:net'
import { createServer, type Server } from 'node:tls'
import { missing } from '../../core/log/missing.js'
import { Queue } from '../../runtime/queue.js'
import { clientPort, describeEndpoints, type Tls } from '../../runtime/tls.js'
import { addressKey } from '../access/client-address.js'

/**
 * An accepted connection that has not finished its TLS handshake. Either `secured` or `abandoned` is called later, but
 * never both.
 */
export interface TlsHandshake {
  readonly socket: Socket
  readonly address: string
  secured(socket: Socket): void
  /** Called if the connection closes before its handshake is complete. */
  abandoned(): void
}

const ignore = (): void => {}

/**
 * Starts one TLS handshake in each turn of the event loop, taking the clients' addresses in rotation. A handshake takes
 * about a millisecond, so hundreds together would stall other clients. A connection that sends nothing gets no TLS
 * state.
 */
export class Handshakes {
  /** A TLS server that never listens. It only performs the handshakes of the connections that `add` passes to it. */
  readonly #server: Server
  readonly #open = new Map<string, TlsHandshake>()
  /** The functions that start the waiting handshakes, by address. The order of the entries is the order of turns. */
  readonly #turns = new Map<string, Queue<() => void>>()

  /** A client has `timeoutMs` to begin its handshake, and the same time again to finish it. */
  constructor(
    tls: Tls,
    private readonly timeoutMs: number,
    private readonly failed: (address: string) => void,
  ) {
    this.#server = createServer({ ...clientPort(tls), handshakeTimeout: timeoutMs, ALPNProtocols: ['http/1.1'] })
    this.#server.on('secureConnection', (socket) => this.#secured(socket))
    this.#server.on('tlsClientError', (_, socket) => {
      failed(socket.remoteAddress ?? '')
      socket.destroy()
    })
  }

  add(handshake: TlsHandshake): void {
    const { socket, address } = handshake
    const name = describeEndpoints(socket)
    const timer = setTimeout(() => {
      this.failed(address)
      socket.destroy()
    }, this.timeoutMs).unref()
    this.#open.get(name)?.abandoned()
    this.#open.set(name, handshake)
    // Allow half-open connections only after the handshake. Otherwise a client that disconnects during the handshake
    // would count against the connection limit until the timeout.
    socket.allowHalfOpen = false
    socket.on('error', ignore).once('close', () => {
      clearTimeout(timer)
      if (this.#open.get(name) !== handshake) return
      this.#open.delete(name)
      handshake.abandoned()
    })
    socket.once('readable', () => {
      // `readable` without data means that the client has closed the connection without sending anything.
      if (socket.readableLength === 0) return void socket.destroy()
      this.#enqueue(addressKey(address), () => {
        clearTimeout(timer)
        if (!socket.destroyed) this.#server.emit('connection', socket)
      })
    })
  }

  /** Replaces the certificate for new connections after a reload. */
  applyConfig(tls: Tls): void {
    this.#server.setSecureContext(clientPort(tls))
  }

  /** Closes all connections that have not finished their handshake. */
  close(): void {
    for (const { socket } of this.#open.values()) socket.destroy()
  }

  #secured(socket: Socket): void {
    const name = describeEndpoints(socket)
    const handshake = this.#open.get(name)
    this.#open.delete(name)
    socket.allowHalfOpen = true
    if (handshake) handshake.secured(socket)
    else socket.destroy()
  }

  #enqueue(customer: string, start: () => void): void {
    if (this.#turns.size === 0) setImmediate(this.#next)
    const starts = this.#turns.get(customer) ?? new Queue()
    starts.add(start)
    this.#turns.set(customer, starts)
  }

  readonly #next = (): void => {
    const [customer, starts] = this.#turns.entries().next().value ?? missing()
    const start = starts.take()
    this.#turns.delete(customer)
    if (starts.length > 0) this.#turns.set(customer, starts)
    if (this.#turns.size > 0) setImmediate(this.#next)
    start?.()
  }
}
