// The type of payloads and frames that are held as strings.

/**
 * Bytes, held as a latin1 string with one character for each byte. Text is encoded as UTF-8 first, so `length` is the
 * size in bytes. V8 stores such a string in one byte for each character, and a socket writes it without encoding it.
 */
export type ByteString = string
