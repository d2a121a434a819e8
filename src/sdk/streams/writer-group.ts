// What the open streams of one client share: one timer, so that their messages leave in one request, and one
// subscription, through which they learn of cancellations. Both exist only while a stream is open.
import type { Bus, BusEvent, CarillonError, SubscriptionStatus } from '../client/public.js'
import { cancelPrefix, StreamError } from './format.js'

export interface Writer {
  readonly channel: string
  /** Called every `mergeMs`. */
  tick(nowMs: number): void
  fail(reason: unknown): void
}

/** How many cancellations are remembered for streams that begin after their cancellation has arrived. */
export const maxEarlyCancellations = 1000

const groupsByClient = new WeakMap<Bus, Map<string, WriterGroup>>()

/** The open streams of one client that have the same options. */
export class WriterGroup {
  /** Resolves once a node has accepted or refused the subscription, or the first attempt has failed. */
  readonly firstStatus: Promise<void> | undefined
  readonly #writers = new Set<Writer>()
  readonly #cancelled = new Set<string>()
  readonly #closed = new AbortController()

  /** Returns the client's group with these options. The caller must `add` a writer to it. */
  static getOrCreate(bus: Bus, mergeMs: number, isCancellable: boolean): WriterGroup {
    const groups = groupsByClient.get(bus) ?? new Map<string, WriterGroup>()
    groupsByClient.set(bus, groups)

    const key = `${mergeMs} ${isCancellable}`
    const known = groups.get(key)
    if (known && !known.#closed.signal.aborted) return known

    const group = new WriterGroup(bus, mergeMs, isCancellable)
    groups.set(key, group)
    return group
  }

  private constructor(bus: Bus, mergeMs: number, isCancellable: boolean) {
    if (isCancellable) this.firstStatus = this.#watchCancellations(bus)
    const timer = setInterval(() => {
      const nowMs = performance.now()
      for (const writer of this.#writers) writer.tick(nowMs)
    }, mergeMs)
    this.#closed.signal.addEventListener('abort', () => clearInterval(timer))
  }

  add(writer: Writer): void {
    this.#writers.add(writer)
    if (this.#cancelled.has(writer.channel)) writer.fail(new StreamError('stream_cancelled', writer.channel))
  }

  remove(writer: Writer): void {
    this.#writers.delete(writer)
    if (this.#writers.size === 0) this.#closed.abort()
  }

  /**
   * Subscribes to the cancellations of all streams, and resolves at the subscription's first status. A subscription for
   * each stream would not scale, because a connection has at most 1,000 subscriptions.
   */
  #watchCancellations(bus: Bus): Promise<void> {
    const onEvent = ({ channel, message }: BusEvent): void => {
      if (message?.cancel !== true) return
      const streamChannel = channel?.slice(cancelPrefix.length) ?? ''
      this.#cancel(streamChannel)
    }
    let resolve = (): void => {}
    const onStatus = (status: SubscriptionStatus): void => {
      if (status.type === 'ended' && status.error) this.#failAll(status.error)
      resolve()
    }
    const options = { from: 'earliest', signal: this.#closed.signal, onStatus, onError: () => {} }
    bus.subscribe({ patterns: `${cancelPrefix}*` }, onEvent, options)
    return new Promise((tried) => {
      resolve = tried
    })
  }

  /** Fails the stream on `channel`, and remembers the cancellation in case that stream has not begun yet. */
  #cancel(channel: string): void {
    this.#cancelled.add(channel)
    if (this.#cancelled.size > maxEarlyCancellations) {
      const [oldest = ''] = this.#cancelled
      this.#cancelled.delete(oldest)
    }
    for (const writer of this.#writers) {
      if (writer.channel === channel) writer.fail(new StreamError('stream_cancelled', channel))
    }
  }

  /** Fails all streams, because the subscription for cancellations has ended with an error. */
  #failAll(error: CarillonError): void {
    const advice = `allow "patterns" and subscribing to ${cancelPrefix}*, or pass { cancellable: false }`
    if (error.code === 'forbidden') error.message = `a stream's writer needs a permission: ${advice} (${error.message})`
    // The next stream starts a new group, and so tries again.
    this.#closed.abort()
    for (const writer of this.#writers) writer.fail(error)
  }
}
