// The revocations of the users whose names have the same hash, sorted so that each search is a binary search. An object
// for each user would take more memory than the user's only removal.

import { missing } from '../../shared/missing.js'
import { binarySearch } from './binary-search.js'
import { Glob } from './glob.js'
import { isPatternName, isPresenceName, patternName, plainName, presencePrefix } from './names.js'
import type { RevocationRow } from './revocation-table.js'

export class RevocationBucket {
  /** Sorted by `sortKey`. Two rows have the same names only while one replaces the other. */
  readonly rows: RevocationRow[] = []
  /** The highest values that any row has had. A credential that they do not cover needs no search. */
  atMs = 0
  version = 0

  add(row: RevocationRow): void {
    this.rows.splice(this.#findStart(row.sortKey), 0, row)
    this.atMs = Math.max(this.atMs, row.atMs)
    this.version = Math.max(this.version, row.version)
  }

  remove(row: RevocationRow): void {
    const index = this.rows.indexOf(row, this.#findStart(row.sortKey))
    this.rows.splice(index, 1)
  }

  /** True if this bucket has a revocation whose `RevocationRow.sortKey` begins with `prefix`. */
  has(prefix: string): boolean {
    return this.#beginsWith(this.#findStart(prefix), prefix)
  }

  /** Returns the first `limit` rows whose sort keys begin with `prefix`. */
  list(prefix: string, limit = Number.POSITIVE_INFINITY): readonly RevocationRow[] {
    const start = this.#findStart(prefix)
    if (!this.#beginsWith(start, prefix)) return []
    const count = binarySearch(this.rows.length - start, (offset) => this.#beginsWith(start + offset, prefix))
    return this.rows.slice(start, start + Math.min(count, limit))
  }

  /**
   * Returns the removals whose target stands for this channel or room, or for any that this `patternName` can match.
   * `base` is the result of `keyPrefixes.ofRemovals`. Returns undefined if more than `limit` lie beneath the pattern.
   */
  listRemovals(base: string, channel: string, limit: number): readonly RevocationRow[] | undefined {
    if (!this.has(base)) return []
    const name = plainName(channel)
    const prefix = isPatternName(channel) ? new Glob(name).prefix : name
    const texts = isPresenceName(prefix) ? [prefix, prefix.slice(presencePrefix.length)] : [prefix]
    const above = texts.flatMap((text) => this.#listForChannel(base, text))
    if (prefix === name) return above

    // A pattern such as `pre*` can match the room of every channel.
    const starts = presencePrefix.startsWith(prefix) ? [''] : texts.flatMap((text) => [text, patternName(text)])
    const beneath = starts.map((start) => this.list(base + start, limit + 1))
    return beneath.some(({ length }) => length > limit) ? undefined : above.concat(...beneath)
  }

  /** Returns the removals whose target stands for this channel. */
  #listForChannel(base: string, channel: string): readonly RevocationRow[] {
    const targets = [channel]
    for (let end = channel.indexOf(':'); end >= 0; end = channel.indexOf(':', end + 1))
      targets.push(channel.slice(0, end))
    for (let length = 0; length <= channel.length; length++) {
      const start = patternName(channel.slice(0, length))
      if (!this.has(base + start)) break
      targets.push(`${start}*`)
    }
    return targets.flatMap((target) => this.list(`${base}${target}\0`))
  }

  /** Returns the index of the first row whose sort key does not sort before `text`. */
  #findStart(text: string): number {
    return binarySearch(this.rows.length, (index) => (this.rows[index] ?? missing()).sortKey < text)
  }

  #beginsWith(index: number, prefix: string): boolean {
    return this.rows[index]?.sortKey.startsWith(prefix) === true
  }
}
