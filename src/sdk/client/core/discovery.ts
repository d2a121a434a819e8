// Node discovery in the client. Requests the list of nodes from `/cluster` when no push connection (WebSocket or SSE)
// supplies that list, and probes newly discovered nodes.

import { parseJson } from '../../../shared/parse-json.js'
import type { Failure } from './failure.js'
import { responseTimeoutMs } from './multiplexed-connection.js'
import type { Multiplexer } from './multiplexer.js'
import { type Attempt, type Exchange, type Network, noToken } from './network.js'
import type { Tokens } from './tokens.js'

/**
 * The short timeout of a request to `/cluster` while the client is otherwise idle, so that discovery does not
 * keep the process from exiting.
 */
const idleTimeoutMs = 200

/**
 * Keeps the list of nodes up to date for a client that uses long polling, only publishes, or cannot connect to any
 * node. For a polling client, the request to `/cluster` doubles as a health check, which detects a dead node long
 * before the poll would time out. A client on a WebSocket or SSE connection sends no such requests, because its node
 * pushes node lists and pings.
 */
export class Discovery {
  /** The requests in progress, by URL. */
  readonly #open = new Map<string, Exchange>()
  #nextMs = 0

  constructor(
    private readonly network: Network,
    private readonly tokens: Tokens,
    private readonly multiplexer: Multiplexer,
  ) {}

  /** Probes newly discovered nodes, and requests the list of nodes if a refresh is due. */
  evaluate(isPublishing: boolean): void {
    const { network, multiplexer } = this
    const { options, pool } = network

    // Probe each discovered node before using it, because its address may be unreachable from this client.
    for (const server of pool.toProbe) {
      pool.toProbe.delete(server)
      this.#sendRequest({ server, token: noToken }, '/readyz', (_, failure) => {
        if (!failure) pool.recordSuccess(server)
      })
    }

    const isIdle = multiplexer.isEmpty && !isPublishing
    const limitMs = isIdle ? idleTimeoutMs : responseTimeoutMs * network.timeoutMultiplier
    for (const exchange of this.#open.values()) exchange.limitMs = limitMs

    const onlyPublishes = isPublishing && multiplexer.server === undefined
    const needsList = options.discover && (multiplexer.lacksList || onlyPublishes)
    if (needsList && network.isDue(this.#nextMs)) this.#requestList()
  }

  /** Requests `/cluster` from the current node, updates the pool from the response, and schedules the next request. */
  #requestList(): void {
    const { network, multiplexer } = this
    const { options, pool, now } = network
    const token = this.tokens.get()
    if (token === undefined) return

    // Vary the interval by ±50 %, so that many clients do not send their requests at the same moment.
    this.#nextMs = now.ms + options.pingIntervalMs * (0.5 + network.random())
    const server = multiplexer.server ?? pool.pick(now.ms)
    // Tell the node which URL the client uses to reach it, so that it can detect a proxy. If access control is on, a
    // node does not reveal the list of nodes to clients that come through a proxy.
    this.#sendRequest({ server, token }, `/cluster?server=${encodeURIComponent(server)}`, (text, failure) => {
      if (failure) return this.#onListFailed(server, failure)
      // Stop requesting the list of nodes if the node has sent an empty list. An empty list means that the client is
      // behind a proxy, and so cannot choose another node.
      const isBehindProxy = pool.handleNodeList(parseJson(text) ?? {})
      if (isBehindProxy && pool.size === 1) this.#nextMs = Number.POSITIVE_INFINITY
      if (pool.hasObserverFor(server, network.now.ms)) multiplexer.leave(server)
    })
  }

  close(): void {
    for (const exchange of this.#open.values()) this.network.abort(exchange)
  }

  /**
   * Sends one GET request, unless a request for the same URL is in progress. Calls `then` with the response's text, or
   * with an empty text and the failure.
   */
  #sendRequest(attempt: Attempt, path: string, then: (text: string, failure?: Failure) => unknown): void {
    const url = attempt.server + path
    if (this.#open.has(url)) return
    const end = (text: string, failure?: Failure): void => {
      this.#open.delete(url)
      then(text, failure)
    }
    const exchange = this.network.fetch(attempt, { path }, responseTimeoutMs, {
      onResponse: ({ text }) => end(text),
      onFailure: (failure) => end('', failure),
    })
    this.#open.set(url, exchange)
  }

  /**
   * Handles a failed request to `/cluster` by failing over to another node. If the client knows no other node, it keeps
   * its connection, which may still work.
   */
  #onListFailed(server: string, failure: Failure): void {
    // Fail over only if the failed request to `/cluster` suggests that the node is down. A status below 500 does not:
    // it means that a proxy blocks the path or that the token was refused. Nor does the error `overloaded`, because
    // such a node still serves its existing clients.
    const isRefused = failure.status !== undefined && failure.status < 500
    if (isRefused || failure.code === 'overloaded') return
    if (this.network.pool.urls.length > 1) this.multiplexer.leave(server, failure)
  }
}
