import type { ResultHandler } from '../core/bus.js'
import type { Effect } from '../core/protocol.js'
import { Queue } from '../runtime/queue.js'

type AnswerEffect = Extract<Effect, { type: 'answer' }>

/** Polls that are answered in one turn of the event loop. This takes some milliseconds. */
const turnMax = 500

/** Passes results to the requests that wait for them. A request that throws does not prevent the results of others. */
export class ResultDelivery {
  readonly #failed: (error: unknown, effect: Effect) => void
  /** Answers for more polls than one turn takes. */
  readonly #waiting = new Queue<{ readonly effect: AnswerEffect; readonly from: number }>()

  constructor(failed: (error: unknown, effect: Effect) => void) {
    this.#failed = failed
  }

  /** The HTTP side creates all subscribers and publishers as result handlers. */
  deliver(handler: object, effect: Effect): void {
    try {
      ;(handler as ResultHandler).settle(effect)
    } catch (error) {
      this.#failed(error, effect)
    }
  }

  /** Answers polls. Thousands may wait for one message, so other requests are served in between. */
  answer(effect: AnswerEffect, from = 0): void {
    const { subscribers } = effect
    const end = Math.min(subscribers.length, from + turnMax)
    for (let i = from; i < end; i++) this.deliver(subscribers[i] as object, effect)
    if (end === subscribers.length) return
    if (this.#waiting.length === 0) setImmediate(this.#goOn)
    this.#waiting.add({ effect, from: end })
  }

  readonly #goOn = (): void => {
    const next = this.#waiting.take()
    if (!next) return
    if (this.#waiting.length > 0) setImmediate(this.#goOn)
    this.answer(next.effect, next.from)
  }

  /** Sends messages to streams. The separate call site sees few classes, which lets V8 cache the method lookup. */
  push(effect: Extract<Effect, { type: 'push' }>): void {
    for (const subscriber of effect.subscribers)
      try {
        ;(subscriber as ResultHandler).settle(effect)
      } catch (error) {
        this.#failed(error, effect)
      }
  }
}
