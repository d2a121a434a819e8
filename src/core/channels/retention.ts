// Decides how many messages each channel retains, according to the rules of `--channel-retention`.

import { missing } from '../log/missing.js'
import type { CoreOptions } from '../options.js'
import { Glob } from './glob.js'
import { isLeaseTenant, isPresenceName } from './names.js'
import { keptMsOf, revocationTenant } from './revocations.js'

/**
 * The retention rule of one channel: how many messages the channel retains, and whether subscribers are told when they
 * have missed older messages.
 */
export interface Retention {
  readonly count: number
  /** True if the newest message replaces all earlier ones. A replaced message is skipped, and no gap is reported. */
  readonly isState: boolean
  /**
   * How long the messages of a presence channel are retained, or undefined for other channels. Presence messages are
   * never evicted to make space for other messages.
   */
  readonly pinnedMs?: number
  /**
   * How long the channel's newest message is retained as its last value, or undefined if this is not a last-value
   * channel. It applies to the messages that this node accepts from publishers.
   */
  readonly lastsMs?: number
}

const unitMs: Record<string, number> = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 }

/** Reads `PATTERN=COUNT`, `PATTERN=newest` or `PATTERN=newest:AGE`. Returns undefined for any other text. */
export const parseRetentionRule = (text: string): (Retention & { readonly glob: Glob }) | undefined => {
  const [, pattern, count, age, unit = ''] =
    /^(.+)=(?:([1-9]\d{0,6})|newest(?::([1-9]\d{0,4})([smhd]))?)$/.exec(text) ?? []
  if (pattern === undefined) return undefined
  const rule = { glob: new Glob(pattern), count: Number(count ?? 1), isState: count === undefined }
  return age ? { ...rule, lastsMs: Number(age) * (unitMs[unit] ?? missing()) } : rule
}

export const hasLastValueRule = (rules: readonly string[]): boolean =>
  rules.some((text) => parseRetentionRule(text)?.lastsMs !== undefined)

/** Returns a function that finds the retention rule of a channel. The first matching rule applies. */
export const createRetentionLookup = (options: CoreOptions): ((tenant: string, name: string) => Retention) => {
  const rules = options.channelRetention.flatMap((text) => parseRetentionRule(text) ?? [])
  const usual = { count: options.retentionCount, isState: false }
  // Retain presence records for two presence timeouts, so that the record of a user leaving a room lasts long enough. A
  // proxy may keep the user's old connection open for that long, and the node must not renew the membership for that
  // connection.
  const lease = { count: 1, isState: true, pinnedMs: 2 * options.presenceTimeoutMs }
  const list = { count: 1, isState: true, pinnedMs: options.retentionMs }
  return (tenant, name) => {
    if (isLeaseTenant(tenant)) return lease
    if (tenant === revocationTenant) return { count: 1, isState: true, lastsMs: keptMsOf(name) }
    return isPresenceName(name) ? list : (rules.find(({ glob }) => glob.matches(name)) ?? usual)
  }
}
