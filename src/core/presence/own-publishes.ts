import type { NewMessage } from '../log/record.js'
import { sizeOf } from '../log/record-store.js'
import type { Publish } from '../protocol.js'
import { OwnPublisher } from '../results.js'

/** Limits of one publish. JetStream stores it as one message. */
const messagesMax = 500
const bytesMax = 2 ** 18

interface Batch {
  readonly messages: NewMessage[]
  /** The leases or rooms that wait for its outcome. */
  readonly writers: Writer[]
  bytes: number
}

/** Writes one message at a time. */
export interface Writer {
  isWriting: boolean
}

/** Collects the leases and lists of one step, and publishes them in batches. A writer that fails simply writes again. */
export class OwnPublishes {
  readonly #open = new Map<string, Batch>()
  #batches: Batch[] = []

  add(writer: Writer, message: NewMessage): void {
    const bytes = sizeOf(message)
    let batch = this.#open.get(message.database)
    if (!batch || batch.messages.length >= messagesMax || batch.bytes + bytes > bytesMax) {
      batch = { messages: [], writers: [], bytes: 0 }
      this.#open.set(message.database, batch)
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
      const publisher = new OwnPublisher(() => {
        for (const writer of writers) writer.isWriting = false
      })
      return { type: 'publish', publisher, messages, ack: 'all', minCopies: 1 }
    })
  }
}
