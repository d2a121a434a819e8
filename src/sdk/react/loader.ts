// `Loader` decides when `useLiveData` sends its requests, so that neither a burst of messages nor a message to many tabs
// floods the application's API.
import { maxTimerMs } from '../client/portable.js'

export const loadLimits = {
  /** The defaults of the options with these names. */
  intervalMs: 1000,
  jitterMs: 1000,
  /**
   * The least time between the first requests for two URLs, for two retries or for two mounts, unless `intervalMs` is
   * shorter. A long `intervalMs` does not apply to those, because the user is waiting for their data.
   */
  restartMs: 1000,
  /** The least jitter after a gap or an outage, which all tabs notice together. */
  recoveryJitterMs: 5000,
  /** After this long without a connection, the hook loads again, because a publish may have failed meanwhile. */
  outageMs: 10_000,
  /** A request that hangs is aborted after this time, because the next one waits for it. */
  timeoutMs: 30_000,
  /** The upper bound of the random delay before a failed request is repeated. It doubles with each failure. */
  retryMs: { first: 1000, max: 30_000 },
}

/** Outlives a `Loader`, so that `useLiveData` limits its requests even if its URL keeps changing. */
export interface LoadHistory {
  /** The `performance.now()` of the first request after the latest change of URL or target, or the latest retry. */
  firstStartedMs: number
}

const never = Number.NEGATIVE_INFINITY

export const createLoadHistory = (): LoadHistory => ({ firstStartedMs: never })

/**
 * The histories of the hooks that have just stopped loading, by URL. It outlives the components, so that `useLiveData`
 * limits its requests even if its component keeps remounting, as one does that is declared inside another.
 */
export class RecentLoads {
  /** When a hook that has since stopped first requested each URL. The entry that was recorded first comes first. */
  readonly #firstStarts = new Map<string, number>()

  /** Called when a hook stops loading `url`. Also drops the entries that are too old to delay a request. */
  record(url: string, history: LoadHistory): void {
    this.#firstStarts.delete(url)
    this.#firstStarts.set(url, history.firstStartedMs)

    const expiredMs = performance.now() - loadLimits.restartMs
    for (const [oldest, startedMs] of this.#firstStarts) {
      if (startedMs > expiredMs) break
      this.#firstStarts.delete(oldest)
    }
  }

  /** Called when a hook starts to load `url`. Delays its first request if a stopped hook has just requested that URL. */
  restore(url: string, history: LoadHistory): void {
    history.firstStartedMs = Math.max(history.firstStartedMs, this.#firstStarts.get(url) ?? never)
  }
}

/**
 * Sends one request at a time, so an older response cannot replace a newer one. Each call of `schedule` is followed by a
 * request that starts after it.
 */
export class Loader {
  /** The `performance.now()` at which the next request is due. Undefined if no further request is needed. */
  #dueMs: number | undefined
  #startedMs: number | undefined
  #isLoading = false
  #retryMs = loadLimits.retryMs.first
  #timer: ReturnType<typeof setTimeout> | undefined

  constructor(
    private readonly hook: {
      /** Sends a request, and resolves with false if it must be repeated. */
      load(): Promise<boolean>
      getIntervalMs(): number
      readonly history: LoadHistory
    },
    private readonly signal: AbortSignal,
  ) {
    signal.addEventListener('abort', () => clearTimeout(this.#timer))
    this.#dueMs = performance.now()
    if (this.#earliestMs > this.#dueMs) this.#setTimer()
    // StrictMode aborts its first run immediately, which then costs no request.
    else queueMicrotask(() => void this.#run())
  }

  /** The earliest `performance.now()` at which the hook's interval permits the next request. */
  get #earliestMs(): number {
    const intervalMs = this.hook.getIntervalMs()
    if (this.#startedMs !== undefined) return this.#startedMs + intervalMs
    return this.hook.history.firstStartedMs + Math.min(intervalMs, loadLimits.restartMs)
  }

  /**
   * Asks for a request after a random delay of up to `jitterMs`. A request that is already waiting keeps its time.
   * Otherwise the shortest delay of a burst would win, and all tabs would load together.
   */
  schedule(jitterMs: number): void {
    if (this.#dueMs !== undefined) return
    this.#dueMs = performance.now() + jitterMs * Math.random()
    if (!this.#isLoading) this.#setTimer()
  }

  #setTimer(): void {
    if (this.#dueMs === undefined || this.signal.aborted) return
    const startMs = Math.max(this.#dueMs, this.#earliestMs)
    this.#timer = setTimeout(() => void this.#run(), Math.min(maxTimerMs, startMs - performance.now()))
  }

  async #run(): Promise<void> {
    if (this.signal.aborted) return
    this.#dueMs = undefined
    if (this.#startedMs === undefined) this.hook.history.firstStartedMs = performance.now()
    this.#startedMs = performance.now()
    this.#isLoading = true
    const isSettled = await this.hook.load()
    this.#isLoading = false

    if (isSettled) this.#retryMs = loadLimits.retryMs.first
    else {
      // The back-off also holds while messages keep arriving.
      this.#dueMs = performance.now() + this.#retryMs * Math.random()
      this.#retryMs = Math.min(2 * this.#retryMs, loadLimits.retryMs.max)
    }
    this.#setTimer()
  }
}
