// The parts of a binary publish request: its JSON, and the raw payloads to which that refers with the field `bytes`.
import { ByteSlice } from '../../../core/log/record.js'
import { payloadStart } from '../../../shared/binary-frames.js'
import { refuse } from '../../json/fields.js'

const wrongSizes = 'each field bytes must be the size of one payload after the JSON, and a zero byte must precede it'

/** The payloads of a binary request, each preceded by `payloadStart`. */
export class RawPayloads {
  #at = 0

  constructor(private readonly bytes: Buffer) {}

  get length(): number {
    return this.bytes.length
  }

  /** Returns a view of the next payload, which has this size, together with the byte before it. */
  take(size: number): ByteSlice {
    const from = this.#at
    this.#at += 1 + size
    if (this.bytes[from] !== payloadStart || this.#at > this.bytes.length) refuse(wrongSizes)
    return new ByteSlice(this.bytes, from, 1 + size)
  }

  /** Throws NodeError if bytes are left, because a message would then have been cut short. */
  checkEnd(): void {
    if (this.#at < this.bytes.length) refuse(wrongSizes)
  }
}

/** Splits a binary request. Returns undefined if nothing ends its JSON. */
export const splitBinaryRequest = (request: Buffer): readonly [json: Buffer, payloads: RawPayloads] | undefined => {
  const end = request.indexOf(payloadStart)
  return end < 0 ? undefined : [request.subarray(0, end), new RawPayloads(request.subarray(end))]
}
