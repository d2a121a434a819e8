// The positions that one connection has been refused with error 112. After that error, an SDK calls the application's
// `getState` and subscribes again. If `getState` returns the same position each time, the error would repeat forever.
import { hash } from 'node:crypto'
import type { ClientPosition } from './recovery.js'

export class RejectedPositions {
  /** Hashes, because a client chooses the length of its epochs. The oldest comes first. */
  #hashes: readonly number[] = []

  constructor(private readonly maxPositions: number) {}

  /** True if this unrecoverable position gets the error. False if it has had it, and now gets `recovered: false`. */
  rejectOnce(channel: string, { epoch, offset }: ClientPosition): boolean {
    const digest = hash('sha256', JSON.stringify([channel, epoch, offset]), 'buffer').readInt32BE()
    const isRepeated = this.#hashes.includes(digest)
    if (isRepeated) this.#hashes = this.#hashes.filter((each) => each !== digest)
    else this.#hashes = [...this.#hashes, digest].slice(-this.maxPositions)
    return !isRepeated
  }
}
