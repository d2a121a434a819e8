import { HttpClient } from './http-client.js'
import { clock, keyOf, write } from './message.js'
import type { Job, Publication } from './plan.js'

const retryMs = 100

interface PublisherOptions {
  readonly job: Job
  readonly publication: Publication
  /** Returns how many subscribers of this process read the channel. */
  readonly listeners: (channel: number) => number
  readonly onPublished: (ms: number) => void
  readonly onError: () => void
}

/**
 * Publishes one message at a time.
 * With a rate, each message has a planned time. If it is sent late, its latency still counts from then (no
 * coordinated omission).
 */
export class Publisher {
  readonly #options: PublisherOptions
  readonly #client: HttpClient
  readonly #counts: Map<number, number>
  #turn = 0
  #plannedAt = 0
  #busy = false
  #awaited = 0
  #running = false
  #timer: NodeJS.Timeout | undefined
  /** Called when no request is in progress. */
  #onRest: (() => void) | undefined

  constructor(options: PublisherOptions) {
    this.#options = options
    this.#client = new HttpClient(options.publication.url, options.publication.localAddress)
    this.#counts = new Map(options.publication.channels.map((channel) => [channel, 0]))
  }

  get id(): number {
    return this.#options.publication.id
  }

  /** Number of the last message, by publisher and channel. */
  get counts(): readonly (readonly [key: string, last: number])[] {
    const { id } = this.#options.publication
    return [...this.#counts].map(([channel, last]) => [keyOf({ publisher: id, channel }), last])
  }

  run(): void {
    this.#running = true
    // Start at a random time, so that publishers do not send together.
    this.#plannedAt = clock() + Math.random() * this.#everyMs
    this.#next()
  }

  stop(): Promise<void> {
    this.#running = false
    clearTimeout(this.#timer)
    if (!this.#busy) return Promise.resolve()
    return new Promise((resolve) => {
      this.#onRest = resolve
    })
  }

  close(): void {
    this.#client.close()
  }

  /** Called when a subscriber of this process received a message. */
  heard(channel: number, n: number): void {
    if (this.#awaited === 0 || this.#counts.get(channel) !== n) return
    this.#awaited--
    if (this.#awaited === 0) this.#next()
  }

  get #everyMs(): number {
    const { rate } = this.#options.publication
    return rate > 0 ? 1000 / rate : 0
  }

  #next(): void {
    if (!this.#running || this.#busy || this.#awaited > 0) return
    if (this.#everyMs === 0) {
      this.#publish(clock())
      return
    }
    // Timers have whole milliseconds. A message planned in between would be late and distort the latency.
    const dueAt = Math.ceil(this.#plannedAt)
    const waitMs = dueAt - clock()
    if (waitMs > 0) this.#timer = setTimeout(() => this.#next(), Math.ceil(waitMs))
    else {
      this.#publish(dueAt)
      this.#plannedAt += this.#everyMs
    }
  }

  #publish(at: number): void {
    const { job, publication, listeners } = this.#options
    const { id, channels } = publication
    const channel = channels[this.#turn++ % channels.length] ?? 0
    const n = (this.#counts.get(channel) ?? 0) + 1
    this.#counts.set(channel, n)
    this.#busy = true
    this.#awaited = this.#everyMs === 0 ? listeners(channel) : 0
    const message = write({ publisher: id, channel, n, at }, job.size)
    const key = job.keys ? `"key":"${job.prefix}${id}-${this.#turn}",` : ''
    this.#send(`{"channel":"${job.prefix}${channel}",${key}"message":${message}}`, at)
  }

  #send(body: string, at: number): void {
    const { job, onPublished, onError } = this.#options
    this.#client.post(`/${job.database}/bus/publish`, body, (status) => {
      if (status !== 200) onError()
      if (status !== 200 && this.#running) {
        // The failed request may have succeeded. Without a key, the message then arrives twice.
        setTimeout(() => this.#send(body, at), retryMs)
        return
      }
      this.#busy = false
      if (status === 200) onPublished(clock() - at)
      this.#onRest?.()
      this.#next()
    })
  }
}
