// The HTTP requests that a node sends to trytond, Tryton's server, and the parsing of Tryton's session headers and
// cookies. The session check and `carillon doctor` use this file. None of the requests changes anything in Tryton.
// Credentials are parsed strictly, so that trytond and the node cannot disagree about who the user is.
import { Agent, type IncomingHttpHeaders, request as requestHttp } from 'node:http'
import { Agent as AgentTls, request as requestHttps } from 'node:https'
import { isIP } from 'node:net'
import { missing } from '../../../shared/missing.js'

/** The Tryton session credentials that a client has sent. They have not been verified yet. */
export interface Credentials {
  readonly login: string
  readonly user: number
  readonly key: string
  /**
   * Whether the client sent the session in a header or a cookie. The node must pass the session to trytond in the same
   * way.
   */
  readonly carrier: 'header' | 'cookie'
}

const maxToken = 2048
const cookieName = 'tryton_session'

/** A response of trytond, or of a proxy in front of it. */
export interface TrytondResponse {
  readonly status: number
  readonly body: string
  readonly location?: string | undefined
}

export interface SessionQuery {
  readonly database: string
  readonly credentials: Credentials
  /** The client's IP address. From Tryton 7.8, a session is valid only from the address that created it. */
  readonly address: string
  /** The `Host` header of the client's request. trytond may restrict a database to one host name. */
  readonly host?: string | undefined
}

/** What follows the database name in the path of a JSON-RPC call: nothing before Tryton 8, and `rpc/` from then on. */
export type CallPath = '' | 'rpc/'

/**
 * The request body for checking a session: a call to an RPC method that does not exist, and so changes nothing. trytond
 * reports the unknown method only if the session is valid, and otherwise responds with 401.
 */
const checkBody = JSON.stringify({ id: 1, method: 'model.res.user.session_check', params: [{}] })

const versionBody = JSON.stringify({ id: 1, method: 'common.server.version', params: [] })

/**
 * How many times the value of an `X-Forwarded` header is repeated. trytond picks one entry according to its
 * `num_proxies` setting, so with enough copies it gets the right value under any setting.
 */
const forwardedEntries = 16

const formatForwarded = (value: string): string => new Array(forwardedEntries).fill(value).join(', ')

/**
 * Returns the header that names the client's host, if that is a well-formed name. From Tryton 8, trytond loads a
 * database that has a `hostname` only for a request to that host. `Host` is left alone, because a proxy routes by it.
 */
const forwardHost = (host = ''): { readonly [name: string]: string } => {
  const name = /^((?:[\w-]{1,63}\.){0,8}[\w-]{1,63})(?::\d+)?$/.exec(host)?.[1]
  return name === undefined ? {} : { 'X-Forwarded-Host': formatForwarded(name) }
}

/**
 * A fake session, for testing that trytond refuses invalid sessions. The base64 padding is removed so that trytond
 * refuses the session without logging a failed login, which could get the node's address banned.
 */
const fakeSession = `Session ${Buffer.from(`nobody:1:${'0'.repeat(64)}`)
  .toString('base64')
  .replace(/=+$/, '')}`

/** The maximum number of bytes that the node reads from a response of trytond. The rest is ignored. */
const maxResponseBytes = 64 * 1024

interface TrytondRequest {
  readonly path: string
  readonly headers?: { readonly [name: string]: string }
  /** The body of a POST request. If there is no body, the request is a GET. */
  readonly body?: string
}

const json = { 'Content-Type': 'application/json' }

/** Builds the request to trytond that checks the session given in `headers`. */
const createCheck = (database: string, path: CallPath, headers: TrytondRequest['headers']): TrytondRequest => ({
  path: `${encodeURIComponent(database)}/${path}`,
  headers: { ...headers, ...json },
  body: checkBody,
})

/** Sends requests to trytond. Each method rejects if the signal aborts before the response arrives. */
export class Trytond {
  readonly #base: string
  readonly #agent: Agent

  constructor(url: string) {
    this.#base = url.replace(/\/*$/, '/')
    const options = { keepAlive: true, scheduling: 'lifo' } as const
    this.#agent = new URL(url).protocol === 'https:' ? new AgentTls(options) : new Agent(options)
  }

