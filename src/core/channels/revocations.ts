// Which users are locked out. Each revocation is a last value in a hidden tenant, so it reaches every node, and
// outlives rolling restarts, by the same code as any other value. This file indexes those values by user.
import type { Refusal } from '../errors.js'
import type { NewMessage } from '../log/record.js'
import type { Entry } from '../log/record-store.js'

/** Clients cannot use this tenant, because its name is a control character. */
export const revocationTenant = '\u0002'
/** The tenant of a revocation that applies to all tenants. */
export const allTenants = '*'

const yearMs = 365 * 86_400_000

/** How long each kind of revocation is kept, and how many a node may hold: in total, and per byte of `maxMemory`. */
export const revocationLimits = { keptMs: { tokens: yearMs, ban: 100 * yearMs }, count: 100_000, perByte: 1 / 16_384 }

/** The two kinds are separate values, so that revoking tokens at one node cannot overwrite a ban at another. */
export interface Revocation {
  readonly kind: 'tokens' | 'ban'
  readonly tenant: string
  readonly user: string
  /** When the revocation was made, in milliseconds since 1970. `tokens` refuses all that were issued earlier. */
  readonly atMs: number
  /** When it ends. It is 0 for a ban that was lifted. */
  readonly untilMs: number
}

export const toMessage = ({ kind, tenant, user, atMs, untilMs }: Revocation): NewMessage => ({
  tenant: revocationTenant,
  channel: [kind, tenant, user].join('\0'),
  head: '',
  tail: `"atMs":${atMs},"untilMs":${untilMs}}`,
})

const parse = ({ channel, tail }: Entry): Revocation => {
  const [kind, tenant = '', user = ''] = channel.split('\0')
  const [atMs = 0, untilMs = 0] = tail.match(/\d+/g)?.map(Number) ?? []
  return { kind: kind === 'ban' ? kind : 'tokens', tenant, user, atMs, untilMs }
}

export const keptMsOf = (channel: string): number =>
  revocationLimits.keptMs[channel.startsWith('ban') ? 'ban' : 'tokens']

const full: Refusal = {
  code: 'bad_request',
  reason: 'the nodes hold as many revocations as they can: use --revoked-tokens, or raise their heap',
}

export class Revocations {
  readonly byUser = new Map<string, readonly (Revocation & { readonly cell: number })[]>()
  /** The users that have a new revocation. The shell checks their connections, and empties this set. */
  readonly changed = new Set<string>()
  #count = 0
  readonly #max: number

  constructor(maxMemory: number) {
    this.#max = Math.min(revocationLimits.count, maxMemory * revocationLimits.perByte)
  }

  /**
   * Returns a refusal unless there is capacity for this many more revocations. No other traffic can take that capacity.
   */
  checkCapacity(count: number): Refusal | undefined {
    return count > 0 && this.#count + count > this.#max ? full : undefined
  }

  /** Adds the revocation that `entry` holds to `byUser` if `count` is 1, or removes it if `count` is -1. */
  update(entry: Entry, count: 1 | -1): void {
    const revocation = { ...parse(entry), cell: entry.cell }
    const { user } = revocation
    const own = (this.byUser.get(user) ?? []).filter(({ cell }) => cell !== entry.cell)
    this.#count += count
    if (count > 0 && !this.has(revocation)) this.changed.add(user)
    if (count > 0) own.push(revocation)
    if (own.length > 0) this.byUser.set(user, own)
    else this.byUser.delete(user)
  }

  /** True if this node has exactly this revocation, or one that has replaced it. */
  has({ user, kind, tenant, atMs, untilMs }: Revocation): boolean {
    const own = this.byUser.get(user)?.find((each) => each.kind === kind && each.tenant === tenant)
    return own !== undefined && (own.atMs > atMs || (own.atMs === atMs && own.untilMs === untilMs))
  }

  /**
   * Returns the revocation that keeps a user out of a wanted tenant, if there is one. `issuedMs` is undefined
   * for a token without `iat`. Such a token counts as old until an operator lifts the user's ban.
   */
  find(
    user: string,
    isWanted: (tenant: string) => boolean,
    issuedMs: number | undefined,
    wallMs: number,
  ): Revocation | undefined {
    const own = this.byUser.get(user) ?? []
    const isLifted = ({ tenant, atMs }: Revocation): boolean =>
      own.some((each) => each.untilMs === 0 && [tenant, allTenants].includes(each.tenant) && each.atMs >= atMs)
    const running = own.filter(({ tenant, untilMs }) => untilMs > wallMs && (tenant === allTenants || isWanted(tenant)))
    return (
      running.find(({ kind }) => kind === 'ban') ??
      running.find((each) => (issuedMs === undefined ? !isLifted(each) : issuedMs < each.atMs))
    )
  }
}
