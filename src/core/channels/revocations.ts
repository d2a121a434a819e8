// Tracks which users are banned or have had their tokens revoked. Each revocation is stored as a last value in a hidden
// tenant, so it is replicated to every node and survives rolling restarts like any other last value. This file indexes
// the revocations by user.

import type { Refusal } from '../../shared/errors.js'
import { SharedLimit } from '../../shared/quota.js'
import type { NewMessage } from '../log/record.js'
import type { Entry } from '../log/record-store.js'
import { revocationTenant } from './names.js'

/** The placeholder tenant name that marks a revocation as applying to all tenants. */
export const allTenants = '*'

const yearMs = 365 * 86_400_000

/**
 * Limits for token revocations and bans.
 * - `keptMs`: the longest time for which each kind is in effect and retained.
 * - `endedBanMs`: how long the record of a ban stays after the ban has expired or was lifted.
 * - `count`, `perByte`: how many a node may hold, as an absolute count and per byte of `maxMemory`.
 */
export const revocationLimits = {
  keptMs: { tokens: yearMs, ban: 100 * yearMs },
  endedBanMs: yearMs,
  count: 100_000,
  perByte: 1 / 16_384,
}

/**
 * A token revocation or a ban. The two kinds are stored as separate last values, so that revoking tokens at one node
 * cannot overwrite a ban made at another node.
 */
export interface Revocation {
  readonly kind: 'tokens' | 'ban'
  readonly tenant: string
  readonly user: string
  /**
   * When the revocation was made, in milliseconds since 1970. A revocation of kind `tokens` rejects all tokens that
   * were issued before this time.
   */
  readonly atMs: number
  /** When the revocation expires, in milliseconds since 1970. The value is 0 for a ban that was lifted. */
  readonly untilMs: number
  /**
   * Who made the revocation, or undefined if an admin made it. The revocation counts towards this caller's quota. A
   * revocation with a caller does not affect the user's admin access to the cluster.
   */
  readonly caller?: string
}

/** `key` is the idempotency key of the revocation's record, if it had one. */
type StoredRevocation = Revocation & { readonly rowId: number; readonly key: string | undefined }

/**
 * Returns the message that stores a revocation. Its channel names the kind, tenant and user, and its payload has the
 * times.
 */
export const toMessage = ({ kind, tenant, user, atMs, untilMs, caller }: Revocation): NewMessage => ({
  tenant: revocationTenant,
  channel: [kind, tenant, user].join('\0'),
  head: '',
  tail: `"atMs":${atMs},"untilMs":${untilMs}}`,
  ...(caller && { publisher: caller }),
})

type StoredMessage = Pick<NewMessage, 'tenant' | 'channel' | 'tail' | 'publisher'>

/** Reads a revocation from its stored message. This is the inverse of `toMessage`. */
const parse = ({ channel, tail, publisher }: StoredMessage): Revocation => {
  const [kind, tenant = '', user = ''] = channel.split('\0')
  const [atMs = 0, untilMs = 0] = tail.toString().match(/\d+/g)?.map(Number) ?? []
  return {
    kind: kind === 'ban' ? kind : 'tokens',
    tenant,
    user,
    atMs,
    untilMs,
    ...(publisher && { caller: publisher }),
  }
}

/** Returns the longest time for which a revocation in this internal channel is retained. */
export const maxLifetimeMsOf = (channel: string): number =>
  channel.startsWith('ban') ? revocationLimits.keptMs.ban : revocationLimits.keptMs.tokens

/**
 * Returns how long the record of a ban or of its lifting is retained, or undefined for any other message.
 *
 * The record holds the user's id, so it must not stay for much longer than the ban. It cannot go immediately either: it
 * overrides an earlier, longer ban that a stopped node may still have in its state file.
 */
export const computeBanLifetimeMs = (message: StoredMessage): number | undefined => {
  if (message.tenant !== revocationTenant) return undefined
  const { kind, atMs, untilMs } = parse(message)
  if (kind !== 'ban') return undefined
  const durationMs = Math.max(0, untilMs - atMs)
  return Math.min(durationMs + revocationLimits.endedBanMs, revocationLimits.keptMs.ban)
}

