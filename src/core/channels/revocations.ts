// Tracks which users are banned, revoked, or removed from channels, and decides which credentials that covers. Each
// revocation is stored as a last value in a hidden tenant, so it is replicated to every node and survives rolling
// restarts like any other last value. This file indexes the revocations by user, and
// `revocation-table.ts` stores them.

import type { Refusal } from '../../shared/errors.js'
import { missing } from '../../shared/missing.js'
import { SharedLimit } from '../../shared/quota.js'
import type { NewMessage } from '../log/record.js'
import type { Entry, RecordStore } from '../log/record-store.js'
import { hashText } from './hash-text.js'
import { revocationTenant } from './names.js'
import { RevocationBucket } from './revocation-bucket.js'
import {
  formatChannel,
  keyPrefixes,
  parseChannel,
  type RevocationNames,
  type RevocationRow,
  type RevocationTable,
  type RowFields,
} from './revocation-table.js'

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
   * pattern needs a token that is newer than all revocations in the user's bucket.
   */
  maxCompared: 10_000,
}

/**
 * A revocation of tokens, or a ban. The two kinds are stored as separate last values, so that revoking tokens at one
 * node cannot overwrite a ban made at another node.
 */
export interface Revocation extends RevocationNames {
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

export interface StoredRevocation extends Revocation, RowFields {}

/** When a revocation was made, by the clock and by the order of arrival. */
type Dated = Pick<RowFields, 'atMs' | 'version'>

/** The age of a token or a login session. Every revocation covers a credential that has neither field. */
export interface Credential {
  /** The claim `iat` of a token, in milliseconds since 1970. */
  readonly issuedMs?: number | undefined
  /** For a login session, the value of `Revocations.version` when this node began to ask the application about it. */
  readonly checkedVersion?: number | undefined
}

/** True if the credential may have been granted before the revocation was made. */
export const covers = ({ atMs, version }: Dated, { issuedMs, checkedVersion }: Credential): boolean => {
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
  channel: formatChannel({ kind, tenant, user, target }),
  head: '',
  tail: `"atMs":${atMs},"untilMs":${untilMs}}`,
  ...(caller && { publisher: caller }),
})

type StoredMessage = Pick<NewMessage, 'tenant' | 'channel' | 'tail' | 'publisher'>

