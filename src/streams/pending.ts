// Gathers the chunks that a writer has not sent yet, and cuts them into the contents of messages.
import type { Chunk } from './format.js'

interface Piece {
  /** A string chunk, or the JSON text of an object. */
  text: string
  readonly isObject: boolean
}

const isLeadSurrogate = (code: number): boolean => code >= 0xd800 && code < 0xdc00

export class PendingChunks {
  /** The total length of the chunks, in UTF-16 code units. */
  size = 0
  readonly #pieces: Piece[] = []

  /** Serializes an object immediately, because its owner may change it later. Throws TypeError for other values. */
  add(chunk: Chunk): void {
    const isObject = typeof chunk !== 'string'
    const text: string | undefined = isObject ? JSON.stringify(chunk) : chunk
    if (isObject && (!text?.startsWith('{') || ArrayBuffer.isView(chunk) || chunk instanceof ArrayBuffer))
      throw new TypeError('a chunk must be a string or a JSON object: pipe bytes through a TextDecoderStream')
    const last = this.#pieces.at(-1)
    if (!isObject && last?.isObject === false) last.text += text
    else if (text !== '') this.#pieces.push({ text, isObject })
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
      if (text.length > room && taken.length > 0) break
      const isSplit = text.length > room && !isObject
      const length = isSplit ? room - Number(isLeadSurrogate(text.charCodeAt(room - 1))) : text.length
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
