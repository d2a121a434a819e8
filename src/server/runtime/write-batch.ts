// Collects the responses of one event-loop turn, so that they are written together.
import { performance } from 'node:perf_hooks'
import { Queue } from './queue.js'

/** A response that is ready to be written. */
export interface PendingWrite {
  /** The response to write, or undefined if there is nothing left to write. */
  readonly reply: { readonly length: number } | undefined
  /** Writes the response. `nowMs` is the time at which the batch began. */
  write(nowMs: number): void
}

/** A response is batched if it is ready within this many milliseconds of the previous one. */
const batchGapMs = 0.05

/** A batch that reaches this size is written immediately, so that its first responses do not wait for the last. */
const maxBatch = 256
/**
 * The most bytes that are written before other work gets a turn, so that a message with many subscribers does not block
 * other requests.
 */
const maxPortionBytes = 2 ** 18

/**
 * Decides when responses are written. An isolated response is written immediately. Under load, responses are collected
 * and written together after all input has been read, because alternating between reading and writing makes poor use of
 * the CPU caches.
 */
export class WriteBatch {
  readonly #writes = new Queue<PendingWrite>()
  #lastMs = 0

  constructor(private readonly onError: (error: unknown) => void) {}

  /** Writes a response immediately if no other has come just before it, and otherwise adds it to the batch. */
  add(write: PendingWrite, nowMs: number): void {
    const isAlone = nowMs - this.#lastMs > batchGapMs
    this.#lastMs = nowMs
    if (isAlone) write.write(nowMs)
    else this.#defer(write)
  }

  /** Adds a response to the batch. The first one schedules the write, and a full batch is written immediately. */
  #defer(write: PendingWrite): void {
    this.#writes.enqueue(write)
    const { length } = this.#writes
    if (length === 1) setImmediate(this.#writePortion)
    else if (length === maxBatch) this.#write(maxPortionBytes)
  }

  /**
   * Writes up to `maxPortionBytes` of the pending responses, and schedules the rest for the next turn of the event
   * loop. Writing many large responses at once would hold up other requests.
   */
  readonly #writePortion = (): void => {
    this.#write(maxPortionBytes)
    if (this.#writes.length > 0) setImmediate(this.#writePortion)
  }

  /** Writes pending responses in order, until about `maxBytes` have been written or none is left. */
  #write(maxBytes: number): void {
    const nowMs = performance.now()
    let left = maxBytes
    while (left > 0) {
      const write = this.#writes.dequeue()
      if (!write) return
      left -= write.reply?.length ?? 0
      try {
        write.write(nowMs)
      } catch (error) {
        this.onError(error)
      }
    }
  }
}
