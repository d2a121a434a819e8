// Holds the ephemeral messages that wait for their delivery, and shares memory and CPU time between their publishers.
import { Headroom } from '../../shared/quota.js'
import type { Results } from '../results.js'
import type { Arrival } from './arrival.js'
import { ephemeralLimits, sizeOfEphemeral } from './limits.js'

/** The waiting messages of one publisher, oldest first. */
interface PublisherQueue {
  readonly arrivals: Arrival[]
  bytes: number
  /** The messages wait until this time, because the publisher's previous ones have caused much work. */
  pausedUntilMs: number
}

/** Has one queue for each user, and one for all trusted publishers, which is limited only by the total size. */
export class Inbox {
  /** The size of all waiting messages. */
  bytes = 0
  /** When the first of the waiting messages may be delivered. */
  nextMs = Number.POSITIVE_INFINITY
  readonly #queues = new Map<string, PublisherQueue>()
  readonly #headroom: Headroom

  constructor(
    maxBytes: number,
    private readonly counters: Results['counters'],
  ) {
    this.#headroom = new Headroom(maxBytes)
  }

  /** Adds a message. It replaces its user's oldest ones if that user has too many, or is dropped if memory is full. */
  enqueue(arrival: Arrival): void {
    const { principal } = arrival.message
    const bytes = sizeOfEphemeral(arrival.message)
    const queue = this.#queues.get(principal) ?? { arrivals: [], bytes: 0, pausedUntilMs: 0 }
    while (principal !== '' && queue.bytes + bytes > ephemeralLimits.maxUserBytes) {
      const oldest = queue.arrivals.shift()
      if (!oldest) break
      this.#charge(queue, -sizeOfEphemeral(oldest.message))
      this.counters.ephemeral_dropped++
    }

    if (!this.#headroom.tryAcquire(principal, bytes, this.bytes)) {
      this.counters.ephemeral_dropped++
      return
    }
    queue.arrivals.push(arrival)
    this.#charge(queue, bytes)
    this.#queues.set(principal, queue)
    this.nextMs = Math.min(this.nextMs, queue.pausedUntilMs)
  }

  #charge(queue: PublisherQueue, bytes: number): void {
    queue.bytes += bytes
    this.bytes += bytes
  }

  /** Removes and returns the messages of all publishers that are not paused, except the expired ones. */
  drain(nowMs: number): Arrival[] {
    const due: Arrival[] = []
    this.nextMs = Number.POSITIVE_INFINITY
    for (const [principal, queue] of this.#queues) {
      if (queue.pausedUntilMs > nowMs) {
        if (queue.bytes > 0) this.nextMs = Math.min(this.nextMs, queue.pausedUntilMs)
        continue
      }
      this.#queues.delete(principal)
      this.bytes -= queue.bytes
      for (const arrival of queue.arrivals) {
        const maxAgeMs = Math.min(arrival.message.ttlMs, ephemeralLimits.maxAgeMs)
        if (nowMs - arrival.acceptedMs < maxAgeMs) due.push(arrival)
        else this.counters.ephemeral_dropped++
      }
    }
    return due
  }

  /** Makes the next messages of a user wait. Call it just after `drain` has returned that user's messages. */
  pause(principal: string, untilMs: number): void {
    if (principal !== '') this.#queues.set(principal, { arrivals: [], bytes: 0, pausedUntilMs: untilMs })
  }
}
