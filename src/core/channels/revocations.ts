// Tracks which users are banned, revoked, or removed from channels, and decides which credentials that covers. Each
// revocation is stored as a last value in a hidden tenant, so it is replicated to every node and survives rolling
// restarts like any other last value. This file indexes the revocations by user.

import type { Refusal } from '../../shared/errors.js'
import { SharedLimit } from '../../shared/quota.js'
import type { NewMessage } from '../log/record.js'
import type { Entry } from '../log/record-store.js'
import { binarySearch } from './binary-search.js'
import { Glob } from './glob.js'
import { isPatternName, isPresenceName, patternName, plainName, presencePrefix, revocationTenant } from './names.js'

/** The placeholder tenant name that marks a revocation as applying to all tenants. */
export const allTenants = '*'

const yearMs = 365 * 86_400_000

/** The limits of revocations and bans. */
export const revocationLimits = {
  /** Clocks differ, so a revocation also covers the tokens that are dated up to this much later. */
  maxSkewMs: 1000,
  /** The range of the time for which a client is told to wait before it gets a new token. */
  minRetryMs: 50,
  maxRetryMs: 2000,
  /** The longest time for which a revocation or a ban is in effect. */
  maxDurationMs: 100 * yearMs,
  /** How long the record of a ban stays after the ban has expired or was lifted. */
  endedBanMs: yearMs,
  /** How many revocations a node may hold, as an absolute count and per byte of `maxMemory`. */
  count: 250_000,
  perByte: 1 / 2560,
  /** A revocation counts once for each started group of this many characters in its tenant, user and channel. */
  charactersPerCount: 256,
  /** The fraction of a caller's quota that only bans may use, so that routine revocations cannot prevent one. */
  banReserve: 0.05,
  /**
   * The most removals of one user beneath a requested pattern whose times are compared with a token. Beyond that, the
   * pattern needs a token that is newer than all removals of the user.
   */
  maxCompared: 10_000,
}

/**
 * A revocation of tokens, or a ban. The two kinds are stored as separate last values, so that revoking tokens at one
 * node cannot overwrite a ban made at another node.
 */
export interface Revocation {
  readonly kind: 'tokens' | 'ban'
  readonly tenant: string
  readonly user: string
  /**
   * What the user is removed from, or undefined for all channels. A revocation with a target is called a *removal*.
   * - A channel such as `doc:7` also stands for `doc:7:*`.
   * - A `patternName` must end in its only `*`.
   *
   * Each of these channels also stands for its presence room.
   */
  readonly target?: string | undefined
  /** When the revocation was made, in milliseconds since 1970, by the clock of the signer that is furthest ahead. */
  readonly atMs: number
  /** When the revocation ends, in milliseconds since 1970. The value is 0 for a ban that was lifted. */
  readonly untilMs: number
  /**
   * Who made the revocation, or undefined if an admin made it. The revocation counts towards this caller's quota. A
   * revocation with a caller does not affect the user's admin access to the cluster.
   */
  readonly caller?: string | undefined
}

export interface StoredRevocation extends Revocation {
  readonly rowId: number
  /** The idempotency key of the revocation's record, if it had one. */
  readonly key: string | undefined
  /** The value of `Revocations.version` just after the revocation arrived at this node. */
  readonly version: number
}

/** The age of a token or a login session. Every revocation covers a credential that has neither field. */
export interface Credential {
  /** The claim `iat` of a token, in milliseconds since 1970. */
  readonly issuedMs?: number | undefined
  /** For a login session, the value of `Revocations.version` when this node began to ask the application about it. */
  readonly checkedVersion?: number | undefined
}

/** True if the credential may have been granted before the revocation was made. */
export const covers = ({ atMs, version }: StoredRevocation, { issuedMs, checkedVersion }: Credential): boolean => {
  if (checkedVersion !== undefined) return checkedVersion < version
  return issuedMs === undefined || issuedMs <= atMs + revocationLimits.maxSkewMs
}

/**
 * Returns how long a client should wait before it replaces a covered credential, or undefined if that cannot help. A
 * token that is issued that much later is not covered, and neither is a login session that is checked again.
 */
