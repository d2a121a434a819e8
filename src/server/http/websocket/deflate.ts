// Compresses and inflates the payload of one WebSocket message (RFC 7692, section 7.2). Nothing here keeps any state.
import { constants, deflateRawSync, inflateRawSync } from 'node:zlib'
import type { ByteString } from '../../../shared/byte-string.js'
import type { HttpOptions } from '../limits.js'

/** How far back DEFLATE can refer (RFC 1951, section 2). */
export const windowBytes = 32 * 1024

/**
 * The limits of a client's compressed message. zlib spends time on each block, even on one that inflates to nothing, so
 * a limit on the inflated size alone does not bound the work.
 */
export const inflateLimits = {
  /** The payload may have this fraction of `maxClientFrameBytes`, or twice `maxMessageBytes` if that is more. */
  maxFrameShare: 1 / 4,
  /** The payload may be twice as long as the inflated message, and this many bytes more. */
  maxPaddingBytes: 1024,
  /** The most blocks that are marked as final. Each costs another call of zlib. */
  maxFinalBlocks: 8,
}

/** Returns the size of the longest payload that is inflated. It has room for a message that does not compress at all. */
export const maxCompressedBytes = (options: Pick<HttpOptions, 'maxClientFrameBytes' | 'maxMessageBytes'>): number =>
  Math.max(Math.floor(options.maxClientFrameBytes * inflateLimits.maxFrameShare), 2 * options.maxMessageBytes)

/** True if a payload is mostly padding, for which the limits that count inflated bytes would not charge its sender. */
export const isPadded = (payload: Buffer, inflated: Buffer): boolean =>
  payload.length > 2 * inflated.length + inflateLimits.maxPaddingBytes

/** The last of zlib's fast levels. The slower default level saves only another 6 % of a typical JSON message. */
const level = 3

/** A flush ends with these bytes. The sender removes them from each message, and the receiver appends them again. */
const flushMark = Buffer.from([0x00, 0x00, 0xff, 0xff])
const finishFlush = constants.Z_SYNC_FLUSH

/**
 * Compresses `text` for a receiver that has last inflated `dictionary`, and then `prefixBytes` further bytes. The
 * result does not depend on what those bytes are: they are represented by NUL characters, which never occur in JSON,
 * so nothing can refer to them. Only JSON may therefore have a prefix.
 */
export const deflate = (text: ByteString, dictionary?: ByteString, prefixBytes = 0): ByteString => {
  const window = dictionary && { dictionary: Buffer.from(dictionary + '\0'.repeat(prefixBytes), 'latin1') }
  const blocks = deflateRawSync(Buffer.from(text, 'latin1'), { level, finishFlush, ...window })
  return blocks.toString('latin1', 0, blocks.length - flushMark.length)
}

/**
 * Returns a block that holds a short text without compression (RFC 1951, section 3.2.4), and that the result of
 * `deflate` may follow. Its header has the block's type, the length, and the length's complement.
 */
export const encodeStoredBlock = (text: ByteString): ByteString => {
  if (text === '') return ''
  const low = text.length & 0xff
  const high = text.length >> 8
  return String.fromCharCode(0, low, high, low ^ 0xff, high ^ 0xff) + text
}

/** What zlib returns with the option `info`. `bytesWritten` is the length of the input that it has consumed. */
type Inflated = { readonly buffer: Buffer; readonly engine: { readonly bytesWritten: number } }

/**
 * Inflates blocks. zlib stops as soon as its output exceeds `maxBytes`. It also stops after a final block, although more
 * blocks may follow and refer to the earlier ones (RFC 7692, section 7.2.1).
 */
const inflateBlocks = (blocks: Buffer, maxBytes: number): Buffer | 'too_large' | 'invalid' => {
  // The result is a part of one chunk, and keeps all of it in memory. So a short message gets a small chunk.
  const chunkSize = Math.min(constants.Z_MIN_CHUNK + 8 * blocks.length, windowBytes)
  let output: Buffer = Buffer.alloc(0)
  let rest = blocks
  try {
    for (let finalBlocks = 0; rest.length > 0; finalBlocks++) {
      if (finalBlocks > inflateLimits.maxFinalBlocks) return 'invalid'
      const window = output.length > 0 && { dictionary: output.subarray(-windowBytes) }
      const options = { finishFlush, chunkSize, maxOutputLength: Math.max(1, maxBytes - output.length), info: true }
      const { buffer, engine } = inflateRawSync(rest, { ...options, ...window }) as unknown as Inflated
      output = output.length > 0 ? Buffer.concat([output, buffer]) : buffer
      rest = rest.subarray(engine.bytesWritten)
    }
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'ERR_BUFFER_TOO_LARGE' ? 'too_large' : 'invalid'
  }
  return output.length > maxBytes ? 'too_large' : output
}

/** Inflates the payload of a client's message, unless it is invalid or expands to more than `maxBytes`. */
export const inflate = (payload: Buffer, maxBytes: number): Buffer | 'too_large' | 'invalid' =>
  inflateBlocks(Buffer.concat([payload, flushMark]), maxBytes)

/**
 * Returns as much of the start of a compressed message as is valid and fits into `maxBytes`. The payload may be
 * incomplete. zlib returns nothing if its output exceeds the limit, so this searches for the longest input that fits.
 */
export const inflateStart = (payload: Buffer, maxBytes: number): Buffer => {
  let start: Buffer = Buffer.alloc(0)
  let fitting = 0
  let excessive = payload.length + 1
  while (excessive - fitting > 1) {
    const length = (fitting + excessive) >> 1
    const inflated = inflateBlocks(payload.subarray(0, length), maxBytes)
    if (typeof inflated === 'string') {
      excessive = length
    } else {
      fitting = length
      start = inflated
    }
  }
  return start
}
