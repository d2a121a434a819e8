import { overQuota, type Refusal } from '../errors.js'
import type { Poll } from '../protocol.js'
import type { StoreContext } from './answer-builder.js'
import { Glob } from './glob.js'
import { isPatternName, plainName } from './names.js'
import { Pattern } from './patterns.js'

type Client = Pick<Poll, 'subscriber' | 'database'>

const minuteMs = 60_000
/** A pattern without subscribers is in no quota of a subject. So each new one counts as this many visits. */
const newPatternVisits = 200

const tooMany = (reason: string): Refusal => ({ code: 'too_many_requests', reason, limit: 'patterns' })

/** Opens patterns, within limits that keep them from stalling the node. */
export class PatternLimits {
  /** Names that each subject or database has visited in this minute. */
  readonly #visits = new Map<string, number>()
  #sinceMs = Number.NEGATIVE_INFINITY

  constructor(private readonly context: StoreContext) {}

  /** Opens the patterns among these names. Returns why one of them cannot be opened. */
  open(client: Client, names: readonly string[]): Refusal | undefined {
    const { channels, results } = this.context
    for (const name of names) {
      if (!isPatternName(name)) continue
      const pattern = channels.find(client.database, name) ?? this.search(client, () => this.#create(client, name))
      if ('code' in pattern) return pattern
      if (pattern instanceof Pattern) pattern.usedMs = results.nowMs
    }
    return undefined
  }

  #create(client: Client, name: string) {
    const { channels, usage, options } = this.context
    const { subscriber, database } = client
    const { prefix } = new Glob(plainName(name))
    const max = options.patternsPerPrefix
    if (channels.countPatterns(database, prefix) >= max)
      return tooMany(`${max} patterns overlap with "${prefix}*" already: put more text before the first star`)
    // A poll that does not wait leaves its pattern behind, too.
    const limit = usage.limitFor(subscriber, database, 1)
    if (limit) return overQuota(limit, 'too many polls and streams wait')
    if (subscriber.identity?.subject !== undefined) channels.visited += newPatternVisits
    return channels.open(database, name)
  }

  /** Runs a search and counts the names that it visits, unless the client has visited too many. */
  search<Result>({ subscriber, database }: Client, search: () => Result): Result | Refusal {
    const { channels, options, results } = this.context
    if (results.nowMs - this.#sinceMs >= minuteMs) {
      this.#sinceMs = results.nowMs
      this.#visits.clear()
    }
    const tenant = `${database}\0${subscriber.identity?.subject ?? ''}`
    const visits = this.#visits.get(tenant) ?? 0
    const max = options.visitsPerMinute
    if (visits >= max)
      return tooMany(`patterns may search ${max} channels a minute: wait, or put more text before the first star`)
    const before = channels.visited
    const result = search()
    if (channels.visited > before) this.#visits.set(tenant, visits + channels.visited - before)
    return result
  }
}
