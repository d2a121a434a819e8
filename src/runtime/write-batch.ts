// Collects the responses of one event-loop turn, so that they are written together.
import { performance } from 'node:perf_hooks'
import { Queue } from './queue.js'

/** A response that is ready to be written. */
export interface PendingWrite {
  /** Undefined if nothing is left to write. */
  readonly reply: { readonly length: number } | undefined
  /** Writes the response. `nowMs` is the time at which the batch began. */
  write(nowMs: number): void
}

/** Responses closer together than this are batched. */
const batchGapMs = 0.05

/** A batch that reaches this size is written immediately, so that its first responses do not wait for the last. */
const batchMax = 256
/** Maximum bytes written without a pause, so that large fan-outs do not block other requests. */
const portionBytes = 2 ** 18

/**
 * Decides when responses are written. A single response is written immediately. Under load, many responses are written
 * together after all input is read, because alternating between reading and writing would empty the CPU caches each
 * time.
 */
export class WriteBatch {
  readonly #onError: (error: unknown) => void
  readonly #writes = new Queue<PendingWrite>()
  #lastMs = 0

  constructor(onError: (error: unknown) => void) {
    this.#onError = onError
  }

  add(write: PendingWrite, nowMs: number): void {
    const isAlone = nowMs - this.#lastMs > batchGapMs
    this.#lastMs = nowMs
    if (isAlone) write.write(nowMs)
    else this.#defer(write)
  }

  #defer(write: PendingWrite): void {
    this.#writes.add(write)
    const { length } = this.#writes
    if (length === 1) setImmediate(this.#writePortion)
    else if (length === batchMax) this.#write(portionBytes)
  }

  /** Writes one portion. Small responses fit into one; copying large ones takes as long as hundreds of requests. */
  readonly #writePortion = (): void => {
    this.#write(portionBytes)
    if (this.#writes.length > 0) setImmediate(this.#writePortion)
  }

  #write(maxBytes: number): void {
    const nowMs = performance.now()
    let left = maxBytes
    while (left > 0) {
      const write = this.#writes.take()
      if (!write) return
      left -= write.reply?.length ?? 0
      try {
        write.write(nowMs)
      } catch (error) {
        this.#onError(error)
      }
    }
  }
}
