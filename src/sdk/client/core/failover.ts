// Decides at which node, and after what delay, the client retries a failed request.
import { type CarillonError, RefusedError, UnknownOutcomeError, UnreachableError } from './errors.js'
import { type Failure, rateLimitCode } from './failure.js'
import { type Attempt, type Network, retryBudget } from './network.js'
import type { Tokens } from './tokens.js'

/** If less time than this is left before a request's deadline, no further attempt is made. */
const minRetryMs = 50

/** The time that an attempt needs to get a response from a distant or busy node. */
const minAttemptMs = 250

/**
 * Returns how much of a write's `timeoutMs` must be left to start a retry. If the deadline interrupted the retry,
 * a certain failure would become an unknown outcome. A short timeout still leaves time for a retry.
 */
export const computeMinAttemptMs = (timeoutMs: number): number => Math.min(minAttemptMs, timeoutMs / 4)

/**
 * How many access denials the client tolerates before it fails a request, for each kind of denial. Retrying makes sense
 * because a single node may be misconfigured. Behind a proxy, several retries may be needed to reach a different node.
 */
export const maxRefusals = {
  /**
   * The number of denials that the client tolerates if its token is valid but lacks a permission, or if the node does
   * not accept the request's host name.
   */
  permission: 2,
  /**
   * The number of denials that the client tolerates if its token is refused as invalid and no node has ever served this
   * client.
   */
  newClient: 4,
  /**
   * The number of denials that the client tolerates if its token is refused as invalid although nodes have served this
   * client before. The limit is high, because the refusing node is probably misconfigured.
   */
  servedClient: 12,
}

/**
 * After this many replacements without a success, a token counts as invalid even if it may have expired on its way.
 * Otherwise a token function that is slower than its tokens' lifetime would hide a wrong key for ever.
 */
export const maxSlowRenewals = 3

/**
 * The HTTP statuses of refusals that depend on a node's auth configuration, which can differ between nodes during a
 * rolling update.
 */
const accessStatuses = new Set([401, 403, 421])

/**
 * The error codes of a node that is starting or stopping. After these errors, the client may retry the URL before the
 * `Retry-After` delay has elapsed, because behind a proxy the URL leads to another node next time. `Retry-After` then
 * only widens the range of the random retry delay.
 */
const restartCodes = /^(not_ready|draining)$/

const isProxyRefusal = (failure?: Failure): boolean => failure?.isRefusal === true && !failure.isFromNode

/**
 * Decides when and at which node a failed request is retried, and which failures are final. Publishes and subscriptions
 * both follow these rules:
 * 1. After a failure, the next node is tried after a short random delay. Each time all nodes have failed, the delay
 *    doubles.
 * 2. If a node refuses the request as invalid, the refusal is final. A proxy's refusal is final only when the request
 *    has been refused at every server URL.
 * 3. An invalid token is replaced once before the refusal is final. A valid token that only lacks a permission is not
 *    discarded. A ban is final immediately.
 * 4. A denial of access is final when two nodes have denied access and no healthy node is left to try, or after
 *    `maxRefusals` denials.
 * 5. A server is not tried again before its `Retry-After` and a random delay have passed.
 * 6. After `overloaded` or a timeout, the next attempt waits until the client's retry budget allows it, even if the
 *    attempt goes to another node.
 */
export class Failover {
  /** When the next attempt may begin. */
  retryMs = 0
  /**
   * How many times in a row the client has tried all known nodes without success. The back-off delay grows with this
   * count.
   */
  rounds = 0
  /** True if the last attempt timed out, or was shed by an overloaded node. */
  isOverloaded = false
  /** The latest error with which nodes have refused a token of the token function. A working connection clears it. */
  tokenRefusal: RefusedError | undefined
  readonly #tried = new Set<string>()
  readonly #failures = new Map<string, Failure>()
  /**
   * For each server, the earliest time of the next attempt, based on its `Retry-After`. Unlike `#failures`, this map is
   * not cleared when another server succeeds.
   */
  readonly #retryAfterMs = new Map<string, number>()
  /** The time from which the current connection has lasted long enough to reset the back-off. See `recordConnect`. */
  #steadyFromMs = Number.POSITIVE_INFINITY
  /** How many refused tokens have been replaced since the last success. */
  #renewals = 0
  /** How many times nodes have denied access since the last success. See `maxRefusals`. */
  #refusals = 0
  /** The value of `Network.pageReturns` at the previous attempt, to detect that it has changed. */
  #pageReturns = 0

  constructor(
    private readonly network: Network,
    private readonly tokens: Tokens,
  ) {}

