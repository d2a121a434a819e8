import { alphabet, type NodeId, parseNodeId } from './node-id.js'
import type { Position } from './record.js'
import { type Entry, PositionRun } from './record-store.js'

/**
 * A cursor is a position as text: `1.<time>`, then `.<id><seq>` for each origin in ascending order, then `.` and a
 * checksum. Numbers are in base 64. Without the checksum, a truncated cursor would name an earlier position. `~` marks
 * before an origin say what the subscriber knows of it, see `OriginMark`. A cursor contains no secret (R7).
 * After a gap, `..` and a second position may follow: see `reported`.
 */
export interface Cursor extends Position {
  readonly marks: readonly OriginMark[]
  /** The subscriber has heard of the losses up to this position, which it has yet to reach. */
  readonly reported?: Position
}

/**
 * The number of `~` before an origin. 1: the subscriber has heard that no node knows it. 2: the origin shares no
 * history with the nodes that the cursor was used at. If it stays unknown, the subscriber must hear of a gap.
 */
export type OriginMark = 0 | 1 | 2

const version = '1.'
const point = 0x2e
const idLength = 14
const lengthMax = 6144
const none: readonly NodeId[] = []

export const formatCursor = (cursor: Cursor): string => {
  let text = version + base64(cursor.time)
  cursor.origins.forEach((origin, i) => {
    text += `.${'~'.repeat(cursor.marks[i] ?? 0)}${origin}${base64(cursor.seqs[i] ?? 0)}`
  })
  return text + checksum(hashText(emptyHash, text))
}

/** The text before the last two digits of a number. They alone change with every message. */
interface Start {
  readonly label: string
  readonly high: number
  readonly text: string
  readonly hash: number
}

/** The starts that were written last: that of the time, and those of the first origins. */
const starts: Start[] = []
const startsMax = 64

const startOf = (index: number, label: string, high: number): Start => {
  const known = starts[index]
  if (known?.high === high && known.label === label) return known
  const text = `${index > 0 ? '.' : ''}${label}${high > 0 ? base64(high) : ''}`
  const start = { label, high, text, hash: hashText(emptyHash, text) }
  if (index < startsMax) starts[index] = start
  return start
}

const endOf = (number: number, high: number): string => (high > 0 ? pair(number - high * pairBase) : base64(number))

/** Writes the same as `formatCursor`, but faster, and without origins at 0. The number at `slot` is replaced by `seq`. */
const format = (time: number, origins: readonly NodeId[], seqs: readonly number[], slot = -1, seq = 0): string => {
  const high = Math.floor(time / pairBase)
  const start = startOf(0, version, high)
  const end = endOf(time, high)
  let text = start.text + end
  let hash = hashText(start.hash, end)
  for (let i = 0; i < origins.length; i++) {
    const number = i === slot ? seq : (seqs[i] ?? 0)
    if (number <= 0) continue
    const high = Math.floor(number / pairBase)
    const start = startOf(i + 1, origins[i] ?? '', high)
    const end = endOf(number, high)
    text += start.text + end
    hash = hashText(hashText(hash, start.text), end)
  }
  return text + checksum(hash)
}

/** Returns a position as text, which is a valid cursor. */
export const formatPosition = ({ time, origins, seqs }: Position): string => format(time, origins, seqs)

/**
 * Returns the id of a message: its position. Ids are needed once or twice when the message is delivered, and rarely
 * later, so they are not stored.
 */
export const idOf = (entry: Entry): string => {
  const { origin, seq, positionSource } = entry
  if (origin.namedSeq === seq) return origin.name
  if (positionSource === undefined) return ''
  origin.name =
    positionSource instanceof PositionRun
      ? format(entry.time, positionSource.origins, positionSource.seqs, positionSource.slot, seq)
      : formatPosition(positionSource)
  origin.namedSeq = seq
  return origin.name
}

const tilde = 0x7e
const nought = alphabet.charCodeAt(0)
/** Digits of the largest number. */
const digitsMax = 9

/** Reads the numbers of a cursor. */
class CursorParser {
  at = version.length

  constructor(readonly text: string) {}

  /** Returns the next number. Undefined if `base64` would write it differently. */
  number(): number | undefined {
    const { text, at: from } = this
    let at = from
    let number = 0
    for (let value = valueAt(text, at); value >= 0; value = valueAt(text, ++at)) number = number * 64 + value
    this.at = at
    const length = at - from
    if (length < 1 || length > digitsMax || (length > 1 && text.charCodeAt(from) === nought)) return undefined
    return number <= Number.MAX_SAFE_INTEGER ? number : undefined
  }
}

