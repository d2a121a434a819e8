// A promise that is settled from outside.

/**
 * Creates a promise and the function that settles it. A rejection that nobody awaits does not count as unhandled,
 * because callers also report the error to `onError`.
 */
export const createDeferred = (): { readonly promise: Promise<void>; settle(error?: unknown): void } => {
  let settle = (_error?: unknown): void => {}
  const promise = new Promise<void>((resolve, reject) => {
    settle = (error) => {
      if (error) reject(error)
      else resolve()
    }
  })
  promise.catch(() => {})
  return { promise, settle }
}
