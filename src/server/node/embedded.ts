// `createNode`: a node that runs inside an application's own process. The application publishes and subscribes through
// the ordinary client library over an in-process transport, so it gets the same guarantees as a remote client. It can
// also serve its own users' browsers, on a port or attached to its HTTP server.
import { randomBytes } from 'node:crypto'
import { EventEmitter } from 'node:events'
import type { Server } from 'node:http'
import { hostname } from 'node:os'
import { type AnyChannels, type Bus, Client } from '../../sdk/client/client.js'
import { CarillonError, ClosedError } from '../../sdk/client/core/errors.js'
import { type ConnectOptions, checkOptions } from '../../sdk/client/core/options.js'
import { NodeError } from '../../shared/errors.js'
import type { Authenticate } from '../auth/sessions.js'
import type { Options } from '../config/options.js'
import { refusePeers, withholdsPeerPort } from '../config/peer-port.js'
import { resolveOptions } from '../config/validate.js'
import { attach } from '../http/attach.js'
import { checkTenant } from '../http/names.js'
import { inProcess, inProcessUrl } from '../protocols/native/in-process.js'
import { startWith } from './create-node.js'
import type { ProgramLogger } from './logger.js'
import type { NodeRuntime as InnerNode } from './node.js'

/**
 * Makes every property optional. A mapped type over `keyof` is used because editors then still show each option's
 * documentation.
 */
type Optional<All> = { readonly [Name in keyof All]?: All[Name] | undefined }

type GivenOptions = Optional<Omit<Options, 'workers' | 'listen' | 'peerListen' | 'logLevel'>> & EmbeddedDefaults

/** The options whose defaults differ from those of `carillon start`. */
interface EmbeddedDefaults {
  /** Address and port for clients, such as `127.0.0.1:7400`; port 0 takes a free one. Default: no port. */
  readonly listen?: string | undefined
  /** Address and port for other nodes, which a member of a cluster needs. With `auth` or `authenticate`, it opens only with `secret` or `peerCa`. Default: no port. */
  readonly peerListen?: string | undefined
  /** Minimum level to log. Default: `warn`, or `info` with a `logger`. */
  readonly logLevel?: Options['logLevel'] | undefined
}

/**
 * The options of an embedded node: the options of `carillon start` in camel case, plus a few client options. Times are
 * in seconds unless the name ends with `Ms`, and sizes are in bytes. By default the node opens no ports. Set `listen`
 * to open one for clients, and `peerListen` for other nodes.
 */
export interface NodeOptions extends GivenOptions, Pick<ConnectOptions, 'tenant' | 'publishTimeoutMs' | 'onError'> {
  /**
   * A function that looks up a client's login session and returns its claims. It replaces the `auth` option. The
   * program's own calls to the node are never checked.
   */
  readonly authenticate?: Authenticate | undefined
  /**
   * A logger such as pino or `console`, which receives entries of `logLevel` and above. Default: warnings and errors go
   * to standard error.
   */
  readonly logger?: ProgramLogger | undefined
}

/** The events of a node, with the arguments of their listeners. */
export interface NodeEvents {
  ready: []
  unready: []
  peerJoined: [name: string]
  peerLeft: [name: string]
}

/**
 * A node that runs inside your program. You publish and subscribe through it as through a client, but need no
 * connection or token.
 */
