// Compresses each message once for all WebSockets of a port, and keeps their dictionaries. `README.md` has the design.
import { hash } from 'node:crypto'
import { LRUCache } from 'lru-cache'
import { detachString } from '../../../core/log/block.js'
import type { ByteString } from '../../../shared/byte-string.js'
import { Headroom } from '../../../shared/quota.js'
import type { HttpOptions } from '../limits.js'
import { deflate, windowBytes } from './deflate.js'
import { DeltaChannels, type DeltaOptions } from './delta-channels.js'

export const compressionLimits = {
  /** A shorter message is not compressed. It fits into one packet anyway, and zlib has a fixed cost for each call. */
  minBytes: 512,
  /** How many dictionaries one text is compressed against. Further subscribers share the result without any. */
  maxDictionaries: 4,
  /** The fractions of `maxOutboundTotalBytes` that dictionaries and recent results may take. */
  maxDictionaryShare: 1 / 4,
  maxResultShare: 1 / 32,
  /** The most that is compressed without a pause. It bounds how long compression can block the event loop. */
  maxBurstBytes: 2 * 2 ** 20,
  /** While little of the burst is left, a channel gets only a share of it. Its use is remembered for this long. */
  maxShareAgeMs: 50,
}

/** The fixed cost of one call of zlib, as the number of bytes that it compresses in the same time. */
const callBytes = 2048
/** The memory of a cache entry beside its text. */
const entryBytes = 512

/** A text to which the next message may refer. */
export interface Dictionary {
  readonly channel: string
  /** Identifies the channel and the text. */
  readonly digest: string
  /** Undefined once the dictionary has been evicted. */
  readonly text: ByteString | undefined
}

/** The dictionary of one or more connections. */
interface SharedDictionary extends Dictionary {
  text: ByteString | undefined
  connections: number
}

/** The compressed form of a text. `key` names its dictionary and the length of its prefix, and is empty without them. */
interface Variant {
  readonly key: string
  readonly blocks: ByteString
}

/** The part of a WebSocket message that is the same for all subscribers. */
export class Content implements Dictionary {
  /** The results so far. They are also kept here, because they may be too large for the compressor's cache. */
  variants: readonly Variant[] = []
  #digest: string | undefined

  constructor(
    readonly channel: string,
    readonly text: ByteString,
    readonly isEphemeral = false,
  ) {}

  /** Lets subscribers share the work even if they get the message in different deliveries, as they do when resuming. */
  get digest(): string {
    this.#digest ??= hash('sha256', `${this.channel}\0${this.text}`, 'base64')
    return this.#digest
  }

  /** False if the text is so long that it pushes its own start, and all of a dictionary, out of the window. */
  get fitsWindow(): boolean {
    return this.text.length <= windowBytes
  }
}

export class Compressor {
  /** How many bytes fewer have been written to sockets than without compression. */
  savedBytes = 0
  readonly deltaChannels: DeltaChannels
  /** The dictionaries that connections are using, by digest. */
  readonly #dictionaries: LRUCache<string, SharedDictionary>
  /** The variants of recent texts, by digest. */
  readonly #results: LRUCache<string, readonly Variant[]>
  /** A token bucket: the number of bytes that could still be compressed at the time `#refilledMs`. */
  #availableBytes = compressionLimits.maxBurstBytes
  #refilledMs = 0
  /** Reserves the last part of the bucket for the channels that have used little of it since `#sharedSinceMs`. */
  #headroom = new Headroom(compressionLimits.maxBurstBytes)
  #sharedSinceMs = 0