/** Reads a revocation from its stored message. This is the inverse of `toMessage`. */
const parse = ({ channel, tail, publisher }: StoredMessage): Revocation => {
  const [atMs = 0, untilMs = 0] = tail.toString().match(/\d+/g)?.map(Number) ?? []
  return { ...parseChannel(channel), atMs, untilMs, caller: publisher || undefined }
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

/** Users are spread over 2 ** `bucketBits` buckets, which then hold about 60 revocations each at the highest quota. */
const bucketBits = 12

/** Returns the number of a user's bucket. Only the high bits of the hash depend on all bits of the name. */
export const bucketOf = (user: string): number => Math.imul(hashText(user), 0x9e3779b1) >>> (32 - bucketBits)

/** Returns the revocation that was made last, which is the one that a new token must outdate. */
const latestOf = <Item extends Dated>(revocations: readonly Item[]): Item | undefined =>
  revocations.reduce<Item | undefined>((a, b) => (a && a.atMs >= b.atMs ? a : b), undefined)

const readRow = (row: RevocationRow): StoredRevocation => ({ ...row.read(), caller: row.value?.publisher || undefined })

const full: Refusal = {
  code: 'quota_exceeded',
  limit: 'revocations',
  reason:
    'the quota of this caller for revocations is full: lower --max-token-lifetime so that they end sooner, or raise --max-memory and the heap size of the nodes',
}

export class Revocations {
  /** The buckets that are not empty, by `bucketOf`. */
  readonly #buckets = new Map<number, RevocationBucket>()
  /** One string for each caller, which all its records share. Each request brings another copy. */
  readonly #callers = new Map<string, string>()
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
  /** The memory of their names, which lies outside the heap. */
  nameBytes = 0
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

  /**
   * Gives the revocation that `entry` stores a row in `table`, and indexes it. The record that it replaces is removed
   * afterwards.
   */
  add(entry: Entry, table: RevocationTable): void {
    const parsed = parse(entry)
    const { kind, tenant, user, atMs, untilMs, caller } = parsed
    this.count++
    this.quota.add(caller ?? tenant, weightOf(entry))
    if (caller) entry.publisher = this.#callers.getOrInsert(caller, caller)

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
    const row = table.add(entry, { ...parsed, key, version })
    this.nameBytes += row.sortKeyBytes
    this.#buckets.getOrInsertComputed(bucketOf(user), () => new RevocationBucket()).add(row)
  }

  /** Undoes `add`. */
  remove(entry: Entry, table: RevocationTable): void {
    const row = entry.channelRef as RevocationRow
    const { user, tenant, caller } = readRow(row)
    this.quota.add(caller ?? tenant, -weightOf(entry))
    if (caller && this.quota.usedBy(caller) === 0) this.#callers.delete(caller)

    const bucket = this.#findBucket(user) ?? missing()
    bucket.remove(row)
    if (bucket.rows.length === 0) this.#buckets.delete(bucketOf(user))
    this.count--
    this.nameBytes -= row.sortKeyBytes
    table.delete(entry)
  }

  #findBucket(user: string): RevocationBucket | undefined {
    return this.count > 0 ? this.#buckets.get(bucketOf(user)) : undefined
  }

  #listRows(names: RevocationNames): readonly RevocationRow[] {
    return this.#findBucket(names.user)?.list(keyPrefixes.ofNames(names)) ?? []
  }

  /** Yields all revocations and bans. Steps of the engine may run meanwhile. */
  *all(): Generator<StoredRevocation> {
    for (const { rows } of this.#buckets.values()) {
      for (const row of rows.slice()) {
        if (row.value) yield readRow(row)
      }
    }
  }

  /** True if there is any revocation or ban of this user. */
  hasUser(user: string): boolean {
    return this.#findBucket(user)?.has(keyPrefixes.ofUser(user)) === true
  }

  /** Returns a `version` at which all revocations of this user had arrived, or 0 if there are none. */
  versionOf(user: string): number {
    return this.hasUser(user) ? (this.#findBucket(user) ?? missing()).version : 0
  }

  /** Returns a user's bans, and revocations for all channels, in all tenants. */
  listWhole(user: string): readonly StoredRevocation[] {
    return this.#findBucket(user)?.list(keyPrefixes.ofWhole(user)).map(readRow) ?? []
  }

  /** Returns the stored revocation that a new one with these names would replace. */
  current(names: RevocationNames): StoredRevocation | undefined {
    const [row] = this.#listRows(names)
    return row && readRow(row)
  }

  /** Returns the record of a revocation's channel. On JetStream, a replaced store may still have another. */
  findRecord(channel: string, records: RecordStore): Entry | undefined {
    return this.#listRows(parseChannel(channel)).find(({ slab }) => slab.records === records)?.value
  }

  /**
   * Returns the revocation of all tokens that have been issued by `wallMs`. It is later than the one that it replaces,
   * and ends no earlier, so that neither a slow clock nor a shorter lifetime can make a token valid again.
   */
  create({ tenant, user, target }: Omit<RevocationNames, 'kind'>, wallMs: number, limits: TokenLimits): Revocation {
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
    const ofUser = this.listWhole(user)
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
    const bucket = this.#findBucket(user)
    if (!bucket || !covers(bucket, credential)) return undefined

    let candidates: readonly RevocationRow[] = []
    for (const each of [tenant, allTenants]) {
      const rows = bucket.listRemovals(keyPrefixes.ofRemovals(user, each), channel, revocationLimits.maxCompared)
      if (!rows) return { kind: 'tokens', tenant, user, target: channel, atMs: bucket.atMs, untilMs: wallMs }
      candidates = candidates.concat(rows)
    }
    const latest = latestOf(candidates.filter((row) => row.untilMs > wallMs && covers(row, credential)))
    return latest && readRow(latest)
  }
}
