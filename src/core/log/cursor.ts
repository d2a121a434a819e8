// Cursors, which are also the ids of messages: their text format, formatting and parsing. A cursor is a vector clock:
// for each origin, it holds how many of that origin's records the subscriber has passed. Any node can therefore tell
// exactly which messages a subscriber still needs. Parsing accepts only text that formatting could have produced.

import { missing } from '../../shared/missing.js'
import { alphabet, type NodeId, parseNodeId } from './node-id.js'
import { isShared, type Position } from './record.js'
import type { Entry, Run } from './record-store.js'

/**
 * A parsed cursor. Its text is `1.<time>`, then `.<id><seq>` for each origin in ascending order, then `.` and a
 * checksum, with numbers in base 64. Without the checksum, a truncated cursor would name an earlier position. After a
 * gap, `..` and the position `reported` may follow. A cursor contains no secret.
 */
export interface Cursor extends Position {
  /**
   * A position ahead of the cursor, up to which the subscriber has already been told about missed messages, so that the
   * same gap is not reported twice. On JetStream, this field has a second use: if its `time` is above 0, it marks an
   * unfinished `last:N` read (see `jetstream/history/last-read.ts`).
   */
  readonly reported?: Position
  /**
   * A node id that breaks ties between last values (messages that a channel keeps for later subscribers) whose Lamport
   * time equals the cursor's. The subscriber has read only the values that were accepted by nodes with ids up to and
   * including this id. In the cursor's text, the id follows `reported`, as a third position with a single entry.
   */
  readonly lastOrigin?: NodeId
  /**
   * For a subscriber that started without a cursor, a hash of the floors that lay ahead of its start position. While
   * the hash is unchanged, those evictions predate the subscription and are not reported as missed messages. See
   * `delivery/gaps.ts`. In the cursor's text, the hash takes the place of the Lamport time in the part that holds
   * `lastOrigin`.
   */
  readonly floorsHash?: number
}

const version = '1.'
const dotCode = 0x2e
const idLength = 14
const maxLength = 6144
const none: readonly NodeId[] = []

/**
 * A reusable buffer in which cursors are formatted, with capacity for 4,096 origins. Concatenating strings instead
 * would take a tenth of a node's CPU time.
 */
const scratch = Buffer.allocUnsafeSlow(2 ** 17)
const digits = Buffer.from(alphabet)

/** Writes a number in base 64 without leading zeros, and returns the offset after its last digit. */
const writeNumber = (number: number, from: number): number => {
  // Split the number into a high and a low part, because it can have 53 bits and JavaScript's bit operators handle only
  // 32.
  const high = Math.floor(number / 2 ** 24)
  const low = number - high * 2 ** 24
  if (high === 0) return writeDigits(low, from, countDigits(low))
  const afterHigh = writeDigits(high, from, countDigits(high))
  // The 24 bits of the low part always take four digits.
  return writeDigits(low, afterHigh, 4)
}

/** Returns how many base-64 digits a 32-bit number needs, at six bits for each digit. Zero needs one digit. */
const countDigits = (bits: number): number => Math.ceil((32 - Math.clz32(bits | 1)) / 6)

/** Writes `bits` as `count` base-64 digits into the buffer `scratch` at `from`, and returns the offset after them. */
const writeDigits = (bits: number, from: number, count: number): number => {
  for (let i = 0; i < count; i++) {
    const shift = 6 * (count - 1 - i)
    scratch[from + i] = digits[(bits >> shift) & 63] ?? missing()
  }
  return from + count
}

/**
 * Formats a cursor as text.
 * - Origins whose sequence number is 0 are omitted, unless `keepsZeros` is set.
 * - If `slot` is given, the origin at that index is written with the sequence number `seq`.
 * - Only the last `origins.length` elements of `seqs` are read, so a `SharedPosition` can be passed without copying.
 */
