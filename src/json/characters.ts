/** Characters that may follow a backslash, except `u`. */
export const escapes = new Set(Buffer.from('"\\/bfnrt'))

export const isSpace = (code: number): boolean => code === 0x20 || code === 0x0a || code === 0x0d || code === 0x09

export const isDigit = (code: number): boolean => code >= 0x30 && code <= 0x39

export const isHex = (code: number): boolean => isDigit(code) || ((code | 0x20) >= 0x61 && (code | 0x20) <= 0x66)

const hexValue = (code: number): number => (isDigit(code) ? code - 0x30 : (code | 0x20) - 0x57)

/** True if the valid JSON string between `from` and `to` means `name`, which has letters, digits and `_` only. */
export const spells = (bytes: Buffer, from: number, to: number, name: string): boolean => {
  let at = from
  for (let i = 0; i < name.length; i++) {
    let code = bytes[at++]
    if (code === 0x5c && bytes[at++] === 0x75) {
      code = 0
      for (const end = at + 4; at < end; at++) code = 16 * code + hexValue(bytes[at] ?? 0)
    }
    if (code !== name.charCodeAt(i)) return false
  }
  return at === to
}
