// Replacements for web APIs that React Native lacks. It has no `crypto`, and up to version 0.86 its `AbortSignal` has
// no `reason`, `throwIfAborted` or `timeout`. The client, the hooks and the streams use these functions instead.
// It also has the limit of timers, which all platforms share.

/** Returns why a signal was aborted. */
export const getAbortReason = (signal: AbortSignal): unknown => {
  if (signal.reason !== undefined) return signal.reason
  return Object.assign(new Error('the operation was aborted'), { name: 'AbortError' })
}

export const throwIfAborted = (signal: AbortSignal | undefined): void => {
  if (signal?.aborted) throw getAbortReason(signal)
}

/** Like `controller.abort(reason)`, but the signal has the reason in every runtime. */
export const abortWith = (controller: AbortController, reason: unknown): void => {
  const signal: object = controller.signal
  if (!('reason' in signal)) Object.assign(signal, { reason })
  controller.abort(reason)
}

/** Runs `work` with a signal that aborts if the work takes longer than `timeoutMs`, or when `parent` aborts. */
export const withTimeout = async <Result>(
  timeoutMs: number,
  work: (signal: AbortSignal) => Promise<Result>,
  parent?: AbortSignal,
): Promise<Result> => {
  const controller = new AbortController()
  const abort = (): void => {
    const error = Object.assign(new Error(`no response within ${timeoutMs} ms`), { name: 'TimeoutError' })
    abortWith(controller, error)
  }
  const cancel = (): void => controller.abort()
  const timer = setTimeout(abort, timeoutMs)
  parent?.addEventListener('abort', cancel)
  try {
    return await work(controller.signal)
  } finally {
    clearTimeout(timer)
    parent?.removeEventListener('abort', cancel)
  }
}

/**
 * Returns random 32-bit numbers for an id, which must be unique but need not be secret. Without `crypto`, the time is
 * mixed in, because two devices may have the same seed for `Math.random`.
 */
export const createRandomNumbers = (count: number): number[] => {
  const numbers = new Uint32Array(count)
  if (typeof globalThis.crypto?.getRandomValues === 'function') return [...crypto.getRandomValues(numbers)]
  return [...numbers.map(() => (Math.random() * 2 ** 32) ^ Date.now())]
}

const resolved = Promise.resolve()

/** Runs `work` in a microtask. In Node.js, `queueMicrotask` would create an `AsyncResource` for each call. */
export const runSoon = (work: () => void): void => void resolved.then(work)

/** The longest delay that `setTimeout` supports, about 24 days. */
export const maxTimerMs = 2 ** 31 - 1