const full: Refusal = {
  code: 'quota_exceeded',
  limit: 'revocations',
  reason: 'the quota of this caller for revocations is full: use --revoked-tokens, or raise the heap size of the nodes',
}

export class Revocations {
  readonly byUser = new Map<string, readonly StoredRevocation[]>()
  /** The users that have a new revocation. The shell checks their connections, and empties this set. */
  readonly changed = new Set<string>()
  /**
   * Counts the revocations of each caller, and those of admins by tenant. So one backend cannot prevent the revocations
   * of others, even if its permission covers many tenants.
   */
  readonly quota: SharedLimit

  constructor(maxMemory: number, maxTenantShare: number) {
    const max = Math.min(revocationLimits.count, Math.floor(maxMemory * revocationLimits.perByte))
    this.quota = new SharedLimit(max, maxTenantShare / 100)
  }

  /**
   * Returns a refusal unless there is capacity for these new revocations, which belong to one tenant. Revocations have
   * their own limit, which other traffic cannot use up.
   */
  checkCapacity(added: readonly NewMessage[]): Refusal | undefined {
    const first = added[0]
    if (!first) return undefined
    // The revocations of an admin have no publisher, and count towards the quota of their tenant.
    const [, tenant] = first.channel.split('\0')
    const owner = first.publisher || tenant
    if (owner === undefined) return undefined
    return added.length > this.quota.capacityFor(owner) ? full : undefined
  }

  /** Adds the revocation that `entry` stores to `byUser`. */
  add(entry: Entry): void {
    const revocation = { ...parse(entry), rowId: entry.rowId, key: entry.dedupKey?.key }
    const { user } = revocation
    this.quota.add(revocation.caller ?? revocation.tenant, 1)
    if (!this.has(revocation)) this.changed.add(user)
    this.byUser.set(user, [...this.#othersOf(user, entry), revocation])
  }

  /** Removes the revocation that `entry` stores from `byUser`. */
  remove(entry: Entry): void {
    const { user, caller, tenant } = parse(entry)
    this.quota.add(caller ?? tenant, -1)
    const others = this.#othersOf(user, entry)
    if (others.length > 0) this.byUser.set(user, others)
    else this.byUser.delete(user)
  }

  /** Returns a user's revocations, except the one that `entry` stores. */
  #othersOf(user: string, entry: Entry): StoredRevocation[] {
    return (this.byUser.get(user) ?? []).filter(({ rowId }) => rowId !== entry.rowId)
  }

  /** Returns the stored revocation that has the same user, kind and tenant as the given one. */
  current({ user, kind, tenant }: Revocation): StoredRevocation | undefined {
    return this.byUser.get(user)?.find((each) => each.kind === kind && each.tenant === tenant)
  }

  /** True if this node has exactly this revocation, or a newer revocation that has replaced it. */
  has(revocation: Revocation): boolean {
    const { atMs, untilMs } = revocation
    const stored = this.current(revocation)
    if (!stored) return false
    const isSame = stored.atMs === atMs && stored.untilMs === untilMs
    return isSame || stored.atMs > atMs
  }

  /**
   * Returns the ban or token revocation, if any, that applies to this user in a tenant selected by `isWanted`.
   * `issuedMs` is the issue time of the user's token, or undefined if the token has no `iat` claim. A token without
   * `iat` counts as issued before the revocation, until an operator lifts the user's ban.
   */
  find(
    user: string,
    isWanted: (tenant: string, isConfined?: boolean) => boolean,
    issuedMs: number | undefined,
    wallMs: number,
  ): Revocation | undefined {
    const ofUser = this.byUser.get(user) ?? []
    const isLifted = ({ tenant, atMs }: Revocation): boolean =>
      ofUser.some((each) => each.untilMs === 0 && [tenant, allTenants].includes(each.tenant) && each.atMs >= atMs)
    const active = ofUser.filter(({ tenant, untilMs, caller }) => {
      if (untilMs <= wallMs) return false
      return tenant === allTenants || isWanted(tenant, Boolean(caller))
    })

    const ban = active.find(({ kind }) => kind === 'ban')
    if (ban) return ban
    if (issuedMs === undefined) return active.find((revocation) => !isLifted(revocation))
    return active.find(({ atMs }) => issuedMs < atMs)
  }
}
