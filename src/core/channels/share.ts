// Counts how much of one resource each holder has, and finds the largest holder without a search. Shares form a tree:
// for retained messages, the node's total consists of the shares of tenants, and those of the shares of publishers.

/** An amount of one resource, which also counts towards the share `whole`. Only the leaves of the tree have a holder. */
export class Share<Owner> {
  amount = 0
  /** The parts of this share that are not zero, as a binary max-heap. */
  readonly #parts: Share<Owner>[] = []
  /** The index of this share among the parts of `whole`. */
  #index = 0

  constructor(
    readonly whole?: Share<Owner>,
    readonly owner?: Owner,
  ) {}

  /** The holder that is reached by following the largest part at each level, or undefined if nothing is held. */
  get largest(): Owner | undefined {
    return this.owner ?? this.#parts[0]?.largest
  }

  /** Adds a non-zero integer, which is negative for a release. The time is logarithmic in the number of holders. */
  add(amount: number): void {
    const { whole } = this
    if (whole && this.amount === 0) this.#index = whole.#parts.push(this) - 1
    this.amount += amount
    if (!whole) return
    // A share that has become zero leaves the heap, and the last share takes its place.
    const moved = this.amount === 0 ? (whole.#parts.pop() as Share<Owner>) : this
    if (moved.amount > 0) whole.#sift(moved, this.#index)
    whole.add(amount)
  }

  /** Moves a part up or down from this index until the heap is in order again. */
  #sift(part: Share<Owner>, from: number): void {
    let index = from
    while (index > 0 && this.#amountAt((index - 1) >> 1) < part.amount) index = this.#move((index - 1) >> 1, index)
    for (let child = 2 * index + 1; child < this.#parts.length; child = 2 * index + 1) {
      if (this.#amountAt(child + 1) > this.#amountAt(child)) child++
      if (this.#amountAt(child) <= part.amount) break
      index = this.#move(child, index)
    }
    this.#parts[index] = part
    part.#index = index
  }

  #amountAt(index: number): number {
    return this.#parts[index]?.amount ?? 0
  }

  /** Moves a part to another index, and returns the index that has become free. */
  #move(from: number, to: number): number {
    const part = this.#parts[from] as Share<Owner>
    this.#parts[to] = part
    part.#index = to
    return from
  }
}
