import { detachMessage } from '../core/log/record-store.js'
import type { Input } from '../core/protocol.js'

/** Copies the messages of a publish, because their buffers are reused when the call returns. */
export const keepable = (input: Input): Input =>
  input.type === 'publish' ? { ...input, messages: input.messages.map(detachMessage) } : input

/** Counts publishes without a response. A stopping node waits until there are none. */
export class InFlightPublishes {
  #count = 0
  #onEmpty = (): void => {}

  begin(): void {
    this.#count++
  }

  end(): void {
    this.#count--
    if (this.#count === 0) this.#onEmpty()
  }

  /** Resolves when no publish is left, or after the timeout. */
  none(timeoutMs: number): Promise<void> {
    if (this.#count === 0) return Promise.resolve()
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, timeoutMs)
      this.#onEmpty = () => {
        clearTimeout(timer)
        resolve()
      }
    })
  }
}
