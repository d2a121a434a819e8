import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import type { SocketReader } from '../../runtime/node-internals/socket-reader.js'
import type { Connection } from '../connection.js'
import type { ServerContext } from '../context.js'
import { errorResponseOf } from '../errors.js'
import { endWithError } from '../raw-response.js'
import { FastConnection } from './connection.js'
import { Handover } from './handover.js'

/** All connections that the fast path reads: events of their sockets, time limits, and the hand-over to node:http. */
export class FastConnections {
  readonly #onEnd: (this: Socket) => void
  readonly #onDrain: (this: Socket) => void
  readonly #onError: (this: Socket, error: Error) => void

  constructor(
    private readonly context: ServerContext,
    private readonly readByNodeHttp: (stream: Duplex) => void,
  ) {
    const { connections, workQueue } = context
    // All connections share these listeners, which saves memory.
    this.#onEnd = function () {
      workQueue.later(() => connections.of(this)?.fastPath?.ended())
    }
    this.#onDrain = function () {
      connections.of(this)?.fastPath?.drained()
    }
    // The socket closes after an error, and its `close` event is handled.
    this.#onError = () => {}
  }

  open(connection: Connection, reader: SocketReader): void {
    const { socket } = connection
    const fastPath = new FastConnection(this.context, connection, this, reader)
    connection.fastPath = fastPath
    socket.on('error', this.#onError).on('end', this.#onEnd).on('drain', this.#onDrain)
    reader.begin(fastPath)
  }

  /** Lets node:http read this connection from here on, beginning with these bytes. */
  handOver(fastPath: FastConnection, bytes: Buffer): void {
    const { connection, reader } = fastPath
    const { socket } = connection
    socket.off('end', this.#onEnd).off('drain', this.#onDrain)
    reader.end(bytes)
    // Without unwritten responses, node:http can use the socket itself.
    if (fastPath.hasUnwritten) this.readByNodeHttp(connection.relay(new Handover(fastPath)))
    else {
      this.readByNodeHttp(socket)
      socket.off('error', this.#onError)
    }
    if (!this.context.options.standardSockets) reader.splitInput(this.context.workQueue)
    socket.resume()
  }

  /** The client closed its sending side in the middle of a request. */
  refuseIncomplete({ connection }: FastConnection): void {
    endWithError(this.context, connection.socket, errorResponseOf('bad_request', 'this is not HTTP/1.1'))
  }

  /** Closes connections that have exceeded a time limit. */
  check(nowMs: number): void {
    const { connections, workQueue } = this.context
    for (const { fastPath } of connections.all()) {
      if (fastPath && this.#isLate(fastPath, nowMs)) workQueue.later(() => this.#expire(fastPath))
    }
  }

  #isLate(fastPath: FastConnection, nowMs: number): boolean {
    const { headerTimeoutMs, bodyTimeoutMs, keepAliveMs } = this.context.options
    const { dueSinceMs, idleSinceMs, isReceiving } = fastPath
    if (dueSinceMs !== undefined) return nowMs - dueSinceMs >= (isReceiving ? bodyTimeoutMs : headerTimeoutMs)
    return idleSinceMs !== undefined && nowMs - idleSinceMs >= keepAliveMs
  }

  /** Checks again, because input may have arrived since. */
  #expire(fastPath: FastConnection): void {
    const { connection } = fastPath
    if (connection.isReadClosed || !this.#isLate(fastPath, performance.now())) return
    if (fastPath.dueSinceMs === undefined) connection.socket.destroy()
    else endWithError(this.context, connection.socket, errorResponseOf('timeout', 'the request did not arrive in time'))
  }
}
