import type { IncomingMessage } from 'node:http'
import { SharedLimit } from '../core/channels/usage.js'
import { customerOf } from './access/client-address.js'
import type { Connection } from './connection.js'
import { headBytesOf } from './headers.js'
import type { HttpOptions } from './limits.js'

/** Heap in bytes: the objects of a request in node:http, and of each name and value in its head. */
const requestBytes = 2500
const textBytes = 32
/** Most heads are smaller. The limit for connections covers one such request on each. */
const freeHeadBytes = 2048

/** Requests behind others may use this part of the limit. The rest stays for clients with large heads. */
const pipelinedShare = 0.75
/** Refused requests stay until their connection has closed. They may use this part in addition. */
const closingShare = 0.2
/** One address may use this part of the room that other addresses leave. Its refused requests then still fit. */
const addressShare = 0.8

/** Returns the bytes that count for a request of node:http. `isBehind`: its connection holds an earlier request. */
export const heldBytesOf = (request: IncomingMessage, isBehind: boolean): number => {
  const bytes = headBytesOf(request) + request.rawHeaders.length * textBytes
  return isBehind ? bytes + requestBytes : Math.max(0, bytes - freeHeadBytes)
}

/**
 * Counts the heap of large heads, of requests behind others, and of incomplete WebSocket messages. A client can make the
 * node keep these for minutes.
 */
export class RequestMemory {
  readonly #byAddress = new SharedLimit(0, addressShare)
  readonly #byConnection = new WeakMap<Connection, number>()

  constructor(private readonly options: Pick<HttpOptions, 'requestMemoryBytes'>) {}

  /** True if the address of this connection holds more than its share. */
  isFull({ address }: Connection, isBehind: boolean, factor = 1): boolean {
    this.#byAddress.max = this.options.requestMemoryBytes * (isBehind ? pipelinedShare : 1) * factor
    return this.#byAddress.roomFor(customerOf(address)) < 0
  }

  /** True if a refused connection must close at once. */
  isOverfull(connection: Connection, isBehind: boolean): boolean {
    return this.isFull(connection, isBehind, 1 + closingShare)
  }

  claim(connection: Connection, bytes: number): void {
    // A closed connection would never release them.
    if (connection.socket.destroyed) return
    this.#byAddress.add(customerOf(connection.address), bytes)
    this.#byConnection.set(connection, (this.#byConnection.get(connection) ?? 0) + bytes)
  }

  /** Without `bytes`, it releases all that the connection holds. */
  release(connection: Connection, bytes = Number.POSITIVE_INFINITY): void {
    const held = bytes > 0 && this.#byConnection.get(connection)
    if (!held) return
    const released = Math.min(held, bytes)
    this.#byAddress.add(customerOf(connection.address), -released)
    this.#byConnection.set(connection, held - released)
  }
}
