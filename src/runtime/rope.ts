/** Text with one byte per character (latin1), so `length` counts bytes. */
export type Body = string | Rope

/** Longest body sent as a string. Node copies short strings faster than it creates buffers. */
export const stringMax = 16 * 1024
/** Longer texts are kept as separate parts. Shorter ones are joined into parts of about `knotBytes`. */
const longText = 2048
const partBytes = 8192

/** Sizes of the shared scratch buffers. A body uses the smallest one that has room for it. */
const scratchSizes = [80 * 1024, 320 * 1024] as const
const scratchBuffers: (Buffer | undefined)[] = []

const scratchFor = (size: number): Buffer => {
  const index = scratchSizes.findIndex((most) => size <= most)
  if (index < 0) return Buffer.allocUnsafeSlow(size)
  const buffer = scratchBuffers[index] ?? Buffer.allocUnsafeSlow(scratchSizes[index] ?? size)
  scratchBuffers[index] = buffer
  return buffer
}

/** A long body as a list of texts. Writing it joins them in a shared scratch buffer, which leaves no garbage. */
export class Rope {
  readonly length: number
  readonly parts: readonly string[]
  #whole: Buffer | undefined
  #wasBorrowed = false

  constructor(parts: readonly string[]) {
    this.parts = parts
    let length = 0
    for (const part of parts) length += part.length
    this.length = length
  }

  /** Returns the bytes in a scratch buffer. They are valid until the next call for any rope; see `detachScratch`. */
  borrow(): Buffer {
    // A second call means that many subscribers share this body: keep its bytes.
    if (this.#wasBorrowed) return this.whole()
    this.#wasBorrowed = true
    return this.#fill(scratchFor(this.length))
  }

  /** Returns the bytes in a buffer of their own. */
  whole(): Buffer {
    this.#whole ??= this.#fill(Buffer.allocUnsafeSlow(this.length))
    return this.#whole
  }

  toString(): string {
    return this.parts.join('')
  }

  #fill(buffer: Buffer): Buffer {
    let at = 0
    for (const part of this.parts) at += buffer.write(part, at, 'latin1')
    return buffer.subarray(0, at)
  }
}

/** Call it when the system is still sending these bytes. Their scratch buffer is then not used again. */
export const detachScratch = ({ buffer }: Buffer): void => {
  const index = scratchBuffers.findIndex((each) => each?.buffer === buffer)
  if (index >= 0) scratchBuffers[index] = undefined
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
