// Protects a small node from the presence records of larger nodes.
//
// Leases and member lists are never evicted for other messages, and a node refuses its own clients before they fill its
// memory. But it also receives those of the other nodes' clients. Far beyond its limit, it therefore keeps no further
// ones. While it lacks any, it refuses subscriptions to rooms, and another node is the presence leader.

import { overloaded, type Refusal } from '../../shared/errors.js'
import type { SharedLimit } from '../../shared/quota.js'
import type { CoreOptions } from '../options.js'
import type { Results } from '../results.js'

export const overflowLimits = {
  /** New presence records are evicted above this multiple of the memory for channels and subscribers. */
  factor: 1.25,
  /** Within this many presence timeouts, every presence record is either published again or no longer needed. */
  timeouts: 2,
}

export const lacksRooms: Refusal = overloaded(
  'memory',
  'this node has too little memory for all rooms: use another node',
)

export class PresenceOverflow {
  #lacksUntilMs = Number.NEGATIVE_INFINITY
  #isReported = false

  constructor(
    private readonly memory: SharedLimit,
    private readonly options: CoreOptions,
  ) {}

  get isFull(): boolean {
    return this.memory.used > this.memory.max * overflowLimits.factor
  }

  /** True if this node may lack leases or member lists that other nodes have. */
  lacksRecords(nowMs: number): boolean {
    return nowMs < this.#lacksUntilMs
  }

  onEvicted(nowMs: number): void {
    this.#lacksUntilMs = nowMs + overflowLimits.timeouts * this.options.presenceTimeoutMs
  }

  /** Logs once that records are lacking, and again if that happens anew. */
  report(results: Pick<Results, 'nowMs' | 'report'>): void {
    const lacksRecords = this.lacksRecords(results.nowMs)
    if (lacksRecords && !this.#isReported)
      results.report('rooms_evicted', { advice: 'give this node as much memory as the other nodes' })
    this.#isReported = lacksRecords
  }
}
