// One call that consists of a single request, such as `revoke` or `occupancy`. The request is retried at other nodes
// until a node responds.

import { parseJson } from '../../../shared/parse-json.js'
import { type CarillonError, ClosedError } from './errors.js'
import { computeMinAttemptMs, Failover } from './failover.js'
import { type Failure, parseErrorReply } from './failure.js'
import { type Attempt, type Exchange, mayHaveArrived, type Network } from './network.js'
import type { Tokens } from './tokens.js'

export interface ApiRequest {
  /** The path below `/{tenant}/bus`. */
  readonly route: string
  /** The body. A revocation and a purge are writes, and all other requests only read. */
  readonly fields: { readonly [name: string]: unknown }
  /** A field that every successful response of a node has. */
  readonly expects: string
  /** How long a node may deliberately delay its response, in milliseconds. */
  readonly waitMs: number
  readonly timeoutMs: number
  /** If this is aborted, the call ends at the next input. */
  readonly signal?: { readonly aborted: boolean }
  resolve(result: never): void
  reject(error: CarillonError): void
}

/**
 * The short timeout for a request that a node can serve immediately from memory. It applies only if there is another
 * healthy node to try, and no earlier attempt has timed out or lost its connection.
 */
const immediateTimeoutMs = 1000

/** One call with all its attempts. `ClientMachine` calls `evaluate` in each step until the call `isOver`. */
export class ApiCall {
  isOver = false
  readonly #failover: Failover
  readonly #endMs: number
  readonly #body: string
  readonly #isWrite: boolean
  #exchange: Exchange | undefined
  #inDoubt = false

  constructor(
    private readonly network: Network,
    tokens: Tokens,
    private readonly request: ApiRequest,
    key: string,
  ) {
    this.#isWrite = request.route === '/revoke' || request.route === '/purge'
    // With an idempotency key, a retry cannot undo a later call. The key includes the time, because processes that
    // were restored from one snapshot may generate the same random `key`.
    const idempotencyKey = this.#isWrite ? `${key}-${network.now.wall}` : undefined
    this.#body = JSON.stringify({ ...request.fields, key: idempotencyKey })
    this.#failover = new Failover(network, tokens)
    this.#endMs = network.now.ms + request.timeoutMs
  }

  /**
   * Ends the call if it was aborted or has timed out, and otherwise sends the request when an attempt is due.
   * `earlierBans` is shared by all calls in one step. See `#tryAcquireTurn`.
   */
  evaluate(earlierBans: Map<string, unknown>): void {
    if (this.request.signal?.aborted) this.cancel()
    if (!this.isOver && this.network.isDue(this.#endMs)) this.cancel(this.#failover.createTimeoutError(false))
    if (this.isOver) return

    const maySend = !this.#isWrite || this.#tryAcquireTurn(earlierBans)
    if (!maySend || this.#exchange) return
    const isAboutToTimeOut = this.#endMs - this.network.now.ms < computeMinAttemptMs(this.request.timeoutMs)
    if (this.#isWrite && isAboutToTimeOut && !this.#inDoubt) return
    const attempt = this.#failover.nextAttempt()
    if (attempt) this.#send(attempt)
  }

  /**
   * Returns whether this write may be sent now. A write waits for the unfinished earlier writes for the same user,
   * because a retry of an earlier write could undo it. It need not wait if all of those writes have the same `ban` as
   * this write.
   *
   * `earlierBans` maps each user to the `ban` of those earlier writes. Once two writes differ, the call object is
   * stored in its place. That equals no `ban`, so all later writes for the user wait.
   */
  #tryAcquireTurn(earlierBans: Map<string, unknown>): boolean {
    const { user, users = [user], ban } = this.request.fields
    let maySend = true
    for (const userId of new Set((users as unknown[]).map(String))) {
      const isSame = !earlierBans.has(userId) || earlierBans.get(userId) === ban
      earlierBans.set(userId, isSame ? ban : this)
      maySend &&= isSame
    }
    return maySend
  }

  /**
   * Sends one attempt. A valid response resolves the call. A failure schedules a retry, unless it is a final refusal.
   */
  #send(attempt: Attempt): void {
    const { network } = this
    const { route, expects, waitMs } = this.request
    const path = network.path + route
    const hasOtherNode = network.pool.hasHealthy(network.now.ms, new Set([attempt.server]))

    const failed = (failure: Failure): void => {
      this.#exchange = undefined
      if (failure.inDoubt) this.#inDoubt = true
      // A retry after a timeout normally draws on the retry budget. Failing over from a hung node to a healthy node is
      // free, however many calls the hung node has blocked, so hide the timeout in that case.
      const reported = hasOtherNode ? { ...failure, isTimeout: false } : failure
      const refusal = this.#failover.recordFailure(attempt, reported, this.#endMs)
      if (refusal) this.cancel(refusal)
    }

    const isImmediate = waitMs === 0 && hasOtherNode && !this.#inDoubt
    const limitMs = isImmediate ? immediateTimeoutMs : network.options.attemptTimeoutMs + waitMs
    this.#exchange = network.fetch(attempt, { path, body: this.#body }, limitMs, {
      onFailure: failed,
      onResponse: (reply) => {
        const result = parseJson(reply.text) as ApiRequest['fields'] | undefined
        if (!result?.[expects]) return failed(parseErrorReply(path, reply))
        this.#failover.recordSuccess(attempt.server)
        this.#end(() => this.request.resolve(result as never))
      },
    })
  }

  /** Rejects the call with `error`, or with UnknownOutcomeError if a node may have executed a write. */
  cancel(error: CarillonError = new ClosedError()): void {
    const inDoubt = this.#inDoubt || (this.#exchange !== undefined && mayHaveArrived(this.#exchange))
    const reason = this.#isWrite && inDoubt ? this.#failover.createTimeoutError(true) : error
    this.#end(() => this.request.reject(reason))
  }

  #end(notify: () => void): void {
    this.isOver = true
    this.network.abort(this.#exchange)
    this.network.notify(notify)
  }
}
