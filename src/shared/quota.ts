// How clients share a limit. The rule is the same everywhere: when capacity is scarce, the heaviest user is evicted
// first.
//
// `SharedLimit` divides a limit among tenants or addresses. `Quota` adds per-user accounting: it refuses heavy users,
// and reclaims from the heaviest user what a lighter user needs. `Headroom` is for queues, from which nothing can be
// reclaimed. src/server/http/README.md lists the resources that each class guards.

export const shareLimits = {
  /**
   * A user who uses at most this fraction of a limit counts as a light user. Capacity is never reclaimed from a light
   * user.
   */
  lightUserShare: 0.005,
  /** While capacity is scarce, one user may use at most this fraction of the capacity that is still free. */
  shareOfFree: 0.25,
  /**
   * Capacity is reclaimed from a user only if that user's usage is this many times that of the requesting user, and of
   * the average user. Otherwise users with equal usage on a full node would evict each other in turn.
   */
  reclaimRatio: 1.5,
  /**
   * Capacity counts as scarce when less than this fraction of a limit is free. This threshold applies to limits where
   * all usage can be reclaimed.
   */
  narrowReserve: 0.1,
  /**
   * A limit's capacity counts as scarce when less than this fraction of it is free. This threshold applies to limits
   * where some usage cannot be reclaimed from users. Other limits use `narrowReserve`.
   */
  wideReserve: 0.25,
}

/**
 * A limit that several groups share. A group is a tenant, an address or a principal. Each group may use the fraction
 * `share` of the capacity that the other groups are not using. So some capacity always remains for the next group,
 * while a single group can use nearly the whole limit.
 */
export class SharedLimit {
  used = 0
  readonly #byGroup = new Map<string, number>()

  constructor(
    public max: number,
    /**
     * The fairness factor of a shared limit, from 0 to 1. One group (such as a tenant) may use this fraction of the
     * capacity that all other groups leave free.
     */
    readonly share: number,
  ) {}

  /**
   * How much more of the shared limit its heaviest group (such as a tenant) may use. That group is the first to be
   * refused.
   */
  get minCapacity(): number {
    return this.#capacityBeside([...this.#byGroup.values()].reduce((a, b) => Math.max(a, b), 0))
  }

  /** Returns how much more of the shared limit this group (a tenant, a client address or a user) may use. */
  capacityFor(group: string): number {
    return this.#capacityBeside(this.usedBy(group))
  }

  /**
   * Returns how much more a group with the usage `own` may use: its share of what the others leave free, less that
   * usage.
   */
  #capacityBeside(own: number): number {
    return Math.ceil((own + this.max - this.used) * this.share) - own
  }

  /** True if the fraction `reserve` of a group's share would still be free after the group has added `amount`. */
  hasReserveAfter(group: string, amount: number, reserve: number): boolean {
    return this.capacityFor(group) - amount >= Math.floor(this.max * this.share * reserve)
  }

  /**
   * Returns how full the limit is for its heaviest group, from 0 to 1 in steps of 0.01. The fraction `reserve` of a
   * group's share does not count as free.
   */
  usageBelow(reserve: number): number {
    const free = Math.max(0, this.minCapacity - this.max * this.share * reserve)
    return Math.round((100 * this.used) / Math.max(1, this.used + free)) / 100
  }

  usedBy(group: string): number {
    return this.#byGroup.get(group) ?? 0
  }

  /** Adds `count` to a group's usage. A negative count releases it. */
  add(group: string, count: number): void {
    if (count === 0) return
    const own = this.usedBy(group) + count
    this.used += count
    if (own > 0) this.#byGroup.set(group, own)
    else this.#byGroup.delete(group)
  }
}

/**
 * The resources, such as waiting polls, that are charged to one user, oldest first, and how much of each quota they
 * use.
 */
interface PrincipalUsage<Item> {
  items: Set<Item> | undefined
  readonly amounts: number[]
}

/**
 * Tracks what each principal holds, such as waiting polls, and how much of each quota that uses. Trusted clients have
 * no principal, and are not tracked. Several quotas can share one instance, because a separate map per quota would make
 * a long poll 10% slower through cache misses.
 */
