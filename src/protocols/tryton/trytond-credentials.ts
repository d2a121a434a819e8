import type { IncomingHttpHeaders } from 'node:http'

/** A session of trytond as sent by a client, not yet checked. */
export interface Credentials {
  readonly login: string
  readonly user: number
  readonly key: string
  /** Where the client sent the session. trytond must get it in the same place. */
  readonly carrier: 'header' | 'cookie'
}

const tokenMax = 2048
const cookieName = 'tryton_session'

/**
 * Parses `login:user:key` from the right, because a login may contain colons.
 * Some versions of trytond parse from the left, but they refuse such logins. So no version sees another user here.
 */
const parse = (text: string, carrier: Credentials['carrier']): Credentials | undefined => {
  const parts = /^(.*):([1-9]\d{0,14}):([\w-]{1,256})$/s.exec(text)
  if (!parts) return undefined
  const [, login = '', user, key = ''] = parts
  return { login, user: Number(user), key, carrier }
}

/** Accepts only strict base64, because decoders treat other characters differently. */
const decoded = (token: string): string | undefined => {
  if (token.length > tokenMax || !/^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/.test(token)) {
    return undefined
  }
  return Buffer.from(token, 'base64').toString()
}

const fromHeader = (authorization: string): Credentials | undefined => {
  const token = /^session +(\S+) *$/i.exec(authorization)?.[1]
  const text = token === undefined ? undefined : decoded(token)
  return text === undefined ? undefined : parse(text, 'header')
}

const cookieOf = (header: string): string | undefined =>
  header
    .split(';')
    .map((each) => each.trim())
    .find((each) => each.startsWith(`${cookieName}=`))
    ?.slice(cookieName.length + 1)

/** Removes quotes and escapes: `\"`, `\\`, and `\` with three octal digits for a byte of UTF-8. */
const unquoted = (value: string): string => {
  if (!/^".*"$/s.test(value)) return Buffer.from(value, 'latin1').toString()
  const bytes = value
    .slice(1, -1)
    .replace(/\\(?:([0-3][0-7]{2})|(.))/gs, (_, octal: string | undefined, plain: string) =>
      octal === undefined ? plain : String.fromCharCode(Number.parseInt(octal, 8)),
    )
  return Buffer.from(bytes, 'latin1').toString()
}

const quoted = (text: string): string => {
  if (/^[\w!#$%&'*+.^`|~:@/-]*$/.test(text)) return text
  const octal = (byte: string): string => `\\${byte.charCodeAt(0).toString(8).padStart(3, '0')}`
  return `"${Buffer.from(text)
    .toString('latin1')
    .replace(/[^\w!#$%&'*+.^`|~:@/ -]/g, octal)}"`
}

/**
 * Reads the session from a request. The cookie has priority over the header, even if it is invalid, as in trytond.
 */
export const readCredentials = ({ authorization, cookie }: IncomingHttpHeaders): Credentials | undefined => {
  const value = cookie === undefined ? undefined : cookieOf(cookie)
  if (value !== undefined) return value.length > tokenMax ? undefined : parse(unquoted(value), 'cookie')
  return authorization === undefined ? undefined : fromHeader(authorization)
}

/** Writes the session that was parsed here, so that trytond cannot read another one from the original header. */
export const writeCredentials = ({ login, user, key, carrier }: Credentials): { readonly [name: string]: string } => {
  const text = `${login}:${user}:${key}`
  return carrier === 'cookie'
    ? { Cookie: `${cookieName}=${quoted(text)}` }
    : { Authorization: `Session ${Buffer.from(text).toString('base64')}` }
}
