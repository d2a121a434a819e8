// Waiting for a state that has no event.

/**
 * How long a helper waits for a state or a response, in milliseconds. It is a quarter of the suite's timeout, so that a
 * test that hangs fails with the name of what it waited for.
 */
export const waitLimitMs = (Number(process.env['TAP_TIMEOUT'] ?? 180) * 1000) / 4 || 2 ** 31 - 1

/** How long a script with many steps may run. It is killed before the suite's timeout, so it ends with its test. */
export const scriptLimitMs = Math.min(3 * waitLimitMs, 2 ** 31 - 1)

/** Repeats `ask` until it returns something other than undefined or false. Throws after `waitLimitMs`. */
export const until = async <T>(
  what: string,
  ask: () => T | undefined | false | Promise<T | undefined | false>,
): Promise<T> => {
  const end = performance.now() + waitLimitMs
  for (let pauseMs = 1; ; pauseMs = Math.min(20, 2 * pauseMs)) {
    const answer = await ask()
    if (answer !== undefined && answer !== false) return answer
    if (performance.now() > end) throw new Error(`not within ${waitLimitMs} ms: ${what}`)
    await new Promise((resolve) => setTimeout(resolve, pauseMs))
  }
}

/** Waits for a promise. Throws after `waitLimitMs`. */
export const inTime = async <T>(what: string, promise: Promise<T>): Promise<T> => {
  const { promise: late, reject } = Promise.withResolvers<never>()
  const timer = setTimeout(() => reject(new Error(`not within ${waitLimitMs} ms: ${what}`)), waitLimitMs)
  return await Promise.race([promise, late]).finally(() => clearTimeout(timer))
}
