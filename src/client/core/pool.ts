// The nodes that a client knows, and the choice between them.

/** A node in the response of `/cluster`. */
export interface ReportedMember {
  readonly url: string
  /** The node's state as its peers see it: `alive`, `suspect`, `down`, `left` or `apart`. */
  readonly state?: string
  readonly ready?: boolean
  readonly subscribers?: number
  /** The number of the node's processes that serve clients. A node's load is its subscribers divided by this weight. */
  readonly weight?: number
  /**
   * True if the node is an observer. Subscribers prefer observers, so that the cluster's members have time for
   * publishes.
   */
  readonly observes?: boolean
}

export const poolSettings = {
  /** How long a failed node is avoided if others are available. */
  avoid: { firstMs: 1000, maxMs: 30_000 },
  nodesMax: 256,
}

interface PoolNode {
  readonly url: string
  /** True if the application listed this node in `servers`. Such a node is never removed from the pool. */
  readonly given: boolean
  /** True if the client has reached this node. Nodes that were only reported may be unreachable from here. */
  proven: boolean
  load: number | undefined
  /** True if the cluster considers this node ready. */
  available: boolean
  observes: boolean
  failures: number
  avoidUntilMs: number
}

const loopback = /^https?:\/\/(localhost|127\.\d+\.\d+\.\d+|\[::1\])(:|$)/

/** Normalizes the URL of a node. Returns undefined if it is invalid. */
export const normal = (url: string): string | undefined => {
  try {
    const { origin, pathname } = new URL(url)
    return /^https?:\/\//i.test(url) ? origin + pathname.replace(/\/+$/, '') : undefined
  } catch {
    return undefined
  }
}

/** Returns only the observers among these nodes, or all nodes if none is an observer. */
const preferred = (nodes: readonly PoolNode[]): readonly PoolNode[] => {
  const observers = nodes.filter(({ observes }) => observes)
  return observers.length > 0 ? observers : nodes
}

/**
 * The nodes that a client knows, and the one that it uses.
 * 1. Nodes that the application listed are never removed. Discovered nodes are used only after they have responded
 *    once.
 * 2. There is always a node to try. If all have failed, it is the one with the shortest remaining back-off.
 * 3. The client stays at its node until the node fails, or asks it to move because other nodes have fewer subscribers.
 * 4. Nodes are chosen partly at random. Reported loads are slightly stale, and all clients would otherwise pick the
 *    same node.
 */
export class Pool {
  readonly #nodes = new Map<string, PoolNode>()
  readonly #random: () => number
  #home: string | undefined

