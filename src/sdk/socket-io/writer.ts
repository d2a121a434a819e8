// Writes packets to clients as Socket.IO does, but only to the sockets that the adapter has chosen.
//
// The inherited `Adapter.prototype.broadcast` cannot be used for that purpose: `io.attachApp` (uWebSockets.js) replaces
// it with a method that ignores the chosen sockets and publishes to all clients of a namespace.
import type { EventEmitter } from 'node:events'
import type { Writable } from 'node:stream'
import { Adapter, type BroadcastFlags, type Room } from 'socket.io-adapter'
import type { Packet } from './entry.js'

/** An Engine.IO connection. The sockets of several namespaces may share one connection. */
interface EngineConnection extends EventEmitter {
  readonly transport: { readonly writable: boolean; readonly socket?: { readonly _socket?: Writable } }
  close(): void
}

/**
 * The parts of a Socket.IO socket that the adapter uses. `pid` and the members below it are private API of Socket.IO; a
 * test checks that they still exist.
 */
export interface Socket {
  readonly id: string
  readonly rooms: ReadonlySet<Room>
  readonly data: unknown
  readonly handshake: object
  readonly conn: EngineConnection
  readonly pid: string
  readonly acks: Map<number, (response: unknown) => void>
  readonly client: { writeToEngine(chunks: unknown[], options: object): void }
  packet(packet: Packet, flags?: BroadcastFlags): void
  notifyOutgoingListeners(packet: Packet): void
  _onclose(reason: string): void
}

/** The parts of a Socket.IO namespace that the adapter uses. */
export interface Namespace {
  readonly name: string
  readonly sockets: ReadonlyMap<string, Socket>
  readonly server: {
    readonly encoder: { encode(packet: Packet): unknown[] }
    readonly _opts: {
      readonly connectionStateRecovery?: { readonly maxDisconnectionDuration?: number }
      readonly parser?: { readonly Decoder: new () => EventEmitter & { add(chunk: unknown): void } }
    }
  }
  readonly _preConnectSockets: ReadonlyMap<string, Socket>
  _ids: number
  _remove(socket: Socket): void
  _onServerSideEmit(args: unknown[]): void
}

export const packetTypes = { connect: 0, disconnect: 1, event: 2 }

/**
 * Socket.IO's private `_encode` method. It encodes a packet and caches the WebSocket frame in `options`, so that a
 * broadcast is encoded only once for all receivers.
 */
const encodeOnce: (packet: Packet, options: object) => unknown[] = Object(Adapter.prototype)._encode

/** Encodes packets and writes them to the clients of one Socket.IO server. */
export class PacketWriter {
  /** The connections that have accepted packets during the current turn of the event loop. */
  readonly #flushed = new Set<EngineConnection>()
  readonly #watched = new WeakSet<EngineConnection>()

  constructor(private readonly server: Namespace['server']) {}

  /**
   * Observes when a connection flushes its packets. That lets `prepare` tell whether the connection is busy from this
   * turn of the event loop or an earlier one, and lets several packets share one system call.
   */
  watch(connection: EngineConnection): void {
    if (this.#watched.has(connection)) return
    this.#watched.add(connection)
    connection.on('flush', (packets: readonly unknown[]) => {
      if (this.#flushed.size === 0) setImmediate(() => this.#flushed.clear())
      this.#flushed.add(connection)

      // Cork the socket, so that the events of a batch are written in one system call instead of one each.
      if (packets.length <= 1) return
      const tcpSocket = connection.transport.socket?._socket
      if (!tcpSocket) return
      tcpSocket.cork()
      process.nextTick(() => tcpSocket.uncork())
    })
  }

  /**
   * Encodes a packet once, and returns a function that sends it to a socket. A volatile packet is dropped only if the
   * connection is still busy from an earlier turn of the event loop. (Socket.IO drops it whenever the connection is
   * busy, which would lose all but the first volatile event of each batch.)
   */
  prepare(nsp: string, packet: Packet, { volatile, compress }: BroadcastFlags = {}): (socket: Socket) => void {
    const options = { preEncoded: true, compress }
    const chunks = encodeOnce.call(this.server, { ...packet, nsp }, options)
    return ({ conn, client }) => {
      const mustDrop = volatile && !conn.transport.writable && !this.#flushed.has(conn)
      if (!mustDrop) client.writeToEngine(chunks, options)
    }
  }

  /**
   * Encodes the arguments of an event for the log. If the application has configured a custom Socket.IO parser, that
   * parser is used, because it may support values that JSON does not.
   */
  pack(data: readonly unknown[] = []): readonly unknown[] {
    return this.server._opts.parser ? this.server.encoder.encode({ type: packetTypes.event, nsp: '/', data }) : data
  }

  /** Decodes the arguments of an event that `pack` has encoded, with the application's custom parser if it has one. */
  unpack(packed: readonly unknown[] = []): readonly unknown[] {
    const { parser } = this.server._opts
    if (!parser) return packed
    let data: readonly unknown[] = []
    const decoder = new parser.Decoder()
    decoder.on('decoded', (packet) => {
      data = packet.data
    })
    for (const chunk of packed) decoder.add(chunk)
    return data
  }
}
