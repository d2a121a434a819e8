import { alphabet, type NodeId, parseNodeId } from './node-id.js'
import type { Position } from './record.js'
import { type Entry, isRun } from './record-store.js'

/**
 * A cursor is a position as text: `1.<time>`, then `.<id><seq>` for each origin in ascending order, then `.` and a
 * checksum. Numbers are in base 64. Without the checksum, a truncated cursor would name an earlier position. `~` marks
 * before an origin say what the subscriber knows of it, see `OriginMark`. A cursor contains no secret (R7).
 * After a gap, `..` and a second position may follow: see `reported`.
 */
export interface Cursor extends Position {
  readonly marks: readonly OriginMark[]
  /**
   * The subscriber has heard of the losses up to this position, which it has yet to reach. On JetStream, a `time` above
   * 0 says that it wants only so many of the newest messages of each channel up to there: see `jetstream/history.ts`.
   */
  readonly reported?: Position
}

/**
 * The number of `~` before an origin. 1: the subscriber has heard that no node knows it. 2: the origin shares no
 * history with the nodes that the cursor was used at. If it stays unknown, the subscriber must hear of a gap.
 */
export type OriginMark = (typeof originMarks)[keyof typeof originMarks]

export const originMarks = { none: 0, gapReported: 1, gapPending: 2 } as const

const version = '1.'
const point = 0x2e
const idLength = 14
const lengthMax = 6144
const none: readonly NodeId[] = []

/** Cursors are written here first. Joining strings for each id would take a tenth of a node's time. 4,096 origins fit. */
const scratch = Buffer.allocUnsafeSlow(2 ** 17)
const digits = Buffer.from(alphabet)

/** Writes a number in base 64 without leading zeros, and returns where it ends. */
const writeNumber = (number: number, from: number): number => {
  // Bit operations work on 32 bits, so the number is split in two.
  const high = Math.floor(number / 2 ** 24)
  const low = number - high * 2 ** 24
  if (high === 0) return writeDigits(low, from, countDigits(low))
  return writeDigits(low, writeDigits(high, from, countDigits(high)), 4)
}

const countDigits = (bits: number): number => Math.ceil((32 - Math.clz32(bits | 1)) / 6)

const writeDigits = (bits: number, from: number, count: number): number => {
  for (let i = 0; i < count; i++) scratch[from + i] = digits[(bits >> (6 * (count - 1 - i))) & 63] ?? 0
  return from + count
}

/**
 * Returns the text of a cursor. Without `marks`, origins at 0 are left out. The number of the origin at `slot` is
 * replaced by `seq`. `seqs` ends with one number for each origin, so that a `PositionRun` can be passed without a copy.
 */
const format = (
  { origins, marks }: Pick<Position, 'origins'> & Partial<Cursor>,
  seqs: readonly unknown[],
  time: number,
  slot = -1,
  seq = 0,
): string => {
  const first = seqs.length - origins.length
  scratch[0] = version.charCodeAt(0)
  scratch[1] = point
  let at = writeNumber(time, version.length)
  for (let i = 0; i < origins.length; i++) {
    const number = i === slot ? seq : (seqs[first + i] as number)
    if (number <= 0 && !marks) continue
    scratch[at++] = point
    for (let mark = marks?.[i] ?? 0; mark > 0; mark--) scratch[at++] = tilde
    const origin = origins[i] ?? ''
    for (let j = 0; j < origin.length; j++) scratch[at++] = origin.charCodeAt(j)
    at = writeNumber(number, at)
  }
  let hash = emptyHash
  for (let i = 0; i < at; i++) hash = Math.imul(hash ^ (scratch[i] ?? 0), prime)
  scratch[at] = point
  return scratch.toString('latin1', 0, writeDigits(fold(hash), at + 1, checksumLength - 1))
}

export const formatCursor = (cursor: Cursor): string => format(cursor, cursor.seqs, cursor.time)

/** Returns a position as text, which is a valid cursor. */
export const formatPosition = ({ time, origins, seqs }: Position): string => format({ origins }, seqs, time)

/**
 * Returns the id of a message: its position. Ids are needed once or twice when the message is delivered, and rarely
 * later, so they are not stored.
 */
export const idOf = (entry: Entry): string => {
  const { origin, seq, positionSource } = entry
  if (origin.namedSeq === seq) return origin.name
  if (positionSource === undefined) return ''
  origin.name = isRun(positionSource)
    ? format({ origins: positionSource[0] }, positionSource, entry.time, positionSource[0].indexOf(origin.id), seq)
    : formatPosition(positionSource)
  origin.namedSeq = seq
  return origin.name
}

/** Returns the id of the record that was committed `distance` records before this one, in the same run of its origin. */
export const idBefore = (entry: Entry, distance: number): string => {
  const { position, origin, seq } = entry
  if (!position || distance === 0) return idOf(entry)
  return format(
    position,
    position.seqs,
    Math.max(0, position.time - distance),
    position.origins.indexOf(origin.id),
    seq - distance,
  )
}

const tilde = 0x7e
const nought = alphabet.charCodeAt(0)
/** Digits of the largest number. */
const digitsMax = 9

/** Reads the numbers of a cursor. */
class CursorParser {
  at = version.length

  constructor(readonly text: string) {}

  /** Returns the next number. Undefined if `writeNumber` would write it differently. */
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
  if (parser.at > end || !hasChecksum(text, end)) return undefined
  if (isKnown && count === known.length) return { time, origins: known, seqs, marks }
  for (const list of [origins, seqs, marks]) list.length = count
  return { time, origins, seqs, marks }
}

const values = new Int8Array(128).fill(-1)
for (let i = 0; i < 64; i++) values[alphabet.charCodeAt(i)] = i

/** Returns the value of the digit at this index, or -1. */
const valueAt = (text: string, at: number): number => {
  const code = text.charCodeAt(at)
  return code < 128 ? (values[code] ?? -1) : -1
}

/**
 * The checksum at the end of a cursor: the low 24 bits of FNV-1a, as four digits. It finds damaged cursors. It does not
 * stop forgers, who gain nothing.
 */
const prime = 0x01000193
const emptyHash = 0x811c9dc5

const checksumLength = 5

const fold = (hash: number): number => (hash ^ (hash >>> 24)) & 0xffffff

const hasChecksum = (text: string, end: number): boolean => {
  let hash = emptyHash
  for (let i = 0; i < end; i++) hash = Math.imul(hash ^ text.charCodeAt(i), prime)
  let sum = 0
  // An invalid digit is -1, which makes the sum negative.
  for (let i = end + 1; i < text.length; i++) sum = (sum << 6) | valueAt(text, i)
  return text.charCodeAt(end) === point && sum === fold(hash)
}
