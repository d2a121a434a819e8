// Matches names against patterns in which `*` stands for any characters.

/**
 * A pattern in which each `*` matches zero or more characters. Globs are used for token permissions, subscriptions and
 * retention rules. Each part between two stars is searched only once, so matching never backtracks.
 */
export class Glob {
  /** The part of the pattern before its first star. */
  readonly prefix: string
  readonly #middle: readonly string[]
  /** The part of the pattern after its last star, or undefined if it has no star. */
  readonly #suffix: string | undefined

  constructor(text: string) {
    const [prefix = '', ...rest] = text.split('*')
    this.prefix = prefix
    this.#suffix = rest.pop()
    this.#middle = rest
  }

  /**
   * True if the text begins with the prefix, ends with the suffix, and has all other parts in order between the two.
   */
  matches(text: string): boolean {
    const suffix = this.#suffix
    if (suffix === undefined) return text === this.prefix
    if (!text.startsWith(this.prefix) || !text.endsWith(suffix)) return false
    let at = this.prefix.length
    for (const part of this.#middle) {
      const found = text.indexOf(part, at)
      if (found < 0) return false
      at = found + part.length
    }
    return at <= text.length - suffix.length
  }
}
