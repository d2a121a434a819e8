import { sizeOf, splitAll } from '../../../src/core/log/block.js'
import { parseCursor } from '../../../src/core/log/cursor.js'
import type { NodeId } from '../../../src/core/log/node-id.js'
import type { DedupKey, NewMessage, Owned, Position, StampedBlock } from '../../../src/core/log/record.js'
import type { PeerMessage } from '../../../src/core/peer-messages.js'
import type { Effect } from '../../../src/core/step.js'
import { Violation } from './violation.js'

/** How far in each origin's log. */
export type Vector = ReadonlyMap<NodeId, number>

/** Cursors here may name every life there was. */
const maxOrigins = 1000

/** A gap has reported the losses up to `reported`, and those of forgotten origins up to the time `horizon`. */
export const vectorOf = (cursor: string) => {
  const parsed = parseCursor(cursor, maxOrigins)
  if (!parsed) throw new Violation('C5', `not a cursor: ${cursor}`)
  const toVector = (position?: Position): Vector =>
    new Map(position?.origins.map((origin, i) => [origin, position.seqs[i] ?? 0]))
  const { time, reported } = parsed
  return {
    vector: toVector(parsed),
    time,
    reported: toVector(reported),
    horizon: reported?.time ?? 0,
    hasHash: 'floorsHash' in parsed,
  }
}

/** An idempotency key or a number of a producer, with everything that was ever published under it. */
export class Key {
  readonly attempts: Attempt[] = []

  constructor(
    readonly name: string,
    readonly channel: string,
    readonly number?: number,
  ) {}
}

/** One message of a publisher, with all attempts to publish it. */
export class Payload {
  readonly attempts: Attempt[] = []

  constructor(
    readonly index: number,
    readonly channel: string,
    readonly key: Key | undefined,
    /** Two payloads with one key conflict if their digests differ. */
    readonly digest = 1,
  ) {}

  toString(): string {
    return `p${this.index} on ${this.channel}${this.key ? ` with ${this.key.name} ${this.key.number ?? ''}` : ''}`
  }
}

/** For so long a node may not know what others have shown. */
const unseenMs = 10_000

/** One try to publish a payload. Its bytes are its own, so that whatever comes out tells which try it was. */
export class Attempt {
  readonly message: Owned
  /** Where it was stamped, when that is known. */
  origin: NodeId | undefined
  seq = 0
  time = 0
  /** It was said that nothing has changed: it must never be seen. */
  refused = false
  seen = false
  /** It was accepted by an observer. */
  isForwarded = false
  /** Positions that the accepting node had delivered before. */
  deps: Vector | undefined
  /** Time of the first acknowledgement that did not say `duplicate`. */
  acknowledgedMs = Number.POSITIVE_INFINITY
  /** Nodes that have delivered it, with the time of the first delivery. */
  readonly shownBy = new Map<NodeId, number>()
  /** For each response with this message: the members that must hold it. */
  readonly states: (readonly NodeId[])[] = []

  constructor(
    readonly payload: Payload,
    /** The member that took it, or the observer that passed it on. */
    public by: NodeId,
    readonly sentMs: number,
    padding: number,
    /** Of two tries with one key that are this close only one comes. */
    readonly repeatMs: number,
    /** The claim of its request, if it has a number. */
    dedupKey?: DedupKey,
  ) {
    const { channel, key } = payload
    const tries = `"try":${payload.attempts.length}`
    const plain = {
      tenant: 'd',
      channel,
      head: '',
      tail: `"p":${payload.index},${tries},"pad":"${'x'.repeat(padding)}"}`,
    }
    // A producer repeats the same content, so its tries differ in their attributes only.
    if (dedupKey && key?.number !== undefined)
      this.message = { ...plain, tail: `"p":${payload.index}}`, attributes: `,${tries}`, dedupKey, number: key.number }
    else this.message = key ? { ...plain, dedupKey: { user: '', key: key.name, digest: payload.digest } } : plain
    payload.attempts.push(this)
    key?.attempts.push(this)
  }

  /** Other tries that may have been the message instead of this one, since they have its key. */
  get rivals(): readonly Attempt[] {
    const near = (other: Attempt): boolean => {
      const apartMs = Math.abs(other.sentMs - this.sentMs)
      const [first, second] = other.sentMs < this.sentMs ? [other, this] : [this, other]
      // A range of numbers lasts as long as its producer goes on.
      if (this.message.number !== undefined) return true
      return apartMs <= this.repeatMs || (apartMs <= this.repeatMs + unseenMs && !second.knew(first))
    }
    return this.payload.key?.attempts.filter((other) => other !== this && near(other)) ?? []
  }

  /** Had the node that took this one shown the other by then? Else this one repeats it, however late it comes. */
  knew({ origin, seq }: Attempt): boolean {
    return origin !== undefined && (this.deps?.get(origin) ?? 0) >= seq
  }

  get size(): number {
    return sizeOf(this.message)
  }

  state(members: readonly NodeId[]): void {
    if (this.states.at(-1) !== members) this.states.push(members)
  }

  toString(): string {
    const place = this.origin ? `${this.origin}#${this.seq}@${this.time}` : 'nowhere'
    return `${this.payload} try ${this.payload.attempts.indexOf(this)} (${place})`
  }
}

/** False for a repeated key, and for the tenants that have checks of their own. */
export const isChecked = ({ tenant, tail }: NewMessage): boolean => tenant === 'd' && tail.length > 0

/** In canonical order? */
export const precedes = (a: Attempt, b: Attempt): boolean =>
  a.time < b.time || (a.time === b.time && (a.origin ?? '') < (b.origin ?? ''))

