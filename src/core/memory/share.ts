// Tracks how much of one resource each owner uses, and finds the heaviest owner without a search. Shares form a tree.
// For retained messages, the node's total is the sum of the tenants' shares, and each tenant's share is divided by
// retention rule, and then by publisher.

/**
 * An amount of one resource, which also counts towards the parent share `parent`. Only the leaves of the tree have an
 * owner.
 */
export class Share<Owner> {
  amount = 0
  /** The child shares whose amount is not zero, as a binary max-heap. */
  readonly #children: Share<Owner>[] = []
  /** The index of this share in the heap of its parent share, `parent`. */
  #index = 0

  constructor(
    readonly parent?: Share<Owner>,
    readonly owner?: Owner,
  ) {}

  /**
   * The owner that is reached by following the largest child share at each level of the tree, or undefined if the
   * resource is unused.
   */
  get largest(): Owner | undefined {
    return this.owner ?? this.#children[0]?.largest
  }

  /** Returns the owner of the largest child share that `accepts`. Only the larger children are visited too. */
  findLargestChild(accepts: (owner: Owner) => boolean): Owner | undefined {
    return this.#findLargestFrom(0, accepts)?.owner
  }

  #findLargestFrom(index: number, accepts: (owner: Owner) => boolean): Share<Owner> | undefined {
    const part = this.#children[index]
    if (!part?.owner || accepts(part.owner)) return part
    const left = this.#findLargestFrom(2 * index + 1, accepts)
    const right = this.#findLargestFrom(2 * index + 2, accepts)
    return (right?.amount ?? 0) > (left?.amount ?? 0) ? right : left
  }

  /** Returns the owners whose amount exceeds `least`. Shares that are too small to contain one are not visited. */
  ownersAbove(least: number): Owner[] {
    if (this.amount <= least) return []
    return this.owner ? [this.owner] : this.#ownersAboveFrom(0, least)
  }

  /** Searches the child share at this index of the heap, and the smaller ones below it. */
  #ownersAboveFrom(index: number, least: number): Owner[] {
    const part = this.#children[index]
    if (!part || part.amount <= least) return []
    const left = this.#ownersAboveFrom(2 * index + 1, least)
    const right = this.#ownersAboveFrom(2 * index + 2, least)
    return [...part.ownersAbove(least), ...left, ...right]
  }

  /**
   * Adds a non-zero integer amount, which is negative for a release. The running time is logarithmic in the number of
   * owners.
   */
  add(amount: number): void {
    const { parent } = this
    if (parent && this.amount === 0) {
      this.#index = parent.#children.length
      parent.#children.push(this)
    }
    this.amount += amount
    if (!parent) return
    // A share that has dropped to zero is removed from the heap, and the heap's last share moves into its slot.
    const moved = this.amount === 0 ? (parent.#children.pop() as Share<Owner>) : this
    if (moved.amount > 0) parent.#sift(moved, this.#index)
    parent.add(amount)
  }

  /** Moves a child share up or down from this index until the max-heap order is restored. */
  #sift(part: Share<Owner>, from: number): void {
    let index = from
    while (index > 0) {
      const parent = (index - 1) >> 1
      if (this.#amountAt(parent) >= part.amount) break
      index = this.#move(parent, index)
    }
    for (let child = 2 * index + 1; child < this.#children.length; child = 2 * index + 1) {
      if (this.#amountAt(child + 1) > this.#amountAt(child)) child++
      if (this.#amountAt(child) <= part.amount) break
      index = this.#move(child, index)
    }
    this.#children[index] = part
    part.#index = index
  }

  #amountAt(index: number): number {
    return this.#children[index]?.amount ?? 0
  }

  /** Moves a child share to another index of the heap, and returns the index that has become free. */
  #move(from: number, to: number): number {
    const part = this.#children[from] as Share<Owner>
    this.#children[to] = part
    part.#index = to
    return from
  }
}