const format = (
  { origins, keepsZeros }: Pick<Position, 'origins'> & { readonly keepsZeros?: true },
  seqs: readonly unknown[],
  time: number,
  slot = -1,
  seq = 0,
): string => {
  const seqsOffset = seqs.length - origins.length
  scratch[0] = version.charCodeAt(0)
  scratch[1] = dotCode
  let at = writeNumber(time, version.length)
  for (let i = 0; i < origins.length; i++) {
    const number = i === slot ? seq : (seqs[seqsOffset + i] as number)
    if (number <= 0 && !keepsZeros) continue
    scratch[at++] = dotCode
    const origin = origins[i] ?? ''
    for (let j = 0; j < origin.length; j++) scratch[at++] = origin.charCodeAt(j)
    at = writeNumber(number, at)
  }
  const end = writeChecksum(0, at)
  return scratch.toString('latin1', 0, end)
}

/**
 * Hashes the cursor text that lies in the buffer `scratch` between the offsets `from` and `end`, and writes a dot and
 * the checksum behind it. Returns the offset after the checksum.
 */
const writeChecksum = (from: number, end: number): number => {
  let hash = emptyHash
  for (let i = from; i < end; i++) hash = Math.imul(hash ^ (scratch[i] ?? missing()), fnvPrime)
  scratch[end] = dotCode
  return writeDigits(foldTo24Bits(hash), end + 1, checksumDigits)
}

export const formatCursor = ({ time, origins, seqs }: Position): string =>
  format({ origins, keepsZeros: true }, seqs, time)

/** Returns a position as text, which is a valid cursor. */
export const formatPosition = ({ time, origins, seqs }: Position): string => format({ origins }, seqs, time)

/** The fields of a record from which its id is computed. */
export type IdSource = Pick<Entry, 'origin' | 'seq' | 'time' | 'positionSource'>

/**
 * Returns the id of a message, which is the cursor just after it. Ids are computed on demand instead of stored, because
 * they are rarely needed after delivery.
 */
export const formatId = (entry: IdSource): string => {
  const { origin, seq } = entry
  if (origin.cachedIdSeq === seq) return origin.cachedId
  const { positionSource } = entry
  if (positionSource === undefined) return ''
  if (isShared(positionSource)) {
    const origins = positionSource[0]
    origin.cachedId = format({ origins }, positionSource, entry.time, origins.indexOf(origin.id), seq)
  } else {
    origin.cachedId = formatPosition(positionSource)
  }
  origin.cachedIdSeq = seq
  return origin.cachedId
}

/**
 * Returns the ids of a run of committed messages. Consecutive ids differ only in the last digits of their Lamport time
 * and sequence number, so each id is derived from the previous id, unless one of those digits overflows.
 */
export const formatIds = (run: Run): string[] => {
  const { origin, seq, time, positionSource } = run[0]
  if (run.length === 1 || !isShared(positionSource)) return run.map(formatId)
  const [origins] = positionSource
  const ids = new Array<string>(run.length)
  let done = 0
  while (done < run.length) {
    // Format one id in full. It stays at the start of `scratch`.
    const id = format({ origins }, positionSource, time + done, origins.indexOf(origin.id), seq + done)
    const { length } = id

    // Derive further ids behind it, until a last digit would overflow or `scratch` is full.
    const untilOverflow = digits.length - Math.max((time + done) % digits.length, (seq + done) % digits.length)
    const count = Math.min(run.length - done, untilOverflow, Math.floor(scratch.length / length))
    const timeAt = id.indexOf('.', version.length) - 1
    const seqAt = id.indexOf('.', id.indexOf(`.${origin.id}`) + 1) - 1
    for (let i = 1; i < count; i++) writeNextId(i * length, length, timeAt, seqAt)

    const text = scratch.toString('latin1', 0, count * length)
    for (let i = 0; i < count; i++) ids[done + i] = text.slice(i * length, (i + 1) * length)
    done += count
  }
  return ids
}

/**
 * Derives the next message id from the previous id, and writes it into the buffer `scratch` at the offset `from`, just
 * after the previous id. It copies the previous id, and increments the last digit of the Lamport time and of the
 * sequence number. `timeAt` and `seqAt` are the offsets of those two digits within an id.
 */
