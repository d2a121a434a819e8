// `createTokenRoute`: the application's route that issues a user's token, and a grant for each channel that the user's
// tab requests and the application permits. `sdk/python/carillon/_token_route.py` is the same route for Python.
import { parseJson } from '../../shared/parse-json.js'
import { covers } from '../client/core/claims.js'
import { checkOptions } from '../client/core/options.js'
import { isValidName, type SignOptions, type TokenClaims } from './claims.js'
import { type SigningKey, signToken, toSigningKey } from './sign.js'

/**
 * A user's access to one document. A grant for `doc:7` permits subscribing to `doc:7` and to `doc:7:*`, and joining the
 * rooms with those names. `revoke` removes all of that by the one name.
 */
export interface Grant {
  /** The document's name. It must not contain `*`. */
  readonly channel: string
  /** The channels of this document to which the user may publish, such as `doc:7:typing`, or true for all of them. */
  readonly publish?: boolean | readonly string[] | undefined
  /** What the document's rooms show about the user, such as a role. It is added to the user's own `info`. */
  readonly info?: object | undefined
}

/** The id of the signed-in user, or the claims of the user's token, such as `{ sub, subscribe, info }`. */
export type TokenUser = string | number | (TokenClaims & { readonly sub: string })

export interface AuthorizeRequest {
  /** The user's id. */
  readonly user: string
  /**
   * The channels that the user's tab wants now. They come from the page, so they are untrusted. A room is listed as its
   * channel, such as `presence:doc:7`, and a pattern as the text before its first `*`.
   */
  readonly channels: readonly string[]
  readonly request: Request
}

type Awaitable<Value> = Value | PromiseLike<Value>

export interface TokenRouteOptions extends Pick<SignOptions, 'keyId'> {
  /** The text of the nodes' secret file, or a private `CryptoKey`. */
  readonly secret: string | SigningKey
  /**
   * Returns the signed-in user, or nothing for a visitor, who gets status 401. To give visitors public channels, return
   * a guest's id. An id with `*` gets status 403, so encode that character.
   */
  readonly user: (request: Request) => Awaitable<TokenUser | null | undefined>
  /**
   * Returns what the user may use of the requested channels. A name permits subscribing to exactly that channel, or
   * joining that room. A {@link Grant} covers a whole document. If this throws, the client retries.
   */
  readonly authorize?: ((request: AuthorizeRequest) => Awaitable<Iterable<string | Grant>>) | undefined
  /** The lifetime of the tokens in seconds. Default: 600. */
  readonly expiresIn?: number | undefined
}

/** The limits of one request. `maxChannels` is the most that a node allows on one connection. */
export const tokenRouteLimits = { maxChannels: 10_000, maxBodyBytes: 2 ** 21, maxNameLength: 256 }

const roomPrefix = 'presence:'

/**
 * Returns a handler for `POST` requests that issues tokens. The body `{ "channels": […] }` gets the response
 * `{ "token": "…", "grants": […] }`, which a token function of `connect` can return as it is. Centrifugo's SDKs send
 * `{ "channel": "…" }`, and get that channel's `{ "token": "…" }` or status 403.
 *
 * The handler rejects if `user` or `authorize` throws, and with TypeError if they return an invalid value.
 *
 * @example
 * ```ts
 * import { createTokenRoute } from 'carillon/token'
 *
 * declare function findUserId(request: Request): Promise<string | undefined>
 * declare function listPermitted(user: string, channels: readonly string[]): Promise<string[]>
 *
 * export const POST = createTokenRoute({
 *   secret: process.env.CARILLON_JWT_SECRET ?? '',
 *   user: findUserId,
 *   authorize: ({ user, channels }) => listPermitted(user, channels),
 * })
 * ```
 */
export const createTokenRoute = (options: TokenRouteOptions): ((request: Request) => Promise<Response>) => {
  checkOptions('createTokenRoute', options, ['secret', 'user', 'authorize', 'expiresIn', 'keyId'])
  const { secret, authorize, expiresIn = 600, keyId } = options
  if (typeof options.user !== 'function') throw new TypeError("user must be a function that returns the user's id")
  if (!(expiresIn > 0)) throw new TypeError('expiresIn must be a number of seconds above 0')

  return async (request) => {
    // A revocation covers the tokens that are dated before it. So the date must precede every look at the application's
    // data. Otherwise a token could have the permissions from before a removal, and a date after it.
    const iat = Date.now() / 1000
    const times = { iat, exp: Math.floor(iat) + Math.ceil(expiresIn) }

    const user = await options.user(request)
    if (user === undefined || user === null) return respond(401, { error: 'the user is signed out' })
    const claims = toUserClaims(user)
    if (claims.sub.includes('*')) return respond(403, { error: 'a user ID must not contain *' })
    const wanted = parseRequest(await readBody(request))
    if (!wanted) {
      const error = `the body must be {"channels": […]} with at most ${tokenRouteLimits.maxChannels} names`
      return respond(400, { error })
    }

    const { channels, single } = wanted
    const permitted = authorize && channels.length > 0 ? await authorize({ user: claims.sub, channels, request }) : []
    const grants = checkList(permitted).map((grant) => toGrantClaims(grant, claims))

    const key = await toSigningKey(secret)
    const sign = (each: TokenClaims): Promise<string> => signToken({ ...each, ...times }, key, { keyId })
    if (single === undefined)
      return respond(200, { token: await sign(claims), grants: await Promise.all(grants.map(sign)) })

    const covering = [...grants, claims].find(({ subscribe }) => covers(subscribe, single))
    if (!covering) return respond(403, { error: 'the user may not use this channel' })
    return respond(200, { token: await sign(covering) })
  }
}

