// Creates the messages of a benchmark, and checks that each message arrives exactly once and in order.

/**
 * The header of each benchmark message: its lane (a number for its pair of publisher and channel, see `countLanes`),
 * its sequence number in that lane starting at 1, and its planned send time as returned by `clock`.
 */
export type Mark = readonly [lane: number, n: number, plannedAt: number]

// Call `performance.now` first, because its first call loads a module. The two clocks are then read back to back.
const clockOffsetMs = -performance.now() + Number(process.hrtime.bigint()) / 1e6

/** Returns the time in milliseconds on a monotonic clock that all processes of the machine share. */
export const clock = (): number => performance.now() + clockOffsetMs

/** Creates a message whose JSON has `size` bytes. */
export const createMessage = (mark: Mark, size: number): object => ({
  mark,
  fill: 'x'.repeat(Math.max(0, size - `{"mark":[${mark[0]},${mark[1]},${mark[2]}],"fill":""}`.length)),
})

const markStart = 'k":['
const zero = 0x30

/**
 * Extracts the benchmark header (`Mark`: publisher and channel index, sequence number and send time) of each message in
 * an HTTP response or WebSocket frame. It scans the text for digits, which is several times faster than parsing the
 * JSON.
 */
export const scanMarks = (text: string, onMark: (mark: Mark) => void): void => {
  let at = 0
  const readNumber = (): number => {
    let number = 0
    let digit = text.charCodeAt(at++) - zero
    while (digit >= 0 && digit <= 9) {
      number = number * 10 + digit
      digit = text.charCodeAt(at++) - zero
    }
    return number
  }
  for (at = text.indexOf(markStart); at >= 0; at = text.indexOf(markStart, at)) {
    at += markStart.length
    onMark([readNumber(), readNumber(), readNumber()])
  }
}

/** Counters for each kind of delivery error. */
export interface DeliveryFaults {
  /**
   * The number of messages that were lost silently: they never arrived, and the subscriber got no gap event (a notice
   * of missed messages).
   */
  lost: number
  repeated: number
  reordered: number
  /**
   * The number of messages that the subscriber missed because the nodes had already evicted them, and about which it
   * was notified by a gap event.
   */
  evicted: number
}

export const createFaultCounts = (): DeliveryFaults => ({ lost: 0, repeated: 0, reordered: 0, evicted: 0 })

/** Adds up the counters of several subscribers or load generators, for each kind of delivery error. */
export const sumFaults = (all: readonly DeliveryFaults[]): DeliveryFaults => {
  const total = createFaultCounts()
  for (const faults of all) {
    for (const name of Object.keys(total) as (keyof DeliveryFaults)[]) total[name] += faults[name]
  }
  return total
}

/**
 * The sequence numbers of the messages whose publish has failed, for each lane (one publisher's messages on one
 * channel). Subscribers may never receive these messages.
 */
export type FailedPublishes = ReadonlyMap<number, ReadonlySet<number>>

/** Checks the sequence of messages that one subscriber receives, and counts the delivery errors in `faults`. */
export class SequenceCheck {
  /**
   * True if the subscriber has received a gap event since the last call of `countMissing`. While true, missing messages
   * count as evicted rather than lost.
   */
  hasGap: boolean
  /** The highest sequence number received in each lane (one publisher's messages on one channel). */
  readonly #seen: Map<number, number>
  /**
   * The ranges of sequence numbers that the subscriber has missed. The next call of `discountFailedPublishes` compares
   * them with the failed publishes, whose messages do not count as lost.
   */
  readonly #holes: { lane: number; first: number; last: number; fault: 'evicted' | 'lost' }[] = []

  constructor(
    lanes: readonly number[],
    private readonly faults: DeliveryFaults,
    /** True for ephemeral messages, which an overloaded node drops without a gap event. They count as evicted. */
    private readonly mayDrop = false,
  ) {
    this.hasGap = mayDrop
    this.#seen = new Map(lanes.map((lane) => [lane, 0]))
  }

  /**
   * Checks a received message's sequence number `n` against the highest one so far in its lane (one publisher's
   * messages on one channel). Counts a repeated or reordered message, or counts the skipped numbers as missing.
   */
  record([lane, n]: Mark): void {
    const highestSeen = this.#seen.get(lane) ?? 0
    if (n === highestSeen) this.faults.repeated++
    else if (n < highestSeen) this.faults.reordered++
    else this.#advance(lane, n, highestSeen + 1, n - 1)
  }

  /**
   * True if the subscriber has received the last message of every lane (one publisher's messages on one channel).
   * `published` holds the number of messages published to each lane.
   */
  isComplete(published: ArrayLike<number>): boolean {
    return [...this.#seen].every(([lane, last]) => last >= (published[lane] ?? 0))
  }

  /** Stops waiting for the messages that have not arrived yet, and counts them as missing. */
  countMissing(published: ArrayLike<number>): void {
    for (const [lane, last] of this.#seen) {
      const n = published[lane] ?? 0
      if (n > last) this.#advance(lane, n, last + 1, n)
    }
    this.hasGap = this.mayDrop
  }

  /**
   * Subtracts the messages whose publish has failed from the count of missing messages. Failed publishes are known only
   * at the end of a load step, because the publisher may run in another process.
   */
  discountFailedPublishes(failed: FailedPublishes): void {
    for (const { lane, first, last, fault } of this.#holes.splice(0)) {
      for (let n = first; n <= last; n++) {
        if (failed.get(lane)?.has(n)) this.faults[fault]--
      }
    }
  }

  /**
   * Records `n` as the highest sequence number received in a lane (one publisher's messages on one channel), and counts
   * the sequence numbers from `first` to `last` as missing.
   */
  #advance(lane: number, n: number, first: number, last: number): void {
    this.#seen.set(lane, n)
    if (last < first) return
    const fault = this.hasGap ? 'evicted' : 'lost'
    this.faults[fault] += last - first + 1
    this.#holes.push({ lane, first, last, fault })
  }
}
