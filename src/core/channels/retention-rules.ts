// Decides how many messages each channel retains and for how long, according to the rules of `--channel-retention`.

import { missing } from '../../shared/missing.js'
import type { MergedFloor } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import { Glob } from './glob.js'
import { isMarkerName, isPatternName, isPresenceName, kindOf, plainName, targetOf } from './names.js'
import { keptMsOf } from './revocations.js'

/**
 * The retention rule of one channel: which messages the channel retains, and whether subscribers are told when they
 * have missed older messages. All channels that follow the same rule share one such object.
 */
export interface Retention {
  readonly count: number
  /** The age at which a message is evicted. Presence messages and last values have their own limits instead. */
  readonly ageMs: number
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
  /**
   * The maximum age of the messages that are read back from the JetStream stream as history. Undefined for presence
   * channels.
   */
  readonly jetStreamAgeMs?: number
}

type RetentionRule = Omit<Retention, 'ageMs'> & { readonly glob: Glob; readonly ageMs?: number }

/** The groups are the pattern, the count (absent for `newest`), the age, and the unit of the age. */
const ruleSyntax = /^(.+)=(?:([1-9]\d{0,6})|newest)(?::([1-9]\d{0,4})([smhd]))?$/

const unitMs: Record<string, number> = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 }

/** Reads `PATTERN=COUNT` or `PATTERN=newest`, each with an optional `:AGE`. Returns undefined for any other text. */
export const parseRetentionRule = (text: string): RetentionRule | undefined => {
  const [, pattern, count, age, unit = ''] = ruleSyntax.exec(text) ?? []
  if (pattern === undefined) return undefined
  const rule = { glob: new Glob(pattern), count: Number(count ?? 1), isState: count === undefined }
  if (!age) return rule

  // With a count, the age limits all of the channel's messages. With `newest`, it is the lifetime of the last value.
  const ms = Number(age) * (unitMs[unit] ?? missing())
  return count ? { ...rule, ageMs: ms } : { ...rule, lastsMs: ms }
}

/**
 * Returns the longest age in these rules, or 0 if there is none. `age` selects the kind: `ageMs` for the ages of
 * ordinary messages, or `lastsMs` for the lifetimes of last values.
 */
export const longestAgeMs = (rules: readonly string[], age: 'ageMs' | 'lastsMs'): number =>
  Math.max(0, ...rules.map((text) => parseRetentionRule(text)?.[age] ?? 0))

/** Returns a 32-bit hash of a text, with the prime of FNV-1a. Nodes compare the results, so it must not change. */
const hashText = (text: string): number => {
  let hash = 1
  for (const character of text) hash = Math.imul(hash ^ character.charCodeAt(0), 0x01000193)
  return hash
}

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
  readonly usual: Retention
  readonly #lease: Retention
  readonly #list: Retention

  /** Parses the rules of `--channel-retention`, and adds the default rule and the fixed rules for presence channels. */
  constructor(options: CoreOptions) {
    const { channelRetention, retentionCount, retentionMs: ageMs, presenceTimeoutMs } = options
    const jetStreamAgeMs = options.jetStreamRetentionMs || ageMs
    this.#rules = channelRetention
      .flatMap((text) => parseRetentionRule(text) ?? [])
      .map((rule) => ({ ageMs, jetStreamAgeMs: rule.ageMs ?? jetStreamAgeMs, ...rule }))
    this.usual = { count: retentionCount, ageMs, jetStreamAgeMs, isState: false }

    // Retain presence records for two presence timeouts, so that the record of a user leaving a room lasts long enough.
    // A proxy may keep the user's old connection open for that long, and the node must not renew the membership for
    // that connection.
    this.#lease = { count: 1, ageMs, isState: true, pinnedMs: 2 * presenceTimeoutMs }
    this.#list = { count: 1, ageMs, isState: true, pinnedMs: ageMs }

    const ages = new Set([ageMs, ...this.#rules.map((rule) => rule.ageMs)])
    this.ages = [...ages].sort((a, b) => b - a) as [number, ...number[]]
    this.fingerprint = String(hashText(JSON.stringify([ageMs, channelRetention])))
  }

  get hasLongLived(): boolean {
    return this.ages[0] > this.usual.ageMs
  }

  /**
   * The field of `OriginLog` into which the floors of ordinary channels are merged. If there are long-lived channels,
   * it is a separate field, so that evictions on ordinary channels cause no gaps for their subscribers.
   */
  get ordinaryFloor(): MergedFloor {
    return this.hasLongLived ? 'expiredUpTo' : 'evictedUpTo'
  }

  isLongLived({ ageMs }: Retention): boolean {
    return ageMs > this.usual.ageMs
  }

  /**
   * Returns the first rule that matches a channel. A pattern gets the shortest age of the channels that it may match.
   */
  of(tenant: string, name: string): Retention {
    if (kindOf(tenant) === 'leases') return this.#lease
    if (kindOf(tenant) === 'revocations') return { ...this.usual, count: 1, isState: true, lastsMs: keptMsOf(name) }
    if (isMarkerName(name)) return this.#ofMarker(tenant, targetOf(name))
    if (isPatternName(name)) {
      const ages = this.allOf(tenant, name).map(({ ageMs }) => ageMs)
      return { count: 0, ageMs: Math.min(...ages), isState: false }
    }
    if (isPresenceName(name)) return this.#list
    return this.#rules.find(({ glob }) => glob.matches(name)) ?? this.usual
  }

  /**
   * Returns the retention of the channel that stores a purge marker. The marker must outlive every message that it
   * purges, or a node that missed the purge could bring such a message back. The longest age of all rules is used, not
   * only that of the purged channels, because a message with several channels has the longest of their ages.
   */
  #ofMarker(tenant: string, target: string): Retention {
    const valueAges = this.allOf(tenant, target).map((rule) => rule.lastsMs ?? 0)
    const lastsMs = Math.max(this.ages[0], ...valueAges)
    return { ...this.usual, count: 1, isState: true, lastsMs }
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
    return [...rules, this.usual]
  }
}
