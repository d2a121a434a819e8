// How clients share a limit. The rule is the same everywhere: when room is scarce, whoever holds most gives way.
//
// `SharedLimit` divides a limit among databases or addresses. `Quota` adds the users (payers): it refuses those who
// hold much, and takes back from the largest holder what a smaller one needs. `Headroom` is for queues, from which
// nothing can be taken back. docs/limits.md lists what each of them guards.

export const shareLimits = {
  /** A user who holds at most this fraction of a limit holds little. Nothing is ever taken back from such a user. */
  little: 0.005,
  /** While room is scarce, a user may hold this fraction of what is still free. */
  ofFree: 0.25,
  /**
   * A user gives way only if it holds this many times as much as the user who asks, and as the average user. Otherwise
   * the equal users of a full node would evict each other in turn.
   */
  excess: 1.5,
  /** Room is scarce when less than this fraction is free, if everything that users hold can be taken back. */
  narrowReserve: 0.1,
  /** Replaces `narrowReserve` if some of what users hold cannot be taken back. */
  wideReserve: 0.25,
}

/**
 * A limit that several tenants share. Each tenant may use the fraction `share` of what the other tenants have not
 * taken. So some room always remains for the next tenant, while a single tenant can use nearly the whole limit.
 */
export class SharedLimit {
  used = 0
  readonly #byTenant = new Map<string, number>()

  constructor(
    public max: number,
    /** The fraction, from 0 to 1, that one tenant may use of what the other tenants leave. */
    readonly share: number,
  ) {}

  get tenants(): number {
    return this.#byTenant.size
  }

  /** The room of the tenant that uses most, which is the first to be refused. */
  get leastRoom(): number {
    return this.#roomBeside([...this.#byTenant.values()].reduce((a, b) => Math.max(a, b), 0))
  }

  /** Returns how much more this tenant may use. */
  roomFor(tenant: string): number {
    return this.#roomBeside(this.usedBy(tenant))
  }

  #roomBeside(own: number): number {
    return Math.ceil((own + this.max - this.used) * this.share) - own
  }

  usedBy(tenant: string): number {
    return this.#byTenant.get(tenant) ?? 0
  }

  /** Adds `count` to a tenant's usage. A negative count releases it. */
  add(tenant: string, count: number): void {
    if (count === 0) return
    const own = this.usedBy(tenant) + count
    this.used += count
    if (own > 0) this.#byTenant.set(tenant, own)
    else this.#byTenant.delete(tenant)
  }
}

/** The things that each payer holds, the oldest first. Those of trusted clients, who have no payer, are not listed. */
export class Holdings<Item> extends Map<string | undefined, Set<Item>> {
  hold(payer: string | undefined, item: Item): void {
    if (payer !== undefined) this.set(payer, (this.get(payer) ?? new Set<Item>()).add(item))
  }

  release(payer: string | undefined, item: Item): void {
    const items = this.get(payer)
    if (items?.delete(item) && items.size === 0) this.delete(payer)
  }
}

/**
 * A limit that databases and their users share. The caller asks `admits`, counts what it allocates, and then ends the
 * items that `takeBack` yields. In this order, nothing vanishes while a request is being handled, and nobody loses
 * anything for a request that fails for another reason.
 */
export class Quota<Item> extends SharedLimit {
  readonly #payers = new SharedLimit(Number.POSITIVE_INFINITY, 1)
  /** The few payers who hold more than a little, each with its database. A full node searches only these. */
  readonly #large = new Map<string, string>()
  /** Set if a request was admitted at the expense of `payer`, who must give way until only `level` is used. */
  debt: { readonly payer: string; readonly level: number } | undefined

  constructor(
    max: number,
    { databaseShare }: { readonly databaseShare: number },
    /** What can be taken back. */
    readonly holdings = new Holdings<Item>(),
    private readonly reserve = shareLimits.narrowReserve,
  ) {
    super(max, databaseShare / 100)
  }

  heldBy(payer: string | undefined): number {
    return payer === undefined ? 0 : this.#payers.usedBy(payer)
  }

  /** Adds `amount` to the usage of a database, and `charged` to that of a payer. Negative amounts release them. */
  override add(database: string, amount: number, payer?: string, charged = amount): void {
    super.add(database, amount)
    if (payer === undefined) return
    this.#payers.add(payer, charged)
    if (this.#payers.usedBy(payer) > this.max * shareLimits.little) this.#large.set(payer, database)
    else this.#large.delete(payer)
  }

  /** True if `add` may be called with these arguments, because there is room, or because a larger holder gives way. */
  admits(database: string, amount: number, payer?: string, charged = amount): boolean {
    const room = this.roomFor(database)
    const isScarce = room - amount < Math.floor(this.max * this.share * this.reserve)
    if (!isScarce) return true
    const own = charged + this.heldBy(payer)
    if (amount <= room && (payer === undefined || isModest(own, room, this.max))) return true
    const largest = this.#findLargest(database, own)
    if (largest !== undefined) this.debt ??= { payer: largest, level: Math.min(this.used, this.max) }
    return largest !== undefined
  }

  /** Returns the payer who must give way to a user of this database who wants to hold `own`, if there is one. */
  #findLargest(database: string, own: number): string | undefined {
    const payers = this.#payers
    let largest: string | undefined
    let most = own * shareLimits.excess
    for (const [payer, home] of this.#large) {
      const held = payers.usedBy(payer)
      // A database that has used up its share must not grow at the expense of a smaller tenant.
      if (held <= most || !this.holdings.has(payer) || (home !== database && held <= this.usedBy(database))) continue
      largest = payer
      most = held
    }
    const averageOfOthers = (payers.used - most) / Math.max(1, payers.tenants - 1)
    return most > averageOfOthers * shareLimits.excess ? largest : undefined
  }

  /** Yields the oldest items of the payer who has to give way. The caller must end each before it takes the next. */
  *takeBack(): Generator<Item> {
    const { payer, level = 0 } = this.debt ?? {}
    this.debt = undefined
    for (const item of this.holdings.get(payer) ?? []) {
      if (this.used <= level) return
      this.holdings.release(payer, item)
      yield item
    }
  }
}

/**
 * Keeps the last part of a queue for users who add little to it. A queue empties by itself, so it is enough to count
 * what each user has added since room became scarce, and a queue with room costs no accounting.
 */
export class Headroom {
  readonly #added = new Map<string | undefined, number>()

  constructor(private readonly max: number) {}

  /** Returns true, and charges the payer, if it may add `amount` to a queue that holds `used`. */
  take(payer: string | undefined, amount: number, used: number): boolean {
    const room = this.max - used
    if (amount > room) return false
    if (room >= this.max * shareLimits.wideReserve) {
      if (this.#added.size > 0) this.#added.clear()
      return true
    }
    const own = amount + (this.#added.get(payer) ?? 0)
    if (!isModest(own, room, this.max)) return false
    if (payer !== undefined) this.#added.set(payer, own)
    return true
  }
}

/** True if a user may hold `own` of a limit although only `room` is left of it. */
const isModest = (own: number, room: number, max: number): boolean =>
  own <= Math.max(1, max * shareLimits.little, room * shareLimits.ofFree)