export interface Node<Channels extends object = AnyChannels> extends Bus<Channels> {
  readonly name: string
  /** The base URL at which clients reach this node. Empty if neither the `listen` nor the `url` option is set. */
  readonly url: string
  /** The node's peer address, which other nodes list in `join` or `observe`. Empty without `peerListen`. */
  readonly address: string
  /** True once the node has joined a cluster or founded one. Until then, publishes and subscriptions wait. */
  readonly ready: boolean
  /** Names of the members of the cluster, including this node, without those that are known to be down. */
  readonly peers: readonly string[]
  /** Resolves when the node is ready. Rejects with `ClosedError` if it closes first. */
  whenReady(): Promise<void>
  on<Name extends keyof NodeEvents>(event: Name, listener: (...given: NodeEvents[Name]) => unknown): this
  off<Name extends keyof NodeEvents>(event: Name, listener: (...given: NodeEvents[Name]) => unknown): this
  /**
   * Serves clients on a server of `node:http` or `node:https`, below `path`. Default: `/push`. Throws CarillonError
   * `bad_option` unless the node has `authenticate`, `auth` or `insecure`, and TypeError for any other kind of server.
   * After `close`, the node answers 503 on that path, until another node is attached there.
   */
  attach(server: Server, options?: { readonly path?: string | undefined }): void
  /**
   * Shuts down the embedded node: ends the subscriptions of your program and of remote clients, and leaves the cluster.
   * Await your publishes before you call it.
   */
  close(): Promise<void>
}

/** How often the node checks for changes of membership and readiness, in order to emit its events. */
const watchMs = 200

/**
 * The options of the client that talks to the node in this process. Retries are cheap here, so the back-off is short.
 */
const inProcessOptions = { servers: [inProcessUrl], discover: false, backoff: { firstMs: 10, maxMs: 200 } }

class EmbeddedNode<Channels extends object> extends Client<Channels> implements Node<Channels> {
  readonly #inner: InnerNode
  readonly #events = new EventEmitter().setMaxListeners(0)
  readonly #timer = Client.detach(() => setInterval(() => this.#watch(), watchMs).unref())
  /** The names of the members at the last check, by node id. A restarted node keeps its name but has a new id. */
  #members = new Map<string, string>()
  #isReady = false
  #closing: Promise<void> | undefined

