// Recognizes duplicates among the old messages of a JetStream stream, by the rule of `retention/dedup-keys.ts`. The
// stream may hold a retried publish twice, because two nodes can each store it before reading the other node's copy.
import { type JetStreamMessage, unseenFrom } from '../../jetstream-messages.js'
import type { Owned } from '../../log/record.js'
import { endOf } from '../tenant-log.js'

/**
 * The idempotency keys and producer sequence numbers that a read of old messages has seen so far. The read uses them to
 * recognize duplicates.
 */
export class SeenDedupKeys {
  /**
   * The JetStream stream sequence number up to which messages must be fetched for all channels, not only the
   * subscriber's. Their idempotency keys are needed to recognize duplicates.
   */
  scansUpTo = 0
  /** For each dedup key, the log position of the original message with that key. */
  readonly #offsets = new Map<string, number>()
  /**
   * How far back this history read can detect duplicates. It has seen every idempotency key and producer sequence
   * number since JetStream stream sequence number `own` on the subscriber's channels, and since `all` on all channels.
   */
  #knownFrom = { own: 0, all: 0 }

  /** Notes that the read begins, or begins again, at this sequence number, and knows no earlier keys. */
  startAt(seq: number): void {
    this.#knownFrom = { own: seq, all: seq }
    this.scansUpTo = 0
  }

  /**
   * Notes that the messages up to `seq` were fetched only for the subscriber's channels. The idempotency keys used on
   * other channels in that range are therefore unknown.
   */
  skipOthers(seq: number): void {
    this.#knownFrom.all = seq + 1
  }

  /**
   * True if this message may duplicate an earlier message that the history read has not seen. The read must then go
   * back to `unseenFrom(message)` to look for the original. For a producer's retry, the original is on the same
   * channel; for an idempotency key, it may be on any channel.
   */
  rewindsFor({ dedupKey }: Owned, message: JetStreamMessage): boolean {
    if (!dedupKey) return false
    const from = unseenFrom(message)
    const { own, all } = this.#knownFrom
    const isProducer = dedupKey.digest === undefined
    const knownFrom = isProducer ? own : all
    if (from >= Math.min(message.seq, knownFrom)) return false

    this.#knownFrom = { own: Math.min(own, from), all: from }
    this.scansUpTo = message.seq
    return true
  }

  /**
   * True if an earlier JetStream message has the same idempotency key, or the same producer id and sequence
   * number. Such a duplicate gets stored if the publishing node had not yet read the original.
   */
  isDuplicate({ dedupKey, number }: Owned, offset: number, message: JetStreamMessage): boolean {
    if (!dedupKey) return false
    const key = `${dedupKey.user}\0${dedupKey.key}\0${number}`
    const originalOffset = this.#offsets.get(key) ?? 0
    const seenByPublisherUpTo = endOf(unseenFrom(message) - 1)
    if (originalOffset < offset && originalOffset > seenByPublisherUpTo) return true
    this.#offsets.set(key, offset)
    return false
  }
}