  constructor(servers: readonly string[], random: () => number) {
    this.#random = random
    for (const server of servers) {
      const url = normal(server)
      if (url === undefined) throw new TypeError(`"${server}" is not a URL like http://127.0.0.1:7400`)
      this.#add(url, true)
    }
    if (this.#nodes.size === 0) throw new TypeError('servers must name at least one URL')
  }

  /** URLs of the nodes that the client may use. */
  get urls(): readonly string[] {
    return [...this.#nodes.values()].filter(({ proven }) => proven).map(({ url }) => url)
  }

  /** The node that the client uses as long as it works. This keeps connections open and published messages in order. */
  get home(): string | undefined {
    return this.#home
  }

  /** Returns the node to use now. Avoids those in `besides` if there are others. */
  pick(nowMs: number, besides: ReadonlySet<string> = new Set()): string {
    if (this.#home === undefined || besides.has(this.#home)) this.#home = this.#choose(nowMs, besides)
    return this.#home
  }

  /**
   * Makes the client choose a node anew, although this one works. It stays a candidate, because another of its workers
   * may have room.
   */
  release(url: string): void {
    if (this.#home === url) this.#home = undefined
  }

  #choose(nowMs: number, besides: ReadonlySet<string>): string {
    const proven = [...this.#nodes.values()].filter((node) => node.proven)
    const others = proven.filter(({ url }) => !besides.has(url))
    const nodes = others.length > 0 ? others : proven
    const good = nodes.filter((node) => node.available && node.avoidUntilMs <= nowMs)
    if (good.length > 0) return this.#twoChoices(preferred(good)).url
    return nodes.reduce((a, b) => (b.avoidUntilMs < a.avoidUntilMs ? b : a)).url
  }

  worked(url: string): void {
    const node = this.#nodes.get(url)
    if (!node) return
    node.proven = true
    node.available = true
    node.failures = 0
    node.avoidUntilMs = 0
  }

  /** Records that a node failed or is not ready. `hintMs` is the shortest pause that it asked for. */
  failed(url: string, nowMs: number, hintMs = 0): void {
    if (this.#home === url) this.#home = undefined
    const node = this.#nodes.get(url)
    if (!node) return
    const { firstMs, maxMs } = poolSettings.avoid
    const windowMs = Math.min(maxMs, firstMs * 2 ** Math.min(node.failures++, 30))
    node.avoidUntilMs = nowMs + Math.max(hintMs, windowMs * (0.5 + this.#random() / 2))
  }

  /** Updates the nodes from the response of `/cluster`. Returns URLs that must respond before they are used. */
  learn(members: readonly ReportedMember[]): readonly string[] {
    const reported = new Set<string>()
    for (const member of members) {
      const url = normal(member.url)
      if (url === undefined) continue
      reported.add(url)
      const node = this.#nodes.get(url) ?? (this.#isAllowed(url) ? this.#add(url, false) : undefined)
      if (!node) continue
      node.available = member.ready !== false && !/^(down|left|suspect)$/.test(member.state ?? '')
      node.load = node.available ? member.subscribers && member.subscribers / (member.weight || 1) : undefined
      node.observes = member.observes === true
    }
    for (const node of this.#nodes.values()) {
      if (reported.has(node.url)) continue
      // Keep the current node: it works, even if the cluster does not list it.
      if (!node.given && node.url !== this.#home) this.#nodes.delete(node.url)
      node.load = undefined
      node.available = true
    }
    return [...this.#nodes.values()].filter((node) => !node.proven && node.available).map(({ url }) => url)
  }

  /** True if the node at this URL is a cluster member, and the client could move to an observer instead. */
  hasObserverFor(url: string, nowMs: number): boolean {
    const isUsable = (node: PoolNode): boolean => node.proven && node.available && node.avoidUntilMs <= nowMs
    const nodes = [...this.#nodes.values()].filter(isUsable)
    // A URL without a reported load is a proxy rather than a node, and the client must not bypass it.
    return nodes.some((node) => node.url === url && node.load !== undefined && !preferred(nodes).includes(node))
  }

  #add(url: string, given: boolean): PoolNode | undefined {
    if (!given && this.#nodes.size >= poolSettings.nodesMax) return undefined
    const isNew = { load: undefined, available: true, observes: false, failures: 0, avoidUntilMs: 0 }
    const node = { url, given, proven: given, ...isNew }
    this.#nodes.set(url, node)
    return node
  }

  /** False for a discovered URL that the client must not follow: to its own machine, or from HTTPS to plain HTTP. */
  #isAllowed(url: string): boolean {
    const given = [...this.#nodes.values()].filter((node) => node.given)
    if (loopback.test(url) && !given.some((node) => loopback.test(node.url))) return false
    return url.startsWith('https:') || given.some((node) => node.url.startsWith('http:'))
  }

  /** Picks two random nodes and prefers the one with less load ("the power of two choices", Mitzenmacher, 2001). */
  #twoChoices(nodes: readonly PoolNode[]): PoolNode {
    const first = Math.floor(this.#random() * nodes.length)
    const second = (first + 1 + Math.floor(this.#random() * (nodes.length - 1))) % nodes.length
    const [a, b] = [nodes[first], nodes[second]]
    if (!a || !b) throw new RangeError('there is no node to choose')
    const [loadA, loadB] = [a.load ?? b.load ?? 0, b.load ?? a.load ?? 0]
    return this.#random() * (loadA + loadB + 2) < loadB + 1 ? a : b
  }
}
