// Batches the messages that the core publishes itself, which are leases and lists of members, and accounts for the
// users who cause them.
import { sizeOf } from '../log/block.js'
import type { NewMessage } from '../log/record.js'
import { OwnPublisher } from '../results.js'
import type { Publish } from '../step.js'

/** The limits of one batch. JetStream stores a batch as one NATS message, whose size is limited. */
const maxMessages = 500
const maxBytes = 2 ** 18

/**
 * The write budget of one user at one process, in units of one presence lease.
 * Each write adds its cost to the user's debt, which is repaid over time:
 * - `entries`: a write costs one more unit for this many names or presence records.
 * - `bytes`: a write costs one more unit for this many bytes.
 * - `perSweep`: the debt that is repaid in each sweep, four times a second.
 * - `burst`: the debt at which a user is over budget.
 * - `maxCharge`: the maximum cost of one change, so that a member of one huge room stays within the budget.
 * - `maxDebt`: the maximum debt, which takes a minute to repay.
 */
export const writeBudget = { entries: 16, bytes: 4096, perSweep: 64, burst: 1000, maxCharge: 100, maxDebt: 15_000 }

interface OwnBatch {
  readonly messages: NewMessage[]
  /** The leases or rooms that have a message in this batch, and are waiting for the outcome of its publish. */
  readonly writers: Writer[]
  bytes: number
}

/**
 * A presence lease or room for which the node publishes messages. It has at most one message in flight, and `isWriting`
 * is true until the result of that publish arrives.
 */
export interface Writer {
  isWriting: boolean
  /** True if the last publish for this presence lease or room was refused, or has an unknown outcome. */
  hasFailed?: boolean
}

/**
 * Collects the presence messages (leases and member lists) of one engine step, and publishes them in batches. If a
 * batch fails, each lease or room in it is written again at its next check.
 *
 * A change that is cheap to request can make every process rewrite and read a large record. So the process that accepts
 * the change charges that work to the user. While a user is over budget, its changes are delayed or refused. Periodic
 * renewals are free, because quotas already limit what a user holds.
 */
export class OwnPublishes {
  readonly #open = new Map<string, OwnBatch>()
  #batches: OwnBatch[] = []
  readonly #debts = new Map<string | undefined, number>()

  isOverBudget(principal: string | undefined): boolean {
    return (this.#debts.get(principal) ?? 0) >= writeBudget.burst
  }

  /** Charges a user for one write that covers this many entries and bytes. A client without a principal is trusted. */
  charge(principal: string | undefined, entries = 0, bytes = 0): void {
    if (principal === undefined) return
    const cost = 1 + entries / writeBudget.entries + bytes / writeBudget.bytes
    const debt = (this.#debts.get(principal) ?? 0) + Math.min(cost, writeBudget.maxCharge)
    this.#debts.set(principal, Math.min(debt, writeBudget.maxDebt))
  }

  /** Reduces all debts. It is called once in each sweep. */
  repay(): void {
    for (const [principal, debt] of this.#debts) {
      if (debt > writeBudget.perSweep) this.#debts.set(principal, debt - writeBudget.perSweep)
      else this.#debts.delete(principal)
    }
  }

  /**
   * Adds a message to its tenant's current batch, or to a new one if that is full. Marks `writer` as having a write in
   * flight.
   */
  add(writer: Writer, message: NewMessage): void {
    const bytes = sizeOf(message)
    let batch = this.#open.get(message.tenant)
    if (!batch || batch.messages.length >= maxMessages || batch.bytes + bytes > maxBytes) {
      batch = { messages: [], writers: [], bytes: 0 }
      this.#open.set(message.tenant, batch)
      this.#batches.push(batch)
    }
    batch.messages.push(message)
    batch.writers.push(writer)
    batch.bytes += bytes
    writer.isWriting = true
  }

  /** Returns one publish for each batch that was collected since the last call. */
  drain(): readonly Publish[] {
    const batches = this.#batches
    this.#batches = []
    this.#open.clear()
    return batches.map(({ messages, writers }) => {
      const publisher = new OwnPublisher((isStored) => {
        for (const writer of writers) {
          writer.isWriting = false
          writer.hasFailed = !isStored
        }
      })
      return { type: 'publish', publisher, messages, minReplicas: 1 }
    })
  }
}
