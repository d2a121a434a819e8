// The messages of a benchmark, and the check that each of them arrives once and in order.

/**
 * What each message carries: its lane (see `countLanes`), its number within the lane from 1, and the time at which it
 * was planned to be sent, by `clock`.
 */
export type Mark = readonly [lane: number, n: number, plannedAt: number]

// The first call of `performance.now` loads a module, so it comes first, and the two clocks are read back to back.
const clockOffsetMs = -performance.now() + Number(process.hrtime.bigint()) / 1e6

/** Returns milliseconds of a monotonic clock that all processes of the machine share. */
export const clock = (): number => performance.now() + clockOffsetMs

/** Creates a message whose JSON has `size` bytes. */
export const createMessage = (mark: Mark, size: number): object => ({
  mark,
  fill: 'x'.repeat(Math.max(0, size - `{"mark":[${mark[0]},${mark[1]},${mark[2]}],"fill":""}`.length)),
})

const markStart = 'k":['
const zero = 0x30

/** Finds the marks in a response or a frame. Reading their digits in place is several times cheaper than parsing JSON. */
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

/** Deliveries that went wrong. */
export interface DeliveryFaults {
  /** Missing, although the subscriber received no gap. */
  lost: number
  repeated: number
  reordered: number
  /** Missing after a gap: the nodes had evicted these messages, and told the subscriber so. */
  evicted: number
}

export const noFaults = (): DeliveryFaults => ({ lost: 0, repeated: 0, reordered: 0, evicted: 0 })

export const sumFaults = (all: readonly DeliveryFaults[]): DeliveryFaults => {
  const total = noFaults()
  for (const faults of all)
    for (const name of Object.keys(total) as (keyof DeliveryFaults)[]) total[name] += faults[name]
  return total
}

/** The numbers of the messages whose publish has failed, by lane. Subscribers need not receive these. */
export type FailedPublishes = ReadonlyMap<number, ReadonlySet<number>>

/** Checks what one subscriber receives, and counts what is wrong in `faults`. */
export class SequenceCheck {
  /** Set when the subscriber receives a gap. Until `countMissing`, missing messages then count as evicted. */
  hasGap = false
  /** The highest number received, by lane. */
  readonly #seen: Map<number, number>
  /** The ranges of numbers that were counted as missing since the last call of `excuse`. */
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

  /** Gives up on the messages that have not arrived yet, and counts them. */
  countMissing(published: ArrayLike<number>): void {
    for (const [lane, last] of this.#seen) {
      const n = published[lane] ?? 0
      if (n > last) this.#advance(lane, n, last + 1, n)
    }
    this.hasGap = false
  }

  /**
   * Takes back the faults for exactly those missing messages whose publish has failed. That is known only at the end of
   * a step, because the publisher may run in another process.
   */
  excuse(failed: FailedPublishes): void {
    for (const { lane, first, last, fault } of this.#holes.splice(0))
      for (let n = first; n <= last; n++) if (failed.get(lane)?.has(n)) this.faults[fault]--
  }

  /** Moves a lane to `n`, and counts the messages from `first` to `last` as missing. */
  #advance(lane: number, n: number, first: number, last: number): void {
    this.#seen.set(lane, n)
    if (last < first) return
    const fault = this.hasGap ? 'evicted' : 'lost'
    this.faults[fault] += last - first + 1
    this.#holes.push({ lane, first, last, fault })
  }
}
