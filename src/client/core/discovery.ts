import { type Failure, parseJson } from './failure.js'
import type { Feed } from './feed.js'
import type { Attempt, Exchange, Network } from './network.js'
import type { Member } from './pool.js'
import type { Tokens } from './tokens.js'

/** Time limit for a response. A node that exceeds it is left. */
const timeoutMs = 3000
/** The same while the client has nothing else to do, so that it does not keep a process alive. */
const idleTimeoutMs = 200

interface Directory {
  readonly members: readonly Member[]
  readonly observers: readonly Member[]
}

/** With access control, a node names the others only to a client that uses its own address. */
const directoryPath = (server: string): string => `/cluster?server=${encodeURIComponent(server)}`

const directoryOf = (text: string): Directory => {
  const { members, observers } = (parseJson(text) ?? {}) as { readonly [list in keyof Directory]?: unknown }
  const nodesIn = (list: unknown): readonly Member[] =>
    Array.isArray(list) ? list.filter((each) => typeof each?.url === 'string') : []
  return { members: nodesIn(members), observers: nodesIn(observers).map((each) => ({ ...each, observes: true })) }
}

/**
 * Asks a node for the members of its cluster and their load: regularly while there are subscriptions, and once for a
 * client that only publishes. It also detects a dead node long before its silent stream would be noticed.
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
    // Each interval is randomly up to half longer or shorter, so that clients do not check together.
    this.#nextMs = now.ms + options.checkMs * (0.5 + network.random())
    const server = feed.server ?? pool.pick(now.ms)
    // If every new client made the same number of requests, a round robin could send all their streams to one node.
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
      const { members, observers } = directoryOf(text)
      // Behind a proxy, nodes name no addresses, and there is nothing to choose from.
      if (members.length === 0 && pool.urls.length === 1) this.#nextMs = Number.POSITIVE_INFINITY
      this.#learn(server, [...members, ...observers])
    })
  }

  /** After a failure, the text is empty. */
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

  /** A reported node is used once it has answered. The next check tries the others again. */
  #learn(server: string, members: readonly Member[]): void {
    const { pool, now } = this.network
    for (const url of pool.learn(members))
      this.#ask({ server: url, token: '' }, '/readyz', (_, failure) => failure ?? pool.worked(url))
    if (pool.hasObserverFor(server, now.ms)) this.feed.leave(server)
  }

  /** Leaves a node that did not respond, unless it is the only one: its stream may still work. */
  #failed(server: string, failure: Failure): void {
    // A status below 500 means that a proxy hides this path, or that the token is refused. The node may be well.
    const isHidden = failure.status !== undefined && failure.status < 500
    if (!isHidden && !this.#isIdle && this.network.pool.urls.length > 1) this.feed.leave(server, failure)
    // A client that only publishes must still learn of other nodes.
    if (!isHidden && this.#checks === 1) this.#checks = 0
  }
}
