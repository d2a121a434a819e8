// Decodes text files in the encodings that editors and shells write, which are recognized by their byte order mark.
import { readFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { TextDecoder } from 'node:util'
import { refuseOption } from '../../shared/errors.js'

/** The byte order marks of UTF-16, with which Windows programs such as PowerShell begin text files. */
const marks = [
  { encoding: 'utf-16le', bytes: [0xff, 0xfe] },
  { encoding: 'utf-16be', bytes: [0xfe, 0xff] },
] as const

/** Returns a decoder for text that begins with these bytes. It removes the byte order mark. The default is UTF-8. */
export const decoderFor = (start: Uint8Array, options?: { readonly fatal: boolean }): TextDecoder => {
  const mark = marks.find(({ bytes }) => bytes.every((byte, i) => start[i] === byte))
  return new TextDecoder(mark?.encoding, options)
}

/** Returns the number of the line in which the character at this index stands. */
export const countLines = (text: string, index: number): number => text.slice(0, index).split('\n').length

/** Throws NodeError `bad_option` for invalid text, because a replaced character would silently change a name. */
const decode = (bytes: Uint8Array, file: string): string => {
  try {
    return decoderFor(bytes, { fatal: true }).decode(bytes)
  } catch {
    const lossy = decoderFor(bytes).decode(bytes)
    return refuseOption(
      `line ${countLines(lossy, lossy.indexOf('\ufffd'))} of ${file} is not UTF-8: save the file as UTF-8`,
    )
  }
}

export const readText = async (file: string): Promise<string> => decode(await readFile(file), file)

export const readTextSync = (file: string): string => decode(readFileSync(file), file)
