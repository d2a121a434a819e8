// Decides how many messages each channel keeps, from the rules of `--channel-retention`.
import type { CoreOptions } from '../options.js'
import { Glob } from './glob.js'
import { isLeaseDatabase, isPresenceName } from './names.js'

/**
 * The retention rule of one channel: how many messages it keeps, and whether subscribers are told when they have missed
 * older ones.
 */
export interface Retention {
  readonly count: number
  /** True if the newest message replaces all earlier ones. A replaced message is skipped, and no gap is reported. */
  readonly isState: boolean
  /**
   * Set for presence channels, whose messages are kept for this long and are never evicted to make room for other
   * messages.
   */
  readonly pinnedMs?: number
}

/** Reads `PATTERN=COUNT` or `PATTERN=newest`. Returns undefined for any other text. */
export const parseRetentionRule = (text: string): (Retention & { readonly glob: Glob }) | undefined => {
  const [, pattern, count] = /^(.+)=(newest|[1-9]\d{0,6})$/.exec(text) ?? []
  if (pattern === undefined) return undefined
  const isState = count === 'newest'
  return { glob: new Glob(pattern), count: isState ? 1 : Number(count), isState }
}

/** Returns a function that finds the retention of a channel. The first rule that matches counts. */
export const createRetentionLookup = (options: CoreOptions): ((database: string, name: string) => Retention) => {
  const rules = options.channelRetention.flatMap((text) => parseRetentionRule(text) ?? [])
  const usual = { count: options.retentionCount, isState: false }
  // Keep presence records for two presence timeouts, so that the record of a user leaving a room lasts long enough. A
  // proxy may keep the user's old connection open for that long, and the node must not renew the membership for that
  // connection.
  const lease = { count: 1, isState: true, pinnedMs: 2 * options.presenceTimeoutMs }
  const list = { count: 1, isState: true, pinnedMs: options.retentionMs }
  return (database, name) => {
    if (isLeaseDatabase(database)) return lease
    return isPresenceName(name) ? list : (rules.find(({ glob }) => glob.matches(name)) ?? usual)
  }
}
