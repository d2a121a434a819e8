// A queue in which clients take turns, so that the backlog of one client does not delay the others.
import { Queue } from './queue.js'

/** One first-in, first-out queue for each key. The keys are served round robin, one item at a time. */
export class RoundRobinQueue<Item> {
  length = 0
  /** The queues that are not empty, in the order in which they will be served. */
  readonly #queues = new Map<string, Queue<Item>>()

  /** The oldest item of the key whose turn is next. */
  get first(): Item | undefined {
    return this.#queues.values().next().value?.first
  }

  lengthOf(key: string): number {
    return this.#queues.get(key)?.length ?? 0
  }

  enqueue(item: Item, key = ''): void {
    const queue = this.#queues.get(key) ?? new Queue()
    queue.enqueue(item)
    this.#queues.set(key, queue)
    this.length++
  }

  /** Removes and returns the oldest item of the key whose turn is next or, with `isLifo`, its newest item. */
  dequeue(isLifo = false): Item | undefined {
    const [key = '', queue] = this.#queues.entries().next().value ?? []
    if (!queue) return undefined
    // Move the key to the end of the rotation, unless this is its last item.
    this.#queues.delete(key)
    if (queue.length > 1) this.#queues.set(key, queue)
    this.length--
    return queue.dequeue(isLifo)
  }
}
