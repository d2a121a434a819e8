// Parses the list of revoked tokens, and checks tokens against it.

import { refuseOption } from '../../shared/errors.js'
import { parseJson } from '../../shared/parse-json.js'

/** Claims that identify a token for revocation. */
export interface RevocableClaims {
  readonly sub?: string | undefined
  readonly jti?: string | undefined
  /** When the token was issued, in seconds since 1970. */
  readonly iat: number
}

const forms = '"jti ID", "sub USER", "sub USER before TIME" or "before TIME", with a time such as 2026-12-18T10:00:00Z'

const syntax =
  'Put an ID or USER in double quotes if it has spaces or characters other than "_.:@|+/=~$%-". Begin a comment with " # "'

/**
 * Matches a token id or user id that may be written without quotes in the file of revoked tokens. An unquoted value
 * with any other character is an error: it is probably a remark, a list or a pattern, and would silently revoke
 * nothing.
 */
const bareValue = /[\p{L}\p{M}\p{N}_.:@|+/=~$%-]+/u.source
const quotedValue = /"(?:[^"\\]|\\.)+"/.source
const rulePattern = new RegExp(
  String.raw`^(?:(jti|sub)\s+(${bareValue}|${quotedValue})(?:\s+|$))?(?:before\s+(\S+)(?:\s+|$))?(?:#(?:\s.*)?)?$`,
  'u',
)

/** Removes the quotes from a value by parsing it as a JSON string. Returns undefined if the quoted value is invalid. */
const unquote = (value: string): string | undefined =>
  value.startsWith('"') ? (parseJson(value) as string | undefined) : value

/** Converts an ISO 8601 time with a time zone to seconds since 1970. Returns undefined for any other text. */
export const parseTime = (text: string): number | undefined => {
  if (!/^\d{4}-\d\d-\d\dT\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d:\d\d)$/.test(text)) return undefined
  const ms = Date.parse(text)
  return Number.isNaN(ms) ? undefined : ms / 1000
}

/** The rules that revoke tokens before they expire: by token id, by user, or by time of issue. */
export class RevokedTokens {
  readonly #ids = new Set<string>()
  /** A cutoff time for each revoked user. The user's tokens that were issued before that time are revoked. */
  readonly #users = new Map<string, number>()
  #before = Number.NEGATIVE_INFINITY

  /**
   * Parses one line of the file of revoked tokens, and adds its rule. Returns false if the line is not a valid rule.
   */
  add(line: string): boolean {
    // `claim` is `jti`, `sub` or missing. A rule without a time covers all of the user's tokens, whenever they are
    // issued.
    const [, claim, written = '', time] = rulePattern.exec(line) ?? []
    const before = time === undefined ? Number.POSITIVE_INFINITY : parseTime(time)
    const value = unquote(written)
    if (before === undefined || value === undefined) return false

    if (claim === 'jti' && time === undefined) this.#ids.add(value)
    else if (claim === 'sub') this.#users.set(value, Math.max(before, this.#users.get(value) ?? before))
    else if (claim === undefined && time !== undefined) this.#before = Math.max(before, this.#before)
    else return false
    return true
  }

  /** True if a rule revokes the token. */
  has({ jti, sub, iat }: RevocableClaims): boolean {
    if (jti !== undefined && this.#ids.has(jti)) return true
    if (iat < this.#before) return true
    const before = sub === undefined ? undefined : this.#users.get(sub)
    return before !== undefined && iat < before
  }
}

/**
 * Parses the file of `--revoked-tokens`: one rule per line, and comments that begin with `#`. An empty file is refused,
 * because it may have been truncated by accident, which would make revoked tokens valid again.
 */
export const readRevokedTokens = (text: string, file: string): RevokedTokens => {
  if (text.trim() === '') refuseOption(`${file} is empty: if no token is revoked, write "# none" into it`)
  const revoked = new RevokedTokens()
  for (const [i, line] of text.split(/\r\n?|\n/).entries()) {
    const rule = line.trim()
    const location = `line ${i + 1} of ${file}`
    if (/^sub\s+"?api-key(?:[:"\s]|$)/.test(rule))
      refuseOption(`${location} names an API key: remove the key from --api-key-file instead`)
    if (rule === '' || rule.startsWith('#')) continue
    const isValid = revoked.add(rule)
    if (!isValid) refuseOption(`${location} must be ${forms}. ${syntax}`)
  }
  return revoked
}
