// Checks the names that clients send: of channels, tenants, users and idempotency keys.

import { NodeError } from '../../shared/errors.js'
import { maxUserBytes } from '../../shared/token-limits.js'
import { readInteger, readString, refuse } from '../json/fields.js'
import type { JsonReader } from '../json/reader.js'
import type { HttpOptions } from './limits.js'

/**
 * Matches the characters that names must not contain: control characters and lone surrogates. UTF-8 encodes every lone
 * surrogate as U+FFFD, so different names would collide.
 */
const forbidden = /[\p{Cc}\p{Cs}]/u

/** Matches ASCII names, whose length in bytes equals their length in characters. */
const plain = /^[ -~]+$/

/** True if the text has 1 to `maxBytes` bytes, and no control characters. */
export const isValidName = (text: string, maxBytes: number): boolean => {
  if (text === '' || text.length > maxBytes) return false
  if (plain.test(text)) return true
  return Buffer.byteLength(text) <= maxBytes && !forbidden.test(text)
}

/** Maximum length of names, in bytes. */
export type NameLimits = Pick<HttpOptions, 'maxChannelBytes' | 'maxKeyBytes'>

export const checkChannel = (name: string, { maxChannelBytes }: NameLimits): string => {
  if (isValidName(name, maxChannelBytes)) return name
  throw new NodeError('bad_channel', `a channel's name is 1 to ${maxChannelBytes} bytes without control characters`)
}

/**
 * Returns the name of a tenant if it is valid, or throws. `.` and `..` are refused, because clients and proxies
 * resolve them in paths.
 */
export const checkTenant = (name: string, { maxChannelBytes }: NameLimits): string => {
  if (isValidName(name, maxChannelBytes) && name !== '.' && name !== '..') return name
  return refuse(`a tenant's name is 1 to ${maxChannelBytes} bytes without control characters, and not . or ..`)
}

export const checkUser = (user: string): string =>
  isValidName(user, maxUserBytes) ? user : refuse(`user must be the sub of a token, of 1 to ${maxUserBytes} bytes`)

const integers = { min: Number.MIN_SAFE_INTEGER, max: Number.MAX_SAFE_INTEGER }

/** Reads a user id. Like the claim `sub`, it may be a string or an integer. */
export const readUser = (reader: JsonReader): string => {
  const user = reader.kind === 'number' ? String(readInteger(reader, 'user', integers)) : readString(reader, 'user')
  return checkUser(user)
}

export const checkKey = (key: string, { maxKeyBytes }: NameLimits): string => {
  if (isValidName(key, maxKeyBytes)) return key
  throw new NodeError('bad_key', `an idempotency key is 1 to ${maxKeyBytes} bytes without control characters`)
}
