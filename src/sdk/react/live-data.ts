// `useLiveData`, which loads JSON from the application's API, and loads it again whenever it may have changed.
import { useMemo } from 'react'
import { checkOptions } from '../client/core/options.js'
import type { Bus, CarillonError, RefusedError } from '../client/public.js'
import type { Target } from './channels.js'
import { useProvided } from './context.js'
import { type HookStatus, isAccessLost, Source, useSource } from './source.js'

export interface LiveDataOptions {
  /** Sends the requests. Wrap the global `fetch` to add headers or credentials. */
  readonly fetch?: ((url: string, init: RequestInit) => Promise<Response>) | undefined
}

export interface LiveDataResult<Data> extends HookStatus {
  /** The latest response. Undefined until the first one has arrived, and after the user has lost access. */
  readonly data: Data | undefined
  /**
   * Why `data` may be out of date. A `CarillonError` means that the subscription has ended. Any other error is that of
   * the latest request, which is repeated.
   */
  readonly error: Error | undefined
}

export const loadLimits = {
  /** A request that hangs is aborted after this time, because the next one waits for it. */
  timeoutMs: 30_000,
  /** The upper bound of the random delay before a failed request is repeated. It doubles with each failure. */
  retryMs: { first: 1000, max: 30_000 },
}

/**
 * Returns the JSON at `url`. The hook loads it when the component mounts, whenever the subscription to `target`
 * connects, and after each message and gap. So the data is right after a closed tab or an outage, even if a publish has
 * failed. With null as the target, the hook loads nothing.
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
  const { bus } = useProvided()
  checkOptions('useLiveData', options, ['fetch'])
  // biome-ignore lint/correctness/useExhaustiveDependencies: the target is compared by value
  const source = useMemo(() => new LiveDataSource<Data>(bus, target, url), [bus, JSON.stringify(target), url])
  return useSource(source, options)
}

export class LiveDataSource<Data> extends Source<LiveDataResult<Data>, LiveDataOptions> {
  #endedBy: CarillonError | undefined
  #reload = (): void => {}
  /** Counts the removals. A response to a request from before the latest one may have data that the user has lost. */
  #removals = 0

  constructor(
    bus: Bus,
    target: Target,
    private readonly url: string,
  ) {
    super(bus, { data: undefined, error: undefined }, target)
  }

  protected subscribe(signal: AbortSignal): void {
    if (!this.target) return
    this.#endedBy = undefined
    const reload = this.#createLoader(signal)
    this.#reload = reload
    this.bus.subscribe(this.target, reload, {
      signal,
      onRemoved: (error) => this.onRemoved(error),
      onStatus: (status) => {
        if (status.type === 'connected') reload()
        this.onStatus(status, signal)
      },
    })
    reload()
  }

  /** The subscription continues with its other channels, and the API returns what the user may still see. */
  protected override dropRemoved(error: RefusedError): void {
    this.#removals++
    this.end(error)
    this.#reload()
  }

  protected end(error: CarillonError): void {
    this.#endedBy = error
    this.set(isAccessLost(error) ? { error, data: undefined } : { error })
  }

  /**
   * Returns a function that loads the data. It sends one request at a time, so an older response cannot replace a newer
   * one, and a burst of messages causes two requests.
   */
  #createLoader(signal: AbortSignal): () => void {
    let isStale = false
    let isLoading = false
    let retryMs = loadLimits.retryMs.first
    let timer: ReturnType<typeof setTimeout> | undefined
    signal.addEventListener('abort', () => clearTimeout(timer))

    const load = async (): Promise<void> => {
      clearTimeout(timer)
      isStale = false
      isLoading = true
      const removals = this.#removals
      const result = await this.#request()
      isLoading = false
      if (signal.aborted) return

      if (removals === this.#removals) this.set({ ...result, error: this.#endedBy ?? result.error })
      if (isStale) void load()
      else if (result.error) timer = setTimeout(load, retryMs * Math.random())
      retryMs = result.error ? Math.min(2 * retryMs, loadLimits.retryMs.max) : loadLimits.retryMs.first
    }

    return () => {
      isStale = true
      if (!isLoading) void load()
    }
  }

  async #request(): Promise<{ readonly data: Data; readonly error?: undefined } | { readonly error: Error }> {
    const send = this.callbacks?.fetch ?? fetch
    const request = { cache: 'no-cache', signal: AbortSignal.timeout(loadLimits.timeoutMs) } as const
    try {
      const response = await send(this.url, request)
      if (!response.ok) throw new Error(`${this.url} responded with status ${response.status}`)
      return { data: (await response.json()) as Data }
    } catch (error) {
      return { error: error as Error }
    }
  }
}
