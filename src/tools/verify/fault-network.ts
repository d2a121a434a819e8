// Injects network faults for `carillon verify` without root privileges. Each member is reached through a TCP proxy in
// this process, which can reset, hold back or delay the traffic of chosen links in either direction. `FaultInjector` in
// faults.ts controls the proxies. Data is never dropped or reordered within a connection, just as with real TCP.

import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net'
import { formatUserAgent } from '../../server/cluster/mesh/dial.js'
import type { ByteString } from '../../shared/byte-string.js'
import { missing } from '../../shared/missing.js'
import { sleep } from './context.js'

const host = '127.0.0.1'
/** The maximum number of bytes of a request that the proxy reads to find the connecting node's name. */
const maxHeadBytes = 4096
/** The number of bytes that the proxy buffers in one direction before it stops reading from the sender. */
const maxQueueBytes = 4 * 2 ** 20
const maxListenAttempts = 50
const listenRetryMs = 100

/** The current faults of the links between nodes, for each direction of a link. */
interface LinkFaults {
  /** The directions in which data is held back. The data is delivered when the fault ends, as TCP would do. */
  readonly blocked: ReadonlySet<string>
  /** The added latency of each delayed direction, in milliseconds. */
  readonly delays: ReadonlyMap<string, number>
}

/** A node under test whose peers reach it through a fault-injecting proxy. */
interface ProxiedNode {
  readonly name: string
  readonly peerPort: number
}

interface ProxiedConnection {
  readonly sockets: readonly Socket[]
  readonly from: string
  readonly pipes: readonly Pipe[]
}

/**
 * The kinds of link faults: `refuse` resets connections, `hold` stops all data, `one way` stops one direction, and
 * `delay` adds latency.
 */
const cutKinds = ['refuse', 'hold', 'one way', 'delay'] as const
export type CutKind = (typeof cutKinds)[number]

export interface Cut {
  readonly kind: CutKind
  readonly node: string
  /** The nodes that the target node of this network fault is cut off from. */
  readonly others: readonly string[]
  /** The latency that a `delay` fault adds, in milliseconds. */
  readonly ms: number
}

/** Controls the links between the nodes. */
export interface FaultyNetwork {
  /** The kinds of link faults that this network can inject. */
  readonly kinds: readonly CutKind[]
  cut(cut: Cut): void
  /**
   * True if this test network can cut the links of observers while a network fault between cluster members is also
   * active.
   */
  readonly cutsObservers?: boolean
  heal(cut: Cut): Promise<void>
  /** Called before the process of this node is killed. */
  onNodeDown(node: string): void
  /** Tells the test network that the named node has been restarted, so that connections to it are allowed again. */
  onNodeUp(node: string): Promise<void>
  close(): void
}

/**
 * A test network in which the nodes reach each other through TCP proxies that can inject link faults. At most one such
 * fault is active at a time.
 */
export class ProxyNetwork implements FaultyNetwork {
  readonly kinds = cutKinds
  readonly #proxies: ReadonlyMap<string, FaultProxy>
  readonly #blocked = new Set<string>()
  readonly #delays = new Map<string, number>()
  #closedProxy: FaultProxy | undefined

