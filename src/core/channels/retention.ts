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
  /** On JetStream, the age from which a message is no longer read from the stream. Undefined for presence. */
  readonly streamAgeMs?: number
}

type RetentionRule = Omit<Retention, 'ageMs'> & { readonly glob: Glob; readonly ageMs?: number }

const unitMs: Record<string, number> = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 }

/** Reads `PATTERN=COUNT` or `PATTERN=newest`, each with an optional `:AGE`. Returns undefined for any other text. */
export const parseRetentionRule = (text: string): RetentionRule | undefined => {
  const [, pattern, count, age, unit = ''] =
    /^(.+)=(?:([1-9]\d{0,6})|newest)(?::([1-9]\d{0,4})([smhd]))?$/.exec(text) ?? []
  if (pattern === undefined) return undefined
  const rule = { glob: new Glob(pattern), count: Number(count ?? 1), isState: count === undefined }
  return age ? { ...rule, [count ? 'ageMs' : 'lastsMs']: Number(age) * (unitMs[unit] ?? missing()) } : rule
}

/** Returns the longest age of this kind that these rules set, for a channel's messages or for its last value, or 0. */
export const longestAgeMs = (rules: readonly string[], age: 'ageMs' | 'lastsMs'): number =>
  Math.max(0, ...rules.map((text) => parseRetentionRule(text)?.[age] ?? 0))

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

  constructor(options: CoreOptions) {
    const { channelRetention, retentionCount, retentionMs: ageMs, presenceTimeoutMs } = options
    const streamAgeMs = options.streamRetentionMs || ageMs
    this.#rules = channelRetention
      .flatMap((text) => parseRetentionRule(text) ?? [])
      .map((rule) => ({ ageMs, streamAgeMs: rule.ageMs ?? streamAgeMs, ...rule }))
    this.usual = { count: retentionCount, ageMs, streamAgeMs, isState: false }
    // Retain presence records for two presence timeouts, so that the record of a user leaving a room lasts long enough.
    // A proxy may keep the user's old connection open for that long, and the node must not renew the membership for
    // that connection.
    this.#lease = { count: 1, ageMs, isState: true, pinnedMs: 2 * presenceTimeoutMs }
    this.#list = { count: 1, ageMs, isState: true, pinnedMs: ageMs }
    const ages = new Set([ageMs, ...this.#rules.map((rule) => rule.ageMs)])
    this.ages = [...ages].sort((a, b) => b - a) as [number, ...number[]]
    const characters = [...JSON.stringify([ageMs, channelRetention])]
    this.fingerprint = `${characters.reduce((hash, each) => Math.imul(hash ^ each.charCodeAt(0), 0x01000193), 1)}`
  }

  get hasLongLived(): boolean {
    return this.ages[0] > this.usual.ageMs
  }

  /** The floor of an `OriginLog` that concerns all channels which are not long-lived. */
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
    if (isPatternName(name))
      return { count: 0, ageMs: Math.min(...this.allOf(tenant, name).map(({ ageMs }) => ageMs)), isState: false }
    return isPresenceName(name) ? this.#list : (this.#rules.find(({ glob }) => glob.matches(name)) ?? this.usual)
  }

  /**
   * A purge's marker must outlive all that it purges. Any rule's age may apply to those messages, because a message on
   * several channels has the longest of their ages.
   */
  #ofMarker(tenant: string, target: string): Retention {
    const lastsMs = Math.max(this.ages[0], ...this.allOf(tenant, target).map((rule) => rule.lastsMs ?? 0))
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
      if (prefix.startsWith(glob.prefix) || glob.prefix.startsWith(prefix)) rules.push(rule)
      // A rule that matches the pattern's own text matches all the pattern's channels, so later rules do not apply.
      if (glob.matches(pattern)) return rules
    }
    return [...rules, this.usual]
  }
}
