import { type CarillonError, RefusedError, UnknownOutcomeError, UnreachableError } from './errors.js'
import { type Failure, tooFast } from './failure.js'
import type { Attempt, Network } from './network.js'
import type { Tokens } from './tokens.js'

/** Shortest time that is worth another attempt. */
const attemptMinMs = 50

/**
 * Decides where and when the next attempt goes, and which failures are final. Publishes and the connection of the
 * subscriptions both follow these rules.
 * 1. After a failure, the other nodes are tried at once. When all have failed, the delay doubles.
 * 2. A refusal by a node is final. One by a proxy is final when all servers give it.
 * 3. An invalid token is replaced once before its refusal is final. A token that only lacks a right stays in use.
 */
export class Failover {
  /** When the next attempt may begin. */
  retryMs = 0
  /** How often all nodes have failed. */
  rounds = 0
  readonly #tried = new Set<string>()
  readonly #failures = new Map<string, Failure>()
  #hasRenewed = false
  /** The call of the token function that the next attempt waits for. See `Tokens.askForNewer`. */
  #awaitedCall = 0

  constructor(
    private readonly network: Network,
    private readonly tokens: Tokens,
  ) {}

  /** Returns the next attempt, or undefined while it waits for its time or for a token. */
  next(): Attempt | undefined {
    const { network } = this
    const token = network.isDue(this.retryMs) ? this.tokens.get() : undefined
    if (token === undefined || this.tokens.settled < this.#awaitedCall) return undefined
    return { server: network.pool.pick(network.now.ms, this.#tried), token }
  }

  /**
   * Returns true if a refusal may be due to a token that is older than a right of its user. The next attempt then waits
   * for a newer token. That happens once for each of these publishes or subscriptions.
   */
  retriesWithNewerToken({ code }: RefusedError, refused: readonly { hasRenewed: boolean }[]): boolean {
    if (code !== 'forbidden' || !this.tokens.canRenew || refused.every(({ hasRenewed }) => hasRenewed)) return false
    for (const each of refused) each.hasRenewed = true
    this.#awaitedCall = this.tokens.askForNewer()
    return true
  }

  /** Forgets the failures so far. */
  reset(): void {
    this.rounds = 0
    this.#tried.clear()
    this.#failures.clear()
    this.#hasRenewed = false
  }

  /** Records a failure, and returns the refusal if it is final. `endMs` is the time limit over all attempts. */
  failed({ server, token }: Attempt, failure: Failure, endMs = Number.POSITIVE_INFINITY): RefusedError | undefined {
    const { network, tokens } = this
    const { pool, now } = network
    const { why, code = 'refused', status = 0, hintMs = 0, isFromNode, isRefusal } = failure
    const isAboutToken = status === 401 || code === 'unauthorized'
    if (isAboutToken && tokens.canRenew && !(this.#hasRenewed && tokens.isLive(token))) {
      this.#hasRenewed = true
      tokens.refuse(token)
      return undefined
    }
    this.#failures.set(server, failure)
    if (isRefusal && (isFromNode || pool.urls.every((url) => this.#failures.get(url)?.isRefusal))) {
      const needsToken = why.startsWith('a token is needed') && network.options.token === undefined
      return new RefusedError(code, needsToken ? 'a token is needed: pass `token` to connect()' : why, status, server)
    }
    // The node works, and the others would refuse, too.
    if (code === tooFast && hintMs > 0) {
      this.rounds++
      this.retryMs = now.ms + hintMs + network.backoffMs(0)
      return undefined
    }
    pool.failed(server, now.ms, hintMs)
    this.#tried.add(server)
    const isRound = pool.urls.every((url) => this.#tried.has(url))
    if (isRound) this.#tried.clear()
    const waitMs = isRound ? network.backoffMs(this.rounds++, hintMs) : network.backoffMs(0)
    // Attempts come closer towards the time limit. One that is cut off by it would leave the outcome unknown.
    const leftMs = endMs - now.ms
    this.retryMs = leftMs < attemptMinMs ? endMs : now.ms + Math.min(waitMs, leftMs / 2)
    return undefined
  }

  get why(): string {
    const reasons = [...this.#failures].map(([server, { why }]) => `${server}: ${why}`)
    return [...reasons, this.tokens.why].filter(Boolean).join('; ')
  }

  /** Returns the error for a request whose time is over. */
  timedOut(inDoubt: boolean, key?: string): CarillonError {
    const why = this.why || (inDoubt ? 'no answer in time' : 'it could not be sent in time')
    if (inDoubt) return new UnknownOutcomeError(why, key)
    const isTooFew = [...this.#failures.values()].some(({ code }) => code === 'too_few_copies')
    return new UnreachableError(why, isTooFew ? 'too_few_copies' : 'unreachable')
  }
}
