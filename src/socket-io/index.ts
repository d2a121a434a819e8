import { type Adapter, MessageType } from 'socket.io-adapter'
import type { Bus } from '../client/public.js'
import type { Node } from '../node/embedded.js'
import { CarillonAdapter, type Namespace, type Shared } from './adapter.js'
import { History } from './history.js'
import { Log } from './log.js'

export interface AdapterOptions {
  /** The channel of all servers of one application. Default: `socket.io`. */
  readonly channel?: string | undefined
  /** A busy server publishes its events together, at most once in this many milliseconds. Default: 10. */
  readonly batchMs?: number | undefined
  /** Gets errors of the bus and of listeners. Default: the console. */
  readonly onError?: ((error: unknown) => void) | undefined
}

/** A node also tells when the node of another server has left. */
type AnyBus = Bus & Partial<Pick<Node, 'name' | 'on' | 'off'>>

/** One server of Socket.IO. Its namespaces share one subscription, from the first one until the last one closes. */
class Server implements Shared {
  readonly log: Log
  readonly history: History | undefined
  readonly onError: Shared['onError']
  readonly adapters = new Map<string, CarillonAdapter>()
  /** The embedded node of each server that has one. */
  readonly #nodes = new Map<string, string>()

  constructor(
    private readonly bus: AnyBus,
    { channel = 'socket.io', batchMs = 10, onError = (error) => console.error('carillon:', error) }: AdapterOptions,
    awayMs: number | undefined,
  ) {
    this.onError = onError
    this.history = awayMs === undefined ? undefined : new History(awayMs)
    this.log = new Log(
      bus,
      { channel, batchMs, awayMs: awayMs ?? 0 },
      {
        batch: (batch, entries) => {
          if (batch.node !== undefined) this.#nodes.set(batch.uid, batch.node)
          this.history?.add(batch, entries)
        },
        entry: (entry, offset) => this.adapters.get(entry.nsp)?.receive(entry, offset),
        gap: () => this.history?.clear(),
        lost: () => {
          for (const adapter of this.adapters.values()) adapter.releaseAll()
        },
        error: onError,
      },
    )
    bus.on?.('memberLeft', this.#memberLeft)
  }

  /** Without this, requests such as `fetchSockets` would wait for a dead server until its heartbeats are overdue. */
  readonly #memberLeft = (name: string): void => {
    for (const [uid, node] of this.#nodes) {
      if (node !== name) continue
      this.#nodes.delete(uid)
      for (const [nsp, adapter] of this.adapters) adapter.onMessage({ type: MessageType.ADAPTER_CLOSE, uid, nsp })
    }
  }

  async closed(adapter: CarillonAdapter): Promise<void> {
    if (this.adapters.get(adapter.nsp.name) === adapter) this.adapters.delete(adapter.nsp.name)
    await new Promise<void>((resolve) => this.log.afterPending(resolve))
    if (this.adapters.size > 0) return
    this.bus.off?.('memberLeft', this.#memberLeft)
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
  const servers = new WeakMap<object, Server>()
  // Socket.IO calls this with `new`, which an arrow function does not allow.
  return function adapterFor(namespace) {
    const nsp = namespace as Namespace
    const awayMs = nsp.server._opts.connectionStateRecovery?.maxDisconnectionDuration
    const known = servers.get(nsp.server)
    const server = known?.adapters.size ? known : new Server(bus as unknown as AnyBus, options, awayMs)
    const adapter = new CarillonAdapter(nsp, server)
    servers.set(nsp.server, server)
    server.adapters.set(nsp.name, adapter)
    return adapter
  }
}
