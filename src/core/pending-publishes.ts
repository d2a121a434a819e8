import type { Channels } from './channels/channels.js'
import { keyConflict } from './errors.js'
import { idOf } from './log/cursor.js'
import type { Entry } from './log/store/entry.js'
import type { Outcome, Publish, Publisher } from './protocol.js'
import type { Results } from './results.js'

/** True if another request holds the key. A request that an observer has sent twice is no duplicate of itself. */
const isDuplicate = (holder: Entry | undefined, forwardId: string | undefined): boolean =>
  holder !== undefined && (forwardId === undefined || forwardId !== holder.extra.forwardId)

/** One accepted publish that has no result yet. */
export class PendingPublish {
  readonly publisher: Publisher
  readonly minCopies: number
  /** For each message its id, as far as it is known. */
  readonly ids: (string | undefined)[]
  /** For each message, whether it repeats a known key. */
  readonly duplicates: boolean[]
  /** Indexes of the messages that are new and go to the log. */
  readonly fresh: number[]
  /** Number of its first record in the log of this node. The others follow without a gap. */
  firstSeq = 0
  next: PendingPublish | undefined
  previous: PendingPublish | undefined
  #hasConflict = false

  constructor(
    { publisher, minCopies, messages }: Publish,
    readonly sinceMs: number,
    channels: Channels,
    nowMs: number,
  ) {
    this.publisher = publisher
    this.minCopies = minCopies
    // V8 reserves 17 places when it pushes to an empty array, so set the lengths.
    this.ids = new Array<string | undefined>(messages.length)
    this.duplicates = new Array<boolean>(messages.length)
    this.fresh = new Array<number>(messages.length)
    let i = 0
    let count = 0
    for (const message of messages) {
      const holder = message.key === undefined ? undefined : channels.keyed(message.database, message.key, nowMs)
      this.ids[i] = holder && idOf(holder)
      this.duplicates[i] = isDuplicate(holder, message.forwardId)
      if (!holder) this.fresh[count++] = i
      i++
    }
    if (count < i) this.fresh.length = count
  }

  get lastSeq(): number {
    return this.firstSeq + this.fresh.length - 1
  }

  /** The new message number `index` is in the order. `first` is the message whose key it repeats, if it does. */
  confirm(index: number, entry: Entry, first: Entry | undefined): void {
    const message = this.fresh[index] ?? 0
    this.ids[message] = idOf(first ?? entry)
    this.duplicates[message] = isDuplicate(first, entry.extra.forwardId)
    if (first && first.extra.digest !== entry.extra.digest) this.#hasConflict = true
  }

  outcome(copies: number): Outcome {
    const { ids, duplicates, minCopies } = this
    if (this.#hasConflict) return { ok: false, ...keyConflict, unknown: false }
    if (copies < minCopies) {
      const reason = `held by ${copies} node${copies === 1 ? '' : 's'}, not ${minCopies}: the view has shrunk meanwhile`
      return { ok: false, code: 'too_few_copies', reason, unknown: true }
    }
    if (!ids.includes(undefined)) return { ok: true, ids: ids as string[], copies, duplicates }
    const reason = 'the other nodes committed it while this node was away, and have evicted it since'
    return { ok: false, code: 'outcome_unknown', reason, unknown: true }
  }
}

interface PendingContext {
  readonly results: Results
  readonly timeoutMs: number
  /** The result of a publish that the log has not confirmed in time. */
  readonly timedOut: (publish: PendingPublish) => Outcome
}

/** The accepted publishes of this node that have no result yet, the oldest first. */
export class PendingPublishes {
  first: PendingPublish | undefined
  size = 0
  #last: PendingPublish | undefined
  readonly #context: PendingContext

  constructor(context: PendingContext) {
    this.#context = context
  }

  /** When the oldest publish times out. */
  get nextMs(): number {
    return this.first ? this.first.sinceMs + this.#context.timeoutMs : Number.POSITIVE_INFINITY
  }

  add(publish: PendingPublish): void {
    publish.previous = this.#last
    if (this.#last) this.#last.next = publish
    else this.first = publish
    this.#last = publish
    this.size++
  }

  settle(publish: PendingPublish, outcome: Outcome): void {
    const { previous, next } = publish
    if (previous) previous.next = next
    else this.first = next
    if (next) next.previous = previous
    else this.#last = previous
    publish.next = undefined
    publish.previous = undefined
    this.size--
    this.#context.results.published(publish.publisher, outcome, publish.sinceMs)
  }

  expire(nowMs: number): void {
    for (let { first } = this; first && this.nextMs <= nowMs; first = this.first)
      this.settle(first, this.#context.timedOut(first))
  }
}
