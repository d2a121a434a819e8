// Repeat frames, which send an ephemeral message like the WebSocket's previous one, and have only its new payload.
import { maxRepeatedBytes, repeatTags } from '../../../shared/binary-frames.js'
import type { ByteString } from '../../../shared/byte-string.js'
import { envelopeReaders, Fields, refuse } from '../../json/fields.js'
import { JsonReader } from '../../json/reader.js'
import { type PublishContext, parseJsonPayload, toBinaryPayload } from '../publishing.js'
import { type PublishRequest, publishReaders } from './publish.js'

export const isRepeatFrame = (frame: Buffer): boolean => frame[0] === repeatTags.bytes || frame[0] === repeatTags.json

const skipPayload = (reader: JsonReader): undefined => void reader.skipAnyDepth()

const repeatedFields = new Fields({
  ...envelopeReaders,
  ...publishReaders,
  message: skipPayload,
  base64: skipPayload,
  bytes: skipPayload,
  messages: (): undefined => refuse('a batch cannot be repeated'),
})

/** The latest ephemeral publish on a WebSocket. Its JSON is parsed again only if it is repeated. */
export class RepeatedPublish {
  /** The number of repeat frames so far, including refused ones. */
  count = 0
  #fields: PublishRequest | undefined

  private constructor(
    readonly id: string | number,
    private readonly json: ByteString,
  ) {}

  /** Returns undefined if the JSON is too long to be kept. */
  static of(id: string | number, json: Buffer): RepeatedPublish | undefined {
    return json.length <= maxRepeatedBytes ? new RepeatedPublish(id, json.toString('latin1')) : undefined
  }

  /** Returns the request that the repeat frame with this count stands for. Throws NodeError if it is invalid. */
  expand(frame: Buffer, count: number, context: PublishContext): PublishRequest {
    const { options } = context
    this.#fields ??= this.#parse(context)
    const isJson = frame[0] === repeatTags.json
    const message = isJson
      ? parseJsonPayload(frame.subarray(1), options)
      : toBinaryPayload(frame.toString('latin1', 1), options)
    const request = { ...this.#fields, message }
    if (request.sequence !== undefined) request.sequence += count
    return request
  }

  #parse(context: PublishContext): PublishRequest {
    const reader = new JsonReader(Buffer.from(this.json, 'latin1'), context.options).skipByteOrderMark()
    return repeatedFields.readBody(reader, context) as object
  }
}
