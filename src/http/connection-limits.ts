import type { Socket } from 'node:net'
import type { Limit } from '../core/errors.js'
import { plainAddress } from '../runtime/address.js'
import { endsOf } from '../runtime/tls.js'
import type { TrustedProxies } from './access/client-address.js'
import { customerOf } from './access/client-address.js'
import type { HttpOptions } from './limits.js'

type Options = Pick<HttpOptions, 'connectionsMax' | 'connectionsPerAddressMax'>

/** Counts open connections, all of them and by client address. */
export class ConnectionLimits {
  readonly #byCustomer = new Map<string, number>()
  #open = 0

  constructor(
    private readonly options: Options,
    private readonly proxies: Pick<TrustedProxies, 'has'>,
  ) {}

  /** Counts a connection, or returns the limit that stands against it. */
  take(address: string): Limit | undefined {
    if (this.#open >= this.options.connectionsMax) return 'connections'
    const customer = customerOf(address)
    const open = this.#byCustomer.get(customer) ?? 0
    // All clients of a proxy share its address.
    if (open >= this.options.connectionsPerAddressMax && !this.proxies.has(address)) return 'connections_per_address'
    this.#open++
    this.#byCustomer.set(customer, open + 1)
    return undefined
  }

  give(address: string): void {
    const customer = customerOf(address)
    const open = this.#byCustomer.get(customer) ?? 0
    this.#open--
    if (open > 1) this.#byCustomer.set(customer, open - 1)
    else this.#byCustomer.delete(customer)
  }
}

/**
 * Counts TLS connections when they are accepted. One that never ends its handshake takes as much memory as any other. A
 * client beyond a limit is told so after its handshake.
 */
export class EarlyConnections {
  /** The TCP sockets below TLS, before and after their handshake. */
  readonly sockets = new Set<Socket>()
  readonly #refused = new Map<string, Limit>()

  constructor(private readonly limits: ConnectionLimits) {}

  /** `refusedMax`: maximum sockets that await a refusal. Others are closed. Returns the exceeded limit. */
  take(socket: Socket, refusedMax: number): Limit | undefined {
    const address = plainAddress(socket.remoteAddress ?? '')
    const limit = this.limits.take(address)
    this.sockets.add(socket)
    socket.on('close', () => this.sockets.delete(socket))
    if (!limit) socket.once('close', () => this.limits.give(address))
    else if (this.#refused.size >= refusedMax) socket.destroy()
    else {
      const name = endsOf(socket)
      this.#refused.set(name, limit)
      socket.once('close', () => this.#refused.delete(name))
    }
    return limit
  }

  limitOf(socket: Socket): Limit | undefined {
    return this.#refused.get(endsOf(socket))
  }
}
