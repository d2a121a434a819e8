// The client's side of `permessage-deflate` (RFC 7692, section 7.2), for tests that handle frames themselves.
import { constants, deflateRawSync, inflateRawSync } from 'node:zlib'

const flushMark = Buffer.from([0x00, 0x00, 0xff, 0xff])
const finishFlush = constants.Z_SYNC_FLUSH

/** The value of a frame's three reserved bits that marks a compressed message. */
export const compressedRsv = 4

/** Returns the payload of a compressed message. */
export const deflated = (data: string | Uint8Array, level = 6): Buffer =>
  deflateRawSync(data, { finishFlush, level }).subarray(0, -flushMark.length)

/** Inflates the messages of one connection. With context takeover, it remembers their last 32 KiB, as a browser does. */
export class Inflater {
  #window: Buffer = Buffer.alloc(0)

  constructor(private readonly hasTakeover = true) {}

  inflate(payload: Buffer): Buffer {
    const window = this.#window.length > 0 && { dictionary: this.#window }
    const data = inflateRawSync(Buffer.concat([payload, flushMark]), { finishFlush, ...window })
    if (this.hasTakeover) this.#window = Buffer.concat([this.#window, data]).subarray(-32 * 1024)
    return data
  }
}
