// `useLiveData`, which loads JSON from the application's API, and loads it again whenever it may have changed.
import { useMemo, useState } from 'react'
import { checkOptions } from '../client/core/options.js'
import { withTimeout } from '../client/portable.js'
import type { BusEvent, CarillonError, RefusedError, SubscriptionStatus } from '../client/public.js'
import type { Target } from './channels.js'
import { type Shared, useProvided } from './context.js'
import { createLoadHistory, Loader, type LoadHistory, loadLimits } from './loader.js'
import { type Names, parseTarget } from './names.js'
import { isRefusal } from './refusal.js'
import { type HookStatus, isAccessLost, Source, useSource } from './source.js'

export interface LiveDataOptions {
  /** Sends the requests. Wrap the global `fetch` to add headers or credentials. */
  readonly fetch?: ((url: string, init: RequestInit) => Promise<Response>) | undefined
  /** The least time between the starts of two requests, in milliseconds. Default: 1,000. */
  readonly intervalMs?: number | undefined
  /**
   * The longest random delay between a message and its request, in milliseconds. It spreads the requests of all tabs
   * that receive the message. Default: 1,000.
   */
  readonly jitterMs?: number | undefined
}

export interface LiveDataResult<Data> extends HookStatus {
  /** The latest response. Undefined until the first one has arrived, and after the user has lost access or signed out. */
  readonly data: Data | undefined
  /**
   * Why `data` may be out of date. A `CarillonError` means that the subscription has ended. Any other error is that of
   * the latest request, which is repeated unless the API has refused the user.
   */
  readonly error: Error | undefined
}

/**
 * Returns the JSON at `url`, and loads it again after each message on `target`. With null as the target, the hook loads
 * nothing. Throws TypeError for an invalid target or option.
 *
 * The hook sends one request at a time, and at most one in `intervalMs`. It loads:
 * - when the component mounts, and when the target or the URL changes. Such a change aborts the running request, and
 *   need not wait for `intervalMs`. Changes or remounts in quick succession cause one request a second;
 * - once more when its subscription is established, unless it has joined that of another hook;
 * - after a message, within `jitterMs`;
 * - after a gap, or after more than 10 s without a connection, in which a publish may have failed. All tabs notice
 *   those together, so the jitter is then at least 5 s. A shorter failover causes no request.
 *
 * If a request fails, the hook keeps the previous `data`, sets `error`, and tries again. Status 401 or 403, or a
 * redirect to a login page, drops `data` instead. The hook then waits for the next message, a reconnect or `retry`.
 *
 * Each hook sends its own requests, so call it once for each URL, and pass the data down.
 *
 * @example
 * ```tsx
 * import { useLiveData } from 'carillon/react'
 *
 * export function Unread({ userId }: { userId: string }) {
 *   const { data, error } = useLiveData<{ count: number }>(`user:${userId}`, '/api/unread')
 *   return <p>{error ? 'The count is unavailable.' : data?.count}</p>
 * }
 * ```
 */
export const useLiveData = <Data = unknown>(
  target: Target,
  url: string,
  options: LiveDataOptions = {},
): LiveDataResult<Data> => {
  const provided = useProvided()
  checkOptions('useLiveData', options, ['fetch', 'intervalMs', 'jitterMs'])
  const names = parseTarget(target)
  const [history] = useState(createLoadHistory)
  const { isSignedOut } = provided
  const identity = JSON.stringify([names, url, isSignedOut])
  // biome-ignore lint/correctness/useExhaustiveDependencies: `identity` compares the arguments by value
  const source = useMemo(
    () => new LiveDataSource<Data>(provided, { names, url, isSignedOut }, history),
    [provided.bus, identity],
  )
  return useSource(source, options)
}

interface Arguments {
  readonly names: Names | undefined
  readonly url: string
  /** If true, the source loads nothing, because the request would carry the cookie of whoever has signed in since. */
  readonly isSignedOut?: boolean
}

/** The outcome of a request. Without `data`, the hook keeps what it has. */
interface Outcome<Data> {
  readonly data?: Data | undefined
  readonly error?: Error
  readonly isRefused?: boolean
}

export class LiveDataSource<Data> extends Source<LiveDataResult<Data>, LiveDataOptions> {
  readonly #url: string
  readonly #isSignedOut: boolean
  #endedBy: CarillonError | undefined
  #loader: Loader | undefined
  /** Counts the removals. A response to a request from before the latest one may have data that the user has lost. */
  #removals = 0
  /** False while the data can change without a message, because the subscription has not begun. */
  #isEstablished = false
  #waitingSinceMs: number | undefined

