/** Items that have been dequeued are removed from the array in batches of this size, because `Array.shift` is slow. */
const batchSize = 256

/** A first-in, first-out queue. */
export class Queue<Item> {
  #items: Item[] = []
  /** The index of the item that `dequeue` returns next. */
  #next = 0

  get length(): number {
    return this.#items.length - this.#next
  }

  get first(): Item | undefined {
    return this.#items[this.#next]
  }

  enqueue(item: Item): void {
    this.#items.push(item)
  }

  /** Removes and returns the oldest item or, with `isLifo`, the newest. */
  dequeue(isLifo = false): Item | undefined {
    if (isLifo && this.length > 0) return this.#items.pop()
    const item = this.#items[this.#next]
    if (item === undefined) return undefined
    this.#next++
    if (this.#next >= batchSize || this.length === 0) {
      this.#items = this.#items.slice(this.#next)
      this.#next = 0
    }
    return item
  }
}
