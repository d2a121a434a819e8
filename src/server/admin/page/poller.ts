// Polls `/cluster` on every node for the status page and the example page. One node at a time is the source of the
// cluster's state; when it stops responding, another takes over, so the page survives the loss of the node that served
// it. The browser's functions are passed in, so that tests run without a browser.
import type { MemberStatus, Status } from '../../../core/status.js'
import { computePoint, type Point } from './rates.js'

/**
 * The response of `/cluster` for clients without the admin permission. It lists the nodes' URLs, states and subscriber
 * counts, but no names or metrics.
 */
interface NodeDirectory {
  readonly ready: boolean
  readonly members: readonly Pick<MemberStatus, 'url' | 'state' | 'ready' | 'in_view' | 'subscribers'>[]
  readonly observers?: readonly Pick<MemberStatus, 'url' | 'ready' | 'subscribers'>[]
}

interface AccessRefusal {
  readonly status: number
  readonly code: string
  readonly message: string
}

export interface NodeReport {
  readonly status: Status & { readonly version?: string }
  /**
   * True if the page lacks the admin permission, so that the node reported only a list of nodes, without names or
   * metrics.
   */
  readonly isPartial: boolean
  readonly atMs: number
  readonly point?: Point | undefined
}

/** A node that is polled, with its base URL. */
export interface PolledNode {
  readonly url: string
  report?: NodeReport
  /** Why the last request got no response. */
  silence?: string | undefined
  refused?: AccessRefusal | undefined
}

export interface PollerPorts {
  fetch(
    url: string,
    request: { headers: Record<string, string>; signal: AbortSignal; cache: 'no-store' },
  ): Promise<Response>
  now(): number
  after(ms: number, ring: () => void): void
  isHidden(): boolean
  /** Returns the token to send, or an empty string. */
  token(): string
}

/** The interval between polls of a node that responds. */
const everyMs = 1000
/** The interval between polls of a node that does not respond. */
const unresponsiveMs = 3000
/** The interval between polls of any node while the browser tab is hidden. */
const hiddenMs = 15_000
const timeoutMs = 2000
/** The timeout of an admin query that a node forwards to all other nodes. */
const inspectMs = 20_000
/**
 * If the node that supplies the status page's data sends no status report for this long, the page switches to another
 * node.
 */
const staleMs = 4000
/** Rates are computed only over at least this interval, because shorter intervals give noisy values. */
const rateMs = 500
/** The maximum number of nodes that are polled in addition to the node that served the page. */
const maxOthers = 15

/**
 * The reason that the page shows when a request to a node has failed. Either the node is down, or the browser is not
 * allowed to call it.
 */
export const unreachable = 'no response'

const emptyHistogram = { bounds: [], counts: [], sum: 0 }

/**
 * Polls all nodes. The page shows the cluster as the current node reports it.
 * If that node stops responding, the page switches to another one.
 */
export class Poller {
  readonly #sources = new Map<string, PolledNode>()
  /**
   * The latest report of each node, by node name rather than URL, because a proxy may pass each request to a different
   * node.
   */
  readonly #reports = new Map<string, NodeReport>()
  /** The node whose view of the cluster the page shows. */
  primarySource: PolledNode
  /** True if the cluster has other nodes that the page may not call, because it was opened through a proxy. */
  isProxied = false
  #wakers = new Set<() => void>()
  #isSurveying = false

  /**
   * Starts polling at `home`, the base URL of the node that served the page. `changed` is called after each response or
   * failure.
   */
  constructor(
    private readonly ports: PollerPorts,
    home: string,
    private readonly changed: () => void,
  ) {
    this.primarySource = this.#add(home)
  }

