// One call of `revoke` or `liftBan`. The request is retried at other nodes until a node responds, with an idempotency
// key, so that a retry does not undo a later call.
import { type CarillonError, ClosedError } from './errors.js'
import { Failover } from './failover.js'
import { type Failure, parseErrorReply, parseJson } from './failure.js'
import type { Exchange, Network } from './network.js'
import type { Tokens } from './tokens.js'

/**
 * The result of `revoke` or `liftBan`. `answered` names the nodes and workers that have confirmed the change. `missing`
 * names the nodes and workers that have not, which receive the change when they are reachable again.
 */
export interface Revoked {
  readonly answered: readonly string[]
  readonly missing: readonly string[]
  /** The nodes that have synced the change to their `--state-file`. Absent if no node that answered has such a file. */
  readonly saved?: readonly string[]
  /** The nodes that could not write their `--state-file` in time. They keep trying. Present together with `saved`. */
  readonly unsaved?: readonly string[]
}

export interface RevokeRequest {
  readonly fields: { readonly user: string | number; readonly ban: unknown }
  readonly timeoutMs: number
  resolve(result: Revoked): void
  reject(error: CarillonError): void
}

/** How long a node may wait for the other nodes to confirm a revocation before it responds to the client. */
const confirmationMs = 8000

export class RevokeCall {
  isOver = false
  readonly #failover: Failover
  readonly #endMs: number
  readonly #body: string
  #exchange: Exchange | undefined
  #inDoubt = false

  constructor(
    private readonly network: Network,
    tokens: Tokens,
    private readonly request: RevokeRequest,
    key: string,
  ) {
    // The time keeps processes that were restored from one snapshot from sharing a key.
    this.#body = JSON.stringify({ ...request.fields, key: `${key}-${network.now.wall}` })
    this.#failover = new Failover(network, tokens)
    this.#endMs = network.now.ms + request.timeoutMs
  }

  /**
   * Sends the request when it is due. A call waits for the earlier calls for the same user, because their retries could
   * undo it, unless they all have the same `ban` as this call. `open` collects the `ban` of the unfinished calls by
   * user, or another value if they differ.
   */
  evaluate(open: Map<string, unknown>): void {
    const { network } = this
    const { user, ban } = this.request.fields
    if (!this.isOver && network.isDue(this.#endMs)) this.cancel(this.#failover.timedOut(false))
    if (this.isOver) return
    const isNext = !open.has(`${user}`) || open.get(`${user}`) === ban
    open.set(`${user}`, isNext ? ban : this)
    const attempt = isNext && !this.#exchange ? this.#failover.next() : undefined
    if (!attempt) return
    const path = `${network.path}/revoke`
    const failed = (failure: Failure): void => {
      this.#exchange = undefined
      this.#inDoubt ||= failure.inDoubt === true
      const refusal = this.#failover.failed(attempt, failure, this.#endMs)
      if (refusal) this.cancel(refusal)
    }
    const limitMs = network.options.attemptTimeoutMs + confirmationMs
    this.#exchange = network.fetch(attempt, { path, body: this.#body }, limitMs, {
      failed,
      answered: (reply) => {
        const result = parseJson(reply.text) as Revoked | undefined
        if (result?.answered) this.#end(() => this.request.resolve(result))
        else failed(parseErrorReply(path, reply))
      },
    })
  }

  /** Rejects the call with `error`, or with UnknownOutcomeError if a node may have executed the request. */
  cancel(error: CarillonError = new ClosedError()): void {
    const reason = this.#inDoubt || this.#exchange ? this.#failover.timedOut(true) : error
    this.#end(() => this.request.reject(reason))
  }

  #end(notify: () => void): void {
    this.isOver = true
    this.network.abort(this.#exchange)
    this.network.notify(notify)
  }
}
