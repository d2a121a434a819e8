// Determines from a recorded history when the cluster was connected, and when it was partitioned or had faults.
import type { Fault, HistoryRecord, Start, ViewEvent } from './history.js'

export interface Span {
  readonly from: number
  readonly to: number
}

interface FaultPeriod extends Span {
  readonly begin: Fault
  /** The period from the start of the fault until all nodes had rejoined the cluster. */
  readonly outage: Span
}

/** The fractions of the test time, from 0 to 1, in which faults have relaxed the presence checks. */
export interface ToleratedShares {
  /**
   * The fraction of time in which the cluster may have been partitioned. During that time, a presence member may be
   * wrongly shown as having left.
   */
  readonly split: number
  /**
   * The fraction of time in which a fault, a cluster membership change or a NATS leader election was in progress.
   * During that time, presence lists are allowed to update more slowly.
   */
  readonly disturbed: number
}

/** True if `span` overlaps the period between the times `from` and `to`. */
const overlaps = (span: Span, from: number, to: number): boolean => span.from <= to && span.to >= from

/** Returns the fraction of `period` that at least one of the spans covers. */
const measureShare = (spans: readonly Span[], period: Span): number => {
  let covered = 0
  let reached = period.from
  for (const { from, to } of spans.toSorted((a, b) => a.from - b.from)) {
    const end = Math.min(to, period.to)
    covered += Math.max(0, end - Math.max(from, reached))
    reached = Math.max(reached, end)
  }
  // Return early, so that a period of length zero causes no division by zero.
  if (covered === 0) return 0
  return covered / (period.to - period.from)
}

/** Returns the periods in which all nodes were ready and reported the same view, with every node in it. */
const findConnectedSpans = (nodes: readonly string[], views: readonly ViewEvent[]): readonly Span[] => {
  const latestViews = new Map<string, ViewEvent>()
  const spans: Span[] = []
  let since: number | undefined
  const isClusterComplete = (): boolean => {
    const first = latestViews.get(nodes[0] ?? '')
    return nodes.every((node) => {
      const view = latestViews.get(node)
      return view?.ready && view.view === first?.view && nodes.every((other) => view.members.includes(other))
    })
  }

  for (const view of views) {
    if (since !== undefined) spans.push({ from: since, to: Math.max(since, view.since) })
    latestViews.set(view.node, view)
    since = isClusterComplete() ? view.at : undefined
  }
  if (since !== undefined) spans.push({ from: since, to: Number.POSITIVE_INFINITY })
  return spans
}

/**
 * Distinguishes the periods in which the cluster was certainly connected from the periods in which it may have been
 * partitioned. A partition relaxes only the presence checks, because a node that is cut off cannot renew its members.
 */
export class ConnectedPeriods {
  readonly faults: readonly FaultPeriod[]
  /**
   * The periods of total outage, in which every node was killed before the cluster could recover. Each period lasts
   * from the first kill until the cluster is back. All messages published earlier are lost in such an outage.
   */
  readonly totalOutages: readonly Span[]
  /**
   * The periods of faults and of other membership changes, sorted by their start. A fault's period lasts until all
   * nodes have rejoined the cluster.
   */
  readonly disturbances: readonly Span[]
  readonly #completePeriods: readonly Span[]
  readonly #partitions: readonly Span[]
  readonly #hasMajority: boolean
  readonly #views: readonly ViewEvent[]

