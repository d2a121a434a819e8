// Tells the publishers that are users from those that are backends.

/** Matches the names that a node gives to API keys and to tokens without `sub`. No token may have such a `sub`. */
export const reservedPublisher = /^(api-key(:|$)|no-sub:)/

/** True unless the publisher is the `sub` of a token. Without access control, every publisher has the empty name. */
export const isBackend = (publisher: string): boolean => publisher === '' || reservedPublisher.test(publisher)
