// Checks the names that clients send: of channels, tenants and idempotency keys.
import { BusError } from '../core/errors.js'
import { refuse } from '../json/fields.js'

/**
 * Matches the characters that names must not contain: control characters and lone surrogates. UTF-8 encodes every lone
 * surrogate as U+FFFD, so different names would collide.
 */
const forbidden = /[\p{Cc}\p{Cs}]/u

/** Matches ASCII names, whose length in bytes equals their length in characters. */
const plain = /^[ -~]+$/

/** True if the text has 1 to `bytesMax` bytes, and no control characters. */
export const fits = (text: string, bytesMax: number): boolean => {
  if (text === '' || text.length > bytesMax) return false
  return plain.test(text) || (Buffer.byteLength(text) <= bytesMax && !forbidden.test(text))
}

/** Maximum length of names, in bytes. */
export interface NameLimits {
  readonly channelBytes: number
  readonly keyBytes: number
}

export const checkChannel = (name: string, { channelBytes }: NameLimits): string => {
  if (fits(name, channelBytes)) return name
  throw new BusError('bad_channel', `a channel's name is 1 to ${channelBytes} bytes without control characters`)
}

/**
 * Returns the name of a tenant if it is valid, or throws. `.` and `..` are refused, because clients and proxies
 * resolve them in paths.
 */
export const checkTenant = (name: string, { channelBytes }: NameLimits): string => {
  if (fits(name, channelBytes) && name !== '.' && name !== '..') return name
  return refuse(`a tenant's name is 1 to ${channelBytes} bytes without control characters, and not . or ..`)
}

export const checkKey = (key: string, { keyBytes }: NameLimits): string => {
  if (fits(key, keyBytes)) return key
  throw new BusError('bad_key', `an idempotency key is 1 to ${keyBytes} bytes without control characters`)
}