  get sources(): readonly PolledNode[] {
    return [...this.#sources.values()]
  }

  /** Returns the latest report that the named node has given about itself, unless that report is stale. */
  getOwnReport(name: string): NodeReport | undefined {
    return this.#reports.get(name)
  }

  /** The URLs of the nodes that respond, beginning with the node whose view of the cluster the page shows. */
  get responding(): readonly string[] {
    const responding = this.sources.filter(({ report, silence }) => report && silence === undefined)
    return [...new Set([this.primarySource, ...responding].map(({ url }) => url))]
  }

  nameOf(url: string): string {
    return this.#sources.get(url)?.report?.status.name ?? hostOf(url)
  }

  /** True if no node has responded recently. */
  get isDisconnected(): boolean {
    return !this.primarySource.report || !this.#isFresh(this.primarySource.report)
  }

  /** Polls all nodes now. */
  wake(): void {
    const wakers = [...this.#wakers]
    this.#wakers.clear()
    for (const wake of wakers) wake()
  }

  /** Sends a GET request with the token. */
  request(url: string, limitMs: number): Promise<Response> {
    const token = this.ports.token()
    const headers: Record<string, string> = token === '' ? {} : { Authorization: `Bearer ${token}` }
    return this.ports.fetch(url, { headers, signal: AbortSignal.timeout(limitMs), cache: 'no-store' })
  }

  /**
   * Sends an admin query to the node from which the status page currently gets its data. Resolves with the response, or
   * with an error message.
   */
  async inspect<Result extends object>(
    path: string,
    query: Record<string, string>,
    limitMs = inspectMs,
  ): Promise<Result | string> {
    try {
      const response = await this.request(`${this.primarySource.url}${path}?${new URLSearchParams(query)}`, limitMs)
      const body = (await response.json()) as Result & { readonly error: AccessRefusal }
      return response.ok ? body : `${response.status} ${body.error.code}: ${body.error.message}`
    } catch {
      return unreachable
    }
  }

  #isFresh({ atMs }: NodeReport): boolean {
    return this.ports.now() - atMs < (this.ports.isHidden() ? hiddenMs + staleMs : staleMs)
  }

  #add(url: string): PolledNode {
    const source: PolledNode = { url }
    this.#sources.set(url, source)
    void this.#follow(source)
    return source
  }

