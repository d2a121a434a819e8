// A cache of recently decoded short ASCII strings. Most are channel names, which recur in every batch. A cache hit is
// cheaper than creating a new string, which the message store would then have to hash again.

/** The longest string that is remembered, in bytes. */
export const shortBytes = 40
const recentBits = 14
const recent = new Array<string>(2 ** recentBits).fill('')

/** Decodes the UTF-8 between the offsets `from` and `to`. Invalid bytes become U+FFFD. */
export const decodeName = (bytes: Buffer, from: number, to: number): string => {
  const length = to - from
  if (length > shortBytes) return bytes.toString('utf8', from, to)

  let hash = 0
  for (let at = from; at < to; at++) hash = Math.imul(hash ^ (bytes[at] as number), 0x9e3779b1)
  const slot = hash >>> (32 - recentBits)
  const known = recent[slot] as string
  if (known.length === length) {
    let same = 0
    while (same < length && known.charCodeAt(same) === bytes[from + same]) same++
    if (same === length) return known
  }

  const name = bytes.toString('utf8', from, to)
  if (name.length === length) recent[slot] = name
  return name
}
