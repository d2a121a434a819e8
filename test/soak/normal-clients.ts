import { addFaults, clock, type Faults, noFaults } from '../../bench/message.js'
import type { Job, Publication, Subscription } from '../../bench/plan.js'
import { Publisher } from '../../bench/publisher.js'
import { createSubscriber, type Subscriber } from '../../bench/subscriber.js'

export interface Latencies {
  /** In milliseconds: until a publish is acknowledged, and until its message is read. */
  readonly acknowledged: readonly number[]
  readonly delivered: readonly number[]
}

/** Messages per second of each publisher. */
const rate = 10

const transports = ['poll', 'sse', 'ws'] as const

export const normalClientPairs = 24

/** A few well-behaved clients: each channel has one that publishes steadily and one that reads. */
export class NormalClients {
  readonly #publishers: readonly Publisher[]
  readonly #subscribers: readonly Subscriber[]
  readonly #acknowledged: number[] = []
  readonly #delivered: number[] = []
  #errors = 0

  private constructor(port: number) {
    const url = `http://127.0.0.1:${port}`
    const channels = Array.from({ length: normalClientPairs }, (_, i) => i)
    this.#subscribers = channels.map((i) => this.#subscriber(i, { url, channels: [i] }))
    // Each publisher has an address of its own, so the node sees separate clients.
    this.#publishers = channels.map((id) =>
      this.#publisher({ id, url, channels: [id], rate, localAddress: `127.0.1.${id + 1}` }),
    )
  }

  static async start(port: number): Promise<NormalClients> {
    const clients = new NormalClients(port)
    await Promise.all(clients.#subscribers.map((each) => each.place()))
    for (const each of [...clients.#subscribers, ...clients.#publishers]) each.run()
    return clients
  }

  /** Returns the latencies since the last call. */
  takeLatencies(): Latencies {
    return { acknowledged: this.#acknowledged.splice(0), delivered: this.#delivered.splice(0) }
  }

  /** Stops publishing. Resolves when all publishes are answered. */
  async stopPublishing(): Promise<void> {
    await Promise.all(this.#publishers.map((each) => each.stop()))
  }

  /** Number of published messages that have not arrived. */
  get missing(): number {
    const last = this.#publishers.flatMap(({ counts }) => counts)
    return last.reduce((sum, [key, n], i) => sum + (this.#subscribers[i]?.check.missing(n, key) ?? n), 0)
  }

  get faults(): Faults {
    const faults = { ...noFaults(), lost: this.missing, errors: this.#errors }
    for (const { check } of this.#subscribers) addFaults(faults, check.faults)
    return faults
  }

  close(): void {
    for (const each of [...this.#publishers, ...this.#subscribers]) each.close()
  }

  #jobFor(transport: Job['transport']): Job {
    return {
      ...{ database: 'main', prefix: 'normal-', size: 200, transport },
      ...{ subscriptions: [], publications: [], retained: 0 },
    }
  }

  #publisher(publication: Publication): Publisher {
    return new Publisher({
      job: this.#jobFor('poll'),
      publication,
      listeners: () => 0,
      onPublished: (ms) => this.#acknowledged.push(ms),
      onError: () => {
        this.#errors++
      },
    })
  }

  #subscriber(i: number, subscription: Subscription): Subscriber {
    const job = this.#jobFor(transports[i % transports.length] ?? 'poll')
    return createSubscriber(job, subscription, ({ at }) => this.#delivered.push(clock() - at))
  }
}