  /**
   * Returns the node and token for the next attempt, or undefined while the back-off lasts or a token is being fetched.
   */
  nextAttempt(): Attempt | undefined {
    const { network } = this
    // End the back-off if the user has come back to the page, or the device to the network. A server's `Retry-After`
    // still applies.
    if (this.#pageReturns !== network.pageReturns) {
      this.#pageReturns = network.pageReturns
      this.retryMs = this.#firstFreeMs
      this.rounds = 0
    }
    if (!network.isDue(this.retryMs)) return undefined

    const token = this.tokens.getForAttempt()
    if (token === undefined) return undefined

    return { server: network.pool.pick(network.now.ms, this.#isExcluded), token }
  }

  /** The earliest time at which the `Retry-After` of some server has passed. */
  get #firstFreeMs(): number {
    return Math.min(...this.network.pool.urls.map((url) => this.#retryAfterMs.get(url) ?? 0))
  }

  /**
   * True if the server should be skipped for now: it has already failed in the current pass over all servers, or its
   * `Retry-After` delay has not elapsed.
   */
  readonly #isExcluded = (server: string): boolean =>
    this.#tried.has(server) || (this.#retryAfterMs.get(server) ?? 0) > this.network.now.ms

  /**
   * Requests a fresh token for publishes or subscriptions that were refused as `forbidden`, because the user may have
   * gained the permission after the current token was issued. Each of them gets only one such retry. Returns the number
   * of the token function's call to wait for, or 0 if the refusal is final.
   */
  requestNewerToken({ code }: RefusedError, refused: readonly { hasRenewed: boolean }[]): number {
    if (code !== 'forbidden' || !this.tokens.canRenew) return 0
    if (refused.every(({ hasRenewed }) => hasRenewed)) return 0
    for (const each of refused) each.hasRenewed = true
    return this.tokens.requestNewer()
  }

  /**
   * Schedules a retry with a new token, although all nodes have refused the application's tokens. The tokens may be
   * signed with a new key that the nodes do not know yet. Only the first such refusal is reported to the application.
   */
  retryRefusedToken(refusal: RefusedError, token: string): void {
    if (!this.tokenRefusal) this.network.effects.push({ type: 'report', error: refusal })
    this.tokenRefusal = refusal
    this.tokens.refuse(token)
    this.backOff(this.network.now.ms)
  }

  /** Delays the next attempt as if all nodes had failed at `fromMs`. */
  backOff(fromMs: number): void {
    this.retryMs = fromMs + this.network.computeBackoffMs(this.rounds)
    this.rounds++
  }

  /** Records that a node has served a request. */
  recordSuccess(server: string): void {
    this.recordConnect(server, 0)
    this.recordDisconnect()
  }

  /**
   * Records that a node has accepted a connection. The back-off is reset only if the connection lasts for `steadyMs`.
   * Otherwise a node that accepts connections and then fails immediately would be retried without a pause.
   */
  recordConnect(server: string, steadyMs: number): void {
    const { network } = this
    network.pool.recordSuccess(server)
    network.budgetMs -= retryBudget.perSuccess * retryBudget.refillMs
    this.tokens.wasAccepted = true
    this.tokenRefusal = undefined
    this.#clearFailures()
    this.#steadyFromMs = Math.min(this.#steadyFromMs, network.now.ms + steadyMs)
  }

  /** True if an attempt has failed since the last success. */
  get isRetrying(): boolean {
    return this.#failures.size > 0
  }

  get isSteady(): boolean {
    return this.network.now.ms >= this.#steadyFromMs
  }

  /**
   * Records the end of a connection, and resets the back-off if it lasted for the `steadyMs` given to `recordConnect`.
   */
  recordDisconnect(): void {
    if (this.isSteady) this.rounds = 0
    this.#steadyFromMs = Number.POSITIVE_INFINITY
  }

  /** Clears the recorded failures and resets the back-off. */
  reset(): void {
    this.rounds = 0
    this.#clearFailures()
  }

  /** Forgets which servers have failed or denied access, so that each may be tried again. */
  #clearFailures(): void {
    this.isOverloaded = false
    this.#refusals = 0
    this.#renewals = 0
    // `clear` allocates a new table even if the old one is empty, and this runs with every step of an idle client.
    if (this.#tried.size > 0) this.#tried.clear()
    if (this.#failures.size > 0) this.#failures.clear()
  }

  /**
   * Records a failed attempt and schedules the next attempt. Returns an error if the failure is final. `endMs` is the
   * request's deadline.
   */
  recordFailure(
    { server, token }: Attempt,
    failure: Failure,
    endMs = Number.POSITIVE_INFINITY,
  ): RefusedError | undefined {
    const { network, tokens } = this
    const { reason, code = 'refused', status = 0, retryAfterMs = 0, isFromNode } = failure
    if (failure.banned) {
      // A ban is final immediately, because every node knows the ban. The application may also never issue another
      // token to a banned user, so waiting for a new token would hide the error.
      tokens.refuse(token, failure)
      return new RefusedError(code, reason, status, server, true)
    }

    // Replace a refused token and retry. Stop doing so once the replacement, still unexpired, is refused too.
    const isAboutToken = status === 401 || code === 'unauthorized'
    const mayBeTooOld = tokens.mayHaveExpired && this.#renewals < maxSlowRenewals
    const wasReplacementRefused = this.#renewals > 0 && tokens.isLive(token) && !mayBeTooOld
    // A revocation also covers the tokens of the following second, and may be repeated. So new tokens can still help.
    const isTooEarly = retryAfterMs > 0 && !tokens.wasRefused(token)
    if (isAboutToken && tokens.canRenew && (isTooEarly || !wasReplacementRefused)) {
      this.#renewals++
      tokens.refuse(token, failure)
      return undefined
    }

    this.#failures.set(server, failure)
    const isAboutAccess = isFromNode && accessStatuses.has(status)
    if (isAboutAccess && this.#tryAnotherNode(server, isAboutToken)) return undefined

    if (this.#isFinalRefusal(failure)) {
      if (isAboutToken) tokens.wasAccepted = false
      const needsToken = reason.startsWith('a token is needed') && network.options.token === undefined
      const message = needsToken ? 'a token is needed: pass `token` to connect()' : reason
      return new RefusedError(code, message, status, server)
    }

    // If the client is being rate-limited, wait and retry at the same node. That node is healthy, and other nodes would
    // apply the same limit.
    if (code === rateLimitCode && retryAfterMs > 0) {
      this.rounds++
      this.retryMs = network.now.ms + retryAfterMs + network.computeBackoffMs(0)
      return undefined
    }

    this.#scheduleAtNextNode(server, failure, endMs)
    return undefined
  }

  /** True if a node has refused the request, or if proxies have refused it at every server URL. */
  #isFinalRefusal({ isRefusal, isFromNode }: Failure): boolean {
    if (!isRefusal) return false
    if (isFromNode) return true
    return this.network.pool.urls.every((url) => isProxyRefusal(this.#failures.get(url)))
  }

  /** Marks `server` as failed, and sets the time of the next attempt. `endMs` is the request's deadline. */
  #scheduleAtNextNode(server: string, { code = '', retryAfterMs = 0, isTimeout }: Failure, endMs: number): void {
    const { network } = this
    const { pool, now } = network
    pool.recordFailure(server, now.ms, retryAfterMs)
    this.#tried.add(server)
    if (retryAfterMs > 0 && !restartCodes.test(code))
      this.#retryAfterMs.set(server, now.ms + retryAfterMs + network.computeBackoffMs(0, retryAfterMs))

    // The delay grows only when all servers have failed, and a new round of attempts begins.
    const haveAllFailed = pool.urls.every(this.#isExcluded)
    const waitMs = haveAllFailed ? network.computeBackoffMs(this.rounds, retryAfterMs) : network.computeBackoffMs(0)
    if (haveAllFailed) {
      this.#tried.clear()
      this.rounds++
    }

    // Wait at most half of the time left until the request's deadline, so that the next attempt can still finish. If
    // the deadline interrupted that attempt, the client would not know whether the request was executed.
    const leftMs = endMs - now.ms
    const backoffEndMs = leftMs < minRetryMs ? endMs : now.ms + Math.min(waitMs, leftMs / 2)

    this.isOverloaded = code === 'overloaded' || isTimeout === true
    const budgetMs = this.isOverloaded ? network.reserveRetry() : 0
    this.retryMs = Math.max(backoffEndMs, this.#firstFreeMs, budgetMs)
  }

  /** Records that a node has refused access. Returns false if the refusal is final, and otherwise schedules a retry. */
  #tryAnotherNode(server: string, isAboutToken: boolean): boolean {
    const { network } = this
    const { pool, now } = network
    pool.recordDenial(server, now.ms)
    this.#tried.add(server)
    this.#refusals++

    const clientKind = this.tokens.wasAccepted ? 'servedClient' : 'newClient'
    const kind = isAboutToken ? clientKind : 'permission'
    if (this.#refusals >= maxRefusals[kind]) return false

    const denials = [...this.#failures.values()].filter(({ status = 0 }) => accessStatuses.has(status))
    const hasUntriedNode = pool.hasHealthy(now.ms, this.#tried)
    if (denials.length > 1 && !hasUntriedNode) return false

    // Pause before retrying a server that has already denied access, so that a proxy's health check has time to take
    // the misconfigured node out of rotation.
    if (kind === 'servedClient' && !hasUntriedNode) this.retryMs = now.ms + network.computeBackoffMs(0)
    return true
  }

  /** Why the attempts have failed: the latest failure at each server, and that of the token function. */
  get reason(): string {
    const reasons = [...this.#failures].map(([server, { reason }]) => `${server}: ${reason}`)
    return [...reasons, this.tokens.reason].filter(Boolean).join('; ')
  }

  /**
   * Returns the error for a request whose deadline has passed: UnknownOutcomeError if it may have been executed, else
   * UnreachableError.
   */
  createTimeoutError(inDoubt: boolean, key?: string): CarillonError {
    const reason = this.reason || (inDoubt ? 'no response in time' : 'it could not be sent in time')
    if (inDoubt) return new UnknownOutcomeError(reason, key)
    const isTooFew = [...this.#failures.values()].some(({ code }) => code === 'too_few_replicas')
    return new UnreachableError(reason, isTooFew ? 'too_few_replicas' : 'unreachable')
  }
}
