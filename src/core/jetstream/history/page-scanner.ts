// Walks forwards through fetched pages of a JetStream stream. It collects the subscriber's messages, drops duplicates,
// and knows where the next page must begin. Both kinds of history read use it.
import { type JetStreamMessage, type JetStreamPage, type JetStreamStart, unseenFrom } from '../../jetstream-messages.js'
import type { Owned } from '../../log/record.js'
import type { LogContext } from '../../replicated-log.js'
import { endOf, offsetOf, seqAfter } from '../tenant-log.js'
import type { Findings } from './findings.js'
import type { MessageFilter, Selection } from './message-filter.js'
import { SeenDedupKeys } from './seen-dedup-keys.js'

/** Is called with the filter's verdict on each message, so that the read can report a gap for a skipped message. */
export type SelectionListener = (selection: Selection, message: Owned, offset: number) => void

/** A scan stops in the middle of a page when its step has done this many times `maxStepWork` of work. */
const workFactor = 10

export class PageScanner {
  /** The log position up to which all messages have been examined. */
  offset = 0
  /** Where the next page begins. It lies before `offset` while the scanner looks for the original of a duplicate. */
  next: JetStreamStart = 0
  readonly #dedupKeys = new SeenDedupKeys()

  constructor(
    private readonly context: LogContext,
    private readonly filter: MessageFilter,
    private readonly found: Findings,
    private readonly onSelection: SelectionListener,
  ) {}

  /** Moves the scanner, so that it next examines the first message after this log position. */
  startAfter(offset: number): void {
    this.offset = offset
    this.next = seqAfter(offset)
    this.#dedupKeys.startAt(this.next)
  }

  /** True if the next page must have the messages of all channels, and not only those of the subscriber's channels. */
  get needsAllChannels(): boolean {
    const seeksOriginal = typeof this.next === 'number' && this.next <= this.#dedupKeys.scansUpTo
    return this.filter.hasPatterns || seeksOriginal
  }

  /** Passes the messages that NATS has deleted before the start of this page, but not the log position `upTo`. */
  skipDeleted({ start }: JetStreamPage, upTo: number): void {
    const deletedUpTo = endOf(start - 1)
    if (deletedUpTo > this.offset) this.offset = Math.min(deletedUpTo, upTo)
  }

  /**
   * Collects the subscriber's messages of a page, up to the log position `upTo`. Returns false if the delivery is full.
   */
  scan(page: JetStreamPage, upTo: number): boolean {
    const { results, options } = this.context
    const startsAtTime = typeof this.next !== 'number'
    if (startsAtTime) this.#dedupKeys.startAt(page.start)
    // A page that was fetched only for the subscriber's channels does not show the dedup keys of other channels.
    const skipsSeqs = page.messages.length <= page.end - page.start
    if (skipsSeqs && !this.needsAllChannels) this.#dedupKeys.skipOthers(page.end)

    let lastSeq = page.end
    for (const stored of page.messages) {
      this.next = stored.seq
      if (stored.seq < seqAfter(upTo)) {
        const result = this.#scanBatch(stored)
        if (result === 'full') return false
        if (result === 'rewound') return true
      }
      // Stop partway through the page if pattern matching has taken too much work. The rest of the page is fetched
      // again later, and other clients are served meanwhile.
      if (results.work > workFactor * options.maxStepWork) lastSeq = stored.seq
      if (stored.seq === lastSeq) break
    }

    this.next = Math.max(page.start, lastSeq + 1)
    this.offset = Math.max(this.offset, Math.min(endOf(lastSeq), upTo))
    return true
  }

  /**
   * Collects the subscriber's messages of one stored batch. The result is `full` if the delivery has no space for one,
   * and `rewound` if one may be a duplicate, so that earlier pages must be searched for its original first.
   */
  #scanBatch(stored: JetStreamMessage): 'done' | 'full' | 'rewound' {
    const { seq, storedMs } = stored
    const messages = stored.batch?.messages ?? []
    for (const [index, message] of messages.entries()) {
      const offset = offsetOf(seq, index, messages.length)
      const channels = this.#selectChannels(message, offset, storedMs)
      const isWanted = channels.length > 0

      if (isWanted && this.#dedupKeys.rewindsFor(message, stored)) {
        // The next page may start among messages that a lookup has skipped. They must not seem to be deleted.
        this.offset = Math.max(this.offset, endOf(seq - 1))
        this.next = unseenFrom(stored)
        return 'rewound'
      }

      const isDuplicate = this.#dedupKeys.isDuplicate(message, offset, stored)
      if (isWanted && !isDuplicate) {
        const hasFit = this.found.add({ message, offset, storedMs, channels })
        if (!hasFit) return 'full'
      }
      this.offset = Math.max(this.offset, offset)
    }
    return 'done'
  }

  /** Returns the channels on which a message is delivered. A message that was examined before has none. */
  #selectChannels(message: Owned, offset: number, storedMs: number): readonly string[] {
    if (offset <= this.offset) return []
    const selection = this.filter.select(message, offset, storedMs)
    this.onSelection(selection, message, offset)
    return selection.channels
  }
}
