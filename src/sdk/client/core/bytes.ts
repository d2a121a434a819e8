// Converts between bytes and text, without `TextEncoder` and `TextDecoder`, which some versions of React Native lack.
import type { ByteString } from '../../../shared/byte-string.js'

export const decodeUtf8 = (bytes: ByteString): string =>
  decodeURIComponent(bytes.replace(/[%\x80-\xff]/g, (byte) => `%${byte.charCodeAt(0).toString(16)}`))

const decodeEscape = (_: string, hex: string): ByteString => String.fromCharCode(Number.parseInt(hex, 16))

export const encodeUtf8 = (text: string): ByteString =>
  text.replace(/[\x80-\uffff]+/g, (wide) => encodeURIComponent(wide).replace(/%(..)/g, decodeEscape))

/** The most arguments of one call. Engines limit their number. */
const maxArguments = 8192

export const toByteString = (bytes: Uint8Array): ByteString => {
  let text = ''
  for (let at = 0; at < bytes.length; at += maxArguments)
    text += Reflect.apply(String.fromCharCode, undefined, bytes.subarray(at, at + maxArguments))
  return text
}

/** Returns the bytes of `start`, followed by those of `rest`. */
export const joinBytes = (start: ByteString, rest: readonly Uint8Array[] = []): Uint8Array<ArrayBuffer> => {
  const bytes = new Uint8Array(rest.reduce((sum, { length }) => sum + length, start.length))
  let at = 0
  for (; at < start.length; at++) bytes[at] = start.charCodeAt(at)
  for (const part of rest) {
    bytes.set(part, at)
    at += part.length
  }
  return bytes
}

/** Returns a copy of the bytes of an `ArrayBuffer` or of a view on one, or undefined for any other value. */
export const copyBytes = (value: unknown): Uint8Array | undefined => {
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength).slice()
  return value instanceof ArrayBuffer ? new Uint8Array(value).slice() : undefined
}
