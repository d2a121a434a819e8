// The part of the client port that tests of the core need: it sends a poll again after the core has deferred it.
import type { Effect, Input, Subscribe, Subscriber } from '../../src/core/step.js'

export class Deferrals {
  /** The poll with which each subscriber would continue. */
  readonly #polls = new WeakMap<Subscriber, Subscribe>()
  readonly #subscribed = new WeakSet<Subscriber>()

  /** Records a step, and returns the polls that must be sent again. */
  onStep(input: Input, effects: readonly Effect[]): Subscribe[] {
    if (input.type === 'subscribe') this.#polls.set(input.subscriber, input)
    if (input.type === 'subscribe') this.#subscribed.delete(input.subscriber)
    if (input.type === 'cancel') this.#polls.delete(input.subscriber)
    for (const effect of effects) {
      if (effect.type === 'subscribed') this.#advance(effect.subscriber, effect.cursor)
      if (effect.type === 'subscribed') this.#subscribed.add(effect.subscriber)
      if (effect.type === 'push') for (const each of effect.subscribers) this.#advance(each, effect.delivery.cursor)
    }
    return effects.flatMap((effect) =>
      effect.type !== 'deferred'
        ? []
        : effect.subscribers.flatMap((each) => {
            // As in `Stream.settle`, a stream takes this cursor only if it has been told that it is subscribed.
            const isCurrent = this.#subscribed.delete(each)
            if (isCurrent || !this.#polls.get(each)?.isPush) this.#advance(each, effect.cursor)
            return this.#polls.get(each) ?? []
          }),
    )
  }

  /** False if its subscriber has left, or has polled again by itself. */
  isDue(poll: Subscribe): boolean {
    return this.#polls.get(poll.subscriber) === poll
  }

  #advance(subscriber: Subscriber, cursor: string | undefined): void {
    const poll = this.#polls.get(subscriber)
    if (poll && cursor !== undefined) this.#polls.set(subscriber, { ...poll, from: { cursor } })
  }
}
