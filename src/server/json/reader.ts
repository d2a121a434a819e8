// A streaming JSON reader for request bodies. The protocols use it instead of `JSON.parse`, because a payload is only
// validated and then stored as the bytes that arrived, without building objects. It accepts exactly the texts that
// `JSON.parse` accepts, up to limits on depth and on the number of values.
import { isUtf8 } from 'node:buffer'
import { keepShapes } from '../../core/log/keep-shape.js'
import { ByteSlice } from '../../core/log/record.js'
import type { ByteString } from '../../shared/byte-string.js'
import { NodeError } from '../../shared/errors.js'
import { decodeName } from './recent-names.js'
import { decodeIndex, findStringEnd, registerReader } from './string-end.js'

/** Characters that may follow a backslash, except `u`. */
const escapes = new Set(Buffer.from('"\\/bfnrt'))

export interface JsonLimits {
  readonly maxJsonDepth: number
  /**
   * The maximum number of object properties, array elements and string escapes in one text. Parsing time depends mainly
   * on this count, not on the size in bytes.
   */
  readonly maxJsonValues: number
}

const quote = 0x22
const comma = 0x2c
const minus = 0x2d
const zero = 0x30
const colon = 0x3a
const openBracket = 0x5b
const backslash = 0x5c
const closeBracket = 0x5d
const openBrace = 0x7b
const closeBrace = 0x7d
const plus = 0x2b
const dot = 0x2e
const letterE = 0x65
const letterF = 0x66
const letterN = 0x6e
const letterT = 0x74
const letterU = 0x75
/** Setting this bit converts an ASCII letter to lower case. */
const lowerCaseBit = 0x20

/**
 * A pull parser that reads JSON (RFC 8259, UTF-8) straight from the received bytes, in one pass and
 * without building objects. It throws NodeError `bad_json` for invalid or too deeply nested JSON, and `too_large` for
 * too many values. The whole text is known to be valid only after `end` has returned.
 *
 *     reader.open()
 *     while (reader.nextMember()) if (reader.keyIs('a')) value = reader.string(); else reader.skip()
 */
export class JsonReader {
  /** The byte offset at which the next value starts, or at which the last value ended. */
  at: number
  /** The byte offset of the opening quote of the string that was read last. */
  from = 0
  /** The byte offset just after the closing quote of the string that was read last. */
  #to = 0
  #isEscaped = false
  #depth = 0
  #valuesLeft: number
  /** True directly after an opening bracket, where no comma is expected. */
  #isFirst = false
  /**
   * This reader's id for `findStringEnd`. That function caches a copy of the bytes that it last searched, and uses the
   * id to tell which reader they belong to.
   */
  readonly #readerId: number
  /** True if the string that was read last contains a non-ASCII character. */
  #isWide = false
  /** True if any string so far has contained a non-ASCII character. */
  #isAnyWide = false
  /** Whether the whole text is valid UTF-8. Undefined until that has been checked. */
  #isUtf8: boolean | undefined

  /** Creates a reader for the JSON text in `bytes` between the offsets `start` and `last`. */
  constructor(
    private readonly bytes: Buffer,
    private readonly limits: JsonLimits,
    private readonly start = 0,
    private readonly last = bytes.length,
  ) {
    this.#readerId = registerReader(bytes)
    this.#valuesLeft = limits.maxJsonValues
    this.at = start
    this.#skipSpace()
  }

  /**
   * Skips the byte order mark with which some editors begin a file (RFC 8259, section 8.1). Call it before anything is
   * read. Throws NodeError for the mark of UTF-16.
   */
  skipByteOrderMark(): this {
    const { start } = this
    const first = this.#code(start)
    if (first === 0xfe || first === 0xff) throw new NodeError('bad_json', 'the body must be UTF-8, not UTF-16')
    const hasMark = first === 0xef && this.#code(start + 1) === 0xbb && this.#code(start + 2) === 0xbf
    if (hasMark) {
      this.at = start + 3
      this.#skipSpace()
    }
    return this
  }

  /** Returns the type of the next value by its first byte. The value is checked when it is read. */
  get kind(): 'object' | 'array' | 'string' | 'number' | 'boolean' | 'null' {
    switch (this.#code(this.at)) {
      case openBrace:
        return 'object'
      case openBracket:
        return 'array'
      case quote:
        return 'string'
      case letterT:
      case letterF:
        return 'boolean'
      case letterN:
        return 'null'
      default:
        return 'number'
    }
  }

