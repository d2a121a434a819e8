// Creates the messages of a benchmark, and checks that each message arrives exactly once and in order.

/**
 * The header of each benchmark message: its lane (see `countLanes`), its sequence number in that lane starting at 1,
 * and its planned send time as returned by `clock`.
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
 * Finds the `Mark` of each message in a response or a frame. Scanning the digits is several times faster than parsing
 * the JSON.
 */
export const scanMarks = (text: string, onMark: (mark: Mark) => void): void => {
  let at = 0
  const readNumber = (): number => {
    let number = 0
    for (let digit = text.charCodeAt(at++) - zero; digit >= 0 && digit <= 9; digit = text.charCodeAt(at++) - zero)
      number = number * 10 + digit
    return number
  }
  for (at = text.indexOf(markStart); at >= 0; at = text.indexOf(markStart, at)) {
    at += markStart.length
    onMark([readNumber(), readNumber(), readNumber()])
  }
}

/** Counters for each kind of delivery error. */
export interface DeliveryFaults {
  /** The number of messages that are missing although the subscriber received no gap. */
  lost: number
  repeated: number
  reordered: number
  /** The number of messages that are missing after a gap: the nodes had evicted them, and notified the subscriber. */
  evicted: number
}

export const noFaults = (): DeliveryFaults => ({ lost: 0, repeated: 0, reordered: 0, evicted: 0 })

export const sumFaults = (all: readonly DeliveryFaults[]): DeliveryFaults => {
  const total = noFaults()
  for (const faults of all)
    for (const name of Object.keys(total) as (keyof DeliveryFaults)[]) total[name] += faults[name]
  return total
}

/** The sequence numbers of the messages whose publish has failed, by lane. These messages may never be delivered. */
export type FailedPublishes = ReadonlyMap<number, ReadonlySet<number>>

/** Checks the sequence of messages that one subscriber receives, and counts the delivery errors in `faults`. */
export class SequenceCheck {
  /**
   * Set when the subscriber receives a gap. Missing messages then count as evicted rather than lost, until the next
   * call of `countMissing`.
   */
  hasGap = false
  /** The highest sequence number received, by lane. */
  readonly #seen: Map<number, number>
  /** The ranges of sequence numbers that were counted as missing since the last call of `excuse`. */
  readonly #holes: { lane: number; first: number; last: number; fault: 'evicted' | 'lost' }[] = []

  constructor(
    lanes: readonly number[],
    private readonly faults: DeliveryFaults,
  ) {
    this.#seen = new Map(lanes.map((lane) => [lane, 0]))
  }

  take([lane, n]: Mark): void {
    const last = this.#seen.get(lane) ?? 0
    if (n === last) this.faults.repeated++
    else if (n < last) this.faults.reordered++
    else this.#advance(lane, n, last + 1, n - 1)
  }

  /** True if the last message of every lane has arrived. `published` holds the number of messages by lane. */
  isComplete(published: ArrayLike<number>): boolean {
    return [...this.#seen].every(([lane, last]) => last >= (published[lane] ?? 0))
  }

  /** Stops waiting for the messages that have not arrived yet, and counts them as missing. */
  countMissing(published: ArrayLike<number>): void {
    for (const [lane, last] of this.#seen) {
      const n = published[lane] ?? 0
      if (n > last) this.#advance(lane, n, last + 1, n)
    }
    this.hasGap = false
  }

  /**
   * Subtracts the messages whose publish has failed from the count of missing messages. Failed publishes are known only
   * at the end of a load step, because the publisher may run in another process.
   */
  excuse(failed: FailedPublishes): void {
    for (const { lane, first, last, fault } of this.#holes.splice(0))
      for (let n = first; n <= last; n++) if (failed.get(lane)?.has(n)) this.faults[fault]--
  }

  /** Advances a lane to the sequence number `n`, and counts the messages from `first` to `last` as missing. */
  #advance(lane: number, n: number, first: number, last: number): void {
    this.#seen.set(lane, n)
    if (last < first) return
    const fault = this.hasGap ? 'evicted' : 'lost'
    this.faults[fault] += last - first + 1
    this.#holes.push({ lane, first, last, fault })
  }
}
