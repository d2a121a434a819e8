// The limits of tokens, which nodes enforce and our signers respect.

/** The longest `sub`, in bytes. OpenID Connect allows 255. */
export const maxUserBytes = 256

/**
 * The maximum size of a subscription token, in bytes. It has room for a token route's grant with the longest name,
 * `sub` and `info`, and for an RSA signature.
 */
export const maxGrantBytes = 6 * 1024

/** True if these permissions overlap with another user's. With `response:ann:*`, `ann` has the channels of `ann:b`. */
export const isAmbiguousUser = (user: string, patterns: readonly unknown[]): boolean =>
  user.includes(':') && patterns.some((pattern) => String(pattern).endsWith(`${user}:*`))
