import type { RecordStore } from '../log/record-store.js'
import { Channel } from './channel.js'
import { Glob } from './glob.js'
import { NameIndex } from './name-index.js'
import { patternName, plainName } from './names.js'

/**
 * A pattern is a channel without messages. It has subscribers and the highest floors of its channels, so waiting,
 * quotas and gaps work as they do by name.
 */
export class Pattern extends Channel {
  readonly glob: Glob
  /** Its channels. Undefined once they were too many to list. */
  channels: Set<Channel> | undefined = new Set()
  /** When it last had a subscriber. */
  usedMs = 0
  /** The patterns that a name with its prefix is tested against: those with this prefix, or a shorter part of it. */
  tests = 0

  constructor(database: string, name: string, records: RecordStore) {
    super(database, name, records, { count: 0, isState: false })
    this.glob = new Glob(plainName(name))
  }

  add(channel: Channel, listedMax: number): void {
    this.channels?.add(channel)
    if (this.channels && this.channels.size > listedMax) this.channels = undefined
  }

  /** Takes over what one of its channels has lost. */
  cover({ losses }: Channel): void {
    if (losses.size === 0) return
    for (const [origin, { first, seq, atMs }] of losses) this.raise(origin, seq, atMs, first)
  }
}

const none: readonly Pattern[] = []

/** The patterns of a database, by their text before the first star. A name needs one lookup for each length in use. */
export class PatternIndex {
  readonly #byLength = new Map<number, Map<string, Pattern[]>>()
  readonly #sorted = new NameIndex<Pattern>()

  /** Visits the patterns with this prefix or a longer one, and returns their number. */
  visit(prefix: string, visit: (pattern: Pattern) => void): number {
    return this.#sorted.visit(patternName(prefix), visit)
  }

  withPrefix(prefix: string): readonly Pattern[] {
    return this.#byLength.get(prefix.length)?.get(prefix) ?? none
  }

  add(pattern: Pattern): void {
    const { prefix } = pattern.glob
    for (const length of this.#byLength.keys())
      if (length <= prefix.length) pattern.tests += this.withPrefix(prefix.slice(0, length)).length
    this.#sorted.add(pattern)
    this.visit(prefix, (each) => each.tests++)
    this.#set(prefix, [...this.withPrefix(prefix), pattern])
  }

  delete(pattern: Pattern): void {
    const { prefix } = pattern.glob
    this.#sorted.delete(pattern)
    this.visit(prefix, (each) => each.tests--)
    const others = this.withPrefix(prefix).filter((other) => other !== pattern)
    this.#set(prefix, others)
  }

  #set(prefix: string, patterns: Pattern[]): void {
    const byPrefix = this.#byLength.get(prefix.length) ?? new Map<string, Pattern[]>()
    if (patterns.length > 0) byPrefix.set(prefix, patterns)
    else byPrefix.delete(prefix)
    if (byPrefix.size > 0) this.#byLength.set(prefix.length, byPrefix)
    else this.#byLength.delete(prefix.length)
  }

  matching(name: string): readonly Pattern[] {
    if (this.#byLength.size === 0) return none
    const found: Pattern[] = []
    for (const [length, byPrefix] of this.#byLength) {
      const candidates = length <= name.length ? byPrefix.get(name.slice(0, length)) : undefined
      for (const pattern of candidates ?? none) if (pattern.glob.matches(name)) found.push(pattern)
    }
    return found
  }
}
