// Collects the start of a WebSocket message that is still arriving. The `ws` library shows only complete messages.
import type { ByteString } from '../../../shared/byte-string.js'
import { maskBytes } from '../../runtime/frame-head.js'

/** The unmasked payload of the frames that have been added (RFC 6455, section 5.3). */
export class MessagePreview {
  text: ByteString = ''
  /** The masking key of the current frame, as far as it has arrived. */
  #mask: number[] = []
  /** How many bytes of the current frame's payload have been unmasked. */
  #offset = 0

  /**
   * Adds the next bytes that follow the length field of the current frame. They first complete the masking key. The
   * rest is payload, which is unmasked and appended to `text`.
   */
  add(part: Buffer, endsFrame: boolean): void {
    const missingMaskBytes = maskBytes - this.#mask.length
    this.#mask.push(...part.subarray(0, missingMaskBytes))

    const payload = Buffer.from(part.subarray(missingMaskBytes))
    for (let i = 0; i < payload.length; i++) {
      payload[i] = (payload[i] as number) ^ (this.#mask[this.#offset % maskBytes] as number)
      this.#offset++
    }
    this.text += payload.toString('latin1')

    if (!endsFrame) return
    this.#mask = []
    this.#offset = 0
  }
}