/** All that was ever published and where it was stamped, as seen on the wire and in the answers. */
export class Truth {
  readonly payloads: Payload[] = []
  /** Tries that were published together: all or none. */
  readonly batches: (readonly Attempt[])[] = []
  readonly #byTail = new Map<string, Attempt>()
  readonly #logs = new Map<NodeId, Attempt[]>()
  readonly #given = new Map<number, number>()
  /** By node: the tries that it has shown, in the order of time. */
  readonly #delivered = new Map<NodeId, { readonly attempt: Attempt; readonly atMs: number }[]>()

  constructor(readonly repeatMs: number) {}

  /** When a cursor of this Lamport time was first given: it may have gone from subscriber to subscriber since then. */
  firstGiven(time: number, atMs: number): number {
    const firstMs = Math.min(atMs, this.#given.get(time) ?? atMs)
    this.#given.set(time, firstMs)
    return firstMs
  }

  payload(channel: string, key?: Key, digest?: number): Payload {
    const payload = new Payload(this.payloads.length, channel, key, digest)
    this.payloads.push(payload)
    return payload
  }

  attempt(payload: Payload, by: NodeId, sentMs: number, padding: number, dedupKey?: DedupKey): Attempt {
    const attempt = new Attempt(payload, by, sentMs, padding, this.repeatMs, dedupKey)
    this.#byTail.set(attempt.message.tail + (attempt.message.attributes ?? ''), attempt)
    return attempt
  }

  of({ tail, attributes = '' }: Pick<NewMessage, 'tail'> & { readonly attributes?: string | undefined }): Attempt {
    const attempt = this.#byTail.get(tail + attributes)
    if (!attempt) throw new Violation('C6', `nobody published this: ${tail}`)
    return attempt
  }

  at(origin: NodeId, seq: number): Attempt | undefined {
    return this.#logs.get(origin)?.[seq]
  }

  /** The records of an origin after `seq`. */
  after(origin: NodeId, seq: number): readonly (Attempt | undefined)[] {
    return this.#logs.get(origin)?.slice(seq + 1) ?? []
  }

  /**
   * True if one of the records that no answer and no frame has named may be a message. A node can evict such a message
   * in the step that accepts it. That also holds for a retry, unless some try with the same key is known to have been
   * stored, which makes the retry a duplicate.
   */
  mayHide(origin: NodeId): boolean {
    const mayBeMessage = (attempt: Attempt): boolean => {
      const tries = attempt.payload.key?.attempts ?? [attempt]
      return tries[0] === attempt || tries.every((other) => other.origin === undefined)
    }
    return this.payloads.some(({ attempts }) =>
      attempts.some((each) => each.by === origin && each.origin === undefined && !each.refused && mayBeMessage(each)),
    )
  }

  /** How many origins have said something after this Lamport time. */
  laterThan(time: number): number {
    return [...this.#logs.values()].filter((log) => (log.at(-1)?.time ?? 0) > time).length
  }

  /** The last record of an origin. */
  lastOf(origin: NodeId): Attempt | undefined {
    return this.#logs.get(origin)?.at(-1)
  }

  get origins(): IterableIterator<NodeId> {
    return this.#logs.keys()
  }

  /** Every try that has a place in the order. */
  stamped(): Attempt[] {
    return this.payloads.flatMap(({ attempts }) => attempts.filter(({ origin }) => origin !== undefined))
  }

  show(attempt: Attempt, by: NodeId, nowMs: number): void {
    if (attempt.shownBy.has(by)) return
    attempt.shownBy.set(by, nowMs)
    const delivered = this.#delivered.get(by)
    if (delivered) delivered.push({ attempt, atMs: nowMs })
    else this.#delivered.set(by, [{ attempt, atMs: nowMs }])
  }

  /** The tries that a node has first shown between these moments. */
  shownBetween(by: NodeId, fromMs: number, toMs: number): Attempt[] {
    const delivered = this.#delivered.get(by) ?? []
    let from = delivered.length
    while (from > 0 && (delivered[from - 1]?.atMs ?? 0) > fromMs) from--
    return delivered.slice(from).flatMap(({ attempt, atMs }) => (atMs < toMs ? attempt : []))
  }

  place(attempt: Attempt, origin: NodeId, seq: number, time: number): void {
    if (attempt.origin !== undefined) {
      if (attempt.origin === origin && attempt.seq === seq && attempt.time === time) return
      throw new Violation('I3', `${attempt} is also ${origin}#${seq}@${time}`)
    }
    const log = this.#logs.get(origin) ?? []
    const other = log[seq]
    if (other) throw new Violation('I3', `${origin}#${seq} is ${other} and ${attempt}`)
    this.#logs.set(origin, log)
    log[seq] = attempt
    attempt.origin = origin
    attempt.seq = seq
    attempt.time = time
  }

  /** Learns from what a life sends where records have got their places. */
  learn(incarnation: NodeId, effects: readonly Effect[]): void {
    for (const effect of effects) if (effect.type === 'send') this.#hear(incarnation, effect.message)
  }

  #hear(from: NodeId, message: PeerMessage): void {
    if (message.type === 'batch') this.#records(from, message.records)
    else if (message.type === 'page') for (const part of message.parts) this.#records(part.origin, part.records)
    else if (message.type === 'committed') for (const run of message.runs) this.#records(run.origin, run.records)
    else if (message.type === 'relay' && message.from === from) this.#hear(from, message.message)
  }

  #records(origin: NodeId, records: readonly StampedBlock[]): void {
    for (const record of splitAll(records))
      if (isChecked(record)) this.place(this.of(record), origin, record.seq, record.time)
  }
}
