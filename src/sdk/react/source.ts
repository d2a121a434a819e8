// `Source`, the state of one hook for one channel or room, and `useSource`, which renders that state.
import { ClosedError, RefusedError } from 'carillon/client'
import { useEffect, useInsertionEffect, useState } from 'react'
import type { CarillonError, SubscriptionStatus } from '../client/public.js'
import { type Shared, useProvided } from './context.js'
import { type Names, omit } from './names.js'

/** What every hook that subscribes says about its subscription. */
export interface HookStatus {
  /** True while the hook waits for a node or for the application's token route. It needs no action of yours. */
  readonly isWaiting: boolean
  /**
   * Subscribes again after an `error`, for example when the user has been granted access. Without an error, it changes
   * nothing that the hook shows. It is the same function until the hook's arguments change.
   */
  readonly retry: () => void
}

type SourceState = HookStatus & { readonly error: Error | undefined }

/** True if the user has no access any more, so that a hook must drop what it has received. */
export const isAccessLost = (error: unknown): boolean =>
  error instanceof RefusedError && (error.code === 'forbidden' || error.code === 'unauthorized')

/**
 * A hook creates a new source for each client and channel, and renders only the state of its current source. So the
 * first rendering for a new channel already shows nothing of a channel that the hook has left.
 *
 * React may open a source again after closing it, in StrictMode or when a hidden Activity is shown. The state remains.
 */
export abstract class Source<State extends SourceState, Callbacks = object> {
  /**
   * The callbacks of the latest rendering. Undefined as soon as React has committed another source, although this one
   * is closed a little later. Otherwise a message of the old channel could reach a handler after the change.
   */
  callbacks: Callbacks | undefined
  readonly initial: State
  #state: State
  #opened: AbortController | undefined
  /**
   * True if `retry` was called without an error. The application's earlier "no" may still be on its way, and must then
   * not be the last word.
   */
  #isRetryPending = false
  /** True once a node has accepted the hook's subscription, or some of its channels before they changed. */
  protected wasServed = false
  /** What the source subscribes to: the hook's target, except what the user was refused since the latest retry. */
  protected target: Names | undefined
  #render: ((state: State) => void) | undefined

  constructor(
    protected readonly shared: Shared,
    initial: Omit<State, keyof HookStatus>,
    private readonly wholeTarget?: Names,
  ) {
    this.initial = { ...initial, isWaiting: false, retry: () => this.#retry() } as State
    this.#state = this.initial
  }

  /** Subscribes, and renders each new state until the returned function is called. */
  open(render: (state: State) => void): () => void {
    this.#render = render
    this.#restart()
    return () => {
      this.#render = undefined
      this.#opened?.abort()
    }
  }

  #restart(): void {
    this.#isRetryPending = false
    this.set({ error: undefined, isWaiting: false } as Partial<State>)
    this.#start(this.wholeTarget)
  }

  #start(target: Names | undefined): void {
    this.#opened?.abort()
    this.#opened = new AbortController()
    this.target = target
    if (this.shared.bus.status.type === 'closed') this.end(new ClosedError())
    else this.subscribe(this.#opened.signal)
  }

  #retry(): void {
    if (this.#render && this.#state.error) this.#restart()
    else this.#isRetryPending = true
  }

  /** Starts the work, which must stop when the signal aborts. */
  protected abstract subscribe(signal: AbortSignal): void

  /** Shows that no more updates will come. */
  protected abstract end(error: CarillonError): void

  /** Drops what came only from the channels and patterns in `error.channels`, while `rest` continues. */
  protected dropRemoved(_error: RefusedError, _rest: Names): void {}

  protected onRemoved(error: RefusedError, rest: Names): void {
    this.target = rest
    this.dropRemoved(error, rest)
    this.#runPendingRetry()
  }

  /**
   * A new subscription is refused as a whole if one of its channels is. A source that subscribes again must keep its
   * other channels nevertheless. Returns true if it continues with those.
   */
  #tryRemove(error: CarillonError | undefined): boolean {
    if (!this.wasServed || !(error instanceof RefusedError) || error.channels.length === 0) return false
    const rest = this.target && omit(this.target, error.channels)
    if (!rest) return false
    this.#start(rest)
    this.onRemoved(error, rest)
    return true
  }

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

  /**
   * Shows a subscription's status, and calls `end` if it has failed or its client was closed. `signal` is the
   * subscription's own.
   */
  protected onStatus(status: SubscriptionStatus, signal: AbortSignal): void {
    if (signal.aborted) return
    this.set({ isWaiting: status.type === 'waiting' } as Partial<State>)
    if (status.type === 'connected') this.wasServed = true
    if (status.type !== 'ended' || this.#tryRemove(status.error)) return
    this.end(status.error ?? new ClosedError())
    if (!isAccessLost(status.error)) return
    // The abort also ends the source's other work, which could bring the data back.
    queueMicrotask(() => {
      if (!signal.aborted && !this.#runPendingRetry()) this.#opened?.abort()
    })
  }

  /** Subscribes again and returns true if `retry` was called before the current error arrived. */
  #runPendingRetry(): boolean {
    const isPending = this.#isRetryPending
    if (isPending) this.#restart()
    return isPending
  }
}

/**
 * Keeps a source open while the component is mounted and the user is known, and returns its state. This uses `useState`
 * rather than `useSyncExternalStore`, which would render synchronously for each message, and keep interrupting
 * transitions.
 */
export const useSource = <State extends SourceState, Callbacks>(
  source: Source<State, Callbacks>,
  callbacks: Callbacks,
): State => {
  const { isUserLoading } = useProvided()
  const [latest, setLatest] = useState({ source, state: source.initial })
  useInsertionEffect(() => {
    source.callbacks = callbacks
    return () => {
      source.callbacks = undefined
    }
  })
  useEffect(() => {
    if (isUserLoading) return undefined
    return source.open((state) => setLatest({ source, state }))
  }, [source, isUserLoading])
  return latest.source === source ? latest.state : source.initial
}

/** Throws TypeError unless an option is missing or a number above zero. */
export const checkPositive = (name: string, value: unknown): void => {
  const isValid = value === undefined || (typeof value === 'number' && value > 0)
  if (!isValid) throw new TypeError(`${name} must be a number above 0`)
}
