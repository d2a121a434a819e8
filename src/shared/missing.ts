// The assertion for a value that must exist, such as an element at an index that the code itself has computed.

/**
 * Always throws. Use it for a value that must exist, as in `seqs[slot] ?? missing()`. A default such as `?? 0` would
 * let a node continue with a wrong number, and deliver wrong messages. Never use this function for a value that a
 * client or peer can omit: refuse that input instead.
 */
export const missing = (): never => {
  throw new Error('a value that must exist is missing')
}
