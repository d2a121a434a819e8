// Runs one story against one cluster, and records what its apps and its backend see.
import type { Teardown } from '../../support/test-nodes.js'
import { App, type AppOptions } from './app.js'
import type { Cluster, Position } from './cluster.js'
import type { Driver } from './driver.js'
import { formatEvents } from './transcript.js'

export class Stage {
  readonly #apps: App[] = []
  readonly #observations: string[] = []

  constructor(
    private readonly t: Teardown,
    private readonly driver: Driver,
    readonly cluster: Cluster,
  ) {}

  get transcript(): string[] {
    return [...this.#apps.flatMap(({ name, events }) => formatEvents(name, events)), ...this.#observations]
  }

  /** Starts an app without waiting for its connection. */
  async start(name: string, options: AppOptions = {}): Promise<App> {
    const app = await App.start(this.t, this.driver, this.cluster, name, options)
    this.#apps.push(app)
    return app
  }

  async connect(name: string, options: AppOptions = {}): Promise<App> {
    const app = await this.start(name, options)
    await app.waitFor('connected')
    return app
  }

  /** Publishes from the backend. Throws if the message is refused. */
  async publish(channel: string, data: object): Promise<Position> {
    const outcome = await this.cluster.publish(channel, data)
    if (typeof outcome === 'number') throw new Error(`a publish to ${channel} was refused with ${outcome}`)
    return outcome
  }

  /** Publishes the message `n`, and waits until the app has received it. */
  async deliver(app: App, channel: string, n: number): Promise<void> {
    await this.publish(channel, { n })
    await app.waitFor(`${channel} publication data={n=${n}}`)
  }

  /** Publishes from the backend, and records the outcome. */
  async tryPublish(channel: string, data: object, idempotencyKey?: string): Promise<void> {
    const outcome = await this.cluster.publish(channel, data, idempotencyKey)
    this.record(`backend ${channel} ${typeof outcome === 'number' ? `refused ${outcome}` : 'published'}`)
  }

  /** Adds a line to the transcript. */
  record(line: string): void {
    this.#observations.push(line)
  }
}
