// Gets a client's tokens from the application, and replaces them before they expire, after a node has refused them, or
// when the client needs another channel. Each call of the token function names all channels in use, and its result
// replaces all tokens. The first token that names a user binds the client to that user.

import { getErrorMessage } from '../../../shared/error-message.js'
import type { Claims } from './claims.js'
import { CarillonError } from './errors.js'
import type { Failure } from './failure.js'
import { Grants } from './grants.js'
import { type Network, noToken } from './network.js'
import { describeOtherUser, listUsers } from './user.js'

/**
 * The earliest that a token is renewed, as the time before its expiry. A token is normally renewed when a quarter of
 * its lifetime is left; this limit keeps long-lived tokens from being renewed too early.
 */
const maxMarginMs = 30_000
/**
 * The minimum interval between calls of the token function, in case the function keeps returning a token that is about
 * to expire.
 */
const minRefreshMs = 500

/**
 * A channel counts as in use for `ms` after a publish, so that its next publish need not wait for the application. The
 * client remembers the latest `maxCount` such channels.
 */
export const publishedChannelLimits = { ms: 600_000, maxCount: 1000 }

/** The most channels that one call names. A token route accepts no more, and nor does a node on one connection. */
export const maxRequestedChannels = 10_000

const isValid = (token: unknown): token is string => typeof token === 'string' && /^[!-~]*$/.test(token)

/**
 * Returns how many milliseconds a token remains valid, or Infinity if it has no expiry. `isNew` is true if the token
 * replaces a different token. Three rules guard against a wrong clock on the device:
 * 1. The result never exceeds the token's total lifetime (`exp - iat`).
 * 2. A token that seems to have expired already is assumed to have its total lifetime left.
 * 3. The same is assumed for a new token that seems to have less than half of its lifetime left.
 */
const computeLifetimeMs = ({ exp, iat }: Claims, wallMs: number, isNew: boolean): number => {
  // A missing claim makes these NaN, which is not plausible.
  const totalMs = (Number(exp) - Number(iat)) * 1000
  const leftMs = Number(exp) * 1000 - wallMs
  const isPlausible = (ms: number): boolean => {
    const isTooShort = isNew && ms < totalMs / 2
    return ms > 0 && !isTooShort
  }
  // The minimum of no values is Infinity.
  return Math.min(...[leftMs, totalMs].filter(isPlausible))
}

/**
 * Holds the token that all of the client's requests use, and fetches its replacement from the application's token
 * function.
 */
export class Tokens {
  /** Why no token is available, if the application's token function has failed. */
  reason = ''
  /**
   * How many times the client has called the application's token function. Each call is identified by the value of this
   * counter when it started.
   */
  calls = 0
  /**
   * The client numbers its calls of the application's token function. This is the number of the latest call that has
   * finished, successfully or not.
   */
  settledCall = 0
  /**
   * True if the application gave a token function rather than a fixed token, so that a refused token can be replaced.
   */
  readonly canRenew: boolean
  /** True once a node has accepted this client's token. Reset when the nodes refuse the token and no retry is left. */
  wasAccepted = false
  /** True from a sign-out or a token of another user until the next usable token. The client has none meanwhile. */
  isSuspended = false
  /** True if a token of another user has arrived since the last usable one. */
  isOtherUser = false
  /** The client's user: the `sub` claim of the first token that had one. */
  #user: string | undefined
  /** Which channels the latest tokens permit. */
  grants = new Grants(noToken)
  /** Returns the channels and patterns of the client's subscriptions. */
  listSubscribed = (): readonly string[] => []
  /** For each outbox, a function that returns the channels of its queued messages, the oldest message first. */
  readonly queues: (() => readonly string[])[] = []
  /**
   * The channels that the client publishes to, the least recently used first. `callsBefore` is the value of `calls` when
   * the channel was added, so all later calls name it.
   */
  readonly #published = new Map<string, { readonly callsBefore: number; readonly usedMs: number }>()
  #token: string | undefined
  /** When the current token has arrived. It was issued before that. */
  #receivedMs = 0
  /** The token that a node has refused last. It is used again, as an expired one, when the token function fails. */
  #discarded: string | undefined
  /** When the current tokens are due for renewal. */
  refreshMs = Number.POSITIVE_INFINITY
  #expiresMs = Number.POSITIVE_INFINITY
  /** When the current token expires if it was issued as soon as it was requested. A slow response uses up its lifetime. */
  #earliestExpiryMs = Number.POSITIVE_INFINITY
  /** When the token function was called. A repeated call keeps this time, because an earlier one may still return. */
  #requestedMs = 0
  #isRefused = false
  /**
   * Calls of the application's token function are numbered. This is the number of the call that returned the current
   * token.
   */
  tokenCall = 0
  /**
   * Identifies the call of the application's token function that is expected to bring a newer token (calls are numbered
   * 1, 2, 3, …). The function is called until that call or a later one succeeds.
   */
  #awaitedCall = 0
  /** The deadline of the running call of the token function. Undefined if no call is running. */
  #callDeadlineMs: number | undefined
  #failures = 0
  /** When the token function may be called again after a failure. */
  retryMs = 0

