// The status of a client's connection, as `Client.status` reports it. All subscriptions share that connection, so its
// status follows from theirs.
import type { CarillonError } from './core/errors.js'
import type { SubscriptionStatus } from './core/multiplexer-entry.js'

/** The status of the connection on which a client receives messages. Publishes do not depend on it. */
export type ConnectionStatus =
  /**
   * The client has no subscription, and so needs no connection. If its last subscription has failed, as after a ban,
   * `error` says why.
   */
  | { readonly type: 'idle'; readonly error?: CarillonError }
  /** The client is making its first attempt to connect. */
  | { readonly type: 'connecting' }
  /** `connected` to a node, or `waiting` to reconnect after a failure. */
  | Exclude<SubscriptionStatus, { type: 'ended' }>
  /** The client was closed, and will not connect again. */
  | { readonly type: 'closed' }

/** Combines the statuses of a client's subscriptions into one. */
export class StatusTracker {
  current: ConnectionStatus = { type: 'idle' }
  #subscriptions = 0
  #connected = 0

  /** `onChange` is called with each status that differs from the one before. */
  constructor(private readonly onChange: (status: ConnectionStatus) => void) {}

  /** Counts a new subscription. Returns the function that takes its statuses, of which the last must be `ended`. */
  add(): (status: SubscriptionStatus) => void {
    this.#subscriptions++
    if (this.current.type === 'idle') this.set({ type: 'connecting' })

    let isConnected = false
    return (status) => {
      if (isConnected) this.#connected--
      isConnected = status.type === 'connected'
      if (isConnected) this.#connected++

      if (status.type === 'ended') {
        this.#subscriptions--
        if (this.#subscriptions === 0) this.set({ ...status, type: 'idle' })
      } else if (isConnected || this.#connected === 0) {
        // A busy node can make one subscription wait while the connection serves the others.
        this.set(status)
      }
    }
  }

  set(status: ConnectionStatus): void {
    const isRepeated = JSON.stringify(status) === JSON.stringify(this.current)
    if (isRepeated || this.current.type === 'closed') return
    this.current = status
    this.onChange(status)
  }
}
