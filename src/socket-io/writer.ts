// Writes packets to clients as Socket.IO does, but to receivers that the adapter has chosen.
//
// `Adapter.prototype.broadcast` cannot do that: `io.attachApp` replaces it by a method that publishes to all clients of
// a namespace, whichever receivers it is given.
import type { EventEmitter } from 'node:events'
import type { Writable } from 'node:stream'
import { Adapter, type BroadcastFlags, type Room } from 'socket.io-adapter'
import type { Packet } from './entry.js'

/** A connection of Engine.IO. The sockets of several namespaces may share it. */
interface Connection extends EventEmitter {
  readonly transport: { readonly writable: boolean; readonly socket?: { readonly _socket?: Writable } }
  close(): void
}

/** What the adapter uses of a socket. The members from `pid` on are private in Socket.IO, and a test watches them. */
export interface Socket {
  readonly id: string
  readonly rooms: ReadonlySet<Room>
  readonly data: unknown
  readonly handshake: object
  readonly conn: Connection
  readonly pid: string
  readonly acks: Map<number, (response: unknown) => void>
  readonly client: { writeToEngine(chunks: unknown[], options: object): void }
  packet(packet: Packet, flags?: BroadcastFlags): void
  notifyOutgoingListeners(packet: Packet): void
  _onclose(reason: string): void
}

/** What the adapter uses of a namespace. */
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

/** Encodes a packet, and adds its WebSocket frame to `options`, so that all receivers share that work. */
const encodeOnce: (packet: Packet, options: object) => unknown[] = Object(Adapter.prototype)._encode

/** The writer of one server. */
export class Writer {
  /** The connections that have taken packets in this turn of the event loop. */
  readonly #flushed = new Set<Connection>()
  readonly #watched = new WeakSet<Connection>()

  constructor(private readonly server: Namespace['server']) {}

  watch(connection: Connection): void {
    if (this.#watched.has(connection)) return
    this.#watched.add(connection)
    connection.on('flush', (packets: readonly unknown[]) => {
      if (this.#flushed.size === 0) setImmediate(() => this.#flushed.clear())
      this.#flushed.add(connection)
      // The events of a batch leave in one system call. Engine.IO would make one for each.
      const stream = packets.length > 1 ? connection.transport.socket?._socket : undefined
      stream?.cork()
      if (stream) process.nextTick(() => stream.uncork())
    })
  }

  /**
   * Encodes a packet now, and returns a function that sends it. A volatile packet is dropped only for a client that is
   * still busy with an earlier turn. Socket.IO's own rule would drop all but the first event of each batch.
   */
  prepare(nsp: string, packet: Packet, { volatile, compress }: BroadcastFlags = {}): (socket: Socket) => void {
    const options = { preEncoded: true, compress }
    const chunks = encodeOnce.call(this.server, { ...packet, nsp }, options)
    return ({ conn, client }) => {
      if (!volatile || conn.transport.writable || this.#flushed.has(conn)) client.writeToEngine(chunks, options)
    }
  }

  /** Returns the arguments of an event as they travel in the log. A program's own parser may carry more than JSON can. */
  pack(data: readonly unknown[] = []): readonly unknown[] {
    return this.server._opts.parser ? this.server.encoder.encode({ type: packetTypes.event, nsp: '/', data }) : data
  }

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