export const computeRetryMs = ({ atMs }: Revocation, { issuedMs, checkedVersion }: Credential): number | undefined => {
  const { maxSkewMs, minRetryMs, maxRetryMs } = revocationLimits
  if (checkedVersion !== undefined) return minRetryMs
  if (issuedMs === undefined) return undefined
  // Most signers round `iat` down to a whole second, so their tokens stay covered until the next one.
  const coveredUntilMs = atMs + maxSkewMs
  const isRounded = issuedMs % 1000 === 0
  const waitMs = Math.ceil((isRounded ? 1000 * Math.floor(coveredUntilMs / 1000 + 1) : coveredUntilMs) - issuedMs)
  return Math.min(maxRetryMs, Math.max(minRetryMs, waitMs))
}

/** The longest lifetime of a token that any node accepts, and the largest `--jwt-leeway`. */
export interface TokenLimits {
  readonly lifetimeMs: number
  readonly leewayMs: number
  /** How far the tokens that any node has recently seen were dated ahead of its clock. */
  readonly aheadMs?: number
}

/** Returns when all tokens have expired that a revocation of this time covers. */
export const computeEndMs = (atMs: number, { lifetimeMs, leewayMs }: TokenLimits): number =>
  Math.ceil(atMs + revocationLimits.maxSkewMs + lifetimeMs + leewayMs)

/**
 * Returns the message that stores a revocation. Its channel names the kind, tenant, user and target, and its payload
 * has the times.
 */
export const toMessage = ({ kind, tenant, user, target, atMs, untilMs, caller }: Revocation): NewMessage => ({
  tenant: revocationTenant,
  channel: (target === undefined ? [kind, tenant, user] : [kind, tenant, user, target]).join('\0'),
  head: '',
  tail: `"atMs":${atMs},"untilMs":${untilMs}}`,
  ...(caller && { publisher: caller }),
})

type StoredMessage = Pick<NewMessage, 'tenant' | 'channel' | 'tail' | 'publisher'>

/** Reads a revocation from its stored message. This is the inverse of `toMessage`. */
const parse = ({ channel, tail, publisher }: StoredMessage): Revocation => {
  const [kind, tenant = '', user = '', target] = channel.split('\0')
  const [atMs = 0, untilMs = 0] = tail.toString().match(/\d+/g)?.map(Number) ?? []
  return {
    kind: kind === 'ban' ? 'ban' : 'tokens',
    tenant,
    user,
    target,
    atMs,
    untilMs,
    caller: publisher || undefined,
  }
}

/**
 * Returns the rank of a last value in its channel. A higher rank wins over a later position in the total order. Of two
 * revocations, the one that covers more tokens must win, in whichever order they arrive. All other values, including
 * bans, have the rank 0.
 */
export const rankOf = (value: StoredMessage): number => {
  if (value.tenant !== revocationTenant) return 0
  const { kind, atMs } = parse(value)
  return kind === 'tokens' ? atMs : 0
}

/**
 * Returns how long the record of a revocation or a ban is retained, or undefined for any other message.
 *
 * The record holds the user's id, so it must not stay for long after its end. That of a ban cannot go immediately: it
 * overrides an earlier, longer ban that a stopped node may still have in its state file.
 */
export const computeLifetimeMs = (message: StoredMessage): number | undefined => {
  if (message.tenant !== revocationTenant) return undefined
  const { kind, atMs, untilMs } = parse(message)
  const durationMs = Math.max(0, untilMs - atMs)
  const afterwardsMs = kind === 'ban' ? revocationLimits.endedBanMs : 0
  return Math.min(durationMs + afterwardsMs, revocationLimits.maxDurationMs)
}

/** Returns how often a revocation with this internal channel counts towards the quota. */
const weightOf = ({ channel }: Pick<NewMessage, 'channel'>): number =>
  Math.ceil(channel.length / revocationLimits.charactersPerCount)

/** True for the message that stores a ban. */
export const isBan = ({ channel }: Pick<NewMessage, 'channel'>): boolean => channel.startsWith('ban\0')

const none: readonly StoredRevocation[] = []

