// Builds large responses from many strings without copying the payloads of messages.
import { keepShapes } from '../../core/log/keep-shape.js'
import type { ByteString } from '../../shared/byte-string.js'

/** The body of a response or frame. Its `length` counts bytes. */
export type Output = ByteString | Rope

/**
 * Bodies up to this length are sent as strings, because Node.js copies a short string faster than it creates a buffer.
 */
const maxString = 16 * 1024
/** A text of this length or more is kept as a separate part of the body, to avoid copying it. */
const longText = 2048
/**
 * Short strings are concatenated until they reach about this size, and are then stored as one part of the response
 * body.
 */
const partBytes = 8192

/**
 * A long body, kept as a list of strings. The strings are copied into one buffer on first use, and all sockets that
 * receive the body share that buffer.
 */
export class Rope {
  readonly length: number
  #buffer: Buffer | undefined

  constructor(readonly parts: readonly ByteString[]) {
    this.length = parts.reduce((length, part) => length + part.length, 0)
  }

  /** True once the buffer exists, so that sending the body to a further socket takes no more memory. */
  get isBuilt(): boolean {
    return this.#buffer !== undefined
  }

  /** Returns the whole body as one buffer, which is built at the first call. */
  toBuffer(): Buffer {
    if (this.#buffer) return this.#buffer
    this.#buffer = Buffer.allocUnsafeSlow(this.length)
    let at = 0
    for (const part of this.parts) at += this.#buffer.write(part, at, 'latin1')
    return this.#buffer
  }

  toString(): ByteString {
    return this.parts.join('')
  }
}

/** Builds a body from many texts. */
export class RopeBuilder {
  #text: ByteString = ''
  #parts: ByteString[] | undefined

  add(text: ByteString): void {
    if (text.length >= longText) {
      this.#endPart(text)
      return
    }
    this.#text += text
    if (this.#text.length >= partBytes) this.#endPart()
  }

  /** Returns the body: a string if it is short, and otherwise a `Rope`. */
  end(): Output {
    if (!this.#parts) return this.#text
    const rope = new Rope([...this.#parts, this.#text])
    return rope.length <= maxString ? rope.toString() : rope
  }

  /** Stores the text collected so far as a part, followed by `longPart` as a part of its own if that is given. */
  #endPart(longPart?: ByteString): void {
    this.#parts ??= []
    if (this.#text !== '') this.#parts.push(this.#text)
    if (longPart !== undefined) this.#parts.push(longPart)
    this.#text = ''
  }
}

/** Returns the body with text before and after it. */
export const wrapOutput = (before: ByteString, body: Output, after = ''): Output =>
  typeof body === 'string' ? before + body + after : new Rope([before, ...body.parts, after])

/** Returns the body as a string or a buffer, for functions that do not accept a `Rope`. */
export const toWritable = (body: ByteString | Buffer | Rope): ByteString | Buffer =>
  body instanceof Rope ? body.toBuffer() : body

keepShapes(new RopeBuilder())