  /** Polls a node until it leaves the cluster. */
  async #follow(source: PolledNode): Promise<void> {
    while (this.#sources.get(source.url) === source) {
      await this.#poll(source)
      await this.#pause(this.#chooseInterval(source))
    }
  }

  /**
   * Returns the time until a node is polled again. It is longer in a hidden tab, and for a node that does not respond,
   * unless the page shows that node's view.
   */
  #chooseInterval(source: PolledNode): number {
    if (this.ports.isHidden()) return hiddenMs
    const isResponding = source.silence === undefined
    return isResponding || source === this.primarySource ? everyMs : unresponsiveMs
  }

  /** Resolves after `ms`, or earlier if `wake` is called. */
  #pause(ms: number): Promise<void> {
    return new Promise((resolve) => {
      this.#wakers.add(resolve)
      this.ports.after(ms, () => {
        this.#wakers.delete(resolve)
        resolve()
      })
    })
  }

  /** Polls `/cluster` on one node, and records its report, its refusal or its silence. Then drops stale reports. */
  async #poll(source: PolledNode): Promise<void> {
    const token = this.ports.token()
    try {
      const result = await this.request(`${source.url}/cluster`, timeoutMs)
      const response = (await result.json()) as (Status | NodeDirectory) & {
        readonly error: Omit<AccessRefusal, 'status'>
      }
      // If the user entered a new token during the request, repeat the request, so that a refusal of the old token is
      // not shown.
      if (token !== this.ports.token()) return await this.#poll(source)
      if (result.ok) this.#onReport(source, response)
      else if (result.status < 500) this.#onRefusal(source, { status: result.status, ...response.error })
      else this.#recordSilence(source, response.error.message)
    } catch (error) {
      const isLate = error instanceof Error && error.name === 'TimeoutError'
      this.#recordSilence(source, isLate ? `no response within ${timeoutMs / 1000} s` : unreachable)
    }
    for (const [name, report] of this.#reports) if (!this.#isFresh(report)) this.#reports.delete(name)
    this.changed()
  }

  /**
   * Records a node's report. If the page shows this node's view of the cluster, or has no fresh view, the report also
   * decides which nodes are polled.
   */
  #onReport(source: PolledNode, response: Status | NodeDirectory): void {
    const isPartial = !('counters' in response)
    source.report = {
      status: withoutObserver(isPartial ? directoryToStatus(response, source.url) : response),
      isPartial,
      atMs: this.ports.now(),
    }
    if (!isPartial) this.#storeReport(source.report)
    source.silence = undefined
    source.refused = undefined

    if (this.isDisconnected) this.primarySource = source
    if (this.primarySource !== source) return
    this.#updateSources(source)
    const missesNodes = this.isProxied || this.responding.length < this.#sources.size
    if (!isPartial && missesNodes) void this.#survey()
  }

  /**
   * Requests the reports of all nodes from the node whose view the page shows. This is needed if the browser cannot
   * reach some nodes itself, for example behind a proxy.
   */
  async #survey(): Promise<void> {
    if (this.#isSurveying) return
    this.#isSurveying = true
    // The timeout is short, because delayed counters would give wrong rates.
    const result = await this.inspect<{ readonly nodes: readonly Status[] }>('/cluster/nodes', {}, timeoutMs)
    this.#isSurveying = false
    if (typeof result === 'string') return
    for (const status of result.nodes) this.#storeReport({ status, isPartial: false, atMs: this.ports.now() })
    this.changed()
  }

  /** Stores a node's report with its rates since the previous one. A report that follows too soon is ignored. */
  #storeReport(report: NodeReport): void {
    const last = this.#reports.get(report.status.name)
    if (last && report.atMs - last.atMs < rateMs) return
    this.#reports.set(report.status.name, { ...report, point: last && computePoint(last, report) })
  }

  #onRefusal(source: PolledNode, refused: AccessRefusal): void {
    delete source.report
    source.refused = refused
    source.silence = undefined
  }

  /**
   * Records that a node has not responded. If the page was showing that node's view, it switches to a node that
   * responds, or else polls all nodes immediately.
   */
  #recordSilence(source: PolledNode, why: string): void {
    source.silence = why
    if (source !== this.primarySource) return
    const other = this.sources.find((each) => each.report && each.silence === undefined && this.#isFresh(each.report))
    if (other) {
      this.primarySource = other
      this.#updateSources(other)
    } else this.wake()
  }

  /**
   * Updates the list of polled nodes from a node's report. The URL that served the page is always kept, even if the
   * report lacks it, because the cluster may know that node by another URL. If the page was opened through a proxy, no
   * other nodes are polled: they do not accept the proxy's origin, so each attempt would only log a CORS error.
   */
  #updateSources({ report, url: own }: PolledNode): void {
    const nodes = [...(report?.status.members ?? []), ...(report?.status.observers ?? [])]
    const others = nodes.filter(({ name }) => name !== report?.status.name).map(({ url }) => url)
    const [homeUrl = ''] = this.#sources.keys()
    this.isProxied = others.length > 0 && !nodes.some(({ url }) => addressOf(url) === addressOf(homeUrl))
    const targetUrls = new Set([own, ...others.slice(0, this.isProxied ? 0 : maxOthers)])
    for (const url of this.#sources.keys()) if (!targetUrls.has(url) && url !== homeUrl) this.#sources.delete(url)
    for (const url of targetUrls) if (!this.#sources.has(url)) this.#add(url)
  }
}

const hostOf = (url: string): string => (URL.canParse(url) ? new URL(url).host : url)

const addressOf = (url: string): string => hostOf(url).replace(/^(localhost|\[::1\])(?=:|$)/, '127.0.0.1')

/**
 * Converts the short node list that `/cluster` returns without the admin permission to a `Status`. The list contains no
 * node names, so host names are used instead.
 */
const directoryToStatus = ({ ready, members, observers = [] }: NodeDirectory, url: string): Status => {
  const host = hostOf(url)
  const named = members.map((member) => ({
    ...member,
    id: member.url as Status['id'],
    name: hostOf(member.url),
    address: '',
    self: hostOf(member.url) === host,
    lag: 0,
    heard_ms: 0,
    unheard: [],
  }))

  const inView = named.filter((member) => member.in_view).map(({ name }) => name)
  const state = ready ? 'ready' : 'joining'
  const times = { publish: emptyHistogram, delivery: emptyHistogram }
  return {
    id: url as Status['id'],
    name: host,
    ready,
    state,
    members: named,
    view: { id: '', members: inView },
    counters: {},
    gauges: {},
    times,
    observers: observers.map((each) => ({ ...each, id: each.url as Status['id'], name: hostOf(each.url) })),
    log: { kind: 'mesh' },
  }
}

/**
 * If the status comes from an observer, removes that observer from the list of members. An observer lists itself first
 * in `observers`.
 */
const withoutObserver = (status: Status): Status => ({
  ...status,
  members: status.members.filter(({ id }) => id !== status.observers?.[0]?.id),
})
