// Authentication for an embedded node by a function of the host program, which looks up the client's session.
import type { IncomingHttpHeaders } from 'node:http'
import type { Revocations } from '../../core/channels/revocations.js'
import { getErrorMessage } from '../../shared/error-message.js'
import { NodeError } from '../../shared/errors.js'
import type { Report } from '../../shared/report.js'
import type { Authenticator, AuthRequest, Identity } from '../http/access/authenticator.js'
import { foreignCookie, invalidToken, readBearer, tokenNeeded, withOwnCookies } from './bearer.js'
import { readTimeClaim } from './jwt.js'
import { checkUserSub, Permissions, type RawClaims } from './permissions.js'
import type { TokenClaims } from './sign-token.js'
import { toMonotonicMs } from './tickets.js'

/** What the `authenticate` function is given to look up a client's session. */
export interface SessionRequest {
  /**
   * The request's headers. `cookie` is removed if a page of another origin made the request. A token that a WebSocket
   * offers as a subprotocol appears in `authorization`.
   */
  readonly headers: IncomingHttpHeaders
  /** Address of the client, as reported by the proxies in `trustProxy`. */
  readonly address: string
}

/**
 * The application's function for authenticating a client. It returns the client's permissions, in the form of a token's
 * claims, or nothing to refuse the client. If it throws or returns invalid claims, the node logs `authenticate_failed`,
 * and the client tries again later.
 */
export type Authenticate = (
  request: SessionRequest,
) => TokenClaims | undefined | null | PromiseLike<TokenClaims | undefined | null>

/**
 * The lowest possible cap on a long poll's waiting time. The wait is normally capped at `authCacheTtl`, the interval
 * for re-checking a login session. Without this minimum, `authCacheTtl: 0` would make clients poll in a tight loop.
 */
const minWaitMs = 1000

class SessionPermissions extends Permissions {
  readonly untilMs: number
  /**
   * A snapshot of the login session's claims as JSON, used to detect a change of permissions. It omits claims that may
   * differ on every check, such as `exp`.
   */
  readonly sessionText: string

  /** Throws NodeError if a claim has the wrong type. */
  constructor(
    claims: RawClaims,
    readonly maxWaitMs: number,
    readonly checkedVersion: number,
  ) {
    super(claims)
    checkUserSub(claims)
    this.untilMs = toMonotonicMs(readTimeClaim(claims, 'exp') ?? Number.POSITIVE_INFINITY)
    this.sessionText = JSON.stringify({ ...claims, exp: undefined, iat: undefined, nbf: undefined, jti: undefined })
  }
}

/**
 * Copies the claims through JSON, as a token would carry them. An id object such as MongoDB's ObjectId thus becomes a
 * string.
 */
const copyClaims = (result: unknown): RawClaims => {
  const text = JSON.stringify(result, (name, value) => {
    if (typeof value === 'bigint') throw new TypeError(`the claim ${name} is a BigInt: convert it to a string`)
    return value
  })
  const claims = JSON.parse(text ?? 'null')
  if (claims?.constructor === Object) return claims
  throw new TypeError('authenticate must return an object with claims, or nothing to refuse the client')
}

/**
 * Calls the program's `authenticate` function for each request, and again every `authCacheTtl` seconds for each open
 * push connection.
 *
 * @internal
 */
export class SessionAuthenticator implements Authenticator {
  readonly validMs: number
  readonly #isTls: boolean
  readonly #timeoutMs: number
  #revocations: Revocations | undefined

  constructor(
    private readonly authenticate: Authenticate,
    {
      authCacheTtl,
      authTimeout,
      tlsCert,
    }: { readonly authCacheTtl: number; readonly authTimeout: number; readonly tlsCert: string },
    private readonly report: (report: Report) => void,
  ) {
    this.validMs = authCacheTtl * 1000
    this.#timeoutMs = authTimeout * 1000
    this.#isTls = tlsCert !== ''
  }

  enforce(revocations: Revocations): void {
    this.#revocations = revocations
  }

  /** Admits a client by looking up its session with the program's `authenticate` function. */
  admit(caller: AuthRequest): Identity | Promise<Identity> {
    const { known, permission } = caller
    if (!(known instanceof SessionPermissions) || permission !== 'publish') return this.#lookUp(caller)
    // For a publish on a WebSocket, reuse the login session that the socket has just checked. If each publish waited
    // for its own asynchronous check, publishes could be reordered.
    return known.admit(caller)
  }

  /** Looks up the client's session, and checks that it permits the request. Rejects with a NodeError otherwise. */
  async #lookUp(caller: AuthRequest): Promise<Identity> {
    const headers = withOwnCookies(caller, this.#isTls)
    const token = headers.authorization === undefined && readBearer(headers)
    const sessionHeaders = token ? { ...headers, authorization: `Bearer ${token}` } : headers
    const session = await this.#callAuthenticate({ headers: sessionHeaders, address: caller.clientAddress })
    if (!session) throw tokenNeeded(headers === caller.headers ? 'the request has no valid session' : foreignCookie)

    // End the connection if the session's permissions have changed. The client then reconnects, and is subscribed to
    // the channels that it may still read.
    if (caller.known instanceof SessionPermissions && caller.known.sessionText !== session.sessionText)
      throw invalidToken('the permissions of the session have changed')
    return session.admit(caller)
  }

  /**
   * Calls the program's `authenticate`, and returns undefined if the client has no valid session. If the function
   * throws or returns invalid claims, the error is logged and NodeError is thrown.
   */
  async #callAuthenticate(request: SessionRequest): Promise<SessionPermissions | undefined> {
    // A revocation that arrives during the call covers its result, which may have been read before the change.
    const checkedVersion = this.#revocations?.version ?? 0
    let timer: NodeJS.Timeout | undefined
    // Put a timeout on the application's `authenticate` function. If that function never returned, a push
    // connection could stay open after its login session has ended.
    const timeout = new Promise<never>((_, reject) => {
      timer = setTimeout(() => reject(new Error('authenticate did not return in time')), this.#timeoutMs).unref()
    })
    try {
      const result = await Promise.race([this.authenticate(request), timeout])
      if (!result) return undefined
      const claims = copyClaims(result)
      const session = new SessionPermissions(claims, Math.max(this.validMs, minWaitMs), checkedVersion)
      const fromMs = toMonotonicMs(readTimeClaim(claims, 'nbf') ?? 0)
      const nowMs = performance.now()
      const isValidNow = fromMs <= nowMs && nowMs < session.untilMs
      return isValidNow ? session : undefined
    } catch (error) {
      this.report({ event: 'authenticate_failed', detail: { reason: getErrorMessage(error) } })
      throw new NodeError('auth_unavailable', 'the session could not be checked')
    } finally {
      clearTimeout(timer)
    }
  }
}
