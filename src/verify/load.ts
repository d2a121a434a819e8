// Creates the publishers and subscribers of a `carillon verify` run.
import { lastOf, type RunContext, sleep, type VerifiedNode } from './context.js'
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
 * Rewrites a subscriber's channel list to use a pattern. A list of all channels becomes a single pattern. Otherwise one
 * name is replaced by a random pattern, which may overlap with the remaining names.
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
    this.#publishers = Array.from({ length: options.publishers }, (_, i) => this.#publisher(`p${i + 1}`, i % 2 === 0))
  }

  /** A signal that aborts once the requested number of messages has been published. */
  get enough(): AbortSignal {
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
      const own = random.fork(`subscriber ${i}`)
      // The first subscriber reads all channels, the third reads only one, and each other reads a random subset.
      const mostChannels = i === 2 ? 1 : names.length
      const channels = i === 0 ? names : own.some(names, 1, mostChannels)
      this.#read(`s${i + 1}`, channels, own)
    }

    const based = Promise.all(this.#subscribers.map((subscriber) => subscriber.based))
    const aborted = new Promise((resolve) => signal.addEventListener('abort', resolve, { once: true }))
    await Promise.race([based, aborted])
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
    for (const node of targets) this.#read(`all at ${node.name}`, channels, random.fork(`all at ${node.name}`), node)

    const last = this.#publisher('last')
    const mode = { retry: true, minReplicas: 1, repeat: false }
    for (const name of channels) {
      if (signal.aborted) return undefined
      const isAcknowledged = await last.publish(lastOf(name), name, mode)
      if (!isAcknowledged) return `no node accepted the last message of ${name}`
    }

    // Wait until all subscribers have finished, or until no message has been delivered for `silenceMs`.
    const over = new AbortController()
    const allRead = Promise.all(this.#reading).then(() => over.abort())
    const ended = AbortSignal.any([signal, over.signal])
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

  #publisher(name: string, isProducer = false): CheckedPublisher {
    const { context, random, rate, publishers, messages } = this.options
    const onMessage = (): void => {
      this.published++
      if (this.published === messages) this.#allPublished.abort()
    }
    const everyMs = (1000 * publishers) / rate
    const own = random.fork(`publisher ${name}`)
    return new CheckedPublisher({ name, context, random: own, everyMs, isProducer, onMessage })
  }

  #read(name: string, channels: readonly string[], random: Prng, onlyNode?: VerifiedNode): void {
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