const writeNextId = (from: number, length: number, timeAt: number, seqAt: number): void => {
  scratch.copyWithin(from, from - length, from)
  incrementDigit(from + timeAt)
  incrementDigit(from + seqAt)
  writeChecksum(from, from + length - checksumLength)
}

/** Increments the base-64 digit at this offset of the buffer `scratch`. It must not be the highest digit. */
const incrementDigit = (at: number): void => {
  const value = digitValues[scratch[at] as number] as number
  scratch[at] = digits[value + 1] ?? missing()
}

/**
 * Returns the id of the record that was committed `distance` records before `entry`. All records in between must be
 * consecutive records of the same origin node.
 */
export const idBefore = (entry: Entry, distance: number): string => {
  const { position, origin, seq } = entry
  if (!position || distance === 0) return formatId(entry)
  const time = Math.max(0, position.time - distance)
  const slot = position.origins.indexOf(origin.id)
  return format(position, position.seqs, time, slot, seq - distance)
}

const tildeCode = 0x7e
const zeroDigitCode = alphabet.charCodeAt(0)

/** Parses the base-64 numbers in a cursor's text. */
class CursorParser {
  at = version.length

  constructor(readonly text: string) {}

  /**
   * Reads the next number. Returns undefined unless it is in the canonical form that `writeNumber` produces, so that
   * each cursor has one spelling.
   */
  number(): number | undefined {
    const { text, at: from } = this
    let at = from
    let number = 0
    let value = valueAt(text, at)
    while (value >= 0) {
      number = number * 64 + value
      at++
      value = valueAt(text, at)
    }
    this.at = at
    const length = at - from
    const hasLeadingZero = length > 1 && text.charCodeAt(from) === zeroDigitCode
    if (length < 1 || hasLeadingZero) return undefined
    return number <= Number.MAX_SAFE_INTEGER ? number : undefined
  }
}

/** Counts the `~` characters at this offset. Version 1.0.0 put up to two before an origin that it did not know. */
const countMarks = (text: string, at: number): number => {
  if (text.charCodeAt(at) !== tildeCode) return 0
  return text.charCodeAt(at + 1) === tildeCode ? 2 : 1
}

/**
 * Reads the node id at offset `from`. If the id equals `expected`, that existing string is returned, which avoids an
 * allocation.
 */
const originAt = (text: string, from: number, expected: NodeId | undefined): NodeId | undefined =>
  expected !== undefined && text.startsWith(expected, from) ? expected : parseNodeId(text.slice(from, from + idLength))

const reportedMark = '..'

/**
 * Appends the optional fields of a `Cursor` (`reported`, `lastOrigin` and `floorsHash`) to the cursor's text. The last
 * two are written only if `reported` is defined.
 */
export const withReported = (cursor: string, reported?: Position, lastOrigin?: NodeId, floorsHash = 0): string => {
  if (!reported) return cursor
  const text = cursor + reportedMark + formatPosition(reported)
  if (!lastOrigin && floorsHash === 0) return text
  return withReported(text, { time: floorsHash, origins: lastOrigin ? [lastOrigin] : none, seqs: [1] })
}

/**
 * Returns the part of a message's id that identifies the message. The id of a last value can also have the optional
 * fields of a `Cursor`, which differ between two reads.
 */
export const identifyMessage = (id: string): string => {
  if (!id.includes(reportedMark)) return id
  const position = id.slice(0, id.indexOf(reportedMark))
  // The position does not name the message's origin if that origin's log was discarded. Append the origin in that case,
  // because messages from two origins can have the same Lamport time, and would otherwise look identical.
  const origin = parseCursor(id, Number.POSITIVE_INFINITY)?.lastOrigin ?? ''
  return position.includes(origin) ? position : position + origin
}

/**
 * Parses a cursor, and returns undefined if the text is not valid. If the cursor lists exactly the node ids in `known`,
 * the result reuses that array instead of a copy.
 */
