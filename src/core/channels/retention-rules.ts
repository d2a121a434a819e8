// Decides how many messages each channel retains and for how long, according to the rules of `--channel-retention`.

import { missing } from '../../shared/missing.js'
import type { MergedFloor } from '../log/floors.js'
import type { CoreOptions } from '../options.js'
import { Glob } from './glob.js'
import { hashText } from './hash-text.js'
import { isMarkerName, isPatternName, isPresenceName, kindOf, plainName, targetOf } from './names.js'
import { revocationLimits } from './revocations.js'

/**
 * Which messages a channel retains:
 * - `history`: its newest `count` messages. A subscriber that has missed an evicted message receives a gap.
 * - `newest`: only its newest message. A replaced message is skipped, and no gap is reported.
 * - `lastValue`: like `newest`, but a message that this node accepts is retained for `lifetimeMs` instead of `ageMs`.
 * - `ephemeral`: none, because the client port makes its messages ephemeral. They live for at most `lifetimeMs`.
 * - `presence`: like `newest`, but the message is retained for `lifetimeMs`, and is never evicted to free memory.
 */
type RetentionKind =
  | { readonly kind: 'history' | 'newest' }
  | { readonly kind: 'lastValue' | 'ephemeral' | 'presence'; readonly lifetimeMs: number }

/** The retention rule of one channel. All channels that follow the same rule share one such object. */
export type Retention = RetentionKind & {
  readonly count: number
  /** The age at which a message is evicted, unless the rule has a `lifetimeMs`. */
  readonly ageMs: number
  /**
   * The maximum age of the messages that are read back from the JetStream stream as history. Undefined for presence
   * channels.
   */
  readonly jetStreamAgeMs?: number
}

/** One rule of `--channel-retention`. */
type RetentionRule = RetentionKind & { readonly glob: Glob; readonly count: number; readonly ageMs?: number }

export const retainsOnlyNewest = ({ kind }: Retention): boolean => kind !== 'history'

/** Returns how long a last value is retained under this rule, or undefined if the rule is not for last values. */
export const valueLifetimeOf = (rule: RetentionKind): number | undefined =>
  rule.kind === 'lastValue' ? rule.lifetimeMs : undefined

/** The groups are the pattern, the count or the keyword, the age, and the unit of the age. */
const ruleSyntax = /^(.+)=(?:([1-9]\d{0,6})|(newest|ephemeral))(?::([1-9]\d{0,4})([smhd]))?$/

const unitMs: Record<string, number> = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 }

/**
 * Reads `PATTERN=COUNT` or `PATTERN=newest`, each with an optional `:AGE`, or `PATTERN=ephemeral:AGE`. Returns undefined
 * for any other text.
 */
export const parseRetentionRule = (text: string): RetentionRule | undefined => {
  const [, pattern, count, keyword, age, unit = ''] = ruleSyntax.exec(text) ?? []
  if (pattern === undefined) return undefined
  const glob = new Glob(pattern)
  const rule: RetentionRule = count
    ? { kind: 'history', glob, count: Number(count) }
    : { kind: 'newest', glob, count: 1 }
  const isEphemeral = keyword === 'ephemeral'
  if (!age) return isEphemeral ? undefined : rule

  // With a count, the age limits all of the channel's messages. With a keyword, it is the lifetime of a value.
  const ms = Number(age) * (unitMs[unit] ?? missing())
  return count ? { ...rule, ageMs: ms } : { ...rule, kind: isEphemeral ? 'ephemeral' : 'lastValue', lifetimeMs: ms }
}

const parseRules = (texts: readonly string[]): RetentionRule[] =>
  texts.flatMap((text) => parseRetentionRule(text) ?? [])

/** Returns the longest age of ordinary messages in these rules, or 0 if there is none. */
export const longestAgeMs = (texts: readonly string[]): number =>
  Math.max(0, ...parseRules(texts).map((rule) => rule.ageMs ?? 0))

/** Returns the longest lifetime of last values in these rules, or 0 if there is none. */
export const longestValueLifetimeMs = (texts: readonly string[]): number =>
  Math.max(0, ...parseRules(texts).map((rule) => valueLifetimeOf(rule) ?? 0))

/**
 * Finds the retention rule of each channel. A channel is *long-lived* if its messages may get older than
 * `--retention-seconds`, so that its subscribers may return with much older cursors than other subscribers.
 */
