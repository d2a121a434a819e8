// Learns the addresses of the other nodes from `/cluster`, so that a client can fail over to them.
import { type Failure, parseJson } from './failure.js'
import type { Feed } from './feed.js'
import type { Attempt, Exchange, Network } from './network.js'
import type { ReportedMember } from './pool.js'
import type { Tokens } from './tokens.js'

/** The timeout of a request to `/cluster`. If a node does not answer in time, the client fails over to another node. */
const timeoutMs = 3000
/**
 * The much shorter timeout of a request to `/cluster` while the client is otherwise idle, so that discovery does not
 * keep the process from exiting.
 */
const idleTimeoutMs = 200

interface ClusterDirectory {
  readonly members: readonly ReportedMember[]
  readonly observers: readonly ReportedMember[]
}

/**
 * Returns the request path for listing the cluster's nodes. `server` is the URL that the client uses. A node with
 * access control reveals the list only if that URL is the node's own, and not a proxy's.
 */
const directoryPath = (server: string): string => `/cluster?server=${encodeURIComponent(server)}`

const parseDirectory = (text: string): ClusterDirectory => {
  const { members, observers } = (parseJson(text) ?? {}) as { readonly [list in keyof ClusterDirectory]?: unknown }
  const nodesIn = (list: unknown): readonly ReportedMember[] =>
    Array.isArray(list) ? list.filter((each) => typeof each?.url === 'string') : []
  return { members: nodesIn(members), observers: nodesIn(observers).map((each) => ({ ...each, observes: true })) }
}

/**
 * Asks a node for the list of its cluster's nodes and their load: periodically while there are subscriptions, and only
 * once for a client that just publishes. The request doubles as a health check, which detects a dead node long before
 * the subscriptions' connection would time out.
 */
export class Discovery {
  readonly #open = new Set<Exchange>()
  #checks = 0
  #nextMs = 0
  #isIdle = false

  constructor(
    private readonly network: Network,
    private readonly tokens: Tokens,
    private readonly feed: Feed,
  ) {}

  evaluate(isPublishing: boolean): void {
    const { network, feed } = this
    const { options, pool, now } = network
    this.#isIdle = feed.isEmpty && !isPublishing
    for (const exchange of this.#open) exchange.limitMs = this.#isIdle ? idleTimeoutMs : timeoutMs * feed.patience
    const isWanted = feed.isEmpty ? isPublishing && this.#checks === 0 : true
    if (!options.discover || !isWanted || this.#open.size > 0 || !network.isDue(this.#nextMs)) return
    const token = this.tokens.get()
    if (token === undefined) return
    // Vary the interval by ±50 %, so that many clients do not send their requests at the same moment.
    this.#nextMs = now.ms + options.checkMs * (0.5 + network.random())
    const server = feed.server ?? pool.pick(now.ms)
    // At start-up, send one extra dummy request with a probability of 50 %. If all clients sent the same number of
    // requests, a round-robin proxy could route every client's subscription connection to the same node.
    if (this.#checks === 0 && pool.urls.length === 1 && network.random() < 0.5)
      this.#ask({ server, token }, directoryPath(server), () => {})
    this.#check(server, token)
  }

  close(): void {
    for (const exchange of this.#open) this.network.abort(exchange)
  }

  #check(server: string, token: string): void {
    const { pool } = this.network
    this.#checks++
    this.#ask({ server, token }, directoryPath(server), (text, failure) => {
      if (failure) return this.#failed(server, failure)
      const { members, observers } = parseDirectory(text)
      // Stop asking if the node lists no addresses. The client is then behind a proxy, and has no other node to choose.
      if (members.length === 0 && pool.urls.length === 1) this.#nextMs = Number.POSITIVE_INFINITY
      this.#learn(server, [...members, ...observers])
    })
  }

  /** Sends one GET request, and calls `then` with the response's text, or with an empty text and the failure. */
  #ask(attempt: Attempt, path: string, then: (text: string, failure?: Failure) => unknown): void {
    const end = (text: string, failure?: Failure): void => {
      this.#open.delete(exchange)
      then(text, failure)
    }
    const exchange = this.network.fetch(attempt, { path }, timeoutMs, {
      answered: ({ text }) => end(text),
      failed: (failure) => end('', failure),
    })
    this.#open.add(exchange)
  }

  /**
   * Adds the listed nodes to the pool, and probes the new ones: a node is used only after it has answered this client.
   */
  #learn(server: string, members: readonly ReportedMember[]): void {
    const { pool, now } = this.network
    for (const url of pool.learn(members))
      this.#ask({ server: url, token: '' }, '/readyz', (_, failure) => failure ?? pool.worked(url))
    if (pool.hasObserverFor(server, now.ms)) this.feed.leave(server)
  }

  /**
   * Handles a failed request to `/cluster` by failing over to another node. If the client knows no other node, it keeps
   * its connection, which may still work.
   */
  #failed(server: string, failure: Failure): void {
    // A status below 500 means that a proxy hides `/cluster` or that the token is refused. The node itself may be
    // healthy.
    const isHidden = failure.status !== undefined && failure.status < 500
    if (!isHidden && !this.#isIdle && this.network.pool.urls.length > 1) this.feed.leave(server, failure)
    // Repeat a failed first request, because a client that only publishes would otherwise never learn of other nodes.
    if (!isHidden && this.#checks === 1) this.#checks = 0
  }
}
