import { detachString, type RecordStore } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { Poll } from '../protocol.js'
import { Channel } from './channel.js'
import { NameIndex } from './name-index.js'
import { isLeaseDatabase, isPatternName } from './names.js'
import { Pattern, PatternIndex } from './patterns.js'
import { retentionsOf } from './retention.js'

class Database {
  /** Patterns are among them. */
  readonly channels = new Map<string, Channel>()
  /** The channels with messages or floors. No pattern searches leases. */
  readonly names: NameIndex<Channel> | undefined
  readonly patterns = new PatternIndex()

  /** `name` is a copy, because the name in a request would keep the whole request in memory. */
  constructor(readonly name: string) {
    this.names = isLeaseDatabase(name) ? undefined : new NameIndex()
  }
}

/** Finds channels by name or by pattern, and the patterns of a channel. */
export class ChannelMap {
  readonly #databases = new Map<string, Database>()
  /** The database that was used last. */
  #recent: Database | undefined
  readonly #records: RecordStore
  readonly #listedMax: number
  readonly #retentionOf: ReturnType<typeof retentionsOf>
  /** Names that searches have visited so far. */
  visited = 0

  constructor(records: RecordStore, options: CoreOptions) {
    this.#records = records
    this.#listedMax = options.patternChannelsMax
    this.#retentionOf = retentionsOf(options)
  }

  *all(): IterableIterator<Channel> {
    for (const { channels } of this.#databases.values()) yield* channels.values()
  }

  find(database: string, name: string): Channel | undefined {
    return this.#of(database)?.channels.get(name)
  }

  those({ database, channels: names }: Pick<Poll, 'database' | 'channels'>): Channel[] {
    // Most requests name one channel. Waiting polls keep this list, and V8 reserves 17 places when it pushes to an
    // empty one.
    const [first = ''] = names
    if (names.length === 1) {
      const only = this.find(database, first)
      return only ? [only] : []
    }
    const found: Channel[] = []
    for (const name of names) {
      const channel = this.find(database, name)
      if (channel) found.push(channel)
    }
    return found
  }

  patternsOf({ database, name }: Channel): readonly Pattern[] {
    return this.#of(database)?.patterns.matching(name) ?? []
  }

  /**
   * Returns the most patterns that a name with this prefix is tested against. Returns 0 if no pattern has this prefix
   * yet, so that the patterns of one client cannot keep out a wider one.
   */
  countPatterns(database: string, prefix: string): number {
    const patterns = this.#of(database)?.patterns
    let most = 0
    if (patterns?.withPrefix(prefix).length)
      this.visited += patterns.visit(prefix, ({ tests }) => {
        most = Math.max(most, tests)
      })
    return most
  }

  /** Returns the channels that have messages, also those of the patterns. Undefined after too many visits. */
  expand(channels: readonly Channel[], visitsMax: number): readonly Channel[] | undefined {
    const until = this.visited + visitsMax
    const found = new Set<Channel>()
    const add = (channel: Channel): unknown => channel.ring.length > 0 && found.add(channel)
    for (const channel of channels)
      if (!(channel instanceof Pattern)) add(channel)
      else if (channel.channels) channel.channels.forEach(add)
      else if (this.visited >= until) return undefined
      else this.#search(channel, add)
    return [...found]
  }

  #search({ database, glob }: Pattern, found: (channel: Channel) => void): void {
    const visit = (channel: Channel): unknown => glob.matches(channel.name) && found(channel)
    this.visited += this.#of(database)?.names?.visit(glob.prefix, visit) ?? 0
  }

  protected add(database: string, name: string): Channel {
    const { name: own, channels, patterns } = this.#of(database) ?? this.#begin(detachString(database))
    const channel = isPatternName(name)
      ? new Pattern(own, detachString(name), this.#records)
      : new Channel(own, detachString(name), this.#records, this.#retentionOf(own, name))
    channels.set(channel.name, channel)
    if (!(channel instanceof Pattern)) return channel
    patterns.add(channel)
    this.#search(channel, (match) => {
      channel.add(match, this.#listedMax)
      channel.cover(match)
    })
    return channel
  }

  /** The channel has messages or floors now. */
  protected index(channel: Channel): void {
    this.#of(channel.database)?.names?.add(channel)
    for (const pattern of this.patternsOf(channel)) pattern.add(channel, this.#listedMax)
  }

  protected unindex(channel: Channel): void {
    this.#of(channel.database)?.names?.delete(channel)
    for (const pattern of this.patternsOf(channel)) pattern.channels?.delete(channel)
  }

  protected delete(channel: Channel): void {
    const database = this.#of(channel.database)
    database?.channels.delete(channel.name)
    if (channel instanceof Pattern) database?.patterns.delete(channel)
    if (database?.channels.size !== 0) return
    this.#databases.delete(database.name)
    this.#recent = undefined
  }

  #of(name: string): Database | undefined {
    if (this.#recent?.name !== name) this.#recent = this.#databases.get(name)
    return this.#recent
  }

  #begin(name: string): Database {
    const database = new Database(name)
    this.#databases.set(name, database)
    return database
  }
}