  /** Sends the RPC call that tests a session to trytond, with the client's session and address. */
  checkSession(
    { database, credentials, address, host }: SessionQuery,
    path: CallPath,
    signal: AbortSignal,
  ): Promise<TrytondResponse> {
    const forwarded = {
      ...forwardHost(host),
      ...(isIP(address) > 0 && { 'X-Forwarded-For': formatForwarded(address) }),
    }
    return this.#send(createCheck(database, path, { ...writeCredentials(credentials), ...forwarded }), signal)
  }

  /**
   * Sends the RPC call that tests a session, but with a fake session, to learn how this trytond responds to an invalid
   * session.
   */
  checkFakeSession(
    { database, host }: Pick<SessionQuery, 'database' | 'host'>,
    path: CallPath,
    signal: AbortSignal,
  ): Promise<TrytondResponse> {
    return this.#send(createCheck(database, path, { Authorization: fakeSession, ...forwardHost(host) }), signal)
  }

  getVersion(path: CallPath, signal: AbortSignal): Promise<TrytondResponse> {
    return this.#send({ path, headers: json, body: versionBody }, signal)
  }

  /**
   * Requests an RPC path without its last slash, on behalf of this origin. trytond redirects to the origin that it
   * sees.
   */
  requestRedirect(
    path: CallPath,
    { scheme, host }: { readonly scheme: string; readonly host: string },
    signal: AbortSignal,
  ): Promise<TrytondResponse> {
    const headers = { 'X-Forwarded-Proto': formatForwarded(scheme), ...forwardHost(host), ...json }
    return this.#send({ path: `carillon/${path}`.slice(0, -1), headers, body: '{}' }, signal)
  }

