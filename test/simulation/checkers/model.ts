// The reference model: every attempt to publish, the position that it got in the total order, and the nodes that had
// it. The model learns that from frames and responses, and the other checkers compare deliveries with it.
import { sizeOf, splitAll } from '../../../src/core/log/block.js'
import { parseCursor } from '../../../src/core/log/cursor.js'
import type { NodeId } from '../../../src/core/log/node-id.js'
import type { DedupKey, NewMessage, Owned, Position, StampedBlock } from '../../../src/core/log/record.js'
import type { PeerMessage } from '../../../src/core/peer-messages.js'
import type { Effect } from '../../../src/core/step.js'
import { Violation } from './violation.js'

/** A position in the log: the last sequence number of each origin. */
export type Vector = ReadonlyMap<NodeId, number>

/** High enough for a cursor that names every incarnation of a run. */
const maxOrigins = 1000

/**
 * Parses a cursor or a message id. `reported` is the position up to which losses were reported as a gap, and `horizon`
 * is the Lamport time up to which that holds for forgotten origins.
 */
export const parsePosition = (cursor: string) => {
  const parsed = parseCursor(cursor, maxOrigins)
  if (!parsed) throw new Violation('bad cursor', `not a cursor: ${cursor}`)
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

/** A dedup key, with all attempts that have used it: an idempotency key, or a producer id with a sequence number. */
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
    const number = this.key?.number === undefined ? '' : ` number ${this.key.number}`
    const key = this.key ? ` with ${this.key.name}${number}` : ''
    return `p${this.index} on ${this.channel}${key}`
  }
}

/** For this long, a node may not know of a message that other nodes have delivered. */
const unseenMs = 10_000

/** One attempt to publish a payload. Its bytes are unique, so that a delivered message identifies its attempt. */
export class Attempt {
  readonly message: Owned
  /** The node that appended this attempt to its log, once that is known. `seq` and `time` are set with it. */
  origin: NodeId | undefined
  seq = 0
  time = 0
  /** True if a node has responded that the message is not stored. It must then never be delivered. */
  refused = false
  /** The id with which a subscriber has received it. */
  id: string | undefined
  /** True if any subscriber has received it. */
  seen = false
  /** True if it was sent to an observer. */
  isForwarded = false
  /** How far the receiving node had committed when this attempt arrived. */
  deps: Vector | undefined
  /** Time of the first acknowledgement that did not say `duplicate`. */
  acknowledgedMs = Number.POSITIVE_INFINITY
  /** Nodes that have delivered it, with the time of the first delivery. */
  readonly deliveredBy = new Map<NodeId, number>()
  /** The members that must have had this message, at each time that it was acknowledged or delivered. */
  readonly replicaSets: (readonly NodeId[])[] = []

  constructor(
    readonly payload: Payload,
    /** The member that accepted it, or the observer that forwarded it. */
    public acceptedBy: NodeId,
    readonly sentMs: number,
    padding: number,
    /** Two attempts with the same key may be deduplicated if they are at most this far apart. */
    readonly dedupWindowMs: number,
    /** The dedup key of its request, if it comes from a producer. */
    dedupKey?: DedupKey,
  ) {
    const { channel, key } = payload
    const attemptField = `"try":${payload.attempts.length}`
    const plain = {
      tenant: 'd',
      channel,
      head: '',
      tail: `"p":${payload.index},${attemptField},"pad":"${'x'.repeat(padding)}"}`,
    }
    // A producer's retry has the same content, so its attempts differ only in their attributes.
    if (dedupKey && key?.number !== undefined)
      this.message = {
        ...plain,
        tail: `"p":${payload.index}}`,
        attributes: `,${attemptField}`,
        dedupKey,
        number: key.number,
      }
    else this.message = key ? { ...plain, dedupKey: { user: '', key: key.name, digest: payload.digest } } : plain
    payload.attempts.push(this)
    key?.attempts.push(this)
  }

  /** The other attempts with the same dedup key, any of which may have been stored instead of this one. */
  get rivals(): readonly Attempt[] {
    const near = (other: Attempt): boolean => {
      const apartMs = Math.abs(other.sentMs - this.sentMs)
      const [first, second] = other.sentMs < this.sentMs ? [other, this] : [this, other]
      // A producer's sequence numbers are remembered for as long as it publishes.
      if (this.message.number !== undefined) return true
      return (
        apartMs <= this.dedupWindowMs || (apartMs <= this.dedupWindowMs + unseenMs && !second.followsCommitOf(first))
      )
    }
    return this.payload.key?.attempts.filter((other) => other !== this && near(other)) ?? []
  }

  /**
   * True if the receiving node had committed the other attempt when this one arrived. If not, this one may be a
   * duplicate of the other, however much later it was sent.
   */
  followsCommitOf({ origin, seq }: Attempt): boolean {
    return origin !== undefined && (this.deps?.get(origin) ?? 0) >= seq
  }

  get size(): number {
    return sizeOf(this.message)
  }

  recordReplicas(members: readonly NodeId[]): void {
    if (this.replicaSets.at(-1) !== members) this.replicaSets.push(members)
  }

  toString(): string {
    const position = this.origin ? `${this.origin}#${this.seq}@${this.time}` : 'no known position'
    return `${this.payload} attempt ${this.payload.attempts.indexOf(this)} (${position})`
  }
}

/**
 * True for a message of the main tenant `d`. False for a duplicate, which has no payload, and for the tenants that have
 * checks of their own.
 */
export const isChecked = ({ tenant, tail }: NewMessage): boolean => tenant === 'd' && tail.length > 0

