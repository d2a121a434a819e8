// A process that generates load. `Generators` starts and controls it.

import { type Instruction, type Reply, reportMs } from './generators.js'
import { histogram, pack, record } from './histogram.js'
import { HttpClient } from './http-client.js'
import { addFaults, clock, type Mark, noFaults, write } from './message.js'
import type { Job, Subscription } from './plan.js'
import { Publisher } from './publisher.js'
import { createSubscriber, type Subscriber } from './subscriber.js'

const batch = 100

/** Publishes this many messages to each channel, so that they are kept before a measurement. */
const fill = async (
  { database, prefix, size }: Pick<Job, 'database' | 'prefix' | 'size'>,
  url: string,
  channels: readonly number[],
  count: number,
): Promise<void> => {
  const client = new HttpClient(url)
  for (const channel of channels)
    for (let n = 1; n <= count; n += batch) {
      const messages = Array.from({ length: Math.min(batch, count - n + 1) }, (_, i) => {
        const message = write({ publisher: 0, channel, n: n + i, at: clock() }, size)
        return `{"channel":"${prefix}${channel}","message":${message}}`
      })
      const status = await new Promise((resolve) => {
        client.post(`/${database}/bus/publish`, `{"messages":[${messages.join(',')}]}`, resolve)
      })
      if (status !== 200) throw new Error(`a message before the measurement was refused with status ${status}`)
    }
  client.close()
}

/** Connections opened at the same time. An overflowing backlog would delay each by a second. */
const openingMax = 100
const finishMs = 10_000
const checkMs = 50

const send = (reply: Reply): void => {
  process.send?.(reply)
}

const noCounts = () => ({ published: 0, delivered: 0, delivery: histogram(), publish: histogram() })

/** Publishes and subscribes. */
class LoadGenerator {
  readonly #subscribers: Subscriber[]
  readonly #publishers: readonly Publisher[]
  readonly #byId: ReadonlyMap<number, Publisher>
  readonly #listeners = new Map<number, number>()
  readonly #faults = noFaults()
  #counts = noCounts()
  #isStopped = false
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
    // For `catch-up`, each generator reads its own channels.
    if (first && retained > 0) await fill(this.job, first.url, first.channels, retained)
    for (let i = 0; i < this.#subscribers.length; i += openingMax)
      await Promise.all(this.#subscribers.slice(i, i + openingMax).map((each) => each.place()))
  }

  run(): void {
    if (this.job.reconnects) for (const [i, each] of this.job.subscriptions.entries()) void this.#reconnect(i, each)
    else for (const subscriber of this.#subscribers) subscriber.run()
    for (const publisher of this.#publishers) publisher.run()
    setInterval(() => this.#report(), reportMs)
  }

  /** Replaces a subscriber again and again. Each new subscription counts as a delivery. */
  async #reconnect(i: number, subscription: Subscription): Promise<void> {
    while (!this.#isStopped) {
      const old = this.#subscribers[i] as Subscriber
      old.close()
      addFaults(this.#faults, old.check.faults)
      const next = createSubscriber(this.job, subscription, () => {})
      this.#subscribers[i] = next
      const start = clock()
      await next.place()
      this.#counts.delivered++
      record(this.#counts.delivery, clock() - start)
    }
  }

  async stop(): Promise<readonly (readonly [string, number])[]> {
    this.#isStopped = true
    await Promise.all(this.#publishers.map((publisher) => publisher.stop()))
    return this.#publishers.flatMap(({ counts }) => counts)
  }

  /** Waits until all messages have arrived, or until the time limit. */
  async finish(last: readonly (readonly [string, number])[]): Promise<void> {
    const until = clock() + finishMs
    const isTimed = this.job.retained === 0
    let missing = this.#missing(last)
    while (isTimed && missing > 0 && clock() < until) {
      await new Promise((resolve) => setTimeout(resolve, checkMs))
      missing = this.#missing(last)
    }
    if (isTimed) this.#faults.lost += missing
    for (const { check } of this.#subscribers) addFaults(this.#faults, check.faults)
    send({ type: 'finished', faults: this.#faults })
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

  #report(): void {
    const usage = performance.eventLoopUtilization()
    const busy = performance.eventLoopUtilization(usage, this.#usage).utilization
    this.#usage = usage
    const { delivery, publish, ...counts } = this.#counts
    this.#counts = noCounts()
    send({ type: 'counts', counts: { ...counts, delivery: pack(delivery), publish: pack(publish), busy } })
  }
}

let generator: LoadGenerator | undefined

const carryOut = async (instruction: Instruction): Promise<void> => {
  if (instruction.type === 'prepare') {
    generator = new LoadGenerator(instruction.job)
    await generator.prepare()
    send({ type: 'prepared' })
  } else if (instruction.type === 'run') generator?.run()
  else if (instruction.type === 'stop') send({ type: 'stopped', last: (await generator?.stop()) ?? [] })
  else await generator?.finish(instruction.last)
}

process.on('message', (instruction: Instruction) => void carryOut(instruction))
process.once('disconnect', () => process.exit())
process.send?.('ready')
