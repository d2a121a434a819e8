// Preserves, in constant space, the floors for one log of the channels that were removed early to free memory.
//
// The floors of channels with similar names are merged into one floor for their common prefix, as a router aggregates
// routes. So a flood of channels `job:…` causes false gaps only for old cursors on other channels `job:…`, and not for
// the rest of the tenant or for other tenants.
import { missing } from './missing.js'

/** The maximum number of prefixes for one log. Above this limit, the two most similar prefixes are merged. */
export const prefixFloorsMax = 32

/** A prefix begins with the tenant, followed by a null character. */
const keyOf = (tenant: string, name: string): string => `${tenant}\0${name}`

export class PrefixFloors {
  /**
   * The floors, sorted by prefix. `common` is the number of leading characters that a prefix shares with the previous
   * prefix.
   */
  #floors: { prefix: string; seq: number; common: number }[] = []
  /** The highest sequence number that any removed channel had evicted. */
  highest = 0

  /**
   * Adds the floor `seq` of a channel that is being removed. Floors up to `evictedUpTo`, the log's floor for all
   * channels, are redundant and are dropped to make space.
   */
  add(tenant: string, name: string, seq: number, evictedUpTo: number): void {
    const prefix = keyOf(tenant, name)
    const floors = this.#floors
    this.highest = Math.max(this.highest, seq)
    const index = floors.findLastIndex((floor) => floor.prefix < prefix) + 1
    this.#replace(index, 0, { prefix, seq })
    const outdated = floors.findIndex((floor) => floor.seq <= evictedUpTo)
    if (outdated >= 0) this.#replace(outdated, 1)
    if (floors.length <= prefixFloorsMax) return
    const second = floors.reduce((best, floor) => (floor.common >= best.common ? floor : best))
    const first = floors.indexOf(second) - 1
    const merged = {
      prefix: second.prefix.slice(0, second.common),
      seq: Math.max(second.seq, floors[first]?.seq ?? missing()),
    }
    this.#replace(first, 2, merged)
  }

  #replace(index: number, count: number, ...added: { prefix: string; seq: number }[]): void {
    const floors = this.#floors
    floors.splice(index, count, ...added.map(({ prefix, seq }) => ({ prefix, seq, common: 0 })))
    for (const [i, floor] of floors.slice(index, index + 2).entries())
      floor.common = countCommon(floor.prefix, floors[index + i - 1]?.prefix ?? '')
  }

  /**
   * Returns the sequence number up to which the channel `name` may have evicted messages. If `isPrefix` is true, the
   * result covers all channels whose names begin with `name`.
   */
  of(tenant: string, name: string, isPrefix: boolean): number {
    const key = keyOf(tenant, name)
    let highest = 0
    for (const { prefix, seq } of this.#floors)
      if (seq > highest && (key.startsWith(prefix) || (isPrefix && prefix.startsWith(key)))) highest = seq
    return highest
  }
}

const countCommon = (a: string, b: string): number => {
  let count = 0
  while (count < a.length && a[count] === b[count]) count++
  return count
}
