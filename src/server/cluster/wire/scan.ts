// Validates the structure of a MessagePack frame before the decoder sees it, so that no frame can exhaust a node's
// memory.
import { isUtf8 } from 'node:buffer'
import { keepShapes } from '../../../core/log/keep-shape.js'
import { badFrame } from './peer-error.js'

/** The deepest nesting of arrays allowed in a frame. The deepest valid message, a relayed heartbeat, has nine levels. */
const maxDepth = 9
/**
 * The maximum number of values in one frame. A value may take only one byte on the wire, but takes at least eight bytes
 * in memory.
 */
const maxItems = 2 ** 19

/** The MessagePack type markers that the peer protocol uses. Maps, extensions and 64-bit integers are refused. */
const marker = {
  fixarray: 0x90,
  fixstr: 0xa0,
  nil: 0xc0,
  no: 0xc2,
  yes: 0xc3,
  bin8: 0xc4,
  bin32: 0xc6,
  float64: 0xcb,
  uint8: 0xcc,
  uint32: 0xce,
  int8: 0xd0,
  int32: 0xd2,
  str8: 0xd9,
  str32: 0xdb,
  array16: 0xdc,
  array32: 0xdd,
  negative: 0xe0,
}

/**
 * Checks the structure of encoded bytes without creating objects.
 * It protects the decoder from wrong lengths, deep nesting, unexpected types and invalid UTF-8.
 */
class Scan {
  #at = 0
  #items = 0

  constructor(private readonly bytes: Uint8Array) {}

  run(): void {
    this.#value(1)
    if (this.#at < this.bytes.length) throw badFrame('bytes after the end')
  }

  /**
   * Checks and skips one value, at this depth of nesting. Its first byte gives its type and, for a short array or
   * string, its length.
   */
  #value(depth: number): void {
    const byte = this.bytes[this.#at++]
    if (byte === undefined) throw badFrame('cut off')
    this.#items++
    if (this.#items > maxItems) throw badFrame('too many values')

    const isSmallInteger = byte < 0x80 || byte >= marker.negative
    if (isSmallInteger) return
    if (byte === marker.nil || byte === marker.no || byte === marker.yes) return
    if (byte < marker.fixarray) throw badFrame('a map')
    if (byte < marker.fixstr) this.#array(byte - marker.fixarray, depth)
    else if (byte < marker.nil) this.#text(byte - marker.fixstr)
    else this.#marked(byte, depth)
  }

  /**
   * Checks the value that follows a MessagePack type marker. The markers of one type (such as uint8, uint16 and uint32)
   * have consecutive codes, and each has twice the width of the previous marker.
   */
  #marked(byte: number, depth: number): void {
    if (byte === marker.float64) this.#skip(8)
    else if (byte >= marker.uint8 && byte <= marker.uint32) this.#skip(2 ** (byte - marker.uint8))
    else if (byte >= marker.int8 && byte <= marker.int32) this.#skip(2 ** (byte - marker.int8))
    else if (byte >= marker.bin8 && byte <= marker.bin32) this.#skip(this.#length(2 ** (byte - marker.bin8)))
    else if (byte >= marker.str8 && byte <= marker.str32) this.#text(this.#length(2 ** (byte - marker.str8)))
    else if (byte === marker.array16) this.#array(this.#length(2), depth)
    else if (byte === marker.array32) this.#array(this.#length(4), depth)
    else throw badFrame(`type 0x${byte.toString(16)}`)
  }

  /**
   * Reads a big-endian length of `width` bytes. At the end of the data it returns Infinity, which every caller rejects.
   */
  #length(width: number): number {
    let length = 0
    for (let i = 0; i < width; i++) {
      const byte = this.bytes[this.#at++] ?? Number.POSITIVE_INFINITY
      length = length * 256 + byte
    }
    return length
  }

  #array(count: number, depth: number): void {
    if (depth > maxDepth) throw badFrame('too deep')
    if (count > this.bytes.length - this.#at) throw badFrame('cut off')
    for (let i = 0; i < count; i++) this.#value(depth + 1)
  }

  #skip(length: number): void {
    this.#at += length
    if (this.#at > this.bytes.length) throw badFrame('cut off')
  }

  /** Skips a string of this many bytes, and checks that it is valid UTF-8. */
  #text(length: number): void {
    let from = this.#at
    this.#skip(length)
    // Skip the leading ASCII bytes. Most strings are pure ASCII, and need no UTF-8 validation.
    while (from < this.#at && (this.bytes[from] ?? 0) < 0x80) from++
    if (from < this.#at && !isUtf8(this.bytes.subarray(from, this.#at))) throw badFrame('text that is not UTF-8')
  }
}

/** Throws `PeerError` unless these bytes have a valid MessagePack structure. */
export const scan = (bytes: Uint8Array): void => new Scan(bytes).run()

keepShapes(new Scan(Buffer.alloc(0)))
