// Options for a client in a test that is not about time limits. With the default limits, a busy machine looks like a
// silent node: the client repeats its requests, reports `waiting`, and falls back to another transport.
const never = Number.POSITIVE_INFINITY

export const unhurried = { attemptTimeoutMs: never, publishTimeoutMs: never, idleTimeoutMs: never } as const
