// The header of a WebSocket frame (RFC 6455, section 5.2), for the connections of both clients and peers.
import type { ByteString } from '../../shared/byte-string.js'

/** The first header byte of a text and of a binary frame, with the FIN bit set and no extension bits. */
export const wholeText = 0x81
export const wholeBinary = 0x82
/** The bit that marks the first frame of a compressed message (RFC 7692, section 6). */
export const compressedBit = 0x40

/** The second header byte has a bit that marks a masked frame, and the payload's length if that is up to `maxShort`. */
export const maskBit = 0x80
export const maxShort = 125
/** In place of a length, these values say that the length follows in 2 bytes (up to `maxMedium`) or in 8 bytes. */
const mediumMark = 126
const longMark = 127
export const maxMedium = 0xffff
/** The size of the masking key, which follows the length in a masked frame. */
export const maskBytes = 4

/** Returns the header of an unmasked frame with a payload of `bytes` bytes. */
export const encodeFrameHead = (bytes: number, isBinary = false, isCompressed = false): ByteString => {
  const firstByte = (isBinary ? wholeBinary : wholeText) | (isCompressed ? compressedBit : 0)
  if (bytes <= maxShort) return String.fromCharCode(firstByte, bytes)
  if (bytes <= maxMedium) return String.fromCharCode(firstByte, mediumMark, bytes >> 8, bytes & 0xff)
  // A long header has two bytes, followed by the length in eight bytes.
  const head = Buffer.alloc(10)
  head.set([firstByte, longMark])
  head.writeBigUInt64BE(BigInt(bytes), 2)
  return head.toString('latin1')
}

/** Returns where the length field of a frame ends, given the frame's second byte. */
export const findLengthEnd = (secondByte: number): number => {
  const field = secondByte & ~maskBit
  if (field === mediumMark) return 4
  return field === longMark ? 10 : 2
}

/** Returns the size of a frame's header with its masking key, given the frame's second byte. */
export const findPayloadStart = (secondByte: number): number =>
  findLengthEnd(secondByte) + (secondByte & maskBit ? maskBytes : 0)

/** Returns the payload's length for the frame that begins at `at`. Its length field must be complete. */
export const readPayloadLength = (bytes: ArrayLike<number>, at: number): number => {
  const secondByte = bytes[at + 1] as number
  const end = at + findLengthEnd(secondByte)
  // An extended length follows the first two bytes, in big-endian order.
  let length = end === at + 2 ? secondByte & ~maskBit : 0
  for (let i = at + 2; i < end; i++) length = length * 256 + (bytes[i] as number)
  return length
}
