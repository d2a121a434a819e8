// How long a sender of webhooks pauses after a request that has not succeeded. Online status and messages share these
// rules.

/**
 * - `firstRetryMs`, `maxRetryMs`: the pause after a failed request, which doubles with each failure.
 * - `maxRetryAfterMs`: the longest `Retry-After` that is heeded in full.
 */
export const backoffLimits = { firstRetryMs: 1000, maxRetryMs: 30_000, maxRetryAfterMs: 60_000 }

/** The HTTP statuses with which servers and firewalls refuse a body for its size or its content. */
export const bodyRefusals = new Set([400, 403, 413])

/** Returns the delay before a failed webhook is retried. It doubles with each earlier failure in a row. */
export const computeBackoffMs = (earlierFailures: number): number =>
  Math.min(backoffLimits.maxRetryMs, backoffLimits.firstRetryMs * 2 ** earlierFailures)

/** Returns the shortest pause after a response with this `Retry-After`. */
export const limitRetryAfter = (retryAfterMs: number): number => Math.min(retryAfterMs, backoffLimits.maxRetryAfterMs)
