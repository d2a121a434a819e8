// The entry point `carillon/socket.io`: an adapter that connects the Socket.IO servers of an application through one
// Carillon channel.
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import type { Adapter } from 'socket.io-adapter'
import type { Node } from '../../server/node/embedded.js'
import { checkOptions } from '../client/core/options.js'
import type { Bus } from '../client/public.js'
import { CarillonAdapter, type SharedState } from './adapter.js'
import { type AdapterEntry, sessionKey } from './entry.js'
import { RecoveryHistory } from './history.js'
import { Log } from './log.js'
import { Peers } from './peers.js'
import { Sessions } from './sessions.js'
import { type Namespace, PacketWriter } from './writer.js'

export interface AdapterOptions {
  /** The Carillon channel that all Socket.IO servers of one application share. Default: `socket.io`. */
  readonly channel?: string | undefined
  /**
   * The minimum interval between two publishes by one Socket.IO server, in milliseconds. Events emitted in between are
   * sent as one batch. 0 lowers latency, but needs a much higher retention count. Default: 10.
   */
  readonly batchMs?: number | undefined
  /**
   * Receives errors from Carillon and from the application's listeners. Default: the errors are logged to the console.
   */
  readonly onError?: ((error: unknown) => void) | undefined
}

/** A client or an embedded node. An embedded node also emits an event when another node joins or leaves the cluster. */
type AnyBus = Bus & Partial<Pick<Node, 'name' | 'address' | 'on' | 'off'>>

/** How long `io.close()` waits for the last log entries to be stored, if Carillon does not respond. */
const closeTimeoutMs = 5000

/**
 * The adapter's state for one Socket.IO server. The server's namespaces share one subscription, which ends when the
 * last namespace closes.
 */
class SocketIoServer implements SharedState {
  readonly log: Log
  readonly peers: Peers
  readonly writer: PacketWriter
  readonly history: RecoveryHistory | undefined
  readonly sessions: Sessions | undefined
  readonly adapters = new Map<string, CarillonAdapter>()
  /**
   * Closed adapters that still have events to send to their last sockets. These adapters keep receiving the events of
   * other servers, so that those sockets see all events in order.
   */
  readonly #draining = new Set<CarillonAdapter>()
  #closing: Promise<void> | undefined

  /**
   * Subscribes to the shared log, and connects it to the list of other servers and to the adapters. The history and the
   * sessions exist only if the Socket.IO server has `connectionStateRecovery`.
   */
  constructor(
    private readonly bus: AnyBus,
    { channel = 'socket.io', batchMs = 10, onError = (error) => console.error('carillon:', error) }: AdapterOptions,
    io: Namespace['server'],
  ) {
    const maxDisconnectionMs = io._opts.connectionStateRecovery?.maxDisconnectionDuration
    this.log = new Log(
      bus,
      { channel, batchMs, maxDisconnectionMs: maxDisconnectionMs ?? 0 },
      {
        onBatch: (batch, entries, isLive) => this.peers.handleBatch(batch, entries, isLive),
        retain: (batch, entries) => this.history?.add(batch, entries),
        onCaughtUp: () => {
          for (const adapter of this.adapters.values()) adapter.refreshOffsets()
        },
        onEntry: (entry, offset) => this.#receive(entry, offset),
        onGap: () => this.history?.clear(),
        onLoss: () => {
          this.sessions?.invalidateAll()
          for (const adapter of this.adapters.values()) adapter.closeAllConnections()
        },
        onError,
      },
    )

    this.peers = new Peers(this.log)
    this.writer = new PacketWriter(io)
    this.history = maxDisconnectionMs === undefined ? undefined : new RecoveryHistory(maxDisconnectionMs)
    this.sessions = maxDisconnectionMs === undefined ? undefined : new Sessions(this.log, maxDisconnectionMs, onError)

    // Watch for nodes that leave the cluster only with the mesh backend, in which the embedded node has a peer address.
    // With JetStream, a NATS outage makes all other nodes seem to leave. Their Socket.IO servers would be considered
    // dead, and their clients would be recovered without the latest `socket.data`.
    if (bus.address) bus.on?.('peerLeft', this.#onPeerLeft)
    bus.on?.('peerJoined', this.peers.sendHeartbeat)
  }

  /**
   * Unregisters the adapter of a closed namespace. If it was the last one, also shuts down the server's shared state.
   */
  async onAdapterClosed(adapter: CarillonAdapter): Promise<void> {
    if (this.adapters.get(adapter.nsp.name) === adapter) this.adapters.delete(adapter.nsp.name)
    this.#draining.add(adapter)
    this.log.afterPending(() => this.#draining.delete(adapter))
    if (this.adapters.size > 0) return
    this.#closing ??= this.#close()
    await this.#closing
  }

  /**
   * Forgets another Socket.IO server as soon as its embedded node has left the cluster. Otherwise requests such as
   * `fetchSockets` would wait for that server until its heartbeats time out.
   */
  readonly #onPeerLeft = (name: string): void => this.peers.remove(({ node }) => node === name)

  /**
   * Handles an entry of another server. A reply goes to the request that waits for it, and any other entry goes to the
   * adapter of its namespace. If the entry is a request, `to` is the id to which a reply is addressed.
   */
  #receive(entry: AdapterEntry, offset: string): void {
    if (entry.type === 'reply') {
      this.peers.handleReply(entry)
      return
    }

    const adapter = this.adapters.get(entry.nsp)
    const to = 'request' in entry ? entry.request : undefined
    try {
      // A closed adapter still applies entries that are addressed to sockets, but serves no requests.
      if (!to && 'opts' in entry) {
        for (const closed of this.#draining) {
          if (closed.nsp.name === entry.nsp) closed.receive(entry, offset)
        }
      }
      adapter?.receive(entry, offset)
    } finally {
      // Reply to the other server's request here, if the namespace does not exist on this server, or if the request
      // takes over one of our sessions. Reply even if a `disconnect` listener has thrown, or the reconnecting client
      // would keep waiting.
      const mustReply = entry.type === 'claim' ? this.#handOver(sessionKey(entry)) : !adapter
      if (to && mustReply) this.log.append(entry.nsp, { type: 'reply', to })
    }
  }

  /**
   * Gives up a client's session because the client has reconnected to another server. Returns true if that server is
   * waiting for this server to confirm the handover.
   */
  #handOver(key: string): boolean {
    const wasOwner = this.sessions?.handOver(key)
    if (wasOwner) return true
    const owners = this.history?.findSessionIndex(key)?.owners ?? []
    return owners.includes(this.log.uid)
  }

