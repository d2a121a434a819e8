// Keeps the list of nodes that a client knows, and chooses which node the client uses.

/** A node in the response of `/cluster`. */
export interface ReportedMember {
  readonly url: string
  /** The node's state as its peers see it: `alive`, `suspect`, `down`, `left` or `partitioned`. */
  readonly state?: string
  readonly ready?: boolean
  readonly subscribers?: number
  /**
   * The node's relative capacity for clients. A node's load is its number of subscribers divided by this weight. Weight
   * 0 means that clients should avoid the node, because it is full or its auth configuration differs from that of the
   * other nodes.
   */
  readonly weight?: number
  /**
   * True if the node is an observer: a non-voting node that copies the cluster's messages. Subscribers prefer
   * observers, which leaves the voting members more time for publishes.
   */
  readonly observes?: boolean
}

/**
 * The response of `/cluster`, or a `nodes` frame. The fields are untyped, because the response may come from a proxy
 * instead of a node.
 */
interface NodeList {
  readonly ready?: unknown
  readonly cluster?: unknown
  readonly members?: unknown
  readonly observers?: unknown
}

const listNodes = (list: unknown): readonly ReportedMember[] =>
  Array.isArray(list) ? list.filter((each) => typeof each?.url === 'string') : []

const isAvailable = ({ ready, state = '' }: ReportedMember): boolean =>
  ready !== false && !/^(down|left|suspect)$/.test(state)

export const poolSettings = {
  /** How long the client avoids a failed node while other nodes are available. The time doubles with each failure. */
  avoid: { firstMs: 1000, maxMs: 30_000 },
  maxNodes: 256,
}

interface PoolNode {
  readonly url: string
  /** True if the application listed this node in `servers`. Such a node is never removed from the pool. */
  readonly isConfigured: boolean
  /**
   * True if the client may use this node: the application listed the node, or the node has responded to this client. A
   * node that is known only from discovery may be unreachable from this client.
   */
  isVerified: boolean
  load: number | undefined
  /** True if the cluster considers this node ready. */
  available: boolean
  /** False if the node is out of rotation (weight 0). Such a node is chosen only if no other node is healthy. */
  wantsClients: boolean
  observes: boolean
  failures: number
  avoidUntilMs: number
}

const loopback = /^https?:\/\/(localhost|127\.\d+\.\d+\.\d+|\[::1\])(:|$)/

/** Normalizes the URL of a node. Returns undefined if it is invalid. */
export const normalizeUrl = (url: string): string | undefined => {
  try {
    const { origin, pathname } = new URL(url)
    return /^https?:\/\//i.test(url) ? origin + pathname.replace(/\/+$/, '') : undefined
  } catch {
    return undefined
  }
}

/**
 * Filters a list of nodes with a predicate. If no node matches, returns the unfiltered list, so that there is always a
 * node to choose.
 */
const narrow = (nodes: readonly PoolNode[], test: (node: PoolNode) => boolean): readonly PoolNode[] =>
  nodes.some(test) ? nodes.filter(test) : nodes

const isHealthy = (node: PoolNode, nowMs: number): boolean =>
  node.isVerified && node.available && node.avoidUntilMs <= nowMs

const isOpenObserver = ({ observes, wantsClients }: PoolNode): boolean => observes && wantsClients

/**
 * The nodes that a client knows, and the choice of the node to use.
 * 1. Nodes that the application listed are never removed. Discovered nodes are used only after they have responded
 *    once.
 * 2. There is always a node to try. If all have failed, the node with the shortest remaining back-off is chosen.
 * 3. The client stays with its node until that node fails, or asks the client to move to a less loaded node.
 * 4. Nodes are chosen partly at random. Reported loads are slightly stale, so all clients would otherwise pick the same
 *    node.
 */
export class Pool {
  readonly #nodes = new Map<string, PoolNode>()
  readonly #random: () => number
  /**
   * The client's current node. Staying with one node for as long as it works keeps connections open and published
   * messages in order.
   */
  #current: string | undefined
  /** The id of the cluster to which the discovered nodes belong. */
  #cluster: string | undefined
  /** The discovered nodes that `Discovery` should probe now. */
  readonly toProbe = new Set<string>()

