// `HandlerQueue`: the events that a hook has received, and has not yet passed to its handler. Each hook has its own, so
// a slow handler delays no other hook on the same subscription.
import type { BusEvent, Message } from '../client/public.js'

/** A hook with this many waiting events leaves its subscription, and resumes when its handler has worked them off. */
export const maxQueuedEvents = 500

/** An event, or the mark that the replay ends here. */
export type QueuedEvent = BusEvent | { readonly type: 'caught_up' }

export interface Consumer {
  /** False while the events must wait, because React has rendered the hook with other arguments. */
  isReady(): boolean
  /** If it returns a promise, the next event waits for it. It must neither throw nor reject. */
  handle(event: QueuedEvent): Promise<unknown> | undefined
  onEmpty(): void
}

export class HandlerQueue {
  /** A set has no costly `shift`. The wrappers let it hold an event twice. */
  readonly #entries = new Set<{ event: QueuedEvent }>()
  #consumer: Consumer | undefined
  #isRunning = false

  get isFull(): boolean {
    return this.#entries.size >= maxQueuedEvents
  }

  /** Passes the events to this consumer from now on. */
  attach(consumer: Consumer): void {
    this.#consumer = consumer
    this.#runSoon()
  }

  add(event: QueuedEvent): void {
    this.#entries.add({ event })
    this.#runSoon()
  }

  /** Prepares for another subscription. Drops the messages for which `narrow` returns undefined, and the mark. */
  retain(narrow: (message: Message) => Message | undefined): void {
    for (const entry of this.#entries) {
      const { event } = entry
      const kept = event.type === 'message' ? narrow(event) : event
      if (kept && kept.type !== 'caught_up') entry.event = kept
      else this.#entries.delete(entry)
    }
  }

  #runSoon(): void {
    if (this.#isRunning) return
    this.#isRunning = true
    queueMicrotask(() => void this.#run())
  }

  async #run(): Promise<void> {
    for (const entry of this.#entries) {
      if (!this.#consumer?.isReady()) break
      this.#entries.delete(entry)
      const pending = this.#consumer.handle(entry.event)
      if (pending) await pending
    }
    this.#isRunning = false
    if (this.#entries.size === 0) this.#consumer?.onEmpty()
  }
}
