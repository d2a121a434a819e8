// Writes and reads the primitive values that make up records and batches: integers, strings and blocks of bytes.
//
// An integer from 0 to 2^53 - 1 is a varint: each byte holds seven bits, lowest first, and its top bit says whether
// another byte follows (unsigned LEB128, as in Protocol Buffers). A block is its length followed by its bytes, and a
// string is a block of UTF-8.
import { isUtf8 } from 'node:buffer'
import type { ByteString } from '../../../shared/byte-string.js'
import { decodeName, maxCachedBytes } from '../../json/recent-names.js'
import { badFrame } from './peer-error.js'

/** The maximum size of one encoded integer, in bytes. */
const maxIntegerBytes = 8

export class BinaryWriter {
  #bytes: Buffer
  #at = 0

  /** `capacity` is the expected size in bytes. The buffer grows if more is written. */
  constructor(capacity: number) {
    this.#bytes = Buffer.allocUnsafe(capacity)
  }

  get bytes(): Buffer {
    return this.#bytes.subarray(0, this.#at)
  }

  /** Writes a varint: seven bits in each byte, lowest first. The top bit (128) says that another byte follows. */
  integer(value: number): void {
    const bytes = this.#reserve(maxIntegerBytes)
    let rest = value
    while (rest >= 128) {
      bytes[this.#at++] = 128 | (rest & 127)
      rest = Math.floor(rest / 128)
    }
    bytes[this.#at++] = rest
  }

  /** Writes a string as its length in bytes, followed by its UTF-8. */
  text(value: string): void {
    if (value.length <= maxCachedBytes) {
      const isWritten = this.#shortAscii(value)
      if (isWritten) return
    }

    const length = Buffer.byteLength(value)
    this.integer(length)
    const bytes = this.#reserve(length)
    this.#at += bytes.write(value, this.#at)
  }

  /** Writes a string that has one character for each byte, as a block. */
  byteString(value: ByteString): void {
    this.integer(value.length)
    const bytes = this.#reserve(value.length)
    this.#at += bytes.write(value, this.#at, 'latin1')
  }

  block(value: Uint8Array): void {
    this.integer(value.length)
    this.#reserve(value.length).set(value, this.#at)
    this.#at += value.length
  }

  /**
   * Writes the string if it is pure ASCII, and returns whether it was. For a short string, this loop is faster than
   * `Buffer.write`.
   */
  #shortAscii(value: string): boolean {
    const bytes = this.#reserve(1 + value.length)
    for (let i = 0; i < value.length; i++) {
      const code = value.charCodeAt(i)
      if (code >= 128) return false
      bytes[this.#at + 1 + i] = code
    }
    bytes[this.#at] = value.length
    this.#at += 1 + value.length
    return true
  }

  /** Makes room for `length` more bytes, and returns the buffer, which may be a new one. */
  #reserve(length: number): Buffer {
    const needed = this.#at + length
    if (needed > this.#bytes.length) this.#bytes = Buffer.concat([this.bytes], 2 * needed)
    return this.#bytes
  }
}

/** Reads bytes from a peer. Each method throws `PeerError` if the bytes end early, or if a value is out of range. */
export class BinaryReader {
  #at: number

  constructor(
    readonly bytes: Buffer,
    start = 0,
    readonly end = bytes.length,
  ) {
    this.#at = start
  }

  get at(): number {
    return this.#at
  }

  get isAtEnd(): boolean {
    return this.#at === this.end
  }

  /**
   * Reads a varint of at most `max`: seven bits from each byte, lowest first, until a byte without the top bit (128).
   */
  integer(max = Number.MAX_SAFE_INTEGER): number {
    let value = 0
    let weight = 1
    for (let i = 0; i < maxIntegerBytes; i++) {
      if (this.#at >= this.end) throw badFrame('cut off')
      const byte = this.bytes[this.#at++] as number
      value += (byte & 127) * weight
      const isLastByte = byte < 128
      if (isLastByte && value <= max) return value
      if (isLastByte) break
      weight *= 128
    }
    throw badFrame(`expected an integer up to ${max}`)
  }

  /** Reads a length-prefixed block of at most `maxBytes` bytes, as a string with one character for each byte. */
  byteString(maxBytes: number): ByteString {
    return this.bytes.toString('latin1', this.skipBlock(maxBytes), this.#at)
  }

  /** Reads a length-prefixed UTF-8 string of `minBytes` to `maxBytes` bytes. */
  text(maxBytes: number, minBytes = 0): string {
    const from = this.skipBlock(maxBytes)
    const length = this.#at - from
    if (length < minBytes) throw badFrame('a string that is empty')
    const value = decodeName(this.bytes, from, this.#at)
    // Decoding replaces invalid bytes with U+FFFD, so only a string that contains that character needs the full UTF-8
    // check.
    if (value.includes('\ufffd') && !isUtf8(this.bytes.subarray(from, this.#at)))
      throw badFrame('text that is not UTF-8')
    return value
  }

  /** Skips a string and returns true, if it is this short ASCII text. That is cheaper than reading it. */
  skipText(expected: string): boolean {
    const from = this.#at + 1
    if (from + expected.length > this.end || this.bytes[this.#at] !== expected.length) return false
    for (let i = 0; i < expected.length; i++) if (this.bytes[from + i] !== expected.charCodeAt(i)) return false
    this.#at = from + expected.length
    return true
  }

  /** Reads a length-prefixed block of bytes. The result is a view of the input, not a copy. */
  block(): Buffer {
    return this.bytes.subarray(this.skipBlock(), this.#at)
  }

  /** Skips a length-prefixed block of bytes, and returns where it begins. It ends at `at`. */
  skipBlock(maxBytes?: number): number {
    const length = this.integer(maxBytes)
    this.#at += length
    if (this.#at > this.end) throw badFrame('cut off')
    return this.#at - length
  }
}
