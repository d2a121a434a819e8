import type { Socket } from 'node:net'
import { plainAddress } from '../runtime/address.js'
import { Queue } from '../runtime/queue.js'
import { customerOf } from './access/client-address.js'

interface HandshakesOptions {
  /** A connection is closed if its handshake has not begun after this time. */
  readonly timeoutMs: number
  /** Passes the socket to node:tls. */
  readonly start: (socket: Socket) => void
  readonly timedOut: (address: string) => void
}

interface Waiting {
  readonly customer: string
  readonly starts: Queue<() => void>
}

const ignore = (): void => {}

/**
 * Begins one TLS handshake in each turn of the event loop. One takes about a millisecond, so hundreds at once would
 * stall other clients. Addresses take turns. A connection that sends nothing gets no TLS state.
 */
export class Handshakes {
  readonly #byCustomer = new Map<string, Waiting>()
  readonly #turns = new Queue<Waiting>()

  constructor(private readonly options: HandshakesOptions) {}

  add(socket: Socket): void {
    const { timeoutMs, start, timedOut } = this.options
    if (socket.destroyed) return
    const address = plainAddress(socket.remoteAddress ?? '')
    const timer = setTimeout(() => {
      timedOut(address)
      socket.destroy()
    }, timeoutMs).unref()
    socket.on('error', ignore).once('close', () => clearTimeout(timer))
    socket.once('readable', () => {
      // The client has closed the connection without a byte.
      if (socket.readableLength === 0) return void socket.destroy()
      this.#enqueue(customerOf(address), () => {
        clearTimeout(timer)
        if (!socket.destroyed) start(socket)
      })
    })
  }

  #enqueue(customer: string, start: () => void): void {
    if (this.#turns.length === 0) setImmediate(this.#next)
    let waiting = this.#byCustomer.get(customer)
    if (!waiting) {
      waiting = { customer, starts: new Queue() }
      this.#byCustomer.set(customer, waiting)
      this.#turns.add(waiting)
    }
    waiting.starts.add(start)
  }

  readonly #next = (): void => {
    const waiting = this.#turns.take()
    if (!waiting) return
    const start = waiting.starts.take()
    if (waiting.starts.length > 0) this.#turns.add(waiting)
    else this.#byCustomer.delete(waiting.customer)
    if (this.#turns.length > 0) setImmediate(this.#next)
    start?.()
  }
}
