// `Session`: the client of one signed-in user. It fetches that user's tokens, and uses nobody else's.

// The package's own name lets a bundler choose the browser's build, which the application's own imports then share.
import { CarillonError, connect } from 'carillon/client'
import { describeOtherUser, listUsers } from '../client/core/user.js'
import { createDeferred } from '../client/deferred.js'
import { withTimeout } from '../client/portable.js'
import type { Bus, ConnectOptions, TokenRequest, TokenResponse } from '../client/public.js'
import { fetchToken } from './fetch-token.js'
import { announceUser } from './tabs.js'

type TokenResult = TokenResponse | null | undefined

export interface SessionOptions extends Omit<ConnectOptions, 'token' | 'signal'> {
  /**
   * The URL of your token route, such as one from `createTokenRoute`. The client posts `{ "channels": […] }` with the
   * page's cookies, when it needs another channel and before its tokens expire. The response is a token as text, or
   * `{ "token": "…", "grants": […] }`. Status 401 or 403, or a redirect to an HTML page, means that the user is signed
   * out. Other failures are retried.
   *
   * If a firewall refuses the request for its size, the client requests the grants in parts. So the token itself must
   * not depend on the channels.
   */
  readonly tokenUrl?: string | undefined
  /** Replaces `tokenUrl`, and works as in `connect`. A function returns null if the user is signed out. */
  readonly token?: string | ((request: TokenRequest) => TokenResult | PromiseLike<TokenResult>) | undefined
  /**
   * Called if `user` gets no more tokens, because the session has expired or another tab has changed the user. The
   * hooks then show nothing, and resume if the same user signs in again.
   *
   * Meanwhile the hooks send no requests to your API, the client is disconnected with the status `waiting`, and
   * publishes wait until their timeout.
   *
   * It is not called for a visitor. If your token route refuses visitors, show them no components that subscribe, which
   * would wait for a token.
   */
  readonly onSignedOut?: (() => unknown) | undefined
}

/** A token request that hangs is aborted after this time, so that it does not use up the browser's connections. */
const tokenTimeoutMs = 30_000

export class Session {
  readonly bus: Bus
  readonly report = (error: CarillonError): void => (this.options.onError ?? logError)(error)
  #isClosed = false
  #isSignedOut = false
  #user: string | undefined
  #stopListening: (() => void) | undefined
  /** Resolves at the first call of `setUser`. Until then, the session could not tell whose token it has got. */
  readonly #userKnown = createDeferred()

  /**
   * Returns a text that changes with each option that needs a new client. A session reads the others when it uses them.
   */
  static identify({ token, tokenUrl, ...others }: SessionOptions): string {
    return JSON.stringify([others, (token ?? tokenUrl) === undefined])
  }

  constructor(
    /** The provider's latest props. */
    public options: SessionOptions,
    /** Is told after each token request whether the user is signed out. */
    private readonly renderSignedOut: (isSignedOut: boolean) => void,
  ) {
    const { token, tokenUrl, onSignedOut: _, ...others } = options
    const hasTokens = (token ?? tokenUrl) !== undefined
    this.bus = connect({
      ...others,
      token: hasTokens ? (request) => this.#getToken(request) : undefined,
      onError: this.report,
      onPublishRetry: (reason) => this.options.onPublishRetry?.(reason),
    })
  }

  /** Lets the session request tokens. It serves one user, so each call has the same id. */
  setUser(user: string | undefined): void {
    this.#user = user
    this.#userKnown.settle()
    this.#stopListening ??= announceUser(user, () => this.bus.checkConnection())
  }

  close(): void {
    this.#isClosed = true
    this.#stopListening?.()
    // React allows no update of state during the insertion effect that calls this.
    queueMicrotask(() => this.bus.close())
  }

  /**
   * Returns the user's next token, and throws if the user is signed out. The client then drops its token and keeps
   * asking, so it recovers if the user signs in again, also in another tab.
   */
  async #getToken(request: TokenRequest): Promise<TokenResponse> {
    await this.#userKnown.promise
    const token = this.#isClosed ? undefined : await this.#requestToken(request)
    // A closing client still sends its leaves and pending publishes. It must not send them with the next user's token.
    if (this.#isClosed) return new Promise(() => {})
    if (token === null || token === undefined)
      throw this.#signOut(new CarillonError('unauthorized', 'the user is signed out'))

    // The client learns its user from its first token. The provider knows the user sooner, so it can check that one too.
    const users = typeof token === 'string' ? listUsers(token) : listUsers(token.token, token.grants)
    const mismatch = describeOtherUser(this.#user, users)
    if (mismatch) throw this.#signOut(new CarillonError('other_user', mismatch))
    this.#isSignedOut = false
    this.renderSignedOut(false)
    return token
  }

  #requestToken(request: TokenRequest): TokenResult | PromiseLike<TokenResult> {
    const { token, tokenUrl = '' } = this.options
    if (typeof token === 'function') return token(request)
    return token ?? withTimeout(tokenTimeoutMs, (signal) => fetchToken(tokenUrl, request.channels, signal))
  }

  /** Tells the application once that the user is signed out, and returns the error. */
  #signOut(error: Error): Error {
    // A visitor has no session that could end. Otherwise a login page would redirect to itself.
    if (this.#user === undefined) return error
    if (!this.#isSignedOut) queueMicrotask(() => this.options.onSignedOut?.())
    this.#isSignedOut = true
    this.renderSignedOut(true)
    return error
  }
}

export const logError = (error: unknown): void => console.error('carillon:', error)
