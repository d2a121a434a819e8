// Fields of a message that are as long as their limits allow.
import type { Prng } from '../../../../src/tools/verify/prng.js'

/** Returns a name that is short, or within a few bytes of `bytes`. A character may need several bytes or an escape. */
export const nameOf = (prng: Prng, bytes: number, prefix = ''): string => {
  const wanted = prng.pick([prefix.length + 4, bytes - 6, bytes, bytes, bytes, bytes, bytes, bytes, bytes, bytes + 1])
  const letter = prng.pick(['x', '"', 'é', '\ufeff', '\ufffd', '😀'])
  const name = prefix + letter.repeat(Math.floor((wanted - prefix.length) / Buffer.byteLength(letter)))
  return name + 'x'.repeat(wanted - Buffer.byteLength(name))
}

export const traceparent = `00-${'1'.repeat(32)}-${'2'.repeat(16)}-01`
