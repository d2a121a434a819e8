import type { ByteString } from '../../shared/byte-string.js'

// biome-ignore lint/suspicious/noControlCharactersInRegex: the characters that UTF-8 writes as one byte
const ascii = /^[\u0000-\u007f]*$/

/** Returns the UTF-8 bytes of a text. */
export const toByteString = (text: string): ByteString =>
  ascii.test(text) ? text : Buffer.from(text).toString('latin1')
