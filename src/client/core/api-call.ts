// One call that consists of a single request, such as `revoke` or `occupancy`. The request is retried at other nodes
// until a node responds.
import { type CarillonError, ClosedError } from './errors.js'
import { Failover } from './failover.js'
import { type Failure, parseErrorReply, parseJson } from './failure.js'
import type { Exchange, Network } from './network.js'
import type { Tokens } from './tokens.js'

export interface ApiRequest {
  /** The path below `/{tenant}/bus`. */
  readonly route: string
  /** The body. A request with a `user` changes that user's access. All others except a purge only read. */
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

/** How long the first attempt waits for a response that a node has in memory, if there is another node to try. */
const immediateMs = 1000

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
    this.#isWrite = 'user' in request.fields || request.route === '/purge'
    // With an idempotency key, a retry does not undo a later call.
    // The time keeps processes that were restored from one snapshot from sharing a key.
    this.#body = JSON.stringify({ ...request.fields, key: this.#isWrite ? `${key}-${network.now.wall}` : undefined })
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
    const { fields, route, expects, waitMs, signal } = this.request
    const { user, ban } = fields
    if (signal?.aborted) this.cancel()
    if (!this.isOver && network.isDue(this.#endMs)) this.cancel(this.#failover.timedOut(false))
    if (this.isOver) return
    const isNext = !this.#isWrite || !open.has(`${user}`) || open.get(`${user}`) === ban
    if (this.#isWrite) open.set(`${user}`, isNext ? ban : this)
    const attempt = isNext && !this.#exchange ? this.#failover.next() : undefined
    if (!attempt) return
    const path = network.path + route
    const hasSpare = network.pool.hasHealthy(network.now.ms, new Set([attempt.server]))
    const failed = (failure: Failure): void => {
      this.#exchange = undefined
      this.#inDoubt ||= failure.inDoubt === true
      // Leaving a hung node for a healthy one does not draw on the retry budget, however many calls it has blocked.
      const refusal = this.#failover.failed(attempt, hasSpare ? { ...failure, isTimeout: false } : failure, this.#endMs)
      if (refusal) this.cancel(refusal)
    }
    const isImmediate = waitMs === 0 && hasSpare && !this.#inDoubt
    const limitMs = isImmediate ? immediateMs : network.options.attemptTimeoutMs + waitMs
    this.#exchange = network.fetch(attempt, { path, body: this.#body }, limitMs, {
      failed,
      answered: (reply) => {
        const result = parseJson(reply.text) as ApiRequest['fields'] | undefined
        if (!result?.[expects]) return failed(parseErrorReply(path, reply))
        this.#failover.worked(attempt.server)
        this.#end(() => this.request.resolve(result as never))
      },
    })
  }

  /** Rejects the call with `error`, or with UnknownOutcomeError if a node may have executed a write. */
  cancel(error: CarillonError = new ClosedError()): void {
    const reason = this.#isWrite && (this.#inDoubt || this.#exchange) ? this.#failover.timedOut(true) : error
    this.#end(() => this.request.reject(reason))
  }

  #end(notify: () => void): void {
    this.isOver = true
    this.network.abort(this.#exchange)
    this.network.notify(notify)
  }
}
