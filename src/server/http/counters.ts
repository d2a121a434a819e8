// The request and error counters of a port, and the log of client errors.
import { closeSync, openSync } from 'node:fs'
import { devNull } from 'node:os'
import type { CounterName, CounterValues } from '../../core/metric-names.js'
import type { Limit } from '../../shared/errors.js'
import type { Report } from '../../shared/report.js'
import { ClientEvents, type ClientLogContext } from './client-events.js'
import { describeRefusal, type ErrorResponse } from './errors.js'

/**
 * To log repeated errors only once, the node remembers up to this many pairs of client address and error. Errors of
 * further pairs are counted, but not logged.
 */
const maxReports = 1024

const count = <Name extends string>(counts: Map<Name, number>, name: Name): void => {
  counts.set(name, (counts.get(name) ?? 0) + 1)
}

const descriptorAdvice =
  'new connections are closed without a response: raise the limit of open files (ulimit -n, LimitNOFILE=) or lower --max-connections'

/** True if the process has run out of file descriptors, which is tested by opening the null device. */
const lacksDescriptors = (): boolean => {
  try {
    closeSync(openSync(devNull, 'r'))
    return false
  } catch (error) {
    return /^E[MN]FILE$/.test((error as NodeJS.ErrnoException).code ?? '')
  }
}

/**
 * Counts requests and errors for the metrics. It also logs client errors, but each kind at most once per address and
 * `reportMs`.
 */
export class Counters {
  requests = 0
  /** The number of requests that were parsed by the fast path, the node's own parser for common requests. */
  fastPath = 0
  /**
   * The number of requests with a JSON body that the node's own fast parser could not handle, so that node:http had to
   * parse them.
   */
  slowPath = 0
  refused = 0
  disconnected = 0
  /** The number of error responses, by error code. */
  readonly refusals = new Map<string, number>()
  /** The number of connections that were closed without a response, by reason. */
  readonly disconnects = new Map<string, number>()
  /** Error responses by the name of the limit that was reached. */
  readonly limits = new Map<Limit, number>()
  readonly events = new ClientEvents()
  /** For each pair of address and error: when it was last logged, and how often it has occurred since then. */
  readonly #reported = new Map<string, { readonly atMs: number; unreported: number }>()
  #lackedDescriptors = false

  constructor(
    private readonly everyMs: number,
    readonly report: (report: Report) => void,
  ) {}

  /** Counts an error response, and logs it if the client has caused it or a limit was reached. */
  recordRefusal(refusal: Omit<ErrorResponse, 'headers' | 'body'>, client: ClientLogContext): void {
    const { code, status, limit, user = client.user } = refusal
    // Do not count `moved`. It is sent as an error when a push connection is closed for load balancing, but nothing has
    // gone wrong.
    if (code === 'moved') return
    this.refused++
    count(this.refusals, code)
    if (limit) count(this.limits, limit)
    // Shed requests are only counted. The monitor logs one event per overload episode, not one per client.
    if (limit === 'queue_delay') return
    if (status < 500 || code === 'overloaded') this.#logOncePerAddress(client.address, limit ?? code)
    // Add the error to the per-user event log only if the request names a tenant or has hit a limit. Other errors, such
    // as failed health checks and unknown paths, do not help to explain a user's problems.
    if (client.tenant !== '' || limit) this.events.add('refusal', describeRefusal(refusal), { ...client, user })
  }

  /** Counts and logs a connection that the node has closed without a complete response. */
  recordDisconnect(why: string, address: string): void {
    this.disconnected++
    count(this.disconnects, why)
    this.#logOncePerAddress(address, why)
  }

  /** Logs an unexpected exception, which is a bug in the node. */
  reportInternalError(error: unknown): void {
    const text = error instanceof Error ? (error.stack ?? error.message) : String(error)
    this.report({ event: 'http_internal_error', detail: { error: text } })
  }

  /** Returns the counters under the names with which the node's status reports them. */
  counters(): CounterValues {
    const values: { [Name in CounterName]?: number } = {
      http_requests: this.requests,
      http_fast_path: this.fastPath,
      http_refused: this.refused,
      http_cut: this.disconnected,
      http_slow_path: this.slowPath,
    }
    for (const [limit, count] of this.limits) values[`limit_${limit}`] = count
    return values
  }

  /** Forgets the errors whose last log entry is old enough that they may be logged again. */
  expire(nowMs: number): void {
    for (const [error, { atMs }] of this.#reported) {
      if (nowMs - atMs >= this.everyMs) this.#reported.delete(error)
    }
  }

  /**
   * Logs a warning, once, if the process has run out of file descriptors. Node.js would otherwise close new connections
   * without any error.
   */
  checkDescriptors(): void {
    const lacks = lacksDescriptors()
    if (lacks && !this.#lackedDescriptors)
      this.report({ event: 'descriptors_exhausted', detail: { advice: descriptorAdvice } })
    this.#lackedDescriptors = lacks
  }

  /**
   * Logs a client error, unless the same error of this address was logged within `everyMs`. Such repeats are counted,
   * and the next log entry gives their number.
   */
  #logOncePerAddress(address: string, what: string): void {
    const nowMs = performance.now()
    const error = `${address} ${what}`
    const logged = this.#reported.get(error)
    if (logged && nowMs - logged.atMs < this.everyMs) {
      logged.unreported++
      return
    }
    if (!logged && this.#reported.size >= maxReports) return
    this.#reported.set(error, { atMs: nowMs, unreported: 0 })
    this.report({ event: 'http_client_error', detail: { address, what, unreported: logged?.unreported ?? 0 } })
  }
}