export class UsageByPrincipal<Item> {
  readonly #byPrincipal = new Map<string | undefined, PrincipalUsage<Item>>()
  readonly #zeros: number[] = []

  /**
   * Adds a column for the usage of one more quota, and returns the column's index. Must be called before any usage is
   * recorded.
   */
  addColumn(): number {
    return this.#zeros.push(0) - 1
  }

  get principals(): readonly (string | undefined)[] {
    return [...this.#byPrincipal.keys()]
  }

  /** Returns the resources, such as waiting polls, that are charged to a user, or undefined if there are none. */
  get(principal: string | undefined): ReadonlySet<Item> | undefined {
    return this.#byPrincipal.get(principal)?.items
  }

  amountOf(principal: string | undefined, column: number): number {
    return this.#byPrincipal.get(principal)?.amounts[column] ?? 0
  }

  /** Adds `amount` to a principal's usage of the quota in `column`, and returns the new usage. */
  add(principal: string, column: number, amount: number): number {
    const usage = this.#getOrCreate(principal)
    const sum = (usage.amounts[column] as number) + amount
    usage.amounts[column] = sum
    if (sum === 0) this.#deleteIfEmpty(principal, usage)
    return sum
  }

  track(principal: string | undefined, item: Item): void {
    if (principal === undefined) return
    const usage = this.#getOrCreate(principal)
    usage.items = (usage.items ?? new Set()).add(item)
  }

  untrack(principal: string | undefined, item: Item): void {
    const usage = this.#byPrincipal.get(principal)
    if (!usage?.items?.delete(item) || usage.items.size > 0) return
    usage.items = undefined
    this.#deleteIfEmpty(principal, usage)
  }

  /** Returns a principal's entry, and creates it if there is none. */
  #getOrCreate(principal: string): PrincipalUsage<Item> {
    const existing = this.#byPrincipal.get(principal)
    const usage = existing ?? { items: undefined, amounts: this.#zeros.slice() }
    if (!existing) this.#byPrincipal.set(principal, usage)
    return usage
  }

  #deleteIfEmpty(principal: string | undefined, { items, amounts }: PrincipalUsage<Item>): void {
    if (!items && amounts.every((amount) => amount === 0)) this.#byPrincipal.delete(principal)
  }
}

/**
 * A capacity limit that tenants and their users share. When it is full, capacity is reclaimed from the heaviest user.
 * The caller first asks `admits`, then records what it allocates, and finally ends the resources (such as waiting
 * polls) that `reclaim` yields. In this order, no resource disappears while a request is being handled, and no user is
 * evicted for a request that then fails for another reason.
 */
export class Quota<Item> extends SharedLimit {
  readonly #column: number
  /** The number of principals that use any of this quota, and their total usage. */
  readonly #principals = { count: 0, used: 0 }
  /**
   * The few principals whose usage exceeds `shareLimits.lightUserShare`, each with its tenant. A full node reclaims
   * capacity only from these principals.
   */
  readonly #heavyUsers = new Map<string, string>()
  /**
   * The capacity that is still to be reclaimed after a request was admitted at another user's expense. That user is
   * `principal`, whose resources must be evicted until the total usage has dropped to `level`. Undefined if nothing is
   * to be reclaimed.
   */
  pendingReclaim: { readonly principal: string; readonly level: number } | undefined

  constructor(
    max: number,
    { maxTenantShare }: { readonly maxTenantShare: number },
    /** Each user's resources, such as waiting polls, that the node can end to free capacity for other users. */
    readonly usageByPrincipal = new UsageByPrincipal<Item>(),
    private readonly reserve = shareLimits.narrowReserve,
  ) {
    super(max, maxTenantShare / 100)
    this.#column = usageByPrincipal.addColumn()
  }