  /** Derives the periods of faults, membership changes and partitions from the history's view and fault records. */
  constructor(lines: readonly HistoryRecord[], { nodes, hasMajority }: Start) {
    const views = lines.filter((line) => line.type === 'view')
    this.#completePeriods = findConnectedSpans(nodes, views)
    this.faults = this.#buildPeriods(lines.filter((line) => line.type === 'fault'))

    // A membership change is the time between two periods in which all nodes were in the cluster.
    const changes = this.#completePeriods.map(({ to }, i) => ({
      from: to,
      to: this.#completePeriods[i + 1]?.from ?? Number.POSITIVE_INFINITY,
    }))
    this.totalOutages = changes
      .filter(({ from, to }) => nodes.every((node) => this.findCrashedNodes(from, to).has(node)))
      .map(({ from, to }) => ({ from: this.findCrashes(from, to)[0]?.from ?? from, to }))
    this.disturbances = [...changes, ...this.faults.map(({ outage }) => outage)].sort((a, b) => a.from - b.from)

    const cuts = this.faults.filter(({ begin }) => {
      const isolatesNode = begin.fault === 'pause' || begin.fault === 'cut'
      return isolatesNode && !begin.mild
    })
    this.#partitions = [...cuts.map(({ outage }) => outage), ...this.#findObservedPartitions(nodes, views)]
    this.#hasMajority = hasMajority === true
    this.#views = views
  }

  /**
   * True if the history proves that this node served its clients throughout the period. Always false for an observer,
   * whose status is not recorded. Also always false if the cluster requires a majority, because the node may have lost
   * the majority between two status reports.
   */
  wasServing(node: string | undefined, { from, to }: Span): boolean {
    const nodeViews = this.#views.filter((view) => view.node === node)
    const hasFault = this.faults.some((fault) => fault.begin.node === node && overlaps(fault, from, to))
    const wasUnready = nodeViews.some(({ ready, since, at }) => !ready && overlaps({ from: since, to: at }, from, to))
    return nodeViews.length > 0 && !this.#hasMajority && !hasFault && !wasUnready
  }

  mayBePartitioned(from: number, to: number): boolean {
    return this.#partitions.some((span) => overlaps(span, from, to))
  }

  measureTolerated(period: Span): ToleratedShares {
    return { split: measureShare(this.#partitions, period), disturbed: measureShare(this.disturbances, period) }
  }

  /** Returns the first time, at or after `at`, at which all nodes were in the cluster and agreed on its membership. */
  findConnectedAfter(at: number): number {
    const span = this.#completePeriods.find(({ to }) => to >= at)
    return span ? Math.max(at, span.from) : Number.POSITIVE_INFINITY
  }

  /** Returns the nodes that were killed or crashed in this period. */
  findCrashedNodes(from: number, to: number): ReadonlySet<string> {
    return new Set(this.findCrashes(from, to).map(({ begin }) => begin.node))
  }

  /** Returns the events in this period in which a node was killed or crashed. */
  findCrashes(from: number, to: number): readonly FaultPeriod[] {
    return this.#crashes.filter(({ begin }) => begin.at >= from && begin.at <= to)
  }

  /** Returns the faults that occurred during or near this period, to show in the report of a violation. */
  findFaultsNear(from: number, to: number): readonly FaultPeriod[] {
    const beforeMs = 5000
    const afterMs = 1000
    return this.faults.filter((fault) => overlaps(fault, from - beforeMs, to + afterMs))
  }

  get #crashes(): readonly FaultPeriod[] {
    return this.faults.filter(({ begin }) => begin.fault === 'kill' || begin.fault === 'crash')
  }

  /** Pairs each fault's `begin` record with its `end` record. A fault without an `end` record lasts forever. */
  #buildPeriods(lines: readonly Fault[]): readonly FaultPeriod[] {
    const isEnd = (begin: Fault, line: Fault): boolean =>
      line.phase === 'end' && line.node === begin.node && line.fault === begin.fault && line.at >= begin.at
    return lines
      .filter(({ phase }) => phase === 'begin')
      .map((begin) => {
        const to = lines.find((line) => isEnd(begin, line))?.at ?? Number.POSITIVE_INFINITY
        return { begin, from: begin.at, to, outage: { from: begin.at, to: this.findConnectedAfter(to) } }
      })
  }

  /**
   * Returns the periods in which the cluster was partitioned: some node had dropped a still running node from its list
   * of members. Only partitions that an injected fault can explain are returned, so that a partition without such a
   * cause never makes an anomaly tolerable.
   */
  #findObservedPartitions(nodes: readonly string[], views: readonly ViewEvent[]): readonly Span[] {
    const isDead = (node: string, at: number): boolean =>
      this.#crashes.some(({ begin, outage }) => begin.node === node && overlaps(outage, at, at))
    const causes = this.faults.filter(({ begin }) => !begin.mild && nodes.includes(begin.node))
    const isDuringFault = ({ at }: ViewEvent): boolean => causes.some(({ outage }) => overlaps(outage, at, at))
    const lacksRunningNode = ({ members, at }: ViewEvent): boolean =>
      nodes.some((node) => !members.includes(node) && !isDead(node, at))

    return views
      .filter(isDuringFault)
      .filter((view) => view.ready && lacksRunningNode(view))
      .map(({ since, at }) => ({ from: since, to: this.findConnectedAfter(at) }))
  }
}