export const parseCursor = (text: string, maxOrigins: number, known: readonly NodeId[] = none): Cursor | undefined => {
  if (!text.includes(reportedMark)) return parsePosition(text, maxOrigins, known)
  const [cursor, reported, ...rest] = text.split(reportedMark, 4).map((part) => parsePosition(part, maxOrigins, known))
  const lastOrigin = rest[0]?.origins[0]
  const floorsHash = rest[0]?.time
  // A third part is valid only if it carries something, and a fourth part never is.
  const maxRest = lastOrigin || floorsHash ? 1 : 0
  if (!cursor || !reported || rest.length > maxRest) return undefined
  return { ...cursor, reported, ...(lastOrigin && { lastOrigin }), ...(floorsHash && { floorsHash }) }
}

/**
 * Parses one position of a cursor: `1.<time>`, then `.<id><seq>` for each origin, then the checksum. Returns undefined
 * if the text is invalid or has more than `maxOrigins` origins. If its origins are exactly those in `known`, the result
 * shares that array.
 */
const parsePosition = (text: string, maxOrigins: number, known: readonly NodeId[]): Cursor | undefined => {
  const end = text.length - checksumLength
  if (text.length > maxLength || !text.startsWith(version)) return undefined
  const parser = new CursorParser(text)
  const time = parser.number()
  if (time === undefined) return undefined

  // Preallocate one element per known node, because most cursors list exactly those nodes. Pushing to an empty array
  // would make V8 reserve 17 slots.
  const origins = new Array<NodeId>(known.length)
  const seqs = new Array<number>(known.length)
  let count = 0
  let previous = ''
  let isKnown = true
  for (; parser.at < end; count++) {
    const { at } = parser
    const from = at + 1 + countMarks(text, at + 1)
    const origin = originAt(text, from, known[count])
    parser.at = from + idLength
    const seq = parser.number()
    if (text.charCodeAt(at) !== dotCode || !origin || seq === undefined) return undefined
    const isAscending = previous < origin
    if (!isAscending || count === maxOrigins) return undefined

    origins[count] = origin
    seqs[count] = seq
    previous = origin
    isKnown &&= origin === known[count]
  }

  if (parser.at > end || !hasChecksum(text, end)) return undefined
  if (isKnown && count === known.length) return { time, origins: known, seqs }
  origins.length = count
  seqs.length = count
  return { time, origins, seqs }
}

const digitValues = new Int8Array(128).fill(-1)
for (let i = 0; i < 64; i++) digitValues[alphabet.charCodeAt(i)] = i

/** Returns the value of the base-64 digit at offset `at`, or -1 if the character is not a digit. */
const valueAt = (text: string, at: number): number => {
  const code = text.charCodeAt(at)
  return code < 128 ? (digitValues[code] ?? -1) : -1
}

/**
 * A cursor ends with a checksum: the low 24 bits of its FNV-1a hash, as four digits. This detects truncated or damaged
 * cursors. It does not prevent forgery, which would gain a client nothing.
 */
const fnvPrime = 0x01000193
const emptyHash = 0x811c9dc5 | 0

const checksumDigits = 4
/** The length of the checksum together with the dot before it. */
const checksumLength = 1 + checksumDigits

const foldTo24Bits = (hash: number): number => (hash ^ (hash >>> 24)) & 0xffffff

/**
 * True if `text` continues at the offset `end` with a dot and the correct checksum of everything before that offset.
 */
const hasChecksum = (text: string, end: number): boolean => {
  let hash = emptyHash
  for (let i = 0; i < end; i++) hash = Math.imul(hash ^ text.charCodeAt(i), fnvPrime)
  let checksum = 0
  // An invalid digit has the value -1, which makes `checksum` negative, so that the comparison below fails.
  for (let i = end + 1; i < text.length; i++) checksum = (checksum << 6) | valueAt(text, i)
  return text.charCodeAt(end) === dotCode && checksum === foldTo24Bits(hash)
}
