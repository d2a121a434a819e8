// `Source`, the state of one hook for one channel or room, and `useSource`, which renders that state.
import { ClosedError } from 'carillon/client'
import { useEffect, useInsertionEffect, useState } from 'react'
import type { Bus, CarillonError, SubscriptionStatus } from '../client/public.js'

/**
 * A hook creates a new source for each client and channel, and renders only the state of its current source. So the
 * first rendering for a new channel already shows nothing of the old one.
 *
 * React may open a source again after closing it, in StrictMode or when a hidden Activity is shown. The state remains.
 */
export abstract class Source<State extends { readonly error: Error | undefined }, Callbacks = object> {
  /**
   * The callbacks of the latest rendering. Undefined as soon as React has committed another source, although this one
   * is closed a little later. Otherwise a message of the old channel could reach a handler after the change.
   */
  callbacks: Callbacks | undefined
  #state: State
  #render: ((state: State) => void) | undefined

  constructor(
    protected readonly bus: Bus,
    readonly initial: State,
  ) {
    this.#state = initial
  }

  /** Subscribes, and renders each new state until the returned function is called. */
  open(render: (state: State) => void): () => void {
    const opened = new AbortController()
    this.#render = render
    if (this.bus.status.type === 'closed') this.end(new ClosedError())
    else this.subscribe(opened.signal)
    return () => {
      this.#render = undefined
      opened.abort()
    }
  }

  /** Starts the work, which must stop when the signal aborts. */
  protected abstract subscribe(signal: AbortSignal): void

  /** Shows that no more updates will come. */
  protected abstract end(error: CarillonError): void

  protected get state(): State {
    return this.#state
  }

  /** Renders a new state, unless all fields stay as they are. */
  protected set(changes: Partial<State>): void {
    const isChanged = Object.entries(changes).some(([name, value]) => this.#state[name as keyof State] !== value)
    if (!isChanged) return
    this.#state = { ...this.#state, ...changes }
    this.#render?.(this.#state)
  }

  /** Calls `end` if a subscription has failed, or if its client was closed. `signal` is the subscription's own. */
  protected checkEnd(status: SubscriptionStatus, signal: AbortSignal): void {
    if (status.type === 'ended' && !signal.aborted) this.end(status.error ?? new ClosedError())
  }
}

/**
 * Keeps a source open while the component is mounted, and returns its state. This uses `useState` rather than
 * `useSyncExternalStore`, which would render synchronously for each message, and keep interrupting transitions.
 */
export const useSource = <State extends { readonly error: Error | undefined }, Callbacks>(
  source: Source<State, Callbacks>,
  callbacks: Callbacks,
): State => {
  const [latest, setLatest] = useState({ source, state: source.initial })
  useInsertionEffect(() => {
    source.callbacks = callbacks
    return () => {
      source.callbacks = undefined
    }
  })
  useEffect(() => source.open((state) => setLatest({ source, state })), [source])
  return latest.source === source ? latest.state : source.initial
}

/** Throws TypeError unless an option is missing or a number above zero. */
export const checkPositive = (name: string, value: unknown): void => {
  const isValid = value === undefined || (typeof value === 'number' && value > 0)
  if (!isValid) throw new TypeError(`${name} must be a number above 0`)
}
