// The limits of tokens, which nodes enforce and our signers respect.

/** The longest `sub`, in bytes. OpenID Connect allows 255. */
export const maxUserBytes = 256

/**
 * The maximum size of a subscription token, in bytes. It has room for a token route's grant with the longest name,
 * `sub` and `info`, and for an RSA signature.
 */
export const maxGrantBytes = 6 * 1024
