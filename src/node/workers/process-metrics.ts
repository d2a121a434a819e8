import type { MetricsMessage } from './messages.js'

/** Exchanges the metrics of processes with one other process. They cost time, so only `/metrics` asks for them. */
export class ProcessMetrics {
  #asking: Promise<readonly string[]> | undefined
  #answered: (metrics: readonly string[]) => void = () => {}

  constructor(
    private readonly send: (message: MetricsMessage) => void,
    /** Returns the answer for the other process. */
    private readonly collect: () => Promise<readonly string[]>,
  ) {}

  /** Resolves with the answer of the other process, or with an empty list after the timeout. */
  ask(timeoutMs: number): Promise<readonly string[]> {
    this.#asking ??= new Promise((resolve) => {
      const timer = setTimeout(() => this.#answered([]), timeoutMs)
      this.#answered = (metrics) => {
        clearTimeout(timer)
        this.#asking = undefined
        resolve(metrics)
      }
      this.send({ metrics: 'wanted' })
    })
    return this.#asking
  }

  async receive({ metrics }: MetricsMessage): Promise<void> {
    if (metrics === 'wanted') this.send({ metrics: await this.collect().catch(() => []) })
    else this.#answered(metrics)
  }
}