export class RetentionRules {
  /** All different values of `Retention.ageMs`, longest first. */
  readonly ages: readonly [number, ...number[]]
  /** A hash that differs between nodes unless they agree on which channels are long-lived. */
  readonly fingerprint: string
  readonly #rules: readonly (Retention & RetentionRule)[]
  /** The retention of the channels that no rule matches. */
  readonly byDefault: Retention
  readonly #lease: Retention
  readonly #list: Retention

  /** Parses the rules of `--channel-retention`, and adds the default rule and the fixed rules for presence channels. */
  constructor(options: CoreOptions) {
    const { channelRetention, retentionCount, retentionMs: ageMs, presenceTimeoutMs } = options
    const jetStreamAgeMs = options.jetStreamRetentionMs || ageMs
    this.#rules = parseRules(channelRetention).map((rule) => ({
      ageMs,
      jetStreamAgeMs: rule.ageMs ?? jetStreamAgeMs,
      ...rule,
    }))
    this.byDefault = { kind: 'history', count: retentionCount, ageMs, jetStreamAgeMs }

    // Retain presence records for two presence timeouts, so that the record of a user leaving a room lasts long enough.
    // A proxy may keep the user's old connection open for that long, and the node must not renew the membership for
    // that connection.
    this.#lease = { kind: 'presence', count: 1, ageMs, lifetimeMs: 2 * presenceTimeoutMs }
    this.#list = { kind: 'presence', count: 1, ageMs, lifetimeMs: ageMs }

    const ages = new Set([ageMs, ...this.#rules.map((rule) => rule.ageMs)])
    this.ages = [...ages].sort((a, b) => b - a) as [number, ...number[]]
    this.fingerprint = String(hashText(JSON.stringify([ageMs, channelRetention])))
  }

  get hasLongLived(): boolean {
    return this.ages[0] > this.byDefault.ageMs
  }

  /**
   * The floor of an origin into which the floors of ordinary channels are merged. If there are long-lived channels,
   * it is a separate floor, so that evictions on ordinary channels cause no gaps for their subscribers.
   */
  get ordinaryFloor(): MergedFloor {
    return this.hasLongLived ? 'expired' : 'evicted'
  }

  isLongLived({ ageMs }: Retention): boolean {
    return ageMs > this.byDefault.ageMs
  }

  /**
   * Returns the first rule that matches a channel. A pattern gets the shortest age of the channels that it may match.
   */
  of(tenant: string, name: string): Retention {
    if (kindOf(tenant) === 'leases') return this.#lease
    if (kindOf(tenant) === 'revocations') return this.#ofLastValue(revocationLimits.maxDurationMs)
    if (kindOf(tenant) === 'positions' && !isPatternName(name)) return { ...this.byDefault, kind: 'newest', count: 1 }
    if (isMarkerName(name)) return this.#ofMarker(tenant, targetOf(name))
    if (isPatternName(name)) {
      const ages = this.allOf(tenant, name).map(({ ageMs }) => ageMs)
      return { kind: 'history', count: 0, ageMs: Math.min(...ages) }
    }
    if (isPresenceName(name)) return this.#list
    return this.#rules.find(({ glob }) => glob.matches(name)) ?? this.byDefault
  }

  /**
   * Returns the retention of the channel that stores a purge marker. The marker must outlive every message that it
   * purges, or a node that missed the purge could bring such a message back. The longest age of all rules is used, not
   * only that of the purged channels, because a message with several channels has the longest of their ages.
   */
  #ofMarker(tenant: string, target: string): Retention {
    const valueAges = this.allOf(tenant, target).map((rule) => valueLifetimeOf(rule) ?? 0)
    return this.#ofLastValue(Math.max(this.ages[0], ...valueAges))
  }

  #ofLastValue(lifetimeMs: number): Retention {
    return { ...this.byDefault, kind: 'lastValue', count: 1, lifetimeMs }
  }

  /** Returns the rule of a channel, or the rules of all channels that a pattern may match. */
  allOf(tenant: string, name: string): readonly Retention[] {
    if (!isPatternName(name)) return [this.of(tenant, name)]
    const pattern = plainName(name)
    const { prefix } = new Glob(pattern)
    const rules: Retention[] = []
    for (const rule of this.#rules) {
      const { glob } = rule
      const mayOverlap = prefix.startsWith(glob.prefix) || glob.prefix.startsWith(prefix)
      if (mayOverlap) rules.push(rule)
      // A rule that matches the pattern's own text matches all the pattern's channels, so later rules do not apply.
      if (glob.matches(pattern)) return rules
    }
    return [...rules, this.byDefault]
  }
}