  constructor(
    shared: Shared,
    { names, url, isSignedOut = false }: Arguments,
    private readonly history: LoadHistory,
  ) {
    super(shared, { data: undefined, error: undefined }, names)
    this.#url = url
    this.#isSignedOut = isSignedOut
  }

  protected subscribe(signal: AbortSignal): void {
    if (!this.target) return
    const membership = this.shared.feeds.join(
      { names: this.target, from: 'now' },
      {
        onEvent: (event) => this.#onEvent(event),
        onRemoved: (error, rest) => this.onRemoved(error, rest),
        onStatus: (status) => {
          this.#trackConnection(status)
          this.onStatus(status, signal)
        },
      },
    )
    signal.addEventListener('abort', () => membership.leave())

    this.#endedBy = undefined
    this.#isEstablished = membership.position !== undefined
    this.#waitingSinceMs = undefined

    const { recentLoads } = this.shared
    recentLoads.restore(this.#url, this.history)
    signal.addEventListener('abort', () => recentLoads.record(this.#url, this.history))
    const getIntervalMs = (): number => this.callbacks?.intervalMs ?? loadLimits.intervalMs
    this.#loader = new Loader({ load: () => this.#load(signal), getIntervalMs, history: this.history }, signal)
  }

  get #jitterMs(): number {
    return this.callbacks?.jitterMs ?? loadLimits.jitterMs
  }

  get #recoveryJitterMs(): number {
    return Math.max(this.#jitterMs, loadLimits.recoveryJitterMs)
  }

  #onEvent({ type }: BusEvent): void {
    this.#loader?.schedule(type === 'gap' ? this.#recoveryJitterMs : this.#jitterMs)
  }

  /** A reconnect alone needs no request, because the subscription then delivers what it has missed, or a gap. */
  #trackConnection({ type }: SubscriptionStatus): void {
    const nowMs = performance.now()
    if (type === 'waiting') this.#waitingSinceMs ??= nowMs
    if (type !== 'connected') return

    const waitedMs = nowMs - (this.#waitingSinceMs ?? nowMs)
    if (waitedMs >= loadLimits.outageMs) this.#loader?.schedule(this.#recoveryJitterMs)
    else if (!this.#isEstablished) this.#loader?.schedule(this.#jitterMs)
    this.#isEstablished = true
    this.#waitingSinceMs = undefined
  }

  /** The subscription continues with its other channels, and the API returns what the user may still see. */
  protected override dropRemoved(error: RefusedError): void {
    this.#removals++
    this.end(error)
    this.#loader?.schedule(this.#jitterMs)
  }

  protected end(error: CarillonError): void {
    this.#endedBy = error
    this.set(isAccessLost(error) ? { error, data: undefined } : { error })
  }

  /** Loads and shows the data. Resolves with false if the request must be repeated. */
  async #load(signal: AbortSignal): Promise<boolean> {
    const removals = this.#removals
    const { isRefused = false, ...result } = await this.#request(signal)
    const isCurrent = !signal.aborted && removals === this.#removals
    if (isCurrent) this.set({ ...result, error: this.#endedBy ?? result.error })
    // Repeating a refused request cannot help. But the next connection may mean that the user has signed in again.
    if (isRefused) this.#isEstablished = false
    return isRefused || !result.error
  }

  async #request(closed: AbortSignal): Promise<Outcome<Data>> {
    const refuse = (reason: string): Outcome<Data> => ({ data: undefined, error: new Error(reason), isRefused: true })
    if (this.#isSignedOut) return refuse('the user is signed out')

    const send = this.callbacks?.fetch ?? fetch
    const fetchData = async (signal: AbortSignal): Promise<Outcome<Data>> => {
      const request = { cache: 'no-cache', signal } as const
      const response = await send(this.#url, request)
      const reason = `${this.#url} responded with ${response.ok ? 'a login page' : `status ${response.status}`}`
      if (isRefusal(response)) return refuse(reason)
      if (!response.ok) throw new Error(reason)
      return { data: (await response.json()) as Data }
    }
    try {
      return await withTimeout(loadLimits.timeoutMs, fetchData, closed)
    } catch (error) {
      return { error: error as Error }
    }
  }
}