  constructor(inner: InnerNode, changes: EventEmitter, options: ConnectOptions) {
    super(options, inProcess(inner.http.server))
    this.#inner = inner
    changes.on('change', () => Client.detach(() => queueMicrotask(() => this.#watch())))
    void inner.failed.then((why) => {
      options.onError?.(new CarillonError('node_failed', why))
      return this.close()
    })
    this.#watch()
  }

  get name(): string {
    return this.#inner.name
  }

  get url(): string {
    return this.#inner.url
  }

  get address(): string {
    return this.#inner.address
  }

  get ready(): boolean {
    return this.#isReady
  }

  get peers(): readonly string[] {
    return [...this.#members.values()]
  }

  async whenReady(): Promise<void> {
    while (!this.#isReady) {
      if (this.#closing) throw new ClosedError('the node is closed')
      await new Promise((resolve) => this.#events.once('checked', resolve))
    }
  }

  on<Name extends keyof NodeEvents>(event: Name, listener: (...given: NodeEvents[Name]) => unknown): this {
    this.#events.on(event, listener as () => void)
    return this
  }

  off<Name extends keyof NodeEvents>(event: Name, listener: (...given: NodeEvents[Name]) => unknown): this {
    this.#events.off(event, listener as () => void)
    return this
  }

  attach(server: Server, options: { readonly path?: string | undefined } = {}): void {
    checkOptions('attach', options, ['path'])
    const { path = '/push' } = options
    const { http, config } = this.#inner
    if (this.#closing) throw new ClosedError('the node is closed')
    if ('updateSettings' in Object(server))
      throw new TypeError('attach does not work with a server of node:http2: give the node `listen`, or use HTTP/1.1')
    if (typeof server?.closeAllConnections !== 'function')
      throw new TypeError('attach needs the HTTP server: the result of app.listen(), or fastify.server')

    if (!/^(\/[\w.~-]+)+\/?$/.test(path)) refuse('path must be a path such as /push')
    if (!http.server.context.authenticator && !config.options.insecure)
      refuse('everyone who reaches the server could publish and read: give the node authenticate, auth or insecure')

    http.isReachable = true
    attach(http.server, server, path.replace(/\/$/, ''))
  }

  override close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #close(): Promise<void> {
    clearInterval(this.#timer)
    await super.close()
    await this.#inner.close()
  }

  /** Emits an event for each change of membership or readiness since the last call. */
  #watch(): void {
    const before = this.#members
    const wasReady = this.#isReady
    const members = this.#inner.hasFailed ? [] : this.#inner.status().members
    const inView = members.filter(({ in_view: inView, state }) => inView && state !== 'down' && state !== 'left')
    const current = new Map(inView.map(({ id, name }) => [id as string, name]))
    this.#members = current
    this.#isReady = this.#inner.ready && !this.#closing

    this.#events.emit('checked')
    for (const [id, name] of before) if (!current.has(id)) this.#events.emit('peerLeft', name)
    for (const [id, name] of current) if (!before.has(id)) this.#events.emit('peerJoined', name)
    if (this.#isReady !== wasReady) this.#events.emit(wasReady ? 'unready' : 'ready')
  }
}

const refuse = (message: string): never => {
  throw new CarillonError('bad_option', message)
}

/** Fills in the defaults of a node inside a program, and checks the options. */
const resolveEmbeddedOptions = (
  given: GivenOptions & Partial<Pick<Options, 'workers'>>,
  nodeOptions: NodeOptions,
): Options => {
  const { listen, peerListen, join = [], quorum = 0, auth = 'none' } = given
  if (given.workers) refuse('workers are processes: start them with carillon start')
  if (nodeOptions.authenticate && typeof nodeOptions.authenticate !== 'function')
    refuse('authenticate must be a function')
  if (nodeOptions.authenticate && auth !== 'none') refuse('authenticate and auth are mutually exclusive')
  if (join.length > 0 && !peerListen) refuse('join needs peerListen: the other nodes must reach this one')
  if (quorum > 1 && !peerListen && !given.observe?.length)
    refuse('quorum needs peerListen: the other nodes must reach this one')

  const options = resolveOptions({
    ...(given as Partial<Options>),
    logLevel: given.logLevel ?? (nodeOptions.logger ? 'info' : 'warn'),
    // Set `insecure` so that the node may listen on a public address without the `auth` option. That is safe, because
    // `authenticate` checks every client.
    ...(nodeOptions.authenticate && { insecure: true }),
  })
  const isWithheld = withholdsPeerPort(options, nodeOptions.authenticate !== undefined)
  if (isWithheld) refusePeers(options)
  const name = options.name || (peerListen && !isWithheld ? '' : `${hostname()}-${randomBytes(3).toString('hex')}`)
  return { ...options, name, listen: listen ?? '', peerListen: peerListen ?? '' }
}

/**
 * Starts a node inside the program. The promise resolves before the node is ready; see {@link Node.whenReady}.
 * `createNode<{ orders: Order }>(…)` sets the type of each channel's messages. Rejects with CarillonError `bad_option`,
 * or with the system's error if a port cannot be opened.
 *
 * @example
 * ```ts
 * import { createNode } from 'carillon'
 *
 * // By default, the node opens no port.
 * const node = await createNode()
 * await node.whenReady()
 * await node.publish('orders', { id: 4711 })
 * await node.close()
 * ```
 */
export const createNode = async <Channels extends object = AnyChannels>(
  options: NodeOptions = {},
): Promise<Node<Channels>> => {
  const { authenticate, logger, tenant, publishTimeoutMs, onError, ...given } = options
  const changes = new EventEmitter()
  const onChange = (): boolean => changes.emit('change')
  let inner: InnerNode | undefined
  try {
    const resolved = resolveEmbeddedOptions(given, options)
    inner = await Client.detach(() => startWith(resolved, { authenticate, logger, onChange, isEmbedded: true }))
    checkTenant(tenant ?? 'main', inner.http.server.context.options)
    return new EmbeddedNode<Channels>(inner, changes, { ...inProcessOptions, tenant, publishTimeoutMs, onError })
  } catch (error) {
    await inner?.close()
    throw error instanceof NodeError ? new CarillonError(error.code, error.message, { cause: error }) : error
  }
}
