// A subscriber of the native WebSocket without a socket. It decodes its frames as a browser does.
import type { DeliveredMessage, Delivery } from '../../../../src/core/step.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import type { Format } from '../../../../src/server/http/push/subscription.js'
import { type CompressionContext, Compressor } from '../../../../src/server/http/websocket/compressor.js'
import { encodeFrame } from '../../../../src/server/http/websocket/frames.js'
import type { CompactLevel } from '../../../../src/server/protocols/native/compact.js'
import { Frames } from '../../../../src/server/protocols/native/subscriptions.js'
import { type Output, Rope } from '../../../../src/server/runtime/rope.js'
import type { Prng } from '../../../../src/tools/verify/prng.js'
import { Inflater } from '../../../support/inflater.js'

export const createFrames = (isWebSocket: boolean, level?: CompactLevel): Frames =>
  new Frames(
    { add: (builder, ...parts) => builder.add(encodeFrame(parts.join(''))), wrap: (body) => body, isWebSocket },
    level,
  )

/**
 * Returns a compressor whose clock advances by a second at each reading, unless the test gives it another. All
 * channels are delta channels, unless the options name some.
 */
export const createCompressor = (options: Partial<typeof httpDefaults> = {}, now?: () => number): Compressor => {
  let ms = 0
  const tick = (): number => {
    ms += 1000
    return ms
  }
  return new Compressor({ ...httpDefaults, deltaChannels: ['*'], ...options }, now ?? tick)
}

/** Returns text that compresses to about half of its size on its own. */
export const randomText = (prng: Prng, length: number): string =>
  Array.from({ length }, () => prng.below(16).toString(16)).join('')

export const messageOf = (channel: string, n: number, text: string): DeliveredMessage => ({
  channel,
  id: `1.${1000 + n}`,
  head: '',
  tail: `"text":"${text}"}`,
})

export const deliveryOf = (...messages: DeliveredMessage[]): Delivery => ({ messages, cursor: 'c' })

/** Returns the bytes that `PushSubscription` would write. */
export const encode = (format: Format, delivery: Delivery, context?: CompressionContext): Output => {
  const output = format.encodeDelivery(delivery, 'at')
  return typeof output === 'string' || output instanceof Rope ? output : output.encodeFor(context)
}

export interface Received {
  readonly text: string
  readonly isCompressed: boolean
  /** The size of the payload on the wire. */
  readonly bytes: number
}

export class CompressingClient {
  readonly #inflater: Inflater

  constructor(readonly context: CompressionContext | undefined) {
    this.#inflater = new Inflater(context?.hasTakeover)
  }

  receive(format: Format, delivery: Delivery): Received[] {
    return this.decode(encode(format, delivery, this.context))
  }

  decode(output: Output): Received[] {
    const frames = Buffer.from(output.toString(), 'latin1')
    const all: Received[] = []
    for (let at = 0; at < frames.length;) {
      const isCompressed = (frames.readUInt8(at) & 0x40) !== 0
      let bytes = frames.readUInt8(at + 1)
      let start = at + 2
      if (bytes === 126) [bytes, start] = [frames.readUInt16BE(start), start + 2]
      else if (bytes === 127) [bytes, start] = [Number(frames.readBigUInt64BE(start)), start + 8]
      at = start + bytes
      const payload = frames.subarray(start, at)
      const data = isCompressed ? this.#inflater.inflate(payload) : payload
      all.push({ text: data.toString('latin1'), isCompressed, bytes })
    }
    return all
  }
}
