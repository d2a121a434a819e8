// The publishes of users that have passed their permission check, and have no outcome yet. Such a publish may wait in
// the core for seconds. A revocation is confirmed only after it has ended, so that it cannot be stored afterwards.
import type { Identity } from './authenticator.js'

interface Publisher {
  readonly identity: Identity
}

export class PublishesInFlight {
  /** Each publish, with the functions that are called when it ends. */
  readonly #listeners = new Map<Publisher, readonly (() => void)[] | undefined>()

  add(publisher: Publisher): void {
    this.#listeners.set(publisher, undefined)
  }

  remove(publisher: Publisher): void {
    if (this.#listeners.size === 0) return
    const listeners = this.#listeners.get(publisher)
    this.#listeners.delete(publisher)
    if (listeners) for (const listener of listeners) listener()
  }

  /** Resolves when the current publishes of these users have ended. It does not wait for their later publishes. */
  async whenEnded(users: ReadonlySet<string>): Promise<void> {
    const ends: Promise<void>[] = []
    for (const [publisher, listeners = []] of this.#listeners) {
      if (!users.has(publisher.identity.publisher ?? '')) continue
      ends.push(new Promise((resolve) => this.#listeners.set(publisher, [...listeners, resolve])))
    }
    await Promise.all(ends)
  }
}