const markAt = (text: string, at: number): OriginMark => {
  if (text.charCodeAt(at) !== tilde) return 0
  return text.charCodeAt(at + 1) === tilde ? 2 : 1
}

/** Returns the id at this index. An expected id is reused, so it is not copied from the text. */
const originAt = (text: string, from: number, expected: NodeId | undefined): NodeId | undefined =>
  expected !== undefined && text.startsWith(expected, from) ? expected : parseNodeId(text.slice(from, from + idLength))

const reportedMark = '..'

export const withReported = (cursor: string, reported: Position): string =>
  cursor + reportedMark + formatPosition(reported)

/**
 * Returns the cursor. Undefined if `formatCursor` could not have made the text. If the cursor has exactly the `known`
 * origins, it shares that list.
 */
export const parseCursor = (text: string, originsMax: number, known: readonly NodeId[] = none): Cursor | undefined => {
  const at = text.indexOf(reportedMark)
  if (at < 0) return parsePosition(text, originsMax, known)
  const cursor = parsePosition(text.slice(0, at), originsMax, known)
  const reported = parsePosition(text.slice(at + reportedMark.length), originsMax, known)
  return cursor && reported && { ...cursor, reported }
}

const parsePosition = (text: string, originsMax: number, known: readonly NodeId[]): Cursor | undefined => {
  const end = text.length - checksumLength
  if (text.length > lengthMax || !text.startsWith(version)) return undefined
  const parser = new CursorParser(text)
  const time = parser.number()
  if (time === undefined) return undefined
  // Most cursors have exactly the known origins. V8 reserves 17 places when it pushes to an empty array.
  const origins = new Array<NodeId>(known.length)
  const seqs = new Array<number>(known.length)
  const marks = new Array<OriginMark>(known.length)
  let count = 0
  let previous = ''
  let isKnown = true
  for (; parser.at < end; count++) {
    const { at } = parser
    const mark = markAt(text, at + 1)
    const from = at + 1 + mark
    const origin = originAt(text, from, known[count])
    parser.at = from + idLength
    const seq = parser.number()
    if (text.charCodeAt(at) !== point || !origin || seq === undefined || previous >= origin || count === originsMax)
      return undefined
    origins[count] = origin
    seqs[count] = seq
    marks[count] = mark
    previous = origin
    isKnown &&= origin === known[count]
  }
  if (parser.at > end || !text.endsWith(checksum(hashText(emptyHash, text, end)))) return undefined
  if (isKnown && count === known.length) return { time, origins: known, seqs, marks }
  for (const list of [origins, seqs, marks]) list.length = count
  return { time, origins, seqs, marks }
}

const pairBase = 4096

const values = new Int8Array(128).fill(-1)
for (let i = 0; i < 64; i++) values[alphabet.charCodeAt(i)] = i

const pairs: readonly string[] = Array.from(
  { length: pairBase },
  (_, n) => alphabet.charAt(n >> 6) + alphabet.charAt(n & 63),
)

/** Returns a number below 4096 as two digits. */
const pair = (number: number): string => pairs[number] ?? ''

/** Returns `number` in base 64, without leading zeros. */
export const base64 = (number: number): string => {
  if (number < 64) return alphabet.charAt(number)
  if (number < pairBase) return pair(number)
  const high = Math.floor(number / pairBase)
  return base64(high) + pair(number - high * pairBase)
}

/** Returns the value of the digit at this index, or -1. */
const valueAt = (text: string, at: number): number => {
  const code = text.charCodeAt(at)
  return code < 128 ? (values[code] ?? -1) : -1
}

/**
 * The checksum at the end of a cursor: the low 24 bits of FNV-1a, as four digits. It finds damaged cursors. It does not
 * stop forgers, who gain nothing. It is computed piece by piece, so the text need not be joined first.
 */
const prime = 0x01000193
const emptyHash = 0x811c9dc5

/** Adds a text, up to an index, to the hash. */
const hashText = (hash: number, text: string, to = text.length): number => {
  let mixed = hash
  for (let i = 0; i < to; i++) mixed = Math.imul(mixed ^ text.charCodeAt(i), prime)
  return mixed
}

const checksumLength = 5

const checksum = (hash: number): string => {
  const sum = (hash ^ (hash >>> 24)) & 0xffffff
  // Build it in one piece. Pairs would come from thousands of strings, which are rarely in the processor's cache.
  return String.fromCharCode(
    point,
    alphabet.charCodeAt(sum >> 18),
    alphabet.charCodeAt((sum >> 12) & 63),
    alphabet.charCodeAt((sum >> 6) & 63),
    alphabet.charCodeAt(sum & 63),
  )
}
