// The parts of a binary publish request: its JSON, and the raw payloads to which that refers with the field `bytes`.
import { jsonEnd } from '../../../shared/binary-frames.js'
import type { ByteString } from '../../../shared/byte-string.js'
import { refuse } from '../../json/fields.js'

const wrongSizes = 'the fields bytes must add up to the number of bytes that follow the JSON'

/** The payloads of a binary request, one after another. */
export class RawPayloads {
  #at = 0

  constructor(private readonly bytes: Buffer) {}

  get length(): number {
    return this.bytes.length
  }

  /** Returns the next payload, which has this size. */
  take(size: number): ByteString {
    const from = this.#at
    this.#at += size
    return this.#at <= this.bytes.length ? this.bytes.toString('latin1', from, this.#at) : refuse(wrongSizes)
  }

  /** Throws NodeError if bytes are left, because a message would then have been cut short. */
  checkEnd(): void {
    if (this.#at < this.bytes.length) refuse(wrongSizes)
  }
}

/** Splits a binary request. Returns undefined if nothing ends its JSON. */
export const splitBinaryRequest = (request: Buffer): readonly [json: Buffer, payloads: RawPayloads] | undefined => {
  const end = request.indexOf(jsonEnd)
  return end < 0 ? undefined : [request.subarray(0, end), new RawPayloads(request.subarray(end + 1))]
}