  /**
   * Consumes the opening bracket of the JSON object or array at the current position, so that its contents can be read.
   */
  open(): void {
    const { maxJsonDepth } = this.limits
    this.#depth++
    if (this.#depth > maxJsonDepth)
      throw new NodeError('bad_json', `the body is nested deeper than ${maxJsonDepth} levels`)
    this.at++
    this.#isFirst = true
  }

  /** Moves to the value of the object's next property. Returns false at the end of the object. */
  nextMember(): boolean {
    if (!this.nextItem(closeBrace)) return false
    this.#skipString()
    this.#skipSpace()
    if (this.#code(this.at) !== colon) this.#fail()
    this.at++
    this.#skipSpace()
    return true
  }

  /** Moves to the next element. Returns false at the bracket that ends the array. */
  nextItem(close = closeBracket): boolean {
    this.#skipSpace()
    if (this.#code(this.at) === close) {
      this.at++
      this.#depth--
      this.#isFirst = false
      return false
    }
    this.#valuesLeft--
    if (this.#valuesLeft < 0) throw new TooManyValuesError(this.limits)
    if (!this.#isFirst) {
      if (this.#code(this.at) !== comma) this.#fail()
      this.at++
      this.#skipSpace()
    }
    return true
  }

  /** Decodes the string that was read last. After `nextMember`, that is the member's key. */
  key(): string {
    const from = this.from + 1
    const to = this.#to - 1
    if (!this.#isEscaped && !this.#isWide) return decodeName(this.bytes, from, to)
    this.checkUtf8(from, to)
    const text = this.bytes.toString('utf8', from, to)
    return this.#isEscaped ? JSON.parse(`"${text}"`) : text
  }

  /**
   * True if the key of the current member is `name`. This is faster than `key`, and also decodes escapes: `"\u0061"`
   * equals `a`.
   */
  keyIs(name: string): boolean {
    if (this.#isEscaped) return decodesTo(this.bytes, this.from + 1, this.#to - 1, name)
    if (this.#to - this.from - 2 !== name.length) return false
    for (let i = 0; i < name.length; i++) if (this.bytes[this.from + 1 + i] !== name.charCodeAt(i)) return false
    return true
  }

  /** Reads a string. It may contain unpaired surrogates. */
  string(): string {
    this.#skipString()
    this.#isFirst = false
    return this.key()
  }

  /** Reads a number. A number that is too large for a double is returned as Infinity. */
  number(): number {
    const from = this.at
    this.#skipNumber()
    this.#isFirst = false
    return Number(this.copy(from, this.at))
  }

  /** Skips a value of any type. */
  skip(): void {
    switch (this.#code(this.at)) {
      case quote:
        this.#skipString()
        break
      case openBrace:
        this.open()
        while (this.nextMember()) this.skip()
        break
      case openBracket:
        this.open()
        while (this.nextItem()) this.skip()
        break
      case letterT:
        this.#skipWord('true')
        break
      case letterF:
        this.#skipWord('false')
        break
      case letterN:
        this.#skipWord('null')
        break
      default:
        this.#skipNumber()
    }
    this.#isFirst = false
  }

  /**
   * Skips a value like `skip`, however deeply it is nested. This finds the end of a message that is too deep, so that
   * only that message is refused. It uses no recursion, which could overflow the stack.
   */
  skipAnyDepth(): void {
    const containers: ('object' | 'array')[] = []
    do {
      const { kind } = this
      if (kind === 'object' || kind === 'array') {
        containers.push(kind)
        this.#depth++
        this.at++
        this.#isFirst = true
      } else this.skip()

      // Move to the next value, past the containers that end before it.
      while (containers.length > 0) {
        const hasNext = containers.at(-1) === 'object' ? this.nextMember() : this.nextItem()
        if (hasNext) break
        containers.pop()
      }
    } while (containers.length > 0)
  }

  /**
   * Reads the next JSON value with the function `read`. If `read` throws, the reader rewinds to the start of the value,
   * and calls `recover` to read it again.
   */
  attempt<Value>(read: () => Value, recover: (error: unknown) => Value): Value {
    const at = this.at
    const depth = this.#depth
    try {
      return read()
    } catch (error) {
      this.at = at
      this.#depth = depth
      return recover(error)
    }
  }

  /** Checks that only white space is left, and that the text is valid UTF-8. */
  end(): void {
    this.#skipSpace()
    if (this.at < this.last) this.#fail()
    this.checkUtf8(this.start, this.last)
  }

  /** Skips a value of any type, and returns its source text as `copy` does. */
  raw(): ByteString {
    const from = this.at
    this.skip()
    return this.copy(from, this.at)
  }

  /** Copies a range of the bytes into a string, which stays valid after the read buffer has been reused. */
  copy(from: number, to: number): ByteString {
    return this.bytes.toString('latin1', from, to)
  }

  /**
   * Returns a view of a range of the bytes, without copying. The view is valid only until the read buffer is reused.
   */
  slice(from: number, to: number): ByteSlice {
    return new ByteSlice(this.bytes, from, to - from)
  }

  /** Returns the byte at this index, or -1 at the end of the text. */
  #code(at: number): number {
    return at < this.last ? (this.bytes[at] ?? -1) : -1
  }

  #skipSpace(): void {
    let at = this.at
    while (isSpace(this.#code(at))) at++
    this.at = at
  }

  /**
   * Validates and skips a string. The position is kept in a local variable, which is faster than a field of this
   * object.
   */
  #skipString(): void {
    let at = this.at
    if (this.#code(at) !== quote) this.#fail()
    this.from = at
    at++
    this.#isEscaped = false
    this.#isWide = false
    for (;;) {
      const found = findStringEnd(this.bytes, at, this.last, this.#readerId)
      if (found < 0) {
        this.#isWide = true
        this.#isAnyWide = true
      }
      at = found < 0 ? decodeIndex(found) : found
      const code = this.#code(at)
      if (code === quote) break
      this.at = at
      if (code !== backslash) this.#fail()
      at = this.#skipEscape()
    }
    this.#to = at + 1
    this.at = at + 1
  }

  /** Validates the escape sequence at the current backslash, and returns the offset after it. */
  #skipEscape(): number {
    this.#valuesLeft--
    if (this.#valuesLeft < 0) throw new TooManyValuesError(this.limits)
    this.at++
    const letter = this.#code(this.at)
    this.#isEscaped = true
    if (letter === letterU) {
      for (let i = 0; i < 4; i++) {
        this.at++
        if (!isHex(this.#code(this.at))) this.#fail()
      }
    } else if (!escapes.has(letter)) this.#fail()
    return this.at + 1
  }

  /** Validates and skips a number: an optional minus, the integer part, and an optional fraction and exponent. */
  #skipNumber(): void {
    if (this.#code(this.at) === minus) this.at++
    if (this.#code(this.at) === zero) this.at++
    else this.#skipDigits()
    if (this.#code(this.at) === dot) {
      this.at++
      this.#skipDigits()
    }

    const hasExponent = (this.#code(this.at) | lowerCaseBit) === letterE
    if (!hasExponent) return
    this.at++
    const sign = this.#code(this.at)
    if (sign === minus || sign === plus) this.at++
    this.#skipDigits()
  }

  #skipDigits(): void {
    let at = this.at
    if (!isDigit(this.#code(at))) this.#fail()
    while (isDigit(this.#code(at))) at++
    this.at = at
  }

  #skipWord(word: string): void {
    for (let i = 0; i < word.length; i++) {
      if (this.#code(this.at) !== word.charCodeAt(i)) this.#fail()
      this.at++
    }
  }

  #fail(): never {
    const what = this.at < this.last ? `has a syntax error at byte ${this.at - this.start}` : 'ends too early'
    throw new NodeError('bad_json', `the body is not JSON: it ${what}`)
  }

  /** Throws unless this range of the bytes, which must have been read already, is valid UTF-8. */
  checkUtf8(from: number, to: number): void {
    if (!this.#isAnyWide) return
    this.#isUtf8 ??= isUtf8(this.bytes.subarray(this.start, this.last))
    const isValid = this.#isUtf8 || isUtf8(this.bytes.subarray(from, to))
    if (!isValid) throw new NodeError('bad_json', 'the body is not UTF-8')
  }
}

const isSpace = (code: number): boolean => code === 0x20 || code === 0x0a || code === 0x0d || code === 0x09

const isDigit = (code: number): boolean => code >= 0x30 && code <= 0x39

const isHex = (code: number): boolean => isDigit(code) || ((code | 0x20) >= 0x61 && (code | 0x20) <= 0x66)

const hexValue = (code: number): number => (isDigit(code) ? code - 0x30 : (code | 0x20) - 0x57)

/**
 * True if the JSON string between `from` and `to` equals `name` once its escapes are decoded. `name` has only letters,
 * digits and `_`.
 */
const decodesTo = (bytes: Buffer, from: number, to: number, name: string): boolean => {
  let at = from
  for (let i = 0; i < name.length; i++) {
    let code = bytes[at++]
    if (code === backslash && bytes[at++] === letterU) {
      code = 0
      // Decode the four hex digits of a `\u` escape.
      for (const end = at + 4; at < end; at++) code = 16 * code + hexValue(bytes[at] ?? 0)
    }
    if (code !== name.charCodeAt(i)) return false
  }
  return at === to
}

/**
 * The error for a text that exceeds `maxJsonValues`. The value at which the reader has stopped need not be at fault.
 */
export class TooManyValuesError extends NodeError {
  constructor({ maxJsonValues }: JsonLimits) {
    super('too_large', `the body has more than ${maxJsonValues} values and escapes: send fewer messages at a time`)
  }
}

keepShapes(new JsonReader(Buffer.alloc(0), { maxJsonDepth: 0, maxJsonValues: 0 }))
