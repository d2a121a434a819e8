// Reads what a JSON Web Token says about itself. The client verifies nothing: it only decides when to renew a token,
// and which token to send for a channel.

import { parseJson } from '../../../shared/parse-json.js'
import { decodeUtf8 } from './bytes.js'

/** The claims that list channels. Joining a room needs both. */
export type Permission = 'subscribe' | 'publish'

export type Claims = { readonly [name in Permission | 'exp' | 'iat' | 'sub']?: unknown }

/** Decodes the claims of a JSON Web Token without verifying it. Returns an empty object for any other kind of token. */
export const decodeClaims = (token: string): Claims => {
  try {
    const base64url = token.split('.')[1] ?? ''
    const base64 = base64url.replace(/-/g, '+').replace(/_/g, '/')
    return parseJson(decodeUtf8(atob(base64))) ?? {}
  } catch {
    return {}
  }
}

/** True if a name fits a pattern, in which `*` matches any characters. It never backtracks, like the nodes' `Glob`. */
const matches = (pattern: string, name: string): boolean => {
  const [prefix = '', ...middle] = pattern.split('*')
  const suffix = middle.pop()
  if (suffix === undefined) return name === pattern
  if (!name.startsWith(prefix) || !name.endsWith(suffix)) return false
  let at = prefix.length
  for (const part of middle) {
    const found = name.indexOf(part, at)
    if (found < 0) return false
    at = found + part.length
  }
  return at <= name.length - suffix.length
}

/** True if a claim such as `subscribe`, which is one pattern or a list of them, covers this channel or pattern. */
export const covers = (claim: unknown, name: string): boolean =>
  [claim].flat().some((pattern) => typeof pattern === 'string' && matches(pattern, name))
