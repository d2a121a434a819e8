/** Text with one byte per character (latin1), so `length` counts bytes. */
export type Body = string | Rope

/** Longest body sent as a string. Node copies short strings faster than it creates buffers. */
const stringMax = 16 * 1024
/** Longer texts are kept as separate parts. Shorter ones are joined into parts of about `partBytes`. */
const longText = 2048
const partBytes = 8192

/** A long body as a list of texts. They are joined in one buffer, which all sockets that get this body share. */
export class Rope {
  readonly length: number
  #whole: Buffer | undefined

  constructor(readonly parts: readonly string[]) {
    this.length = parts.reduce((length, part) => length + part.length, 0)
  }

  whole(): Buffer {
    if (this.#whole) return this.#whole
    this.#whole = Buffer.allocUnsafeSlow(this.length)
    let at = 0
    for (const part of this.parts) at += this.#whole.write(part, at, 'latin1')
    return this.#whole
  }

  toString(): string {
    return this.parts.join('')
  }
}

/** Builds a body from many texts. */
export class RopeBuilder {
  #text = ''
  #parts: string[] | undefined

  add(text: string): void {
    if (text.length >= longText) {
      this.#endPart(text)
      return
    }
    this.#text += text
    if (this.#text.length >= partBytes) this.#endPart()
  }

  end(): Body {
    if (!this.#parts) return this.#text
    const rope = new Rope([...this.#parts, this.#text])
    return rope.length <= stringMax ? rope.toString() : rope
  }

  #endPart(long?: string): void {
    this.#parts ??= []
    if (this.#text !== '') this.#parts.push(this.#text)
    if (long !== undefined) this.#parts.push(long)
    this.#text = ''
  }
}

/** Returns the body with text before and after it. */
export const framed = (before: string, body: Body, after = ''): Body =>
  typeof body === 'string' ? before + body + after : new Rope([before, ...body.parts, after])

/** Converts a body for functions that do not accept ropes. */
export const plain = (body: string | Buffer | Rope): string | Buffer => (body instanceof Rope ? body.whole() : body)
