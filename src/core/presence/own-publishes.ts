// Batches the messages that the core publishes itself for presence: leases and lists of members.
import { sizeOf } from '../log/block.js'
import type { NewMessage } from '../log/record.js'
import { OwnPublisher } from '../results.js'
import type { Publish } from '../step.js'

/** The limits of one batch. JetStream stores a batch as one NATS message, whose size is limited. */
const messagesMax = 500
const bytesMax = 2 ** 18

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
 */
export class OwnPublishes {
  readonly #open = new Map<string, OwnBatch>()
  #batches: OwnBatch[] = []

  add(writer: Writer, message: NewMessage): void {
    const bytes = sizeOf(message)
    let batch = this.#open.get(message.tenant)
    if (!batch || batch.messages.length >= messagesMax || batch.bytes + bytes > bytesMax) {
      batch = { messages: [], writers: [], bytes: 0 }
      this.#open.set(message.tenant, batch)
      this.#batches.push(batch)
    }
    batch.messages.push(message)
    batch.writers.push(writer)
    batch.bytes += bytes
    writer.isWriting = true
  }

  take(): readonly Publish[] {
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
      return { type: 'publish', publisher, messages, ack: 'all', minReplicas: 1 }
    })
  }
}
