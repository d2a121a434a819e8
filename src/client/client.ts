import { ClusterMonitor } from './cluster-monitor.js'
import { Pool } from './core/pool.js'
import { ClosedError } from './errors.js'
import { Http, type Reply, type Request } from './http.js'
import type { TransportName } from './options.js'
import { type ConnectOptions, withDefaults } from './options.js'
import type { Ports } from './ports.js'
import { type Published, Publisher, type PublishOptions } from './publisher.js'
import { type RequestTerms, Retrier } from './retry.js'
import { socket } from './socket.js'
import { type Handler, type SubscribeOptions, Subscription } from './subscription.js'
import type { ClientContext, Transport } from './transport.js'
import { orPoll, poll, sse } from './transport.js'

/** A transport for one subscription. */
const transports: { readonly [Name in TransportName]: () => Transport } = {
  poll: () => poll,
  sse: () => orPoll(sse),
  ws: () => orPoll(socket),
}

/** Publishes to one cluster and subscribes to its channels, through any of its nodes. */
export class Client {
  readonly #context: ClientContext
  readonly #retrier: Retrier
  readonly #publisher: Publisher
  readonly #monitor: ClusterMonitor
  readonly #subscriptions = new Set<Subscription>()
  readonly #abort: AbortController

  /** Use `connect` to create a client. */
  constructor(given: ConnectOptions, ports: Ports) {
    if (!Array.isArray(given?.servers))
      throw new TypeError("`servers` must be a list of URLs: connect({ servers: ['http://127.0.0.1:7400'] })")
    const options = withDefaults(given)
    if (!(options.transport in transports)) throw new TypeError('transport must be poll, sse or ws')
    this.#abort = ports.createAbort()
    this.#context = {
      ports,
      http: new Http(ports, given.token),
      pool: new Pool(options.servers, () => ports.random()),
      options,
      path: `/${encodeURIComponent(options.database)}/bus`,
      signal: this.#abort.signal,
    }
    this.#retrier = new Retrier(this.#context)
    this.#publisher = new Publisher(this.#context, this.#retrier, given.onPublishTrouble)
    this.#monitor = new ClusterMonitor(this.#context, this.#subscriptions)
  }

  /** URLs of the nodes that the client may use. */
  get servers(): readonly string[] {
    return this.#context.pool.urls
  }

  /**
   * Publishes a message, which must be an object. Its idempotency key ensures that it is delivered once, even after
   * retries.
   * Messages published in the same tick share a request. All messages of a client keep their order.
   * Throws `RefusedError`, `UnreachableError` (not published), `UnknownOutcomeError` (publish again with its `key`)
   * or `ClosedError`.
   */
  publish(channel: string, message: object, options: PublishOptions = {}): Promise<Published> {
    return this.publishText(channel, JSON.stringify(message ?? null), options)
  }

  /** Publishes a message given as JSON text. Subscribers get the same bytes. */
  publishText(channel: string, json: string, options: PublishOptions = {}): Promise<Published> {
    if (this.#context.options.discover && !this.#abort.signal.aborted) this.#monitor.checkOnce()
    return this.#publisher.publish(channel, json, options)
  }

  /**
   * Subscribes to channels, from now on or from a position in `options`.
   * Returns an async iterator of messages and gaps. A handler, if given, is called for one event at a time; an error
   * in it ends the subscription (see `done`).
   */
  subscribe(channels: string | readonly string[], options?: SubscribeOptions): Subscription
  subscribe(channels: string | readonly string[], handler: Handler, options?: SubscribeOptions): Subscription
  subscribe(
    channels: string | readonly string[],
    first?: Handler | SubscribeOptions,
    second?: SubscribeOptions,
  ): Subscription {
    if (this.#abort.signal.aborted) throw new ClosedError()
    const [handler, options = {}] = typeof first === 'function' ? [first, second] : [undefined, first]
    const { transport, discover } = this.#context.options
    const source = {
      ...this.#context,
      transport: transports[transport](),
      channels: [...new Set(typeof channels === 'string' ? [channels] : channels)],
    }
    const subscription = new Subscription(source, options, handler)
    this.#subscriptions.add(subscription)
    const forget = (): void => void this.#subscriptions.delete(subscription)
    subscription.done.then(forget, forget)
    if (discover) this.#monitor.start()
    return subscription
  }

  /** Sends any other request, such as `GET /cluster`, to an available node. Throws the same errors as `publish`. */
  request(request: Request, terms: RequestTerms = {}): Promise<Reply> {
    return this.#retrier.ask(request, terms)
  }

  /** Ends all subscriptions. Unfinished publishes fail, mostly with `UnknownOutcomeError`. */
  async close(): Promise<void> {
    this.#abort.abort(new ClosedError())
    await Promise.all([...this.#subscriptions].map((subscription) => subscription.close()))
  }
}