  constructor(private readonly network: Network) {
    const token = network.options.token ?? noToken
    this.canRenew = typeof token === 'function'
    if (typeof token === 'function') return
    this.#token = typeof token === 'string' ? token.trim() : undefined
    if (!isValid(this.#token))
      throw new TypeError('token must be a string without spaces, or a function that returns it')
  }

  /**
   * Returns the token to use now, or undefined while no token is available. Also starts fetching the next token when a
   * renewal is due.
   */
  get(): string | undefined {
    const { network } = this
    const needsNewerToken = this.tokenCall < this.#awaitedCall
    const needsCall = this.#token === undefined || needsNewerToken || network.isDue(this.refreshMs)
    if (needsCall) this.#call()
    return network.isDue(this.#expiresMs) ? undefined : this.#token
  }

  /**
   * Returns the token for a new request or connection. Unlike `get`, it returns an expired token after each failure of
   * the token function, until a node has refused that token. The application may be refusing a user who was banned
   * while offline, and only a node's response tells that from an outage.
   */
  getForAttempt(): string | undefined {
    const token = this.get()
    return this.hasFailed ? this.#token : token
  }

  /** True if the token function has failed since it last returned a token. `reason` then says why. */
  get hasFailed(): boolean {
    return this.#failures > 0
  }

  /** True if the given token is the client's current token and has not expired. */
  isLive(token: string): boolean {
    return token === this.#token && this.network.now.ms < this.#expiresMs
  }

  /** True if the current token has expired in case it was issued long before it arrived. */
  get mayHaveExpired(): boolean {
    return this.network.now.ms >= this.#earliestExpiryMs
  }

  /** True if the token function has returned this token again, although a node had refused it. */
  wasRefused(token: string): boolean {
    return token === this.#discarded
  }

  /**
   * Discards a token that a node has refused. If several requests used the same token, only the first refusal has an
   * effect. The token of a banned user is never used again, because the nodes have already reported the ban.
   */
  refuse(token: string, { banned: isBanned, retryAfterMs }: Pick<Failure, 'banned' | 'retryAfterMs'> = {}): void {
    if (!this.canRenew || token !== this.#token) return
    // An old token does not show when it was revoked, and a new one that is covered too would cost another connection.
    this.#postponeCall(retryAfterMs, this.network.now.ms)
    this.#discarded = isBanned ? undefined : token
    this.#dropToken()
  }

  #dropToken(): void {
    this.#expiresMs = 0
    this.refreshMs = 0
    this.#token = undefined
    this.#isRefused = true
  }

  /**
   * Requests a replacement for the tokens from call number `call`, which a node has refused for some channels only.
   * They stay in use for all others. Returns the number of the call to wait for.
   */
  replace(call: number, retryAfterMs: number): number {
    if (call < this.tokenCall) return this.tokenCall
    this.#postponeCall(retryAfterMs)
    return this.requestNewer(call)
  }

  /**
   * A revocation also covers the tokens of the following second, because clocks differ. A node's `retry_after` then says
   * how much later than the refused token a new one must be issued.
   */
  #postponeCall(retryAfterMs = 0, fromMs = this.#receivedMs): void {
    this.retryMs = Math.max(this.retryMs, fromMs + retryAfterMs)
  }

  /** Makes the following calls of the token function name this channel. Returns the number of the calls before those. */
  addPublished(channel: string): number {
    const published = this.#published
    const callsBefore = published.get(channel)?.callsBefore ?? this.calls
    published.delete(channel)
    published.set(channel, { callsBefore, usedMs: this.network.now.ms })
    const [oldest = ''] = published.keys()
    if (published.size > publishedChannelLimits.maxCount) published.delete(oldest)
    return callsBefore
  }

  /**
   * True if the application has only just declined one of these channels. Without this pause, a page that keeps publishing
   * after a removal would call the token function for each message.
   */
  hasJustDenied(channels: readonly string[]): boolean {
    const isRecent = this.network.now.ms < this.#receivedMs + minRefreshMs
    return isRecent && this.grants.isOnRequest && this.grants.listDenied('publish', channels).length > 0
  }

  /**
   * True if a publish to this channel must wait, because the application has yet to say whether it grants the channel.
   * The token function is then called.
   */
  awaitsGrant(channel: string): boolean {
    const callsBefore = this.addPublished(channel)
    const isUndecided = this.tokenCall <= callsBefore && this.grants.listDenied('publish', [channel]).length > 0
    if (isUndecided) this.requestNewer(callsBefore)
    return isUndecided
  }

  /**
   * Requests a newer token from the application's token function, because the user may have gained a permission since
   * the current token was issued. The current token stays in use meanwhile.
   * Calls of the token function are numbered. Returns the number of the call to wait for, or 0 if there is no token
   * function. If a call with a number above `after` is already pending, no further call is made.
   */
  requestNewer(after = this.calls): number {
    const isAlreadyPending = this.#awaitedCall > Math.max(after, this.tokenCall)
    if (!this.canRenew || isAlreadyPending) return this.#awaitedCall
    this.#isRefused = true
    this.#awaitedCall = this.calls + 1
    // The next step calls the function, with all channels that this step has added.
    this.network.wakeAt = this.network.now.ms
    return this.#awaitedCall
  }

  /**
   * Records the running call of the token function as failed if it has timed out. Otherwise makes sure that the state
   * machine runs again at the call's deadline.
   */
  #checkCallTimeout(): void {
    const { network } = this
    if (this.#callDeadlineMs !== undefined && network.isDue(this.#callDeadlineMs))
      this.onFailure(this.calls, `it has not returned within ${network.options.attemptTimeoutMs / 1000} s`)
  }

  /** Calls the token function, unless a call is running or the back-off after a failure has not ended. */
  #call(): void {
    const { network } = this
    this.#checkCallTimeout()
    const isCalling = this.#callDeadlineMs !== undefined
    if (isCalling || !network.isDue(this.retryMs)) return

    this.#addQueued()
    if (this.tokenCall === this.calls) this.#requestedMs = network.now.ms
    this.calls++
    this.#callDeadlineMs = network.now.ms + network.options.attemptTimeoutMs
    // This makes the state machine run again at the call's deadline.
    network.isDue(this.#callDeadlineMs)
    network.effects.push({ type: 'getToken', call: this.calls, channels: this.#listUsed(), isRefused: this.#isRefused })
  }

  /**
   * Makes the next call name the channels of the messages that are sent next. In a burst to more channels than the client
   * remembers, the later messages have displaced them.
   */
  #addQueued(): void {
    const queued = [...new Set(this.queues.flatMap((listChannels) => listChannels()))]
    for (const channel of queued.slice(0, publishedChannelLimits.maxCount).reverse()) this.addPublished(channel)
  }

  /** Returns the channels and patterns that are in use, and forgets those whose last publish was long ago. */
  #listUsed(): readonly string[] {
    for (const [channel, { usedMs }] of this.#published) {
      if (usedMs + publishedChannelLimits.ms < this.network.now.ms) this.#published.delete(channel)
    }
    return [...new Set([...this.listSubscribed(), ...this.#published.keys()])].slice(0, maxRequestedChannels)
  }

  /** Accepts the result of a call of the token function, even if that call has already timed out. */
  onResult(call: number, value: unknown): void {
    const { ms, wall } = this.network.now
    const { token: text = value, grants } = Object(value)
    const token = typeof text === 'string' ? text.trim() : text
    if (call <= this.tokenCall) return
    const areGrantsValid = grants === undefined || (Array.isArray(grants) && grants.every(isValid))
    if (!isValid(token) || !areGrantsValid) {
      this.onFailure(call, 'it must return the token as a string without spaces, or { token, grants }')
      return
    }

    const users = listUsers(token, grants)
    const user = this.#user ?? users[0]
    const mismatch = describeOtherUser(user, users)
    if (mismatch) {
      this.onFailure(call, new CarillonError('other_user', mismatch))
      return
    }
    this.#user = user
    this.isSuspended = false
    this.isOtherUser = false

    const isNew = this.#token !== undefined && token !== this.#token
    this.grants = new Grants(token, grants)
    const lifetimeMs = Math.min(...this.grants.allClaims.map((claims) => computeLifetimeMs(claims, wall, isNew)))
    const marginMs = Math.min(maxMarginMs, lifetimeMs / 4)
    this.#token = token
    this.tokenCall = call
    this.#receivedMs = ms
    this.#expiresMs = ms + lifetimeMs
    this.#earliestExpiryMs = this.#requestedMs + lifetimeMs
    this.refreshMs = ms + Math.max(minRefreshMs, lifetimeMs - marginMs)

    this.settledCall = Math.max(this.settledCall, call)
    this.#isRefused = call < this.#awaitedCall
    if (call === this.calls || call >= this.#awaitedCall) this.#callDeadlineMs = undefined
    this.#failures = 0
    this.reason = ''
  }

  /**
   * Records a failed call of the token function, and schedules a retry. Only the first failure in a row is reported to
   * the application, and the first token of another user.
   */
  onFailure(call: number, cause: unknown): void {
    const { network } = this
    if (cause instanceof CarillonError && call > this.tokenCall) this.#checkUser(cause)
    if (call !== this.calls || this.#callDeadlineMs === undefined) return
    this.#callDeadlineMs = undefined
    this.settledCall = call
    this.#token ??= this.#discarded
    this.reason = `the token function failed: ${getErrorMessage(cause)}`
    if (!this.hasFailed && !this.isOtherUser)
      network.effects.push({ type: 'report', error: new CarillonError('token_failed', this.reason, { cause }) })
    this.retryMs = network.now.ms + network.computeBackoffMs(this.#failures)
    this.#failures++
  }

  /**
   * Drops the client's own token if the error says that its user has left, because whoever uses the page now must not
   * act as that user. After a sign-out, an expired token stays, so that a node can still report a ban.
   */
  #checkUser(error: CarillonError): void {
    const isOtherUser = error.code === 'other_user'
    const isSignedOut = error.code === 'unauthorized' && this.network.now.ms < this.#expiresMs
    if (!isOtherUser && !isSignedOut) return
    if (isOtherUser && !this.isOtherUser) this.network.effects.push({ type: 'report', error })
    this.isOtherUser ||= isOtherUser
    this.isSuspended = true
    this.#discarded = undefined
    this.#dropToken()
  }
}