  constructor(
    private readonly options: Pick<HttpOptions, 'maxOutboundTotalBytes' | 'maxCompressedBytesPerSecond'> & DeltaOptions,
    private readonly now: () => number = () => performance.now(),
  ) {
    this.deltaChannels = new DeltaChannels(options)
    this.#dictionaries = new LRUCache({
      maxSize: Math.ceil(options.maxOutboundTotalBytes * compressionLimits.maxDictionaryShare),
      sizeCalculation: ({ text = '' }) => entryBytes + text.length,
      dispose: (dictionary) => {
        dictionary.text = undefined
      },
    })
    this.#results = new LRUCache({
      maxSize: Math.ceil(options.maxOutboundTotalBytes * compressionLimits.maxResultShare),
      sizeCalculation: (variants) => variants.reduce((sum, { blocks }) => sum + entryBytes + blocks.length, 0),
    })
  }

  /** The memory of the dictionaries and the recent results. */
  get bytes(): number {
    return this.#dictionaries.calculatedSize + this.#results.calculatedSize
  }

  /**
   * Returns the DEFLATE blocks of `content`, for a client that has last inflated `previous`, and then `prefixBytes`
   * bytes of the same message. Returns undefined if the node has no CPU time to spare for it.
   */
  compress(content: Content, previous: Dictionary | undefined, prefixBytes: number): ByteString | undefined {
    const variants = this.#results.get(content.digest) ?? content.variants
    const find = (key: string): ByteString | undefined => variants.find((variant) => variant.key === key)?.blocks

    // A dictionary from another channel would let the size of this message reveal that channel's content.
    const isUsable = previous?.text !== undefined && previous.channel === content.channel && content.fitsWindow
    const wantedKey = isUsable ? `${previous.digest} ${prefixBytes}` : ''
    const hasRoom = variants.filter(({ key }) => key !== '').length < compressionLimits.maxDictionaries
    const key = hasRoom || find(wantedKey) ? wantedKey : ''
    const known = find(key)
    if (known) return known
    if (!this.#tryCharge(content.channel, callBytes + content.text.length)) return find('')

    const blocks = deflate(content.text, key === '' ? undefined : previous?.text, prefixBytes)
    content.variants = [...variants, { key, blocks }]
    this.#results.set(content.digest, content.variants)
    return blocks
  }

  /** Counts one more connection whose dictionary is this content. Returns undefined if it cannot be kept. */
  acquire(content: Content): SharedDictionary | undefined {
    if (!content.fitsWindow) return undefined
    const { channel, digest, text } = content
    if (!this.#dictionaries.has(digest))
      this.#dictionaries.set(digest, { channel, digest, text: detachString(text), connections: 0 })
    const dictionary = this.#dictionaries.get(digest)
    if (dictionary) dictionary.connections++
    return dictionary
  }

  /** Undoes `acquire`, and frees the dictionary if no connection has it any more. */
  release(dictionary: SharedDictionary): void {
    dictionary.connections--
    const isEvicted = dictionary.text === undefined
    if (dictionary.connections === 0 && !isEvicted) this.#dictionaries.delete(dictionary.digest)
  }

  /** Takes `bytes` from the token bucket. Returns false, and takes nothing, if the channel may not have them. */
  #tryCharge(channel: string, bytes: number): boolean {
    const nowMs = this.now()
    const refillBytes = ((nowMs - this.#refilledMs) / 1000) * this.options.maxCompressedBytesPerSecond
    this.#availableBytes = Math.min(this.#availableBytes + refillBytes, compressionLimits.maxBurstBytes)
    this.#refilledMs = nowMs

    // The bucket may stay nearly empty for ever, and `Headroom` would then remember every channel.
    if (nowMs - this.#sharedSinceMs >= compressionLimits.maxShareAgeMs) {
      this.#headroom = new Headroom(compressionLimits.maxBurstBytes)
      this.#sharedSinceMs = nowMs
    }
    const usedBytes = compressionLimits.maxBurstBytes - this.#availableBytes
    if (!this.#headroom.tryAcquire(channel, bytes, usedBytes)) return false
    this.#availableBytes -= bytes
    return true
  }
}

/** What the node knows about the decompressor of one client. */
export class CompressionContext {
  #dictionary: SharedDictionary | undefined
  /** True if a compressed message has been written since the last call of `releaseIfIdle`. */
  #wasUsed = false

  constructor(
    readonly compressor: Compressor,
    /** False if the client has demanded that no message refers to an earlier one. */
    readonly hasTakeover: boolean,
  ) {}

  /** The content of the last compressed message that was written to the connection, if the node still has it. */
  get dictionary(): Dictionary | undefined {
    return this.#dictionary?.text === undefined ? undefined : this.#dictionary
  }

  /** True if this content may refer to the previous one, and may be the dictionary of the next one. */
  allowsDelta({ channel, isEphemeral }: Content): boolean {
    return this.hasTakeover && this.compressor.deltaChannels.includes(channel, isEphemeral)
  }

  /**
   * Records that compressed messages are being written to the connection. `dictionary` is the content of the last one,
   * unless no message may refer to that.
   */
  advance(dictionary: Content | undefined, savedBytes: number): void {
    this.compressor.savedBytes += savedBytes
    this.release()
    this.#dictionary = dictionary && this.compressor.acquire(dictionary)
    this.#wasUsed = true
  }

  /** Called at each heartbeat. Releases the dictionary if no message was compressed since the previous one. */
  releaseIfIdle(): void {
    if (!this.#wasUsed) this.release()
    this.#wasUsed = false
  }

  release(): void {
    if (this.#dictionary) this.compressor.release(this.#dictionary)
    this.#dictionary = undefined
  }
}