/** True if `a` comes before `b` in the total order. */
export const precedes = (a: Attempt, b: Attempt): boolean =>
  a.time < b.time || (a.time === b.time && (a.origin ?? '') < (b.origin ?? ''))

/** Everything that was published in a run, and its position in the total order. */
export class Model {
  readonly payloads: Payload[] = []
  /** Attempts that were published in one request. Either all of them are stored, or none. */
  readonly batches: (readonly Attempt[])[] = []
  readonly #byTail = new Map<string, Attempt>()
  readonly #logs = new Map<NodeId, Attempt[]>()
  /** For each node, the attempts that it has delivered, oldest first. */
  readonly #delivered = new Map<NodeId, { readonly attempt: Attempt; readonly atMs: number }[]>()

  constructor(readonly dedupWindowMs: number) {}

  createPayload(channel: string, key?: Key, digest?: number): Payload {
    const payload = new Payload(this.payloads.length, channel, key, digest)
    this.payloads.push(payload)
    return payload
  }

  createAttempt(payload: Payload, by: NodeId, sentMs: number, padding: number, dedupKey?: DedupKey): Attempt {
    const attempt = new Attempt(payload, by, sentMs, padding, this.dedupWindowMs, dedupKey)
    this.#byTail.set(attempt.message.tail + (attempt.message.attributes ?? ''), attempt)
    return attempt
  }

  getAttempt({
    tail,
    attributes = '',
  }: Pick<NewMessage, 'tail'> & { readonly attributes?: string | undefined }): Attempt {
    const attempt = this.#byTail.get(tail + attributes)
    if (!attempt) throw new Violation('phantom', `nobody published this: ${tail}`)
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
   * True if this origin may have a message that no response and no frame has shown to the model. A node can evict a
   * message in the step that accepts it. That also holds for a retry, unless an attempt with the same key is known to
   * be stored, which makes the retry a duplicate.
   */
  mayHaveUnknownMessage(origin: NodeId): boolean {
    const mayBeMessage = (attempt: Attempt): boolean => {
      const sameKey = attempt.payload.key?.attempts ?? [attempt]
      return sameKey[0] === attempt || sameKey.every((other) => other.origin === undefined)
    }
    return this.payloads.some(({ attempts }) =>
      attempts.some(
        (each) => each.acceptedBy === origin && each.origin === undefined && !each.refused && mayBeMessage(each),
      ),
    )
  }

  /** Counts the origins that have a record after this Lamport time. */
  countOriginsAfter(time: number): number {
    return [...this.#logs.values()].filter((log) => (log.at(-1)?.time ?? 0) > time).length
  }

  /** The last record of an origin. */
  lastOf(origin: NodeId): Attempt | undefined {
    return this.#logs.get(origin)?.at(-1)
  }

  get origins(): IterableIterator<NodeId> {
    return this.#logs.keys()
  }

  /** Returns every attempt whose position in the total order is known. */
  positionedAttempts(): Attempt[] {
    return this.payloads.flatMap(({ attempts }) => attempts.filter(({ origin }) => origin !== undefined))
  }

  recordDelivery(attempt: Attempt, by: NodeId, nowMs: number): void {
    if (attempt.deliveredBy.has(by)) return
    attempt.deliveredBy.set(by, nowMs)
    const delivered = this.#delivered.get(by)
    if (delivered) delivered.push({ attempt, atMs: nowMs })
    else this.#delivered.set(by, [{ attempt, atMs: nowMs }])
  }

  /** Returns the attempts that a node has delivered for the first time between these times. */
  deliveredBetween(by: NodeId, fromMs: number, toMs: number): Attempt[] {
    const delivered = this.#delivered.get(by) ?? []
    let from = delivered.length
    while (from > 0 && (delivered[from - 1]?.atMs ?? 0) > fromMs) from--
    return delivered.slice(from).flatMap(({ attempt, atMs }) => (atMs < toMs ? attempt : []))
  }

  recordPosition(attempt: Attempt, origin: NodeId, seq: number, time: number): void {
    if (attempt.origin !== undefined) {
      if (attempt.origin === origin && attempt.seq === seq && attempt.time === time) return
      throw new Violation('log order', `${attempt} is also ${origin}#${seq}@${time}`)
    }
    const log = this.#logs.get(origin) ?? []
    const other = log[seq]
    if (other) throw new Violation('log order', `${origin}#${seq} is ${other} and ${attempt}`)
    this.#logs.set(origin, log)
    log[seq] = attempt
    attempt.origin = origin
    attempt.seq = seq
    attempt.time = time
  }

  /** Records the positions of all records in the frames that this node sends. */
  recordSentFrames(incarnation: NodeId, effects: readonly Effect[]): void {
    for (const effect of effects) if (effect.type === 'send') this.#recordFrame(incarnation, effect.message)
  }

  #recordFrame(from: NodeId, message: PeerMessage): void {
    if (message.type === 'batch') this.#recordPositions(from, message.records)
    else if (message.type === 'page') for (const part of message.parts) this.#recordPositions(part.origin, part.records)
    else if (message.type === 'committed')
      for (const run of message.runs) this.#recordPositions(run.origin, run.records)
    else if (message.type === 'relay' && message.from === from) this.#recordFrame(from, message.message)
  }

  #recordPositions(origin: NodeId, records: readonly StampedBlock[]): void {
    for (const record of splitAll(records))
      if (isChecked(record)) this.recordPosition(this.getAttempt(record), origin, record.seq, record.time)
  }
}
