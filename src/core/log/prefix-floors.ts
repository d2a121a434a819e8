// Remembers, in constant space, up to which sequence number of one log each channel had evicted messages, for channels
// that were removed early to free memory.
//
// The floors of channels with similar names are merged into one floor for their common prefix, as a router aggregates
// routes. A merged floor can wrongly tell a subscriber with an old cursor that it missed messages. But a flood of
// channels named `job:…` affects only other channels named `job:…`, and not the rest of the tenant or other tenants.
import { missing } from '../../shared/missing.js'

/**
 * The maximum number of channel name prefixes for which one log remembers evictions. Above this limit, the two most
 * similar prefixes are merged.
 */
export const maxPrefixFloors = 32

/** Returns the string whose prefixes are used to group channels: the tenant, a null character, and the channel name. */
const keyOf = (tenant: string, name: string): string => `${tenant}\0${name}`

export class PrefixFloors {
  /**
   * For each channel name prefix, the highest sequence number that channels with this prefix have evicted, sorted by
   * prefix. `common` is the number of leading characters that a prefix shares with the previous prefix.
   */
  #floors: { prefix: string; seq: number; common: number }[] = []
  /** The highest evicted sequence number among all channels that have been removed from memory. */
  highest = 0

  /**
   * Remembers `seq`, the highest evicted sequence number of a channel that is being removed. To make space, remembered
   * numbers up to `evictedUpTo` are dropped, because all channels already count as evicted up to that number.
   */
  add(tenant: string, name: string, seq: number, evictedUpTo: number): void {
    this.addPrefix(keyOf(tenant, name), seq, evictedUpTo)
  }

  /**
   * All floors, in the form in which they are sent to a node that is catching up. Merging may have cut a prefix in the
   * middle of a UTF-16 surrogate pair. That half character is removed, because it could not be encoded as UTF-8.
   */
  get all(): { readonly prefix: string; readonly seq: number }[] {
    return this.#floors.map(({ prefix, seq }) => ({ prefix: prefix.replace(/[\ud800-\udbff]$/, ''), seq }))
  }

  /** Like `add`, but takes a prefix that already includes the tenant, as `all` returns it. */
  addPrefix(prefix: string, seq: number, evictedUpTo: number): void {
    const floors = this.#floors
    this.highest = Math.max(this.highest, seq)
    const index = floors.findLastIndex((floor) => floor.prefix < prefix) + 1
    this.#splice(index, 0, { prefix, seq })

    // Drop one floor that `evictedUpTo` has made redundant.
    const outdated = floors.findIndex((floor) => floor.seq <= evictedUpTo)
    if (outdated >= 0) this.#splice(outdated, 1)
    if (floors.length <= maxPrefixFloors) return

    // Merge the two neighbours that have the longest common prefix.
    const second = floors.reduce((best, floor) => (floor.common >= best.common ? floor : best))
    const first = floors.indexOf(second) - 1
    const merged = {
      prefix: second.prefix.slice(0, second.common),
      seq: Math.max(second.seq, floors[first]?.seq ?? missing()),
    }
    this.#splice(first, 2, merged)
  }

  /**
   * Replaces `count` floors at `index` with the `added` floors, like `Array.splice`, and updates the field `common`.
   */
  #splice(index: number, count: number, ...added: { prefix: string; seq: number }[]): void {
    const floors = this.#floors
    floors.splice(index, count, ...added.map(({ prefix, seq }) => ({ prefix, seq, common: 0 })))
    // Only the new floor and its successor have a new predecessor.
    for (let i = index; i < Math.min(index + 2, floors.length); i++) {
      const floor = floors[i] ?? missing()
      floor.common = countCommon(floor.prefix, floors[i - 1]?.prefix ?? '')
    }
  }

  /**
   * Returns the sequence number up to which the channel `name` may have evicted messages. If `isPrefix` is true, the
   * result covers all channels whose names begin with `name`.
   */
  of(tenant: string, name: string, isPrefix: boolean): number {
    const key = keyOf(tenant, name)
    let highest = 0
    for (const { prefix, seq } of this.#floors) {
      if (seq <= highest) continue
      const applies = key.startsWith(prefix) || (isPrefix && prefix.startsWith(key))
      if (applies) highest = seq
    }
    return highest
  }
}

/** Returns the length of the longest common prefix of two strings. */
const countCommon = (a: string, b: string): number => {
  let count = 0
  while (count < a.length && a[count] === b[count]) count++
  return count
}
