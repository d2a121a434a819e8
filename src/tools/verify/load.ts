// Creates the publishers and subscribers of a `carillon verify` run.
import { nameFinalMessage, type RunContext, sleep, type VerifiedNode } from './context.js'
import type { Prng } from './prng.js'
import { CheckedPublisher } from './publisher.js'
import { CheckedSubscriber } from './subscriber.js'

export interface LoadOptions {
  readonly context: RunContext
  readonly random: Prng
  /** Messages per second of all publishers together. */
  readonly rate: number
  readonly subscribers: number
  readonly publishers: number
  /** Ends the run after this many messages. Tests use it to be independent of the machine's speed. */
  readonly messages?: number
}

/**
 * At the end of a run, a subscriber counts as stuck after this long without progress. There is no total limit, because
 * there may be much to read.
 */
const silenceMs = 30_000

/**
 * Changes a subscriber's channels to include a pattern, which matches all channels whose name ends with `ending`. A
 * list of all channels is replaced by the empty ending, which matches every channel. In any other list, the first
 * channel is replaced by a random last digit, which may also match the remaining channels.
 */
const withPattern = (channels: readonly string[], context: RunContext, random: Prng) =>
  channels.length === context.channels.length
    ? { channels: [], ending: '' }
    : { channels: channels.slice(1), ending: random.pick(context.channels).slice(-1) }

/** All publishers and subscribers of one `carillon verify` test run. */
export class RunClients {
  published = 0
  delivered = 0
  readonly #subscribers: CheckedSubscriber[] = []
  readonly #publishers: CheckedPublisher[]
  readonly #allPublished = new AbortController()
  #hasPatterns = false
  #reading: Promise<unknown>[] = []
  #publishing: Promise<unknown> = Promise.resolve()

  constructor(private readonly options: LoadOptions) {
    this.#publishers = Array.from({ length: options.publishers }, (_, i) =>
      this.#createPublisher(`p${i + 1}`, i % 2 === 0),
    )
  }

  /** A signal that aborts once the requested number of messages has been published. */
  get allPublished(): AbortSignal {
    return this.#allPublished.signal
  }

  /**
   * Starts the subscribers, and then the publishers once every subscriber has a cursor. `hasPatterns` says whether the
   * nodes allow patterns.
   */
  async start(signal: AbortSignal, hasPatterns: boolean): Promise<void> {
    const { subscribers, context, random } = this.options
    const { channels: names } = context
    this.#hasPatterns = hasPatterns
    for (let i = 0; i < subscribers; i++) {
      const ownRandom = random.fork(`subscriber ${i}`)
      // The first subscriber reads all channels, the third reads only one, and each other reads a random subset.
      const maxChannels = i === 2 ? 1 : names.length
      const channels = i === 0 ? names : ownRandom.sample(names, 1, maxChannels)
      this.#startSubscriber(`s${i + 1}`, channels, ownRandom)
    }

    const allHaveCursors = Promise.all(this.#subscribers.map((subscriber) => subscriber.firstCursor))
    const aborted = new Promise((resolve) => signal.addEventListener('abort', resolve, { once: true }))
    await Promise.race([allHaveCursors, aborted])
    this.#publishing = Promise.all(this.#publishers.map((publisher) => publisher.run()))
  }

  /** Stops publishing. Resolves when each publish in progress has received a response or has been abandoned. */
  async stop(): Promise<void> {
    for (const publisher of this.#publishers) publisher.stop()
    await this.#publishing
  }

  /**
   * Publishes a final message to each channel, and waits until every subscriber has received those messages. Also
   * starts one more subscriber per node, which reads all channels from the beginning. Returns undefined, or a
   * description of what failed.
   */
  async end(signal: AbortSignal): Promise<string | undefined> {
    const { context, random } = this.options
    const { targets, channels } = context
    for (const node of targets)
      this.#startSubscriber(`all at ${node.name}`, channels, random.fork(`all at ${node.name}`), node)

    const lastPublisher = this.#createPublisher('last')
    const mode = { retry: true, minReplicas: 1, repeat: false }
    for (const name of channels) {
      if (signal.aborted) return undefined
      const isAcknowledged = await lastPublisher.publish(nameFinalMessage(name), name, mode)
      lastPublisher.closeSockets()
      if (!isAcknowledged) return `no node accepted the last message of ${name}`
    }

    // Wait until all subscribers have finished, or until no message has been delivered for `silenceMs`.
    const readingEnded = new AbortController()
    const allRead = Promise.all(this.#reading).then(() => readingEnded.abort())
    const ended = AbortSignal.any([signal, readingEnded.signal])
    let deliveredBefore = -1
    while (!ended.aborted && deliveredBefore < this.delivered) {
      deliveredBefore = this.delivered
      await sleep(silenceMs, ended)
    }

    this.halt()
    await allRead
    return undefined
  }

  /** Stops all publishers and subscribers immediately, without waiting for results. */
  halt(): void {
    for (const publisher of this.#publishers) publisher.halt()
    for (const subscriber of this.#subscribers) subscriber.stop()
  }

  /**
   * Creates a publisher that sends an equal share of the total rate. With `isProducer`, its retries are deduplicated by
   * producer id and sequence number instead of by idempotency key.
   */
  #createPublisher(name: string, isProducer = false): CheckedPublisher {
    const { context, random, rate, publishers, messages } = this.options
    const onMessage = (): void => {
      this.published++
      if (this.published === messages) this.#allPublished.abort()
    }
    const everyMs = (1000 * publishers) / rate
    const ownRandom = random.fork(`publisher ${name}`)
    return new CheckedPublisher({ name, context, random: ownRandom, everyMs, isProducer, onMessage })
  }

  /**
   * Starts a subscriber. Every second subscriber uses a pattern, if the nodes allow patterns. With `onlyNode`, the
   * subscriber reads all retained messages from that node.
   */
  #startSubscriber(name: string, channels: readonly string[], random: Prng, onlyNode?: VerifiedNode): void {
    const { context } = this.options
    const usesPattern = this.#hasPatterns && this.#subscribers.length % 2 === 1
    const wanted = usesPattern ? withPattern(channels, context, random) : { channels, ending: undefined }
    const onMessage = (): void => {
      this.delivered++
    }
    const subscriber = new CheckedSubscriber({ name, context, ...wanted, random, onlyNode, onMessage })
    this.#subscribers.push(subscriber)
    this.#reading.push(subscriber.run())
  }
}
