// Random changes to the frames between nodes.
import type { Prng } from '../../../../../src/tools/verify/prng.js'
import { idOf } from '../mesh/support.js'

const hex = (text: string): Uint8Array => Buffer.from(text, 'hex')

/** Markers of MessagePack, integers of the binary layout, wrong lengths and edge values. */
export const words = [
  ...['c0', 'c1', 'c4ff', 'c6ffffffff', 'd9ff', 'dbffffffff', 'dcffff', 'ddffffffff', 'dfffffffff', 'c7ff01'].map(hex),
  ...['cb7ff8000000000000', 'cb7fefffffffffffff', 'cfffffffffffffffff', 'd38000000000000000', 'ceffffffff'].map(hex),
  ...['a2c0af', 'a3edb080', '90', '91', '9f', '80', '81a15f00', 'd600ffffffff'].map(hex),
  ...['02', '8000', 'ffffffffffffff0f', 'ffffffffffffff7f', 'ffffffffffffffffff'].map(hex),
  '__proto__',
  idOf(1),
]

const odd: readonly unknown[] = [
  -1,
  0,
  1.5,
  2 ** 31,
  2 ** 53,
  2 ** 53 - 1,
  -0,
  Number.NaN,
  Number.POSITIVE_INFINITY,
  '',
  '\0',
  'x'.repeat(300),
  '\ufeff',
  idOf(7),
  null,
  true,
  [],
  [[]],
  [[[[[[[[[]]]]]]]]],
  Buffer.alloc(3),
]

/** The same tree with one value changed. */
export const mutateTree = (value: unknown, prng: Prng): unknown => {
  if (!Array.isArray(value) || value.length === 0 || prng.chance(0.15)) return prng.pick(odd)
  const list = [...value]
  const at = prng.below(list.length)
  const kind = prng.below(6)
  if (kind === 0) list.splice(at, 1)
  else if (kind === 1) list.splice(at, 0, prng.pick(list))
  else if (kind === 2) list[at] = prng.pick(list)
  else list[at] = mutateTree(list[at], prng)
  return list
}