  constructor(nodes: readonly ProxiedNode[]) {
    const names = nodes.map(({ name }) => name)
    const faults = { blocked: this.#blocked, delays: this.#delays }
    this.#proxies = new Map(nodes.map((node) => [node.name, new FaultProxy(node, names, faults)]))
  }

  async open(): Promise<void> {
    await Promise.all([...this.#proxies.values()].map((proxy) => proxy.open()))
  }

  close(): void {
    for (const proxy of this.#proxies.values()) proxy.close()
  }

  /** Returns the proxy port through which other nodes reach the named node. */
  getPort(node: string): number {
    return this.#proxies.get(node)?.port ?? missing()
  }

  /**
   * Closes the proxy of a killed node, so that connections to that node are refused, as they would be without a proxy.
   */
  onNodeDown(node: string): void {
    this.#proxies.get(node)?.close()
  }

  async onNodeUp(node: string): Promise<void> {
    await this.#proxies.get(node)?.open()
  }

  /** Starts a fault of the given `kind` (see `cutKinds`) on the links between `node` and each of the `others`. */
  cut({ kind, node, others, ms }: Cut): void {
    for (const other of others) {
      if (kind === 'hold') this.#blocked.add(directionKey(other, node))
      if (kind === 'hold' || kind === 'one way') this.#blocked.add(directionKey(node, other))
      if (kind === 'delay') {
        this.#delays.set(directionKey(node, other), ms)
        this.#delays.set(directionKey(other, node), ms)
      }
      if (kind === 'refuse') this.#proxies.get(other)?.refuse(new Set([node]))
    }
    if (kind !== 'refuse') return

    // Also refuse connections to the node. If the node is cut off from all other nodes, close its port altogether.
    const nodeProxy = this.#proxies.get(node)
    const sparesSomeLinks = others.length < this.#proxies.size - 1
    if (sparesSomeLinks) nodeProxy?.refuse(new Set(others))
    else {
      this.#closedProxy = nodeProxy
      nodeProxy?.close()
    }
  }

  /** Ends the current link fault: accepts all connections again, and forwards the data that was held back. */
  async heal(): Promise<void> {
    this.#blocked.clear()
    this.#delays.clear()
    await this.#closedProxy?.open()
    this.#closedProxy = undefined
    for (const proxy of this.#proxies.values()) {
      proxy.refuse(new Set())
      proxy.flush()
    }
  }
}

/** Returns the key that identifies one direction of a link. */
const directionKey = (from: string, to: string): string => `${from} > ${to}`

/** One direction of a connection. */
class Pipe {
  readonly #queue: { readonly bytes: Buffer; readonly dueMs: number }[] = []
  #size = 0
  #isEnded = false
  #timer: NodeJS.Timeout | undefined

  /** Starts to forward data from the socket `from` to the socket `to`, through a queue that faults can delay. */
  constructor(
    private readonly from: Socket,
    private readonly to: Socket,
    private readonly direction: string,
    private readonly faults: LinkFaults,
  ) {
    from.on('data', (bytes: Buffer) => {
      this.#queue.push({ bytes, dueMs: performance.now() + (faults.delays.get(direction) ?? 0) })
      this.#size += bytes.length
      if (this.#size > maxQueueBytes) from.pause()
      this.flush()
    })
    from.on('close', () => {
      this.#isEnded = true
      this.flush()
    })
  }

  /**
   * Forwards the buffered data whose delay has passed. If the source has closed, the destination is closed after the
   * last data.
   */
  flush(): void {
    clearTimeout(this.#timer)
    if (this.faults.blocked.has(this.direction)) return
    const now = performance.now()
    for (let next = this.#queue[0]; next && next.dueMs <= now; next = this.#queue[0]) {
      this.#queue.shift()
      this.#size -= next.bytes.length
      this.to.write(next.bytes)
    }
    if (this.from.isPaused() && this.#size <= maxQueueBytes) this.from.resume()
    const [next] = this.#queue
    if (next) this.#timer = setTimeout(() => this.flush(), Math.ceil(next.dueMs - now))
    // Close the destination once the source has closed and all data is forwarded. Check `writable` to do so only once:
    // `flush` runs again after every fault, and each `destroySoon` call adds a listener.
    else if (this.#isEnded && this.to.writable) this.to.destroySoon()
  }
}

/**
 * A proxy in front of the peer port of one node. It identifies dialling nodes by their User-Agent, and can
 * disconnect, delay or refuse them.
 */
class FaultProxy {
  readonly #connections = new Set<ProxiedConnection>()
  #server: Server | undefined
  #refused: ReadonlySet<string> = new Set()
  port = 0

  constructor(
    private readonly to: ProxiedNode,
    private readonly nodes: readonly string[],
    private readonly faults: LinkFaults,
  ) {}

  /**
   * Starts listening. The first call picks a free port. Later calls reopen the same port, and retry while it is in use.
   */
  async open(): Promise<void> {
    for (let triesLeft = maxListenAttempts; ; triesLeft--) {
      try {
        this.#server = createServer((incoming) => this.#identify(incoming)).on('error', () => {})
        await once(this.#server.listen(this.port, host), 'listening')
        this.port = (this.#server.address() as AddressInfo).port
        return
      } catch (error) {
        if (triesLeft === 0) throw error
        await sleep(listenRetryMs)
      }
    }
  }

  /** Closes the port and all connections. Further connections are refused, as if the node had crashed. */
  close(): void {
    this.#server?.close()
    for (const connection of this.#connections) this.#resetConnection(connection)
  }

  /** Resets the connections from these nodes, and refuses their new connections. */
  refuse(from: ReadonlySet<string>): void {
    this.#refused = from
    for (const connection of this.#connections) if (from.has(connection.from)) this.#resetConnection(connection)
  }

  /** Forwards the data that was held back. Called after the link faults have changed. */
  flush(): void {
    for (const { pipes } of this.#connections) {
      for (const pipe of pipes) pipe.flush()
    }
  }

  /** Destroys both sockets of a proxied connection, with a TCP reset if the socket is still open. */
  #resetConnection({ sockets }: ProxiedConnection): void {
    for (const socket of sockets) {
      if (socket.writable) socket.resetAndDestroy()
      else socket.destroy()
    }
  }

  /**
   * Reads the HTTP headers of a new connection to learn from the User-Agent which node is connecting. The connection is
   * then reset if that node is refused, and otherwise forwarded.
   */
  #identify(incoming: Socket): void {
    let head: ByteString = ''
    incoming.on('error', () => {})
    const onData = (bytes: Buffer): void => {
      head += bytes.toString('latin1')
      if (!head.includes('\r\n\r\n') && head.length < maxHeadBytes) return
      incoming.off('data', onData)
      incoming.pause()
      const from = this.nodes.find((name) => head.includes(`User-Agent: ${formatUserAgent(name)}\r\n`)) ?? ''
      if (this.#refused.has(from)) incoming.resetAndDestroy()
      else this.#connect(incoming, from, Buffer.from(head, 'latin1'))
    }
    incoming.on('data', onData)
  }

  /**
   * Forwards a connection of the node named `from` to the proxied node, with one `Pipe` for each direction. `head`
   * holds the bytes that were already read from `incoming`, which are forwarded first.
   */
  #connect(incoming: Socket, from: string, head: Buffer): void {
    const outgoing = connect({ port: this.to.peerPort, host, noDelay: true })
    incoming.setNoDelay(true)
    const to = this.to.name
    const faults = this.faults
    const pipes = [
      new Pipe(incoming, outgoing, directionKey(from, to), faults),
      new Pipe(outgoing, incoming, directionKey(to, from), faults),
    ]
    const connection = { sockets: [incoming, outgoing], from, pipes }
    this.#connections.add(connection)
    const forget = (): void => {
      if (incoming.destroyed && outgoing.destroyed) this.#connections.delete(connection)
    }
    outgoing.on('error', () => {})
    incoming.on('close', forget)
    outgoing.on('close', forget)
    incoming.unshift(head)
    incoming.resume()
  }
}
