// A cache of recently decoded short ASCII strings. Most are channel names, which recur in every batch. A cache hit is
// cheaper than creating a new string, which the message store would then have to hash again.

/** The longest string that is remembered, in bytes. */
export const maxCachedBytes = 40
const recentBits = 14
const recent = new Array<string>(2 ** recentBits).fill('')

/**
 * Decodes the UTF-8 between the offsets `from` and `to`. Invalid bytes become U+FFFD. A short string is first looked up
 * in the cache, in the slot that a hash of its bytes selects.
 */
export const decodeName = (bytes: Buffer, from: number, to: number): string => {
  const length = to - from
  if (length > maxCachedBytes) return bytes.toString('utf8', from, to)

  let hash = 0
  for (let at = from; at < to; at++) hash = Math.imul(hash ^ (bytes[at] as number), 0x9e3779b1)
  const slot = hash >>> (32 - recentBits)
  const cached = recent[slot] as string
  if (cached.length === length) {
    let same = 0
    while (same < length && cached.charCodeAt(same) === bytes[from + same]) same++
    if (same === length) return cached
  }

  const name = bytes.toString('utf8', from, to)
  // Cache only strings with one character for each byte, because the lookup compares characters with bytes.
  if (name.length === length) recent[slot] = name
  return name
}