const respond = (status: number, body: object): Response =>
  Response.json(body, { status, headers: { 'Cache-Control': 'no-store' } })

/** Returns the claims of the user's own token. Its messages name their sender, unless the application says otherwise. */
const toUserClaims = (user: TokenUser): TokenClaims & { readonly sub: string } => {
  const claims = typeof user === 'object' ? user : { sub: user }
  const { sub } = claims
  const isId = (typeof sub === 'string' && sub !== '') || Number.isSafeInteger(sub)
  if (!isId) throw new TypeError("user must return the user's id, claims with that id as sub, or undefined")
  return { sender: true, ...claims, sub: String(sub) }
}

/** Returns the text of a request's body, or undefined if it exceeds `maxBodyBytes`. */
const readBody = async ({ body }: Request): Promise<string | undefined> => {
  const reader = body?.getReader()
  const decoder = new TextDecoder()
  let text = ''
  let bytes = 0
  for (let chunk = await reader?.read(); chunk?.value; chunk = await reader?.read()) {
    bytes += chunk.value.length
    if (bytes > tokenRouteLimits.maxBodyBytes) return void reader?.cancel()
    text += decoder.decode(chunk.value, { stream: true })
  }
  return text
}

/**
 * Returns the names to pass to `authorize`, or undefined for a malformed body. `single` is the channel of a request from
 * a Centrifugo SDK. No name contains `*`, so the application cannot grant a pattern by returning what it was given. A
 * name that nodes would refuse is left out, so that it cannot fail the application's query for all others.
 */
const parseRequest = (text: string | undefined) => {
  const body = text === undefined ? undefined : parseJson(text || '{}')
  if (typeof body !== 'object' || body === null) return undefined
  const { channel, channels: listed = [] } = body as { readonly channel?: unknown; readonly channels?: unknown }
  const names = channel ? [channel] : listed
  if (!Array.isArray(names) || names.length > tokenRouteLimits.maxChannels) return undefined
  if (!names.every((name) => typeof name === 'string')) return undefined

  const prefixes = names.map((name) => name.split('*', 1).join(''))
  const isValid = (name: string): boolean => isValidName(name, tokenRouteLimits.maxNameLength)
  return { channels: [...new Set(prefixes.filter(isValid))], single: channel ? names[0] : undefined }
}

/** Returns the result of `authorize` as an array. A single name is refused, because it would be split into letters. */
const checkList = (permitted: Iterable<string | Grant>): readonly (string | Grant)[] => {
  const isList = typeof permitted === 'object' && permitted !== null && Symbol.iterator in permitted
  if (!isList) throw new TypeError('authorize must return a list of channels and grants, which may be empty')
  return [...permitted]
}

/** Returns the claims of one grant. It repeats only those of the user's claims that a node reads in a subscription token. */
const toGrantClaims = (grant: string | Grant, user: TokenClaims): TokenClaims => {
  const { sub, tenants, iss, aud, sender } = user
  const own = { grant: true, sub, tenants, iss, aud, sender } as TokenClaims
  const name = typeof grant === 'string' ? grant : grant?.channel
  if (typeof name !== 'string' || name === '' || name.includes('*'))
    throw new TypeError(`authorize must return names without *, or { channel }, but returned ${JSON.stringify(grant)}`)
  if (typeof grant === 'string')
    return { ...own, subscribe: [name], publish: name.startsWith(roomPrefix) ? [name] : [] }

  const channels = [name, `${name}:*`]
  const rooms = channels.map((channel) => roomPrefix + channel)
  const publish = grant.publish === true ? channels : grant.publish || []
  // A channel outside the document would stay permitted after the removal of the document.
  if (!Array.isArray(publish) || !publish.every((channel) => covers(channels, channel)))
    throw new TypeError(`publish must be true, or a list of channels such as "${name}:typing" that belong to "${name}"`)

  const info = grant.info && { info: { ...user.info, ...grant.info } }
  return { ...own, subscribe: [...channels, ...rooms], publish: [...publish, ...rooms], ...info }
}
