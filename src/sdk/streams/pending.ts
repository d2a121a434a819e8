// Gathers the chunks that a writer has not sent yet, and cuts them into the contents of messages.
import { encodeUtf8 } from '../client/core/bytes.js'
import type { Chunk, Fragment } from './format.js'

interface PendingChunk {
  /** A string chunk, or the JSON text of an object. */
  text: string
  /** An `object` is sent as it is. `fragments` is an object whose JSON text is sent in one or more strings. */
  kind: 'text' | 'object' | 'fragments'
}

/**
 * An object with more opening brackets than this is sent as fragments. Nodes refuse a request that is nested more than
 * 64 levels deep, which would delay the other streams in that request. Counting brackets is a cheap upper bound.
 */
const maxBrackets = 50

const mayBeTooDeep = (json: string): boolean => {
  const openingBracket = /[[{]/g
  let count = 0
  while (count <= maxBrackets && openingBracket.test(json)) count++
  return count > maxBrackets
}

const isLeadSurrogate = (code: number): boolean => code >= 0xd800 && code < 0xdc00

/** Returns the length of the longest prefix of `text` that fits into `room`, and does not split a surrogate pair. */
const findSplit = (text: string, room: number): number => (isLeadSurrogate(text.charCodeAt(room - 1)) ? room - 1 : room)

/** Returns the JSON of the element of `chunks` that carries `text`, which is a whole pending chunk or a part of it. */
const encode = (kind: PendingChunk['kind'], text: string, isLastPart: boolean): string => {
  if (kind === 'object') return text
  if (kind === 'text') return JSON.stringify(text)
  const fragment: Fragment = [isLastPart ? 'last' : 'more', text]
  return JSON.stringify(fragment)
}

const countBytes = (json: string): number => encodeUtf8(json).length

/** Returns the length of a prefix of a chunk whose element has at most `maxBytes`, which must suffice for a few characters. */
const fitPrefix = ({ kind, text }: PendingChunk, maxBytes: number): number => {
  let length = Math.min(text.length, maxBytes)
  for (;;) {
    length = findSplit(text, length)
    const bytes = countBytes(encode(kind, text.slice(0, length), false))
    if (bytes <= maxBytes) return length
    length = Math.floor((length * maxBytes) / bytes)
  }
}

export class PendingChunks {
  /** The total length of the chunks, in UTF-16 code units. */
  size = 0
  readonly #chunks: PendingChunk[] = []

  /** Serializes an object immediately, because its owner may change it later. Throws TypeError for other values. */
  add(chunk: Chunk): void {
    if (typeof chunk === 'string') this.#addText(chunk)
    else this.#addObject(chunk)
  }

  /** Appends text, and joins it with any text just before it. */
  #addText(text: string): void {
    if (text === '') return
    const last = this.#chunks.at(-1)
    if (last?.kind === 'text') last.text += text
    else this.#chunks.push({ text, kind: 'text' })
    this.size += text.length
  }

  #addObject(object: object): void {
    const text: string | undefined = JSON.stringify(object)
    // Binary data serializes as an object too, but would not arrive as bytes.
    const isBinary = ArrayBuffer.isView(object) || object instanceof ArrayBuffer
    if (isBinary || !text?.startsWith('{'))
      throw new TypeError('a chunk must be a string or a JSON object: pipe bytes through a TextDecoderStream')
    this.#chunks.push({ text, kind: mayBeTooDeep(text) ? 'fragments' : 'object' })
    this.size += text.length
  }

  /**
   * Removes the oldest chunks, and returns them as the elements of a JSON array, with at most `maxBytes` in UTF-8. A
   * chunk that is larger than that is split between characters.
   */
  dequeue(maxBytes: number): string {
    const elements: string[] = []
    let room = maxBytes
    for (const pending of [...this.#chunks]) {
      const { text } = pending
      const whole = text.length <= room ? encode(pending.kind, text, true) : undefined
      const bytes = whole === undefined ? Number.POSITIVE_INFINITY : countBytes(whole)
      const hasRoom = bytes <= room
      if (!hasRoom && elements.length > 0) break
      if (!hasRoom && pending.kind === 'object') pending.kind = 'fragments'
      if (whole === undefined || !hasRoom) return this.#dequeuePrefix(pending, room)

      elements.push(whole)
      room -= bytes + ','.length
      this.size -= text.length
      this.#chunks.shift()
    }
    return elements.join()
  }

  /** Removes the start of a chunk that is too large for one message, and returns it as an element. */
  #dequeuePrefix(pending: PendingChunk, maxBytes: number): string {
    const part = pending.text.slice(0, fitPrefix(pending, maxBytes))
    pending.text = pending.text.slice(part.length)
    this.size -= part.length
    return encode(pending.kind, part, false)
  }
}
