/**
 * A text in which each `*` matches any characters, or none. Rights, subscriptions and retention rules all use it.
 * Each part between two stars is searched once, so no input takes long.
 */
export class Glob {
  /** The text before the first star. */
  readonly prefix: string
  readonly #middle: readonly string[]
  /** The text after the last star. Undefined if there is no star. */
  readonly #suffix: string | undefined

  constructor(text: string) {
    const [prefix = '', ...rest] = text.split('*')
    this.prefix = prefix
    this.#suffix = rest.pop()
    this.#middle = rest
  }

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
