// Finds the pattern subscriptions that match a channel's name.
import type { Pattern } from './channel.js'

/**
 * Finds the patterns that match a channel name. Patterns are indexed by their text before the first star, so a name
 * needs one lookup for each prefix length in use.
 */
export class PatternIndex {
  readonly #byLength = new Map<number, Map<string, Set<Pattern>>>()

  /** Indexes a pattern by its prefix, and by the length of that prefix. */
  add(pattern: Pattern): void {
    const { prefix } = pattern.glob
    const byPrefix = this.#byLength.get(prefix.length) ?? new Map<string, Set<Pattern>>()
    const patterns = byPrefix.get(prefix) ?? new Set<Pattern>()
    patterns.add(pattern)
    byPrefix.set(prefix, patterns)
    this.#byLength.set(prefix.length, byPrefix)
  }

  /** Removes a pattern from the index, together with any map that becomes empty. */
  delete(pattern: Pattern): void {
    const { prefix } = pattern.glob
    const byPrefix = this.#byLength.get(prefix.length)
    if (!byPrefix) return
    const patterns = byPrefix.get(prefix)
    patterns?.delete(pattern)
    if (patterns?.size === 0) byPrefix.delete(prefix)
    if (byPrefix.size === 0) this.#byLength.delete(prefix.length)
  }

  /** Returns all patterns that match a channel name. Only patterns whose prefix begins the name are tested. */
  findMatching(name: string): Pattern[] {
    const found: Pattern[] = []
    for (const [length, byPrefix] of this.#byLength) {
      if (length > name.length) continue
      const candidates = byPrefix.get(name.slice(0, length))
      if (!candidates) continue
      for (const pattern of candidates) {
        if (pattern.glob.matches(name)) found.push(pattern)
      }
    }
    return found
  }
}
