// Gathers the chunks that a writer has not sent yet, and cuts them into the contents of messages.
import type { Chunk } from './format.js'

interface Piece {
  /** A string chunk, or the JSON text of an object. */
  text: string
  readonly isObject: boolean
}

const isLeadSurrogate = (code: number): boolean => code >= 0xd800 && code < 0xdc00

/** Returns the length of the longest prefix of `text` that fits into `room`, and does not split a surrogate pair. */
const findSplit = (text: string, room: number): number => (isLeadSurrogate(text.charCodeAt(room - 1)) ? room - 1 : room)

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
    if (last && !last.isObject) last.text += text
    else this.#pieces.push({ text, isObject: false })
    this.size += text.length
  }

  #addObject(object: object): void {
    const text: string | undefined = JSON.stringify(object)
    // Binary data serializes as an object too, but would not arrive as bytes.
    const isBinary = ArrayBuffer.isView(object) || object instanceof ArrayBuffer
    if (isBinary || !text?.startsWith('{'))
      throw new TypeError('a chunk must be a string or a JSON object: pipe bytes through a TextDecoderStream')
    this.#pieces.push({ text, isObject: true })
    this.size += text.length
  }

  /**
   * Removes the oldest chunks up to a total length of `sizeMax`, and returns them as the elements of a JSON array. Text
   * is split between characters. A larger object is returned alone.
   */
  take(sizeMax: number): string {
    const taken: string[] = []
    let room = sizeMax
    for (const piece of [...this.#pieces]) {
      const { text, isObject } = piece
      const fits = text.length <= room
      if (!fits && taken.length > 0) break

      const isSplit = !fits && !isObject
      const length = isSplit ? findSplit(text, room) : text.length
      taken.push(isObject ? text : JSON.stringify(text.slice(0, length)))
      room -= length
      this.size -= length
      piece.text = text.slice(length)
      if (isSplit) break
      this.#pieces.shift()
    }
    return taken.join()
  }
}
