import { type Member, normal } from './core/pool.js'
import { pause } from './ports.js'
import { RetryableError } from './retryable-error.js'
import type { Subscription } from './subscription.js'
import type { ClientContext } from './transport.js'

/** Time limit for the response. A node that exceeds it is left. */
const timeoutMs = 3000

/** A node lists only the observers behind it. So every third check also asks another member. */
const widerEvery = 3

interface Directory {
  readonly members: readonly Member[]
  readonly observers: readonly Member[]
}

/**
 * Asks a node at regular intervals for the members of its cluster and their load.
 * It also detects a dead node long before its silent stream would be noticed.
 */
export class ClusterMonitor {
  readonly #context: ClientContext
  readonly #subscriptions: ReadonlySet<Subscription>
  #isWatching = false
  #checks = 0
  #firstCheck: Promise<void> | undefined

  constructor(context: ClientContext, subscriptions: ReadonlySet<Subscription>) {
    this.#context = context
    this.#subscriptions = subscriptions
  }

  /** Checks regularly until the signal aborts. */
  start(): void {
    if (this.#isWatching) return
    this.#isWatching = true
    void this.#watch()
  }

  /** Checks once, so that the client knows other nodes if this one fails. */
  checkOnce(): void {
    if (!this.#isWatching) this.#firstCheck ??= this.#check()
  }

  async #watch(): Promise<void> {
    const { ports, options, signal } = this.#context
    while (!signal.aborted) {
      await this.#check()
      // Each interval is randomly up to half longer or shorter, so that clients do not check together.
      await pause(ports, options.checkMs * (0.5 + ports.random()), signal)
    }
  }

  async #check(): Promise<void> {
    const { ports, pool, signal } = this.#context
    const inUse = [...this.#subscriptions].find((subscription) => subscription.server !== undefined)
    const server = inUse?.server ?? pool.pick(ports.now())
    try {
      const { members, observers } = await this.#directoryOf(server)
      const further = ++this.#checks % widerEvery === 0 ? await this.#furtherObservers(server, members) : []
      await this.#learn([...members, ...further, ...observers])
      this.#rebalance(server)
    } catch (error) {
      // A status below 500 means that a proxy hides this path. The node may be well.
      const isHidden = error instanceof RetryableError && error.status > 0 && error.status < 500
      if (!signal.aborted && error instanceof RetryableError && !isHidden) this.#leaveFailed(server, error)
    }
  }

  async #directoryOf(server: string): Promise<Directory> {
    const { http, signal } = this.#context
    const { text } = await http.send(server, { method: 'GET', path: '/cluster' }, timeoutMs, signal)
    const response: Partial<Directory> | null = JSON.parse(text)
    const members = Array.isArray(response?.members) ? response.members : []
    const observers = Array.isArray(response?.observers) ? response.observers : []
    return { members, observers: observers.map((observer) => ({ ...observer, observes: true })) }
  }

  /** Returns the observers of a random other member, or none if it does not answer. */
  async #furtherObservers(server: string, members: readonly Member[]): Promise<readonly Member[]> {
    const { ports, pool } = this.#context
    const urls = pool.urls.filter(
      (url) => url !== server && members.some((each) => each.ready && normal(each.url) === url),
    )
    const url = urls[Math.floor(ports.random() * urls.length)]
    const directory = url === undefined ? undefined : await this.#directoryOf(url).catch(() => undefined)
    return directory?.observers ?? []
  }

  async #learn(members: readonly Member[]): Promise<void> {
    const { http, pool, signal } = this.#context
    const testReachability = async (url: string): Promise<void> => {
      await http.send(url, { method: 'GET', path: '/readyz' }, timeoutMs, signal)
      pool.worked(url)
    }
    // Ignore nodes that are unreachable or not ready. The next check tries them again.
    await Promise.all(pool.learn(members).map((url) => testReachability(url).catch(() => {})))
  }

  #rebalance(server: string): void {
    const { ports, pool } = this.#context
    const better = pool.better(server, ports.now())
    if (better === undefined) return
    pool.move(better)
    this.#leave(server)
  }

  /** Leaves a node that did not respond, unless it is the only one: its stream may still work. */
  #leaveFailed(server: string, trouble: RetryableError): void {
    const { ports, pool } = this.#context
    if (pool.urls.length < 2) return
    pool.failed(server, ports.now(), trouble.hintMs)
    this.#leave(server, trouble)
  }

  /** Moves the streams at this server to another one. */
  #leave(server: string, trouble?: RetryableError): void {
    for (const subscription of this.#subscriptions) subscription.leave(server, trouble)
  }
}
