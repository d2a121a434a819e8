// The assertion for a value that must exist, such as an element at an index that the code itself has computed.

/**
 * Throws, as in `seqs[slot] ?? missing()`. A default such as `?? 0` would let a node go on with a wrong number, and
 * deliver wrong messages. Never use it for a value that a client or peer can leave out: refuse that input instead.
 */
export const missing = (): never => {
  throw new Error('a value that must exist is missing')
}
