// The entry point `carillon/socket.io`: an adapter that connects the Socket.IO servers of an application through one
// Carillon channel.
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import type { Adapter } from 'socket.io-adapter'
import { checkOptions } from '../client/core/options.js'
import type { Bus } from '../client/public.js'
import type { Node } from '../node/embedded.js'
import { CarillonAdapter, type Shared } from './adapter.js'
import { type AdapterEntry, sessionKey } from './entry.js'
import { RecoveryHistory } from './history.js'
import { Log } from './log.js'
import { Peers } from './peers.js'
import { Sessions } from './sessions.js'
import { type Namespace, Writer } from './writer.js'

export interface AdapterOptions {
  /** The channel that all servers of one application share. Default: `socket.io`. */
  readonly channel?: string | undefined
  /** A busy server publishes its events together, at most once in this many milliseconds. Default: 10. */
  readonly batchMs?: number | undefined
  /** Receives errors from the bus and from the program's listeners. Default: they are written to the console. */
  readonly onError?: ((error: unknown) => void) | undefined
}

/** A client or an embedded node. An embedded node also emits an event when another node joins or leaves the cluster. */
type AnyBus = Bus & Partial<Pick<Node, 'name' | 'address' | 'on' | 'off'>>

/** How long `io.close()` waits for a bus that does not respond. */
const closeMs = 5000

/**
 * The adapter's state for one Socket.IO server. Its namespaces share one subscription, which ends when the last of them
 * closes.
 */
class SocketIoServer implements Shared {
  readonly log: Log
  readonly peers: Peers
  readonly writer: Writer
  readonly history: RecoveryHistory | undefined
  readonly sessions: Sessions | undefined
  readonly adapters = new Map<string, CarillonAdapter>()
  /**
   * Closed adapters whose last sockets still wait for events. They keep receiving other servers' events, to preserve
   * the order.
   */
  readonly #draining = new Set<CarillonAdapter>()
  #closing: Promise<void> | undefined

  constructor(
    private readonly bus: AnyBus,
    { channel = 'socket.io', batchMs = 10, onError = (error) => console.error('carillon:', error) }: AdapterOptions,
    io: Namespace['server'],
  ) {
    const awayMs = io._opts.connectionStateRecovery?.maxDisconnectionDuration
    this.log = new Log(
      bus,
      { channel, batchMs, awayMs: awayMs ?? 0 },
      {
        batch: (batch, entries, isLive) => {
          this.peers.read(batch, entries, isLive)
          this.history?.add(batch, entries)
        },
        entry: (entry, offset) => this.#receive(entry, offset),
        gap: () => this.history?.clear(),
        lost: () => {
          this.sessions?.spoilAll()
          for (const adapter of this.adapters.values()) adapter.releaseAll()
        },
        error: onError,
      },
    )
    this.peers = new Peers(this.log)
    this.writer = new Writer(io)
    this.history = awayMs === undefined ? undefined : new RecoveryHistory(awayMs)
    this.sessions = awayMs === undefined ? undefined : new Sessions(this.log, awayMs, onError)
    // Only a node with peers can tell that another has gone. On JetStream, all others seem to leave while NATS is down,
    // and a returning client would then be recovered without waiting for its latest `socket.data`.
    if (bus.address) bus.on?.('memberLeft', this.#memberLeft)
    bus.on?.('memberJoined', this.peers.beat)
  }

  async closed(adapter: CarillonAdapter): Promise<void> {
    if (this.adapters.get(adapter.nsp.name) === adapter) this.adapters.delete(adapter.nsp.name)
    this.#draining.add(adapter)
    this.log.afterPending(() => this.#draining.delete(adapter))
    if (this.adapters.size > 0) return
    this.#closing ??= this.#close()
    await this.#closing
  }

  /**
   * Forgets a server as soon as its embedded node has left the cluster. Otherwise requests such as `fetchSockets` would
   * wait until its heartbeats are overdue.
   */
  readonly #memberLeft = (name: string): void => this.peers.remove(({ node }) => node === name)

  #receive(entry: AdapterEntry, offset: string): void {
    const adapter = this.adapters.get(entry.nsp)
    if (entry.type === 'reply') return void this.peers.takeReply(entry)
    const to = 'request' in entry ? entry.request : undefined
    try {
      if (!to && 'opts' in entry)
        for (const old of this.#draining) if (old.nsp.name === entry.nsp) old.receive(entry, offset)
      adapter?.receive(entry, offset)
    } finally {
      // Reply even if one of the program's `disconnect` listeners has thrown, or a reconnecting client would wait for
      // this server.
      const mustReply = entry.type === 'claim' ? this.#handOver(sessionKey(entry)) : !adapter
      if (to && mustReply) this.log.append(entry.nsp, { type: 'reply', to })
    }
  }

  /**
   * Hands a session over to the server that has claimed it. Returns true if that server waits for a reply from this
   * one.
   */
  #handOver(key: string): boolean {
    return Boolean(this.sessions?.handOver(key) || this.history?.findTrail(key)?.holders.includes(this.log.uid))
  }

  async #close(): Promise<void> {
    const store = async (): Promise<void> => {
      // Drain the log before saying goodbye, because the program's `disconnect` listeners may still emit, ask other
      // servers, or change `socket.data`.
      await this.log.drain()
      this.sessions?.handOverAll()
      this.peers.close()
      await this.log.drain()
    }
    await Promise.race([store(), sleep(closeMs, undefined, { ref: false })])
    // Give Engine.IO a turn to flush, because it discards unwritten packets when it closes.
    await nextTurn()
    this.bus.off?.('memberLeft', this.#memberLeft)
    this.bus.off?.('memberJoined', this.peers.beat)
    await this.log.close()
  }
}

/**
 * Returns the value for the option `adapter` of a Socket.IO server. `bus` is a node or a client. Close the server
 * before the bus.
 *
 *     const io = new Server(http, { adapter: createAdapter(bus), connectionStateRecovery: {} })
 */
export const createAdapter = <Channels extends object>(
  bus: Bus<Channels>,
  options: AdapterOptions = {},
): ((namespace: object) => Adapter) => {
  if (typeof bus?.subscribe !== 'function')
    throw new TypeError('bus must be a client, or the awaited result of createNode')
  checkOptions('createAdapter', options, ['channel', 'batchMs', 'onError'])
  const servers = new WeakMap<object, SocketIoServer>()
  // Socket.IO calls this with `new`, which an arrow function does not allow.
  return function adapterFor(namespace) {
    const nsp = namespace as Namespace
    const known = servers.get(nsp.server)
    const isClosed = known?.adapters.size === 0
    const isNew = !known || (isClosed && nsp.name === '/')
    const server = isNew ? new SocketIoServer(bus as unknown as AnyBus, options, nsp.server) : known
    const adapter = new CarillonAdapter(nsp, server)
    servers.set(nsp.server, server)
    server.adapters.set(nsp.name, adapter)
    // A client may ask for a dynamic namespace while `io.close()` waits for the bus. Nobody else would close that one.
    if (isClosed && !isNew) void adapter.close()
    return adapter
  }
}