  /** The principals that are not light users. */
  get heavyUsers(): readonly string[] {
    return [...this.#heavyUsers.keys()]
  }

  usedByPrincipal(principal: string | undefined): number {
    return this.usageByPrincipal.amountOf(principal, this.#column)
  }

  /** Adds `amount` to a tenant's usage, and `charged` to a principal's usage. Negative amounts release capacity. */
  override add(tenant: string, amount: number, principal?: string, charged = amount): void {
    super.add(tenant, amount)
    if (principal === undefined) return
    const usage = this.usageByPrincipal.add(principal, this.#column, charged)
    this.#principals.used += charged
    const usesQuota = usage > 0
    const usedQuotaBefore = usage > charged
    this.#principals.count += Number(usesQuota) - Number(usedQuotaBefore)
    if (usage > this.max * shareLimits.lightUserShare) this.#heavyUsers.set(principal, tenant)
    else if (this.#heavyUsers.size > 0) this.#heavyUsers.delete(principal)
  }

  /**
   * True if `add` may be called with these arguments, either because there is free capacity, or because capacity can be
   * reclaimed from a heavier user.
   */
  admits(tenant: string, amount: number, principal?: string, charged = amount): boolean {
    if (this.hasReserveAfter(tenant, amount, this.reserve)) return true
    const capacity = this.capacityFor(tenant)
    const own = charged + this.usedByPrincipal(principal)
    const isTrustedOrModest = principal === undefined || isModest(own, capacity, this.max)
    if (amount <= capacity && isTrustedOrModest) return true

    const heaviest = this.#findHeaviest(tenant, own)
    if (heaviest !== undefined) this.pendingReclaim ??= { principal: heaviest, level: Math.min(this.used, this.max) }
    return heaviest !== undefined
  }

  /** True if some heavy user's usage is much higher than `own`. */
  hasHeavier(own: number): boolean {
    return [...this.#heavyUsers.keys()].some(
      (principal) => this.usedByPrincipal(principal) > own * shareLimits.reclaimRatio,
    )
  }

  /**
   * Chooses the heavy user who must give up capacity so that a requesting user of this tenant can grow its usage to
   * `own`. Returns undefined if no user is heavy enough.
   */
  #findHeaviest(tenant: string, own: number): string | undefined {
    const principals = this.#principals
    let heaviest: string | undefined
    let maxUsed = own * shareLimits.reclaimRatio
    for (const [principal, home] of this.#heavyUsers) {
      const usage = this.usedByPrincipal(principal)
      if (usage <= maxUsed || !this.usageByPrincipal.get(principal)) continue
      // Do not reclaim capacity from a user of another tenant unless that one user holds more than the whole requesting
      // tenant. Otherwise a large tenant could grow at the expense of a smaller one.
      if (home !== tenant && usage <= this.usedBy(tenant)) continue
      heaviest = principal
      maxUsed = usage
    }

    const averageOfOthers = (principals.used - maxUsed) / Math.max(1, principals.count - 1)
    return maxUsed > averageOfOthers * shareLimits.reclaimRatio ? heaviest : undefined
  }

  /**
   * Yields the resources (such as waiting polls) to take away from a heavy user to make room for another user, oldest
   * first. The caller must release each resource before it requests the next.
   */
  *reclaim(): Generator<Item> {
    const { principal, level = 0 } = this.pendingReclaim ?? {}
    this.pendingReclaim = undefined
    for (const item of this.usageByPrincipal.get(principal) ?? []) {
      if (this.used <= level) return
      this.usageByPrincipal.untrack(principal, item)
      yield item
    }
  }
}

/**
 * Reserves the last part of a queue's capacity for light users. A queue drains by itself, so it is enough to count what
 * each user has added since capacity became scarce. While the queue has enough free capacity, no per-user accounting is
 * done.
 */
export class Headroom {
  readonly #added = new Map<string | undefined, number>()

  constructor(private readonly max: number) {}

  /**
   * Returns true, and charges the principal, if the principal may add `amount` to a queue whose current size is `used`.
   */
  tryAcquire(principal: string | undefined, amount: number, used: number): boolean {
    const capacity = this.max - used
    if (amount > capacity) return false
    if (capacity >= this.max * shareLimits.wideReserve) {
      if (this.#added.size > 0) this.#added.clear()
      return true
    }
    const own = amount + (this.#added.get(principal) ?? 0)
    if (!isModest(own, capacity, this.max)) return false
    if (principal !== undefined) this.#added.set(principal, own)
    return true
  }
}

/** True if a user's usage `own` is small enough to be allowed when only `capacity` of the limit `max` is still free. */
const isModest = (own: number, capacity: number, max: number): boolean =>
  own <= Math.max(1, max * shareLimits.lightUserShare, capacity * shareLimits.shareOfFree)