/** Returns the revocation that was made last, which is the one that a new token must outdate. */
const latestOf = (revocations: readonly StoredRevocation[]): StoredRevocation | undefined =>
  revocations.reduce<StoredRevocation | undefined>((a, b) => (a && a.atMs >= b.atMs ? a : b), undefined)

/** The revocations and bans of one user, in all tenants. */
class UserRevocations {
  /** The bans, and the revocations for all channels. */
  whole = none
  /** The removals, sorted by target. A target has one for each tenant, and briefly also the one that is being replaced. */
  #removals: StoredRevocation[] = []
  /** The length of the text before the `*`, for each pattern that the user has been removed from. */
  prefixLengths: Set<number> | undefined
  /** The removal with the latest time that this user has had. No other covers a token that this one does not. */
  latestRemoval: StoredRevocation | undefined
  /** The highest `version` that any of these revocations has had. */
  version = 0

  get isEmpty(): boolean {
    return this.whole.length === 0 && this.#removals.length === 0
  }

  *[Symbol.iterator](): Generator<StoredRevocation> {
    yield* this.whole
    // The caller may be interrupted by steps that change the list.
    yield* this.#removals.slice()
  }

  get(target: string | undefined): readonly StoredRevocation[] {
    if (target === undefined) return this.whole
    return this.#removals.slice(this.#findStart(target), this.#findEnd(target))
  }

  /** Returns the index of the first removal whose target does not sort before `text`. */
  #findStart(text: string): number {
    return binarySearch(this.#removals.length, (index) => this.#targetAt(index) < text)
  }

  /** Returns the index after the last removal with this target. */
  #findEnd(target: string): number {
    return binarySearch(this.#removals.length, (index) => this.#targetAt(index) <= target)
  }

