import type { Prng } from '../../src/tools/verify/prng.js'

/** Bytes with a meaning in many formats, and edge values. */
const edges: readonly number[] = [
  0, 1, 9, 10, 13, 32, 34, 44, 46, 48, 58, 63, 91, 92, 93, 123, 125, 126, 127, 128, 192, 193, 255,
]

type Edit = (bytes: Buffer, prng: Prng, words: readonly (string | Uint8Array)[]) => Buffer

const at = (bytes: Uint8Array, prng: Prng): number => prng.below(bytes.length + 1)

const piece = (bytes: Buffer, prng: Prng): Buffer => {
  const from = at(bytes, prng)
  return bytes.subarray(from, from + prng.below(prng.chance(0.8) ? 9 : bytes.length + 1))
}

const put = (bytes: Buffer, place: number, what: Uint8Array, over = 0): Buffer =>
  Buffer.concat([bytes.subarray(0, place), what, bytes.subarray(place + over)])

const change = (bytes: Buffer, prng: Prng, byte: (old: number) => number): Buffer => {
  const place = prng.below(Math.max(1, bytes.length))
  const changed = Buffer.from(bytes)
  if (place < changed.length) changed[place] = byte(changed[place] ?? 0)
  return changed
}

const edits: readonly Edit[] = [
  (bytes, prng) => change(bytes, prng, (old) => old ^ (1 << prng.below(8))),
  (bytes, prng) => change(bytes, prng, () => prng.pick(edges)),
  (bytes, prng) => change(bytes, prng, (old) => old + prng.integer(-2, 2)),
  (bytes, prng) => put(bytes, at(bytes, prng), Buffer.from([prng.below(256)])),
  (bytes, prng) => put(bytes, at(bytes, prng), new Uint8Array(), prng.below(prng.chance(0.8) ? 5 : bytes.length)),
  (bytes, prng) => put(bytes, at(bytes, prng), piece(bytes, prng)),
  (bytes, prng) => put(bytes, at(bytes, prng), piece(bytes, prng), prng.below(9)),
  (bytes, prng) => bytes.subarray(0, at(bytes, prng)),
  (bytes, prng) => put(bytes, at(bytes, prng), Buffer.alloc(prng.below(200), prng.below(256))),
  (bytes, prng, words) => put(bytes, at(bytes, prng), Buffer.from(prng.pick(words) as string)),
  (bytes, prng, words) => put(bytes, at(bytes, prng), Buffer.from(prng.pick(words) as string), prng.below(9)),
]

/** Edits the bytes in a few places, mostly one or two. `words` are tokens of the format. */
export const mutated = (bytes: Uint8Array, prng: Prng, words: readonly (string | Uint8Array)[]): Buffer => {
  let result: Buffer = Buffer.from(bytes)
  for (let left = 1 + Math.floor(prng.exponential(0.8)); left > 0; left--)
    result = prng.pick(edits)(result, prng, words)
  return result
}

/** Where to cut the bytes, so that they arrive in pieces. */
export const pieces = (bytes: Buffer, prng: Prng): Buffer[] => {
  if (prng.chance(0.4)) return [bytes]
  const places = Array.from({ length: prng.integer(1, 4) }, () => at(bytes, prng)).sort((a, b) => a - b)
  return [...places, bytes.length].map((end, i) => bytes.subarray(places[i - 1] ?? 0, end))
}