  /**
   * Saves the sessions, announces the shutdown to the other servers, and closes the log. Waits at most `closeTimeoutMs`
   * for these last entries to be stored.
   */
  async #close(): Promise<void> {
    const store = async (): Promise<void> => {
      // Flush this server's pending log entries before announcing its shutdown, because the application's `disconnect`
      // listeners may still emit events, query other servers, or change `socket.data`.
      await this.log.flush()
      this.sessions?.handOverAll()
      this.peers.close()
      await this.log.flush()
    }
    await Promise.race([store(), sleep(closeTimeoutMs, undefined, { ref: false })])
    // Wait one turn of the event loop so that Engine.IO can flush, because it discards unwritten packets when it
    // closes.
    await nextTurn()
    this.bus.off?.('peerLeft', this.#onPeerLeft)
    this.bus.off?.('peerJoined', this.peers.sendHeartbeat)
    await this.log.close()
  }
}

/**
 * Creates the value for the `adapter` option of a Socket.IO server. `bus` is a Carillon client or an embedded node. On
 * shutdown, close the Socket.IO server before you close `bus`.
 *
 * @example
 * ```ts
 * import { createAdapter } from 'carillon/socket.io'
 * import { Server } from 'socket.io'
 *
 * const io = new Server({
 *   adapter: createAdapter(bus),
 *   connectionStateRecovery: { skipMiddlewares: false }, // Authenticate recovered clients again.
 * })
 * io.emit('news', 'This reaches the clients of all servers.')
 * ```
 */
export const createAdapter = <Channels extends object>(
  bus: Bus<Channels>,
  options: AdapterOptions = {},
): ((namespace: object) => Adapter) => {
  if (typeof bus?.subscribe !== 'function')
    throw new TypeError('bus must be a client, or the awaited result of createNode')
  checkOptions('createAdapter', options, ['channel', 'batchMs', 'onError'])
  const servers = new WeakMap<object, SocketIoServer>()
  // Return a regular function, because Socket.IO calls it with `new`, which an arrow function does not allow.
  return function adapterFor(namespace) {
    const nsp = namespace as Namespace
    if (!nsp._preConnectSockets)
      throw new TypeError('the adapter requires Socket.IO 4.8: run "npm install socket.io@4.8"')

    // Share one state among the namespaces of a server. If a closed server gets a main namespace again, start afresh.
    const existing = servers.get(nsp.server)
    const isClosed = existing?.adapters.size === 0
    const isNew = !existing || (isClosed && nsp.name === '/')
    const server = isNew ? new SocketIoServer(bus as unknown as AnyBus, options, nsp.server) : existing
    const adapter = new CarillonAdapter(nsp, server)
    servers.set(nsp.server, server)
    server.adapters.set(nsp.name, adapter)
    // Close the new adapter immediately if the server is already shutting down. A client can still create a dynamic
    // namespace during `io.close()`, and nothing else would close that namespace's adapter.
    if (isClosed && !isNew) void adapter.close()
    return adapter
  }
}
