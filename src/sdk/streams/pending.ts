// Gathers the chunks that a writer has not sent yet, and cuts them into the contents of messages.
import type { Chunk, Fragment } from './format.js'

interface Piece {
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

/** Returns the JSON of the element of `chunks` that carries `text`, which is all of a piece or a part of it. */
const encode = (kind: Piece['kind'], text: string, isLastPart: boolean): string => {
  if (kind === 'object') return text
  if (kind === 'text') return JSON.stringify(text)
  const fragment: Fragment = [isLastPart ? 'last' : 'more', text]
  return JSON.stringify(fragment)
}

export class PendingChunks {
  /** The total length of the chunks, in UTF-16 code units. */
  size = 0
  readonly #pieces: Piece[] = []

  /** Serializes an object immediately, because its owner may change it later. Throws TypeError for other values. */
  add(chunk: Chunk): void {
    if (typeof chunk === 'string') this.#addText(chunk)
    else this.#addObject(chunk)
  }

  /** Appends text, and joins it with any text just before it. */
  #addText(text: string): void {
    if (text === '') return
    const last = this.#pieces.at(-1)
    if (last?.kind === 'text') last.text += text
    else this.#pieces.push({ text, kind: 'text' })
    this.size += text.length
  }

  #addObject(object: object): void {
    const text: string | undefined = JSON.stringify(object)
    // Binary data serializes as an object too, but would not arrive as bytes.
    const isBinary = ArrayBuffer.isView(object) || object instanceof ArrayBuffer
    if (isBinary || !text?.startsWith('{'))
      throw new TypeError('a chunk must be a string or a JSON object: pipe bytes through a TextDecoderStream')
    this.#pieces.push({ text, kind: mayBeTooDeep(text) ? 'fragments' : 'object' })
    this.size += text.length
  }

  /**
   * Removes the oldest chunks up to a total length of `maxSize`, and returns them as the elements of a JSON array. A
   * chunk that is longer than `maxSize` is split between characters.
   */
  take(maxSize: number): string {
    const taken: string[] = []
    let room = maxSize
    for (const piece of [...this.#pieces]) {
      const { text } = piece
      const fits = text.length <= room
      if (!fits && taken.length > 0) break
      if (!fits && piece.kind === 'object') piece.kind = 'fragments'

      const length = fits ? text.length : findSplit(text, room)
      taken.push(encode(piece.kind, text.slice(0, length), fits))
      room -= length
      this.size -= length
      piece.text = text.slice(length)
      if (!fits) break
      this.#pieces.shift()
    }
    return taken.join()
  }
}
