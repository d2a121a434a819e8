import { closeSync, openSync } from 'node:fs'
import { devNull } from 'node:os'
import type { Limit } from '../core/errors.js'
import type { Report } from '../core/protocol.js'
import type { ErrorResponse } from './errors.js'

/** Reports that are remembered, by address and error. Errors of further addresses are only counted. */
const reportsMax = 1024

const count = <Name extends string>(counts: Map<Name, number>, name: Name): void => {
  counts.set(name, (counts.get(name) ?? 0) + 1)
}

const descriptorAdvice =
  'new connections are closed without an answer: raise the limit of open files (ulimit -n, LimitNOFILE=) or lower --max-connections'

const lacksDescriptors = (): boolean => {
  try {
    closeSync(openSync(devNull, 'r'))
    return false
  } catch (error) {
    return /^E[MN]FILE$/.test((error as NodeJS.ErrnoException).code ?? '')
  }
}

/** Counts requests and errors, and logs client errors: each at most once for an address in `reportMs`. */
export class Counters {
  requests = 0
  /** Requests that took the fast path. */
  fastPath = 0
  /** Requests with a JSON body that node:http has parsed. */
  slowPath = 0
  refused = 0
  cut = 0
  /** Counts by error code and by reason. */
  readonly refusals = new Map<string, number>()
  readonly cuts = new Map<string, number>()
  /** Refusals by the limit that was reached. */
  readonly limits = new Map<Limit, number>()
  readonly #everyMs: number
  readonly #report: (report: Report) => void
  readonly #reported = new Map<string, { readonly atMs: number; since: number }>()
  #lackedDescriptors = false

  constructor(everyMs: number, report: (report: Report) => void) {
    this.#everyMs = everyMs
    this.#report = report
  }

  /** Counts an error response. Errors of the node itself are not logged as client errors. */
  refuse({ code, status, limit }: Pick<ErrorResponse, 'code' | 'status' | 'limit'>, address: string): void {
    // A stream that is moved ends like a refused one, but nothing has gone wrong.
    if (code === 'moved') return
    this.refused++
    count(this.refusals, code)
    if (limit) count(this.limits, limit)
    if (status < 500 || code === 'overloaded') this.#logOncePerAddress(address, limit ?? code)
  }

  /** Counts a connection that was closed without a complete response. */
  cutOff(why: string, address: string): void {
    this.cut++
    count(this.cuts, why)
    this.#logOncePerAddress(address, why)
  }

  /** Logs a bug of the node. */
  internalError(error: unknown): void {
    const text = error instanceof Error ? (error.stack ?? error.message) : String(error)
    this.#report({ event: 'http_internal_error', detail: { error: text } })
  }

  counters(): { readonly [name: string]: number } {
    const { requests, fastPath, refused, cut } = this
    const limits = [...this.limits].map(([limit, count]) => [`limit_${limit}`, count] as const)
    const http = { http_requests: requests, http_fast_path: fastPath, http_refused: refused, http_cut: cut }
    return { ...http, http_slow_path: this.slowPath, ...Object.fromEntries(limits) }
  }

  /** Forgets the addresses that may be reported again. */
  expire(nowMs: number): void {
    for (const [error, { atMs }] of this.#reported) {
      if (nowMs - atMs >= this.#everyMs) this.#reported.delete(error)
    }
  }

  /** Reports once that the process can open no more files. Node.js then closes new connections and reports no error. */
  checkDescriptors(): void {
    const lacks = lacksDescriptors()
    if (lacks && !this.#lackedDescriptors)
      this.#report({ event: 'descriptors_exhausted', detail: { advice: descriptorAdvice } })
    this.#lackedDescriptors = lacks
  }

  #logOncePerAddress(address: string, what: string): void {
    const nowMs = performance.now()
    const error = `${address} ${what}`
    const known = this.#reported.get(error)
    if (known && nowMs - known.atMs < this.#everyMs) {
      known.since++
      return
    }
    if (!known && this.#reported.size >= reportsMax) return
    this.#reported.set(error, { atMs: nowMs, since: 0 })
    this.#report({ event: 'http_client_error', detail: { address, what, unreported: known?.since ?? 0 } })
  }
}
