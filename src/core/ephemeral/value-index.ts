// Lists the remembered ephemeral messages in the order of their arrival, so that a read can stop anywhere, and continue
// from its `ValuesCursor` without visiting the earlier ones again.
import { binarySearch } from '../channels/binary-search.js'
import type { Arrival } from './arrival.js'
import type { ValuesCursor } from './values-cursor.js'

/** A sender's newest message on one channel. */
export interface Value {
  readonly channel: string
  readonly origin: string
  readonly serial: number
  readonly order: number
  /** Undefined once the value has been replaced or deleted. It is then a tombstone in the index. */
  arrival: Arrival | undefined
}

/** The values that one node has accepted. They arrive in the order of their serial numbers. */
interface OriginValues {
  values: Value[]
  tombstones: number
}

export class ValueIndex {
  readonly #byOrigin = new Map<string, OriginValues>()

  /** The nodes that have accepted the present values. */
  get origins(): Pick<ReadonlySet<string>, 'has'> {
    return this.#byOrigin
  }

  /** The latest value or tombstone of each origin. */
  get latest(): Value[] {
    return [...this.#byOrigin.values()].flatMap(({ values }) => values.slice(-1))
  }

  add(value: Value): void {
    const list = this.#byOrigin.get(value.origin)
    if (list) list.values.push(value)
    else this.#byOrigin.set(value.origin, { values: [value], tombstones: 0 })
  }

  /** Turns a value into a tombstone. A list is compacted when half of it is tombstones. */
  delete(value: Value): void {
    const list = this.#byOrigin.get(value.origin)
    if (!list) return
    value.arrival = undefined
    list.tombstones++
    if (2 * list.tombstones < list.values.length) return

    list.values = list.values.filter(({ arrival }) => arrival)
    list.tombstones = 0
    if (list.values.length === 0) this.#byOrigin.delete(value.origin)
  }

  /** Yields the values that have arrived after the cursor, oldest first. Replaced ones are included, without `arrival`. */
  *after(cursor: ValuesCursor): Generator<Value> {
    const readers = [...this.#byOrigin.values()].map(({ values }) => ({
      values,
      at: binarySearch(values.length, (index) => cursor.covers(values[index] as Value)),
    }))
    while (true) {
      let first: Value | undefined
      let firstReader: (typeof readers)[number] | undefined
      for (const reader of readers) {
        const value = reader.values[reader.at]
        if (!value || (first && first.order < value.order)) continue
        first = value
        firstReader = reader
      }
      if (!first || !firstReader) return
      firstReader.at++
      yield first
    }
  }
}