  #targetAt(index: number): string {
    return this.#removals[index]?.target ?? ''
  }

  remove(target: string | undefined, rowId: number): void {
    if (target === undefined) {
      // `filter` reserves space for more items, which a copy does not.
      this.whole = this.whole.filter((each) => each.rowId !== rowId).slice()
      return
    }
    const offset = this.get(target).findIndex((each) => each.rowId === rowId)
    if (offset >= 0) this.#removals.splice(this.#findStart(target) + offset, 1)
  }

  add(revocation: StoredRevocation): void {
    const { target, atMs, version } = revocation
    this.version = Math.max(this.version, version)
    if (target === undefined) {
      this.whole = this.whole.concat(revocation)
      return
    }

    // Most users have one removal, and V8 would reserve 17 slots in an empty array.
    if (this.#removals.length === 0) this.#removals = [revocation]
    else this.#removals.splice(this.#findEnd(target), 0, revocation)
    if (atMs >= (this.latestRemoval?.atMs ?? 0)) this.latestRemoval = revocation
    if (!isPatternName(target)) return
    this.prefixLengths ??= new Set()
    this.prefixLengths.add(plainName(target).length - 1)
  }

  /** Returns the removals whose target stands for this channel. */
  #listForChannel(channel: string): StoredRevocation[] {
    const found = [...this.get(channel)]
    for (let end = channel.indexOf(':'); end >= 0; end = channel.indexOf(':', end + 1))
      found.push(...this.get(channel.slice(0, end)))
    for (const length of this.prefixLengths ?? []) {
      if (length <= channel.length) found.push(...this.get(patternName(`${channel.slice(0, length)}*`)))
    }
    return found
  }

  /**
   * Returns the removals whose target begins with `prefix`, or undefined if there are more than `maxCompared`. A pattern
   * with this text before its first `*` can match a channel of each.
   */
  #listBeneath(prefix: string): StoredRevocation[] | undefined {
    const ranges = [prefix, patternName(prefix)].map((text) => {
      const isBeforeEnd = (index: number): boolean => this.#targetAt(index).slice(0, text.length) <= text
      return { start: this.#findStart(text), end: binarySearch(this.#removals.length, isBeforeEnd) }
    })
    if (ranges.some(({ start, end }) => end - start > revocationLimits.maxCompared)) return undefined
    return ranges.flatMap(({ start, end }) => this.#removals.slice(start, end))
  }

  /**
   * Returns the removals whose target stands for this channel or room, or for any that this `patternName` can match.
   * Returns undefined if there are too many.
   */
  listFor(channel: string): StoredRevocation[] | undefined {
    const name = plainName(channel)
    const prefix = isPatternName(channel) ? new Glob(name).prefix : name
    const texts = isPresenceName(prefix) ? [prefix, prefix.slice(presencePrefix.length)] : [prefix]
    const above = texts.flatMap((text) => this.#listForChannel(text))
    if (prefix === name) return above

    // A pattern such as `pre*` can match the room of every channel.
    const beneath = (presencePrefix.startsWith(prefix) ? [''] : texts).map((text) => this.#listBeneath(text))
    return beneath.includes(undefined) ? undefined : above.concat(...(beneath as StoredRevocation[][]))
  }
}

const full: Refusal = {
  code: 'quota_exceeded',
  limit: 'revocations',
  reason:
    'the quota of this caller for revocations is full: lower --max-token-lifetime so that they end sooner, or raise the heap size of the nodes',
}

/** Identifies the last value of a revocation: a later one with the same fields replaces it. */
export type RevocationKey = Pick<Revocation, 'kind' | 'tenant' | 'user' | 'target'>

export class Revocations {
  readonly byUser = new Map<string, UserRevocations>()
  /** The users that have a new revocation. The shell checks their connections, and empties this set. */
  readonly changed = new Set<string>()
  /**
   * The same users, each with the `version` before the first of these revocations. The engine ends their presence
   * leases, and empties this map.
   */
  readonly leaving = new Map<string, number>()
  /** Counts the new revocations that have arrived at this node. It dates login sessions, which need no clock then. */
  version = 0
  /** The number of stored revocations and bans. */
  count = 0
  /** The memory of their channels and records. It is no part of `Usage.memory`, so that it displaces no users. */
  heapBytes = 0
  /**
   * Counts the revocations of each caller, and those of admins by tenant. So one backend cannot prevent the revocations
   * of others, even if its permission covers many tenants.
   */
  readonly quota: SharedLimit

  constructor(maxMemory: number, maxTenantShare: number) {
    const max = Math.min(revocationLimits.count, Math.floor(maxMemory * revocationLimits.perByte))
    this.quota = new SharedLimit(max, maxTenantShare / 100)
  }

  /** How full the quota is, from 0 to 1. At 1, the heaviest caller can add nothing but bans. */
  get usage(): number {
    return this.quota.usageBelow(revocationLimits.banReserve)
  }

  /**
   * Returns a refusal unless there is capacity for these new revocations, which belong to one tenant. Revocations have
   * their own limit, which other traffic cannot use up. `hasBan` is true if their request bans a user.
   */
  checkCapacity(added: readonly NewMessage[], hasBan: boolean): Refusal | undefined {
    const first = added[0]
    if (!first) return undefined
    // The revocations of an admin have no publisher, and count towards the quota of their tenant.
    const [, tenant] = first.channel.split('\0')
    const owner = first.publisher || tenant
    if (owner === undefined) return undefined
    const weight = added.reduce((sum, each) => sum + weightOf(each), 0)
    return this.quota.hasReserveAfter(owner, weight, hasBan ? 0 : revocationLimits.banReserve) ? undefined : full
  }

  /** Indexes the revocation that `entry` stores. The record that it replaces is removed afterwards. */
  add(entry: StoredMessage & Pick<Entry, 'rowId' | 'dedupKey'>): void {
    const parsed = parse(entry)
    const { kind, tenant, user, target, atMs, untilMs, caller } = parsed
    this.count++
    this.quota.add(caller ?? tenant, weightOf(entry))

    // A record is copied when the node that accepted it has died. The copy must disconnect nobody.
    const stored = this.current(parsed)
    const isCopy = stored?.atMs === atMs && stored.untilMs === untilMs
    if (!isCopy) {
      if (!this.leaving.has(user)) this.leaving.set(user, this.version)
      this.version++
      this.changed.add(user)
    }

    const version = isCopy ? stored.version : this.version
    const key = kind === 'ban' ? entry.dedupKey?.key : undefined
    const ofUser = this.byUser.get(user) ?? new UserRevocations()
    ofUser.add({ kind, tenant, user, target, atMs, untilMs, caller, rowId: entry.rowId, key, version })
    this.byUser.set(user, ofUser)
  }

  /** Undoes `add`. */
  remove(entry: StoredMessage & Pick<Entry, 'rowId'>): void {
    const { user, caller, tenant, target } = parse(entry)
    this.count--
    this.quota.add(caller ?? tenant, -weightOf(entry))

    const ofUser = this.byUser.get(user)
    if (!ofUser) return
    ofUser.remove(target, entry.rowId)
    if (ofUser.isEmpty) this.byUser.delete(user)
  }

  /** Returns the stored revocation that a new one with this key would replace. */
  current({ user, kind, tenant, target }: RevocationKey): StoredRevocation | undefined {
    const candidates = this.byUser.get(user)?.get(target)
    return candidates?.find((each) => each.kind === kind && each.tenant === tenant)
  }

  /**
   * Returns the revocation of all tokens that have been issued by `wallMs`. It is later than the one that it replaces,
   * and ends no earlier, so that neither a slow clock nor a shorter lifetime can make a token valid again.
   */
  create({ tenant, user, target }: Omit<RevocationKey, 'kind'>, wallMs: number, limits: TokenLimits): Revocation {
    const key = { kind: 'tokens', tenant, user, target } as const
    const stored = this.current(key)
    const atMs = Math.max(Math.ceil(wallMs + (limits.aheadMs ?? 0)), (stored?.atMs ?? 0) + 1)
    // The record is retained for `untilMs - atMs` from now on, so a date in the future must be added once more.
    const futureMs = Math.floor(atMs - wallMs)
    const untilMs = Math.max(computeEndMs(atMs, limits) + futureMs, stored?.untilMs ?? 0)
    return { ...key, atMs, untilMs }
  }

  /** True if this node has this revocation, or a newer revocation that has replaced it. */
  has(revocation: Revocation): boolean {
    const { kind, atMs, untilMs } = revocation
    const stored = this.current(revocation)
    if (!stored) return false
    const isSame = stored.atMs === atMs && (kind === 'tokens' || stored.untilMs === untilMs)
    return isSame || stored.atMs > atMs
  }

  /**
   * Returns the ban, or else the revocation for all channels, that applies to this credential in a tenant selected by
   * `isWanted`.
   */
  find(
    user: string,
    isWanted: (tenant: string, isConfined?: boolean) => boolean,
    credential: Credential,
    wallMs: number,
  ): Revocation | undefined {
    const ofUser = this.byUser.get(user)?.whole ?? none
    if (ofUser.length === 0) return undefined
    const active = ofUser.filter(({ tenant, untilMs, caller }) => {
      if (untilMs <= wallMs) return false
      return tenant === allTenants || isWanted(tenant, Boolean(caller))
    })
    const ban = active.find(({ kind }) => kind === 'ban')
    return ban ?? latestOf(active.filter((each) => covers(each, credential)))
  }

  /**
   * Returns the ban or revocation that keeps this credential from a channel. For a `patternName`, it returns one that
   * keeps it from any channel that the pattern can match.
   */
  findForChannel(
    user: string,
    tenant: string,
    channel: string,
    credential: Credential,
    wallMs: number,
  ): Revocation | undefined {
    const whole = this.find(user, (name) => name === tenant, credential, wallMs)
    if (whole) return whole

    // The usual case is a credential that is newer than all removals of its user.
    const ofUser = this.byUser.get(user)
    if (!ofUser?.latestRemoval) return undefined
    const latest = { ...ofUser.latestRemoval, version: ofUser.version }
    if (!covers(latest, credential)) return undefined

    const candidates = ofUser.listFor(channel)
    if (!candidates) return latest
    const isActive = (each: Revocation): boolean => each.untilMs > wallMs && [tenant, allTenants].includes(each.tenant)
    return latestOf(candidates.filter((each) => isActive(each) && covers(each, credential)))
  }
}
