// Logs the connections to and from other nodes that have failed, at a rate that no stranger can raise.
import type { Report } from '../../../shared/report.js'
import { isResponse } from '../wire/peer-error.js'

/** The most entries in one interval: in total, and for one address. A reason may quote what the other side has sent. */
export const refusalLogLimits = { total: 64, perAddress: 4 }

export class RefusalLog {
  /** The total number of refused peer connections, including those that were not logged. */
  count = 0
  /** The entries of the latest interval, oldest first. */
  #entries: readonly { readonly address: string; readonly reason: string; readonly ms: number }[] = []

  constructor(
    readonly everyMs: number,
    readonly report: (report: Report) => void,
  ) {}

  /** Counts a refusal. Logs it unless the same address and reason, or too many others, were logged within `everyMs`. */
  add(address: string, reason: string, code: number | string): void {
    this.count++
    const ms = performance.now()
    this.#entries = this.#entries.filter((entry) => ms - entry.ms < this.everyMs)
    const ofAddress = this.#entries.filter((entry) => entry.address === address)
    const isRepeat = ofAddress.some((entry) => entry.reason === reason)
    const isOverLimit =
      ofAddress.length >= refusalLogLimits.perAddress || this.#entries.length >= refusalLogLimits.total
    if (isRepeat || isOverLimit) return

    this.#entries = [...this.#entries, { address, reason, ms }]
    // Silence is no warning, because each rollout in Kubernetes leaves addresses behind at which nothing responds.
    const event = isResponse(code) ? 'peer_rejected' : 'peer_unreachable'
    this.report({ event, detail: { address, reason, code } })
  }
}
