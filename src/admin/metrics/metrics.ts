import { AggregatorRegistry, Counter, collectDefaultMetrics, Gauge, type Histogram, Registry } from 'prom-client'
import type { HistogramData } from '../../core/log/histogram.js'
import { type Family, families, type Snapshot } from './families.js'

interface Line {
  readonly metricName: string
  readonly labels: { readonly le?: number | '+Inf' }
  readonly value: number
}

/** Returns the buckets of a histogram for Prometheus. Each one counts all values below its bound, in seconds. */
const linesOf = (name: string, { bounds, counts, sum }: HistogramData): readonly Line[] => {
  let total = 0
  const buckets = counts.map((count, i): Line => {
    total += count
    const bound = bounds[i]
    return { metricName: `${name}_bucket`, labels: { le: bound === undefined ? '+Inf' : bound / 1000 }, value: total }
  })
  const [sumName, countName] = [`${name}_sum`, `${name}_count`]
  return [
    ...buckets,
    { metricName: sumName, labels: {}, value: sum / 1000 },
    { metricName: countName, labels: {}, value: total },
  ]
}

const processMaxAgeMs = 5000

/** `/metrics`: formats the counters of the node for each request. */
export class Metrics {
  readonly #registry = new Registry()
  /** Processor time, memory and event loop. Created when needed, because these metrics need timers. */
  #process: Registry | undefined
  /** The last result of `ofProcess`, and when it was made. */
  #processJson = Promise.resolve('[]')
  #processMs = Number.NEGATIVE_INFINITY
  #seen: Snapshot | undefined
  /** Set if the node has several processes. Resolves with the result of `ofProcess` of each. */
  ofAllProcesses: (() => Promise<readonly string[]>) | undefined

  constructor(private readonly look: () => Snapshot) {}

  get contentType(): string {
    return this.#registry.contentType
  }

  /** Throws BusError while the node is starting. */
  async text(): Promise<string> {
    const isFirst = this.#seen === undefined
    this.#seen = this.look()
    if (isFirst) this.#fill(this.#seen)
    const processes = await this.ofAllProcesses?.()
    const ofProcesses = processes
      ? AggregatorRegistry.aggregate(processes.map((json) => JSON.parse(json)))
      : this.#ownProcess()
    return `${await this.#registry.metrics()}\n${await ofProcesses.metrics()}`
  }

  /**
   * Returns the metrics of this process as JSON. `process` is their label, since a node may have several processes.
   * They are up to five seconds old, because counting open files takes long.
   */
  ofProcess(process: string): Promise<string> {
    const nowMs = performance.now()
    if (nowMs < this.#processMs + processMaxAgeMs) return this.#processJson
    this.#processMs = nowMs
    const registry = this.#ownProcess()
    registry.setDefaultLabels({ process })
    this.#processJson = registry.getMetricsAsJSON().then((metrics) => JSON.stringify(metrics))
    return this.#processJson
  }

  #ownProcess(): Registry {
    if (this.#process) return this.#process
    this.#process = new Registry()
    collectDefaultMetrics({ register: this.#process })
    return this.#process
  }

  #fill(first: Snapshot): void {
    const look = (): Snapshot => this.#seen ?? first
    for (const family of families) this.#add(family, look)
  }

  #add(family: Family, look: () => Snapshot): void {
    const { name, help, type } = family
    if (type === 'histogram') {
      const get = async (): Promise<object> => ({ name, help, type, values: linesOf(name, family.spread(look())) })
      // The counters of the library are too slow for each message.
      this.#registry.registerMetric({ name, help, type, get } as unknown as Histogram)
      return
    }
    const own = { name, help, registers: [this.#registry], labelNames: [...(family.labels ?? [])] }
    const metric = type === 'gauge' ? new Gauge(own) : new Counter(own)
    // Remove values that no longer exist, such as those of forgotten members.
    Object.assign(metric, {
      collect: (): void => {
        metric.reset()
        for (const { labels = {}, value } of family.samples(look())) metric.inc(labels, value)
      },
    })
  }
}
