// Decides when NATS deletes the messages of purged channels from a tenant's stream. A marker hides them immediately,
// but they stay in the stream for the deduplication window: a node that loads the tenant learns the dedup keys from
// them, and would otherwise store a retry as a new message.
import type { TenantEvent } from '../jetstream-messages.js'
import type { TenantContext } from './tenant-context.js'

/**
 * - `graceMs`: how long after the deduplication window the messages are deleted.
 * - `count`: the most markers in one request.
 * - `retryMs`: the delay after a failed request.
 */
export const eraseLimits = { graceMs: 10_000, count: 256, retryMs: 60_000 }

/** Sends one request at a time. Every node that reads a marker does so, in case the others stop. */
export class Eraser {
  /** The markers whose messages may still be in the stream, by their channel, in the order in which they are due. */
  readonly pending = new Map<string, { readonly seq: number; readonly dueMs: number }>()
  #sent: readonly (readonly [channel: string, seq: number])[] = []
  #nextMs = 0

  constructor(readonly tenant: TenantContext) {}

  /** Notes a marker that the stream has stored under the sequence number `seq`, `ageMs` ago. */
  committed(channel: string, seq: number, ageMs: number): void {
    const { context, reader } = this.tenant
    const delayMs = context.options.retentionMs + eraseLimits.graceMs
    if ((reader.stream?.maxAgeMs ?? 0) <= delayMs) return
    this.pending.delete(channel)
    this.pending.set(channel, { seq, dueMs: context.results.nowMs - ageMs + delayMs })
  }

  tick(): void {
    const { name: tenant, context, reader, log } = this.tenant
    const { nowMs } = context.results
    if (this.pending.size === 0 || nowMs < this.#nextMs) return
    const markers: (readonly [string, number])[] = []
    for (const [channel, { seq, dueMs }] of this.pending) {
      if (dueMs > nowMs || markers.length === eraseLimits.count) break
      if (seq > (reader.stream?.first ?? 0)) markers.push([channel, seq])
      else this.pending.delete(channel)
    }
    if (markers.length === 0) return
    this.#sent = markers
    this.#nextMs = Number.POSITIVE_INFINITY
    context.results.emit({ type: 'log', request: { type: 'erase', tenant, stream: log.origin.id, markers } })
  }

  heard(event: TenantEvent): void {
    if (event.type !== 'erased') return
    const { name: tenant, context } = this.tenant
    const { failure: reason } = event
    this.#nextMs = reason === undefined ? 0 : context.results.nowMs + eraseLimits.retryMs
    if (reason !== undefined) context.results.report('purge_incomplete', { tenant, reason })
    else
      for (const [channel, seq] of this.#sent) if (this.pending.get(channel)?.seq === seq) this.pending.delete(channel)
  }
}
