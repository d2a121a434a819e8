// The WebSocket frames of one delivery, which many subscribers share, each with or without compression.
import { keepShapes } from '../../../core/log/keep-shape.js'
import type { DeliveredEphemeral, DeliveredMessage, Delivery } from '../../../core/step.js'
import type { ByteString } from '../../../shared/byte-string.js'
import { frameSeparator } from '../../../shared/frame-separator.js'
import { encodeFrameHead } from '../../runtime/frame-head.js'
import { type Output, RopeBuilder } from '../../runtime/rope.js'
import type { CompressibleOutput } from '../push/subscription.js'
import { type CompressionContext, Content, compressionLimits, type Dictionary } from './compressor.js'
import { encodeStoredBlock } from './deflate.js'

type Delivered = DeliveredMessage | DeliveredEphemeral

/** One WebSocket message: `prefix`, followed by the text of `content` if it is long enough to be compressed. */
interface Item {
  prefix: ByteString
  readonly isBinary: boolean
  readonly content?: Content
}

/** The frames for all connections that have the same dictionary. */
interface Encoding {
  readonly frames: Output
  /** The content of the last compressed frame, if the next frame may refer to it. */
  readonly last: Content | undefined
  /** Zero if no frame is compressed. */
  readonly savedBytes: number
}

/** How many encodings of one batch are cached. A further one is built again for each subscriber, from cached blocks. */
export const maxEncodings = 8

/**
 * The most bytes that are joined into one WebSocket message. A client gets such a message whole, so a thousand short
 * frames would fill its backlog before its handler could run, and it would have to subscribe again.
 */
export const maxJoinedBytes = 2 ** 14

/** True if a message is long enough to be compressed. */
const isLong = ({ tail }: Delivered): boolean => tail.length >= compressionLimits.minBytes

/** True if a delivery needs a `FrameBatch`. The frames of all other deliveries are the same for every connection. */
export const isCompressible = ({ messages, ephemeral }: Delivery): boolean =>
  messages.some(isLong) || ephemeral?.some(isLong) === true

/** The contents of each message. It has one for each format of frames, which all subscription numbers share. */
const contentsByMessage = new WeakMap<Delivered, Map<string, Content>>()

/**
 * The latest content of each format. In a large broadcast, many subscribers get the same message in deliveries of their
 * own, one after the other. Comparing its text is much cheaper than hashing it again.
 */
const latestContents = new Map<string, Content>()

const internContent = (message: Delivered, format: string, text: ByteString): Content => {
  const { channel } = message
  const latest = latestContents.get(format)
  if (latest?.channel === channel && latest.text === text) return latest
  const content = new Content(channel, text, 'producer' in message)
  latestContents.set(format, content)
  return content
}

const getOrCreateContent = (message: Delivered, format: string, text: ByteString): Content => {
  const contents = contentsByMessage.get(message) ?? new Map<string, Content>()
  const content = contents.get(format) ?? internContent(message, format, text)
  contents.set(format, content)
  contentsByMessage.set(message, contents)
  return content
}

export class FrameBatch implements CompressibleOutput {
  readonly #items: Item[] = []
  #plain: Output | undefined
  /** The encodings by the digest of their dictionary. See `#toKey`. */
  readonly #encodings = new Map<string, Encoding>()

  /** `isJoined` lets consecutive frames that are never compressed share one WebSocket message. */
  constructor(private readonly isJoined = false) {}

  /** Appends a frame that is never compressed. Binary frames know their length, and need no separator. */
  add(frame: ByteString, isBinary = false): void {
    const last = this.#items.at(-1)
    const hasRoom = last?.isBinary === isBinary && !last.content && last.prefix.length + frame.length < maxJoinedBytes
    if (this.isJoined && hasRoom) last.prefix += isBinary ? frame : frameSeparator + frame
    else this.#items.push({ prefix: frame, isBinary })
  }

  /**
   * Appends the frame that delivers `message`. It consists of `prefix`, which may differ between subscribers, and
   * `text`, which must be the same in all calls with this message and this name of a `format`.
   */
  addMessage(message: Delivered, format: string, prefix: ByteString, text: ByteString, isBinary = false): void {
    if (isLong(message)) this.#items.push({ prefix, isBinary, content: getOrCreateContent(message, format, text) })
    else this.add(prefix + text, isBinary)
  }

  encodeFor(context: CompressionContext | undefined): Output {
    if (!context) {
      this.#plain ??= this.#encode(undefined).frames
      return this.#plain
    }

    const key = this.#toKey(context)
    const encoding = this.#encodings.get(key) ?? this.#encode(context)
    if (this.#encodings.size < maxEncodings) this.#encodings.set(key, encoding)
    if (encoding.savedBytes > 0) context.advance(encoding.last, encoding.savedBytes)
    return encoding.frames
  }

  /** Returns a text that is the same for two connections only if the same frames are valid for both. */
  #toKey(context: CompressionContext): string {
    return context.hasTakeover ? (this.#findDictionary(context)?.digest ?? 'no dictionary') : 'no takeover'
  }

  /** Returns the connection's dictionary if it is from the channel of the first long message. */
  #findDictionary({ dictionary }: CompressionContext): Dictionary | undefined {
    const channel = this.#items.find(({ content }) => content)?.content?.channel
    return dictionary?.channel === channel ? dictionary : undefined
  }

  /** Builds the frames. On a delta channel, each compressed message is the dictionary of the next one. */
  #encode(context: CompressionContext | undefined): Encoding {
    const builder = new RopeBuilder()
    let dictionary = context && this.#findDictionary(context)
    let last: Content | undefined
    let savedBytes = 0

    for (const { prefix, isBinary, content } of this.#items) {
      const text = content?.text ?? ''
      const plainStart = encodeFrameHead(prefix.length + text.length, isBinary) + prefix
      const allowsDelta = content && context?.allowsDelta(content)
      const previous = allowsDelta ? dictionary : undefined
      const blocks = content && context?.compressor.compress(content, previous, prefix.length)
      const start = blocks ? encodeCompressedStart(prefix, blocks, isBinary) : ''
      const saving = blocks ? plainStart.length + text.length - start.length - blocks.length : 0
      if (!blocks || saving <= 0) {
        builder.add(plainStart)
        builder.add(text)
        continue
      }

      builder.add(start)
      builder.add(blocks)
      savedBytes += saving
      last = allowsDelta ? content : undefined
      dictionary = last
    }
    return { frames: builder.end(), last, savedBytes }
  }
}

/** Returns what precedes the shared blocks in a compressed frame: its header, and the prefix in a block of its own. */
const encodeCompressedStart = (prefix: ByteString, blocks: ByteString, isBinary: boolean): ByteString => {
  const stored = encodeStoredBlock(prefix)
  return encodeFrameHead(stored.length + blocks.length, isBinary, true) + stored
}

keepShapes(new FrameBatch())
