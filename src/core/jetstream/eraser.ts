// Decides when NATS deletes the messages of purged channels from a tenant's JetStream stream. A marker hides them
// immediately, but they stay in the stream for the deduplication window: a node that loads the tenant learns the dedup
// keys from them, and would otherwise store a retry as a new message.
import type { TenantEvent } from '../jetstream-messages.js'
import type { TenantContext } from './tenant-context.js'

export const eraseLimits = {
  /** How long after the deduplication window the messages are deleted. */
  graceMs: 10_000,
  /** The maximum number of markers in one request. */
  count: 256,
  /** The delay before a failed request is repeated. */
  retryMs: 60_000,
}

/**
 * Asks NATS to delete purged messages, with one request in flight at a time. Every node that has read a marker sends
 * such a request, because the node that accepted the purge may stop before the request is due.
 */
export class Eraser {
  /**
   * The markers whose messages may still be in the JetStream stream, by their channel, in the order in which they are
   * due.
   */
  readonly pending = new Map<string, { readonly seq: number; readonly dueMs: number }>()
  #sent: readonly (readonly [channel: string, seq: number])[] = []
  #nextMs = 0

  constructor(readonly tenant: TenantContext) {}

  /** Notes a marker that the JetStream stream has stored under the sequence number `seq`, `ageMs` ago. */
  onMarkerCommitted(channel: string, seq: number, ageMs: number): void {
    const { context, reader } = this.tenant
    // The request is needed even if the messages expire sooner, because it also deletes the saved last values.
    const windowMs = context.options.retentionMs + eraseLimits.graceMs
    const delayMs = Math.min(windowMs, reader.stream?.maxAgeMs ?? 0)
    // Delete the entry first, so that it moves to the end of the map.
    this.pending.delete(channel)
    this.pending.set(channel, { seq, dueMs: context.results.nowMs - ageMs + delayMs })
  }

  /** Asks NATS to delete the messages of the purges that are due, unless a request is in flight or has just failed. */
  tick(): void {
    const { name: tenant, context, log } = this.tenant
    const { nowMs } = context.results
    if (this.pending.size === 0 || nowMs < this.#nextMs) return

    const markers: (readonly [string, number])[] = []
    for (const [channel, { seq, dueMs }] of this.pending) {
      if (dueMs > nowMs || markers.length === eraseLimits.count) break
      markers.push([channel, seq])
    }
    if (markers.length === 0) return

    this.#sent = markers
    this.#nextMs = Number.POSITIVE_INFINITY
    context.results.emit({ type: 'log', request: { type: 'erase', tenant, stream: log.origin.id, markers } })
  }

  /**
   * Handles the response to an erase request: forgets the purges that are done, or schedules a retry after a failure.
   */
  onEvent(event: TenantEvent): void {
    if (event.type !== 'erased') return
    const { name: tenant, context } = this.tenant
    if (event.failure !== undefined) {
      this.#nextMs = context.results.nowMs + eraseLimits.retryMs
      context.results.report('purge_incomplete', { tenant, reason: event.failure })
      return
    }

    this.#nextMs = 0
    for (const [channel, seq] of this.#sent) {
      // A channel that was purged again in the meantime stays pending.
      if (this.pending.get(channel)?.seq === seq) this.pending.delete(channel)
    }
  }
}
