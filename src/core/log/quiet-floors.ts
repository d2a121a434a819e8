// Remembers which channel each of the latest merged floors came from.
//
// A merged floor gives a gap to every old cursor, whatever its channel. Native clients do not notice, because heartbeats
// keep their cursors fresh. The position of a Centrifugo client ages while its channel is quiet, so its recovery uses
// these floors instead. They are not copied to other nodes, and their number is fixed, so they are not charged.
import type { QuietFloor } from './floors.js'

/** The most quiet floors of a node, for all logs and tenants together. They take about 1 MB. */
export const maxQuietFloors = 4096

export class QuietFloors {
  /** Oldest first. */
  readonly #all = new Set<QuietFloor>()

  /** Adds a floor to its log's `Floors.quiet`. Beyond the limit, the oldest floor applies to all channels instead. */
  add(added: QuietFloor): void {
    const { floors, channelHash, seq } = added
    const earlier = floors.quiet.get(channelHash)
    if (earlier && earlier.seq > seq) return
    if (earlier) this.#all.delete(earlier)
    this.#all.add(added)
    floors.quiet.set(channelHash, added)

    for (const oldest of this.#all) {
      if (this.#all.size <= maxQuietFloors) break
      this.#all.delete(oldest)
      oldest.floors.quiet.delete(oldest.channelHash)
      oldest.floors.raise('unattributed', oldest.seq)
    }
  }
}
