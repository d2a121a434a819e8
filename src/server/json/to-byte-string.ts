// biome-ignore lint/suspicious/noControlCharactersInRegex: the characters that UTF-8 writes as one byte
const ascii = /^[\u0000-\u007f]*$/

/**
 * Returns the UTF-8 bytes of a text as a latin1 string, with one character per byte. Sockets write such strings
 * fastest.
 */
export const toByteString = (text: string): string => (ascii.test(text) ? text : Buffer.from(text).toString('latin1'))
