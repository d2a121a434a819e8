// A process that generates load. `Workers` starts and controls it.
import { fill } from './fill.js'
import { histogram, pack, record } from './histogram.js'
import { clock, type Mark } from './message.js'
import type { Job } from './plan.js'
import { Publisher } from './publisher.js'
import { addFaults, noFaults } from './sequence-check.js'
import { createSubscriber, type Subscriber } from './subscriber.js'
import { type Order, type Told, tellEveryMs } from './worker-messages.js'

/** Connections opened at the same time. An overflowing backlog would delay each by a second. */
const openingMax = 100
const finishMs = 10_000
const lookMs = 50

const tell = (told: Told): void => {
  process.send?.(told)
}

const noCounts = () => ({ published: 0, delivered: 0, delivery: histogram(), publish: histogram() })

/** Publishes and subscribes. */
class Worker {
  readonly #subscribers: readonly Subscriber[]
  readonly #publishers: readonly Publisher[]
  readonly #byId: ReadonlyMap<number, Publisher>
  readonly #listeners = new Map<number, number>()
  readonly #faults = noFaults()
  #counts = noCounts()
  #usage = performance.eventLoopUtilization()

  constructor(readonly job: Job) {
    const isTimed = job.retained === 0
    const message = (mark: Mark): void => {
      this.#counts.delivered++
      if (isTimed) record(this.#counts.delivery, clock() - mark.at)
      this.#byId.get(mark.publisher)?.heard(mark.channel, mark.n)
    }
    const page = (ms: number): void => record(this.#counts.delivery, ms)
    this.#subscribers = job.subscriptions.map((each) => createSubscriber(job, each, message, page))
    for (const { channels } of this.#subscribers)
      for (const channel of channels) this.#listeners.set(channel, (this.#listeners.get(channel) ?? 0) + 1)
    this.#publishers = job.publications.map((publication) => this.#publisher(publication))
    this.#byId = new Map(this.#publishers.map((publisher) => [publisher.id, publisher]))
  }

  async prepare(): Promise<void> {
    const { subscriptions, retained } = this.job
    const [first] = subscriptions
    // For `catch-up`, each worker reads its own channels.
    if (first && retained > 0) await fill(this.job, first.url, first.channels, retained)
    for (let i = 0; i < this.#subscribers.length; i += openingMax)
      await Promise.all(this.#subscribers.slice(i, i + openingMax).map((each) => each.place()))
  }

  run(): void {
    for (const subscriber of this.#subscribers) subscriber.run()
    for (const publisher of this.#publishers) publisher.run()
    setInterval(() => this.#tell(), tellEveryMs)
  }

  async stop(): Promise<readonly (readonly [string, number])[]> {
    await Promise.all(this.#publishers.map((publisher) => publisher.stop()))
    return this.#publishers.flatMap(({ counts }) => counts)
  }

  /** Waits until all messages have arrived, or until the time limit. */
  async finish(last: readonly (readonly [string, number])[]): Promise<void> {
    const until = clock() + finishMs
    const isTimed = this.job.retained === 0
    let missing = this.#missing(last)
    while (isTimed && missing > 0 && clock() < until) {
      await new Promise((resolve) => setTimeout(resolve, lookMs))
      missing = this.#missing(last)
    }
    if (isTimed) this.#faults.lost += missing
    for (const { check } of this.#subscribers) addFaults(this.#faults, check.faults)
    tell({ type: 'finished', faults: this.#faults })
    for (const each of [...this.#subscribers, ...this.#publishers]) each.close()
  }

  #publisher(publication: Job['publications'][number]): Publisher {
    return new Publisher({
      job: this.job,
      publication,
      listeners: (channel) => this.#listeners.get(channel) ?? 0,
      onPublished: (ms) => {
        this.#counts.published++
        record(this.#counts.publish, ms)
      },
      onError: () => {
        this.#faults.errors++
      },
    })
  }

  #missing(last: readonly (readonly [string, number])[]): number {
    const byChannel = new Map<number, (readonly [string, number])[]>()
    for (const each of last) {
      const channel = Number(each[0].split(':')[1])
      byChannel.set(channel, [...(byChannel.get(channel) ?? []), each])
    }
    let missing = 0
    for (const { channels, check } of this.#subscribers)
      for (const channel of channels)
        for (const [key, n] of byChannel.get(channel) ?? []) missing += check.missing(n, key)
    return missing
  }

  #tell(): void {
    const usage = performance.eventLoopUtilization()
    const busy = performance.eventLoopUtilization(usage, this.#usage).utilization
    this.#usage = usage
    const { delivery, publish, ...counts } = this.#counts
    this.#counts = noCounts()
    tell({ type: 'counts', counts: { ...counts, delivery: pack(delivery), publish: pack(publish), busy } })
  }
}

let worker: Worker | undefined

const obey = async (order: Order): Promise<void> => {
  if (order.type === 'prepare') {
    worker = new Worker(order.job)
    await worker.prepare()
    tell({ type: 'prepared' })
  } else if (order.type === 'run') worker?.run()
  else if (order.type === 'stop') tell({ type: 'stopped', last: (await worker?.stop()) ?? [] })
  else await worker?.finish(order.last)
}

process.on('message', (order: Order) => void obey(order))
process.once('disconnect', () => process.exit())
process.send?.('ready')