  /** Requests the REST API of trytond 8 without credentials. It responds with 401 if it serves the database, or 404. */
  probeDatabase(
    { database, host }: Pick<SessionQuery, 'database' | 'host'>,
    signal: AbortSignal,
  ): Promise<TrytondResponse> {
    return this.#send(
      { path: `${encodeURIComponent(database)}/rest/model/res.user`, headers: forwardHost(host) },
      signal,
    )
  }

  /**
   * True if trytond can open the database. The test requests a nonexistent avatar, which needs no session, and gets 404
   * only if the database could be opened.
   */
  async canUse(database: string, signal: AbortSignal): Promise<boolean> {
    const name = Buffer.from(database).toString('base64').replaceAll('+', '-').replaceAll('/', '_')
    const path = `avatar/${name}/${'0'.repeat(32)}`
    return (await this.#send({ path }, signal)).status === 404
  }

  close(): void {
    this.#agent.destroy()
  }

  /** Sends one request to trytond, and resolves with the status and the start of the body. */
  #send(request: TrytondRequest, signal: AbortSignal, mayRetry = true): Promise<TrytondResponse> {
    const { path, headers, body } = request
    return new Promise((resolve, reject) => {
      const fail = (error: Error): void => reject(signal.aborted ? new Error('trytond did not respond in time') : error)
      const method = body === undefined ? 'GET' : 'POST'
      const open = this.#base.startsWith('https:') ? requestHttps : requestHttp
      const outgoing = open(`${this.#base}${path}`, { method, headers, agent: this.#agent, signal })

      outgoing.on('error', (error: NodeJS.ErrnoException) => {
        // Retry once if trytond closed the idle connection just as we reused it. That is safe, because the request
        // changes nothing.
        const isStale = outgoing.reusedSocket && error.code === 'ECONNRESET'
        if (isStale && mayRetry) resolve(this.#send(request, signal, false))
        else fail(error)
      })

      outgoing.on('response', (response) => {
        const { location } = response.headers
        let text = ''
        response.setEncoding('utf8')
        response.on('error', fail)
        response.on('data', (chunk: string) => {
          if (text.length < maxResponseBytes) text += chunk
        })
        response.on('end', () => resolve({ status: response.statusCode ?? missing(), body: text, location }))
      })

      outgoing.end(body)
    })
  }
}

/**
 * Splits Tryton's session string `login:user:key` at its last two colons, because the login may itself contain colons.
 * Some versions of trytond split at the first two colons, but those versions refuse logins with a colon, so trytond and
 * the node never disagree about the user.
 */
const parse = (text: string, carrier: Credentials['carrier']): Credentials | undefined => {
  const parts = /^(.*):([1-9]\d{0,14}):([\w-]{1,256})$/s.exec(text)
  if (!parts) return undefined
  const [, login = '', user, key = ''] = parts
  return { login, user: Number(user), key, carrier }
}

/** Matches strict base64. Anything else is refused, because trytond might decode it differently than we do. */
const base64 = /^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/

/** Parses the header `Authorization: Session BASE64`. Returns undefined if it has any other form. */
const parseHeader = (authorization: string): Credentials | undefined => {
  const token = /^session +(\S+) *$/i.exec(authorization)?.[1]
  if (token === undefined || token.length > maxToken || !base64.test(token)) return undefined
  return parse(Buffer.from(token, 'base64').toString(), 'header')
}

/** Returns the value of Tryton's session cookie in a `Cookie` header, if it is there. */
const readCookie = (header: string): string | undefined =>
  header
    .split(';')
    .map((each) => each.trim())
    .find((each) => each.startsWith(`${cookieName}=`))
    ?.slice(cookieName.length + 1)

/**
 * Decodes a quoted cookie value as Python does: it removes the quotes, and resolves `\"`, `\\` and three-digit octal
 * escapes.
 */
const unquote = (value: string): string => {
  if (!/^".*"$/s.test(value)) return Buffer.from(value, 'latin1').toString()
  const bytes = value
    .slice(1, -1)
    .replace(/\\(?:([0-3][0-7]{2})|(.))/gs, (_, octal: string | undefined, plain: string) =>
      octal === undefined ? plain : String.fromCharCode(Number.parseInt(octal, 8)),
    )
  return Buffer.from(bytes, 'latin1').toString()
}

/** Encodes a cookie value as Python does: in quotes and with octal escapes, if it has special characters. */
const quote = (text: string): string => {
  if (/^[\w!#$%&'*+.^`|~:@/-]*$/.test(text)) return text
  const octal = (byte: string): string => `\\${byte.charCodeAt(0).toString(8).padStart(3, '0')}`
  const bytes = Buffer.from(text).toString('latin1')
  const escaped = bytes.replace(/[^\w!#$%&'*+.^`|~:@/ -]/g, octal)
  return `"${escaped}"`
}

/** Returns the decoded session cookie of a request, or the empty string. Like trytond, it ignores an empty cookie. */
const readSessionCookie = ({ cookie = '' }: IncomingHttpHeaders): string => unquote(readCookie(cookie) ?? '')

/** True if a request has both a cookie and a header, so that its session depends on the version of trytond. */
export const hasBothCarriers = (headers: IncomingHttpHeaders): boolean =>
  headers.authorization !== undefined && readSessionCookie(headers) !== ''

/**
 * Reads the session from a request. If trytond reads cookies, the cookie has priority over the header, even if it is
 * invalid.
 */
export const readCredentials = (headers: IncomingHttpHeaders, readsCookie = true): Credentials | undefined => {
  const cookie = readsCookie ? readSessionCookie(headers) : ''
  if (cookie !== '') return cookie.length > maxToken ? undefined : parse(cookie, 'cookie')
  return headers.authorization === undefined ? undefined : parseHeader(headers.authorization)
}

/**
 * Builds the header that passes a client's session to trytond (Tryton's server). The header is built from the values
 * that the node parsed, not copied from the client, so that trytond cannot read a different session from it than the
 * node did.
 */
export const writeCredentials = ({ login, user, key, carrier }: Credentials): { readonly [name: string]: string } => {
  const text = `${login}:${user}:${key}`
  return carrier === 'cookie'
    ? { Cookie: `${cookieName}=${quote(text)}` }
    : { Authorization: `Session ${Buffer.from(text).toString('base64')}` }
}