  constructor(servers: readonly string[], random: () => number, firstServer?: string) {
    this.#current = firstServer && normalizeUrl(firstServer)
    this.#random = random
    for (const server of servers) {
      const url = normalizeUrl(server)
      if (url === undefined) throw new TypeError(`"${server}" is not a URL like http://127.0.0.1:7400`)
      this.#add(url, true)
    }
    if (this.#nodes.size === 0) throw new TypeError('servers must name at least one URL')
  }

  /** URLs of the nodes that the client may use. */
  get urls(): readonly string[] {
    return [...this.#nodes.values()].filter(({ isVerified }) => isVerified).map(({ url }) => url)
  }

  /** The number of known nodes, including discovered nodes that have not responded to this client yet. */
  get size(): number {
    return this.#nodes.size
  }

  /**
   * Adds the cluster's id to the query string of a request to a discovered node. If a node of another cluster has taken
   * over that address, it then refuses the request. URLs that the application listed get no cluster id, so they work
   * with any cluster.
   */
  qualify(url: string, path: string): string {
    if (this.#cluster === undefined || this.#nodes.get(url)?.isConfigured) return path
    return `${path}${path.includes('?') ? '&' : '?'}cluster=${this.#cluster}`
  }

  /** Returns the URL of the node to use now. An excluded node is chosen only if there is no other node. */
  pick(nowMs: number, isExcluded = (_url: string): boolean => false): string {
    if (this.#current === undefined || isExcluded(this.#current)) this.#current = this.#choose(nowMs, isExcluded)
    return this.#current
  }

  /**
   * Stops using this node without marking it as failed, so that the client chooses a node afresh for its next
   * connection. Choosing the same node again is fine, because the connection may reach a less loaded worker process
   * there.
   */
  release(url: string): void {
    if (this.#current === url) this.#current = undefined
  }

  /**
   * Chooses a node, preferring in this order: one that is not excluded, is healthy, is in rotation, and is an
   * observer.
   */
  #choose(nowMs: number, isExcluded: (url: string) => boolean): string {
    const verified = [...this.#nodes.values()].filter((node) => node.isVerified)
    const nodes = narrow(verified, ({ url }) => !isExcluded(url))
    const healthy = nodes.filter((node) => isHealthy(node, nowMs))
    const inRotation = narrow(healthy, ({ wantsClients }) => wantsClients)
    const preferred = narrow(inRotation, isOpenObserver)
    if (preferred.length > 0) return this.#pickBetterOfTwo(preferred).url
    // No node is healthy, so take the node whose back-off ends first.
    return nodes.reduce((best, node) => (node.avoidUntilMs < best.avoidUntilMs ? node : best)).url
  }

  /** True if at least one node, not counting those listed in `besides`, is ready and has not failed recently. */
  hasHealthy(nowMs: number, besides: ReadonlySet<string>): boolean {
    return [...this.#nodes.values()].some((node) => isHealthy(node, nowMs) && !besides.has(node.url))
  }

  /** Records that a node has responded, so that it counts as usable and its back-off ends. */
  recordSuccess(url: string): void {
    const node = this.#nodes.get(url)
    if (!node) return
    node.isVerified = true
    node.available = true
    node.failures = 0
    node.avoidUntilMs = 0
  }

  /**
   * Records that a node failed or is not ready, and avoids it for a while: at least for `retryAfterMs`, the node's
   * `Retry-After` delay.
   */
  recordFailure(url: string, nowMs: number, retryAfterMs = 0): void {
    if (this.#current === url) this.#current = undefined
    const node = this.#nodes.get(url)
    if (!node) return
    // Probe again all discovered nodes that have never responded to this client. The client needs another usable node,
    // because the failed node may have been its only source of the cluster's node list.
    for (const other of this.#nodes.values()) {
      if (!other.isVerified) this.toProbe.add(other.url)
    }

    const { firstMs, maxMs } = poolSettings.avoid
    const windowMs = Math.min(maxMs, firstMs * 2 ** node.failures)
    const jitteredMs = windowMs * (0.5 + this.#random() / 2)
    node.avoidUntilMs = nowMs + Math.max(retryAfterMs, jitteredMs)
    node.failures++
  }

  /**
   * Records that a node has denied the client access. If the node is an observer, the client avoids all observers, so
   * that it retries at a voting member. Observers compare their auth configuration only with each other, so all of them
   * may have an outdated one.
   */
  recordDenial(url: string, nowMs: number): void {
    this.recordFailure(url, nowMs)
    const denier = this.#nodes.get(url)
    if (!denier?.observes) return
    // Put the other observers on a slightly shorter back-off than the observer that denied access. If no voting member
    // is reachable, the client then tries a different observer first.
    for (const node of this.#nodes.values())
      if (node.observes) node.avoidUntilMs = Math.max(node.avoidUntilMs, denier.avoidUntilMs - 1)
  }

  /**
   * Updates the client's known nodes from a node list that a node has sent. Returns true if the client appears to be
   * behind a proxy, which a ready node signals by sending an empty list.
   */
  handleNodeList({ ready, cluster, members, observers }: NodeList): boolean {
    const observerNodes = listNodes(observers).map((each) => ({ ...each, observes: true }))
    const listed = [...listNodes(members), ...observerNodes]
    const isReady = ready !== false
    // A node that is not ready may not have joined its cluster yet, so its cluster id never replaces a known id.
    const mayAdoptId = isReady || !this.#cluster
    if (typeof cluster === 'string' && mayAdoptId) this.#cluster = cluster

    // Treat the list as complete only if it is non-empty and comes from a ready node. A node that is still joining
    // knows only part of its cluster, and a node behind a proxy lists no nodes.
    const isComplete = isReady && listed.length > 0
    for (const url of this.updateNodes(listed, isComplete)) this.toProbe.add(url)
    return isReady && listed.length === 0
  }

  /**
   * Updates the client's known nodes from a node list that the cluster has sent. If the list is complete, previously
   * discovered nodes that it lacks are forgotten. Returns the URLs of the nodes that must be probed for reachability
   * before use.
   */
  updateNodes(members: readonly ReportedMember[], isComplete = true): readonly string[] {
    const reported = new Set<string>()
    for (const member of members) {
      const url = normalizeUrl(member.url)
      if (url === undefined) continue
      // If the cluster's node list has several entries with one URL, do not let an unavailable entry override an
      // earlier entry. A crashed node stays listed next to its replacement at the same URL, and must not make the
      // replacement look unavailable.
      if (reported.has(url) && !isAvailable(member)) continue
      reported.add(url)

      let node = this.#nodes.get(url)
      if (!node && this.#isAllowed(url)) node = this.#add(url, false)
      if (!node) continue
      node.available = isAvailable(member)
      node.load = node.available ? (member.subscribers ?? 0) / (member.weight || 1) : undefined
      node.wantsClients = member.weight !== 0
      node.observes = member.observes === true
    }

    for (const node of this.#nodes.values()) {
      if (!isComplete || reported.has(node.url)) continue
      // Forget a discovered node that the cluster no longer lists, unless the client is currently using it.
      if (!node.isConfigured && node.url !== this.#current) this.#nodes.delete(node.url)
      node.load = undefined
      node.available = true
      node.wantsClients = true
    }

    const unprobed = [...this.#nodes.values()].filter((node) => !node.isVerified && node.available)
    return unprobed.map(({ url }) => url)
  }

  /**
   * True if the client should move from the node at this URL to an observer. That is the case if this node is not an
   * observer and a usable observer exists.
   */
  hasObserverFor(url: string, nowMs: number): boolean {
    const nodes = [...this.#nodes.values()].filter((node) => isHealthy(node, nowMs))
    // Move to an observer only if the current URL is known to be a node's own, which is the case if the cluster has
    // reported a load figure for it. Any other URL belongs to a proxy, which the client must not bypass.
    const isAtMember = nodes.some((node) => node.url === url && node.load !== undefined && !node.observes)
    return isAtMember && nodes.some(isOpenObserver)
  }

  /** Adds a node. Returns undefined for a discovered node if the pool is full. */
  #add(url: string, isConfigured: boolean): PoolNode | undefined {
    if (!isConfigured && this.#nodes.size >= poolSettings.maxNodes) return undefined
    const node: PoolNode = {
      url,
      isConfigured,
      isVerified: isConfigured,
      wantsClients: true,
      load: undefined,
      available: true,
      observes: false,
      failures: 0,
      avoidUntilMs: 0,
    }
    this.#nodes.set(url, node)
    return node
  }

  /**
   * True if the client may use a discovered URL. A loopback URL is allowed only if the application listed a loopback
   * server, and a plain HTTP URL only if the application listed a plain HTTP server.
   */
  #isAllowed(url: string): boolean {
    const listed = [...this.#nodes.values()].filter((node) => node.isConfigured)
    if (loopback.test(url) && !listed.some((node) => loopback.test(node.url))) return false
    return url.startsWith('https:') || listed.some((node) => node.url.startsWith('http:'))
  }

  /** Picks two random nodes and prefers the one with less load ("the power of two choices", Mitzenmacher, 2001). */
  #pickBetterOfTwo(nodes: readonly PoolNode[]): PoolNode {
    const first = Math.floor(this.#random() * nodes.length)
    // The offset makes the second node differ from the first, unless there is only one node.
    const offset = 1 + Math.floor(this.#random() * (nodes.length - 1))
    const a = nodes[first]
    const b = nodes[(first + offset) % nodes.length]
    if (!a || !b) throw new RangeError('there is no node to choose')

    // A node with an unknown load counts as equally loaded. Each node's chance is proportional to the other's load.
    const weightA = (b.load ?? a.load ?? 0) + 1
    const weightB = (a.load ?? b.load ?? 0) + 1
    return this.#random() * (weightA + weightB) < weightA ? a : b
  }
}
