import { observerKeyMark } from '../channels/idempotency-keys.js'
import { overloaded } from '../errors.js'
import { parseCursor } from '../log/cursor.js'
import type { NodeId } from '../log/node-id.js'
import type { OwnedMessage } from '../log/record.js'
import { detachMessage, sizeOf, sizeOfAll } from '../log/record-store.js'
import type { ClusterLog } from '../mesh/cluster-log.js'
import type { Forward, Forwarded, ForwardId, ObserverMessage } from '../peer-messages.js'
import type { Outcome, Publish, Publisher } from '../protocol.js'
import { ForwardedPublisher } from '../results.js'

/** Splits a large publish, so that each part fits into a frame. */
const partsOf = (forward: Forward, frameBytes: number): Forward[] => {
  const parts: Forward[] = []
  let messages: Forward['messages'][number][] = []
  let bytes = 0
  for (const message of forward.messages) {
    const size = sizeOf(message)
    if (messages.length > 0 && bytes + size > frameBytes) {
      parts.push({ ...forward, messages, more: true })
      messages = []
      bytes = 0
    }
    messages.push(message)
    bytes += size
  }
  return [...parts, { ...forward, messages, more: false }]
}

interface ForwardsContext extends ClusterLog {
  /** Sends a message to the source. Returns false if there is none. */
  send(message: ObserverMessage): boolean
}

interface Pending {
  readonly forward: Forward
  readonly publisher: Publisher
  readonly sinceMs: number
  readonly bytes: number
  /** How often it was sent to a source. */
  tries: number
  /** Known, but not yet committed here. */
  outcome?: Outcome
}

const nameOf = ({ observer, number }: ForwardId): string => `${observer}${number}`

const inDoubt = (reason: string): Outcome => ({ ok: false, code: 'outcome_unknown', reason, unknown: true })

/**
 * Publishes that this observer has passed on to its source. After a change of the source all open ones are sent again,
 * in their order. Each message has a key, so members take it once.
 */
export class Forwards {
  readonly #observer: ForwardsContext
  /** Size of their messages. */
  bytes = 0
  readonly #pending = new Map<string, Pending>()
  #number = 0

  constructor(observer: ForwardsContext) {
    this.#observer = observer
  }

  get waiting(): number {
    return this.#pending.size
  }

  /** When the oldest one runs out of time. */
  get nextMs(): number {
    for (const { sinceMs } of this.#pending.values()) return sinceMs + this.#observer.options.publishTimeoutMs
    return Number.POSITIVE_INFINITY
  }

  /** Passes on a publish of a client. */
  append({ publisher, messages, ack, minCopies }: Publish): void {
    const { self, results } = this.#observer
    const number = ++this.#number
    const keyed = messages.map((message, i): OwnedMessage => {
      const own = detachMessage(message)
      const forwardId = `${self}${number}.${i}`
      if (own.key !== undefined) return { ...own, forwardId }
      return { ...own, key: observerKeyMark + forwardId, digest: '' }
    })
    const plain = { type: 'forward', observer: self, number, ageMs: 0, ack, minCopies, more: false } as const
    this.#add({ ...plain, messages: keyed }, publisher, results.nowMs)
  }

  /** Passes on what an observer has sent that follows this one. */
  relay(from: NodeId, forward: Forward): void {
    const { observer, number, ageMs } = forward
    // It has come back: observers follow each other in a ring.
    if (observer === this.#observer.self) return
    this.#remove(nameOf(forward))
    this.#add(forward, new ForwardedPublisher(from, { observer, number }), this.#observer.results.nowMs - ageMs)
  }

  #add(forward: Forward, publisher: Publisher, sinceMs: number): void {
    const { options, results } = this.#observer
    const bytes = sizeOfAll(forward.messages)
    if (this.bytes + bytes > options.unacknowledgedBytes) {
      const refusal = overloaded('unacknowledged_bytes', 'too much waits for confirmation by the members')
      results.published(publisher, { ok: false, ...refusal, unknown: false })
      return
    }
    const pending: Pending = { forward, publisher, sinceMs, bytes, tries: 0 }
    this.#pending.set(nameOf(forward), pending)
    this.bytes += bytes
    this.#send(pending)
  }

  #send(pending: Pending): void {
    const { options, results } = this.#observer
    const forward = { ...pending.forward, ageMs: Math.max(0, results.nowMs - pending.sinceMs) }
    let isSent = false
    for (const part of partsOf(forward, options.frameBytes)) isSent = this.#observer.send(part)
    if (isSent) pending.tries++
  }

  /** There is a new source. It may have all of these already, or none. */
  resend(): void {
    for (const pending of this.#pending.values()) if (!pending.outcome) this.#send(pending)
  }

  /** A member has decided. What it refused may still be on its way through another member. */
  decided(forwarded: Forwarded): void {
    const pending = this.#pending.get(nameOf(forwarded))
    if (!pending) return
    const { outcome } = forwarded
    // The source has said so, too. The next one gets this publish.
    if (!outcome.ok && !outcome.unknown && (outcome.code === 'not_ready' || outcome.code === 'draining')) return
    const isDoubtful = !outcome.ok && !outcome.unknown && pending.tries > 1
    if (outcome.ok) this.#observer.results.counters.published += outcome.duplicates.filter((each) => !each).length
    pending.outcome = isDoubtful ? inDoubt(`${outcome.reason}; an earlier attempt may yet be delivered`) : outcome
    this.#settle(nameOf(forwarded), pending)
  }

  /** This node has committed more records. */
  committed(): void {
    for (const [name, pending] of this.#pending) if (pending.outcome) this.#settle(name, pending)
  }

  /** A client gets its answer once this node has committed the message, so that it can read it here. */
  #settle(name: string, { outcome, publisher, forward, sinceMs }: Pending): void {
    if (!outcome) return
    const { results } = this.#observer
    const isOwn = !(publisher instanceof ForwardedPublisher)
    if (!isOwn || !outcome.ok) {
      this.#remove(name)
      results.published(publisher, outcome, sinceMs)
    } else if (forward.ack === 'local' || this.#hasCommitted(outcome.ids)) {
      this.#remove(name)
      const isOfClient = ({ key = observerKeyMark }: OwnedMessage): boolean => !key.startsWith(observerKeyMark)
      const duplicates = forward.messages.map((message, i) => isOfClient(message) && outcome.duplicates[i] === true)
      results.published(publisher, { ...outcome, duplicates }, sinceMs)
    }
  }

  #hasCommitted(ids: readonly string[]): boolean {
    const { orderedLog, tombstones, options } = this.#observer
    return ids.every((id) => {
      const cursor = parseCursor(id, options.cursorOriginsMax, orderedLog.ids)
      const reached = (origin: NodeId): number => orderedLog.get(origin)?.committed ?? tombstones.forgottenOf(origin)
      return cursor === undefined || cursor.origins.every((origin, i) => reached(origin) >= (cursor.seqs[i] ?? 0))
    })
  }

  #remove(name: string): void {
    this.bytes -= this.#pending.get(name)?.bytes ?? 0
    this.#pending.delete(name)
  }

  /** Ends those that have no answer in time. */
  expire(nowMs: number): void {
    const fromMs = nowMs - this.#observer.options.publishTimeoutMs
    for (const [name, { publisher, sinceMs, tries }] of this.#pending) {
      if (sinceMs > fromMs) continue
      this.#remove(name)
      const outcome: Outcome =
        tries > 0
          ? inDoubt('not confirmed by every member in time; it may yet be delivered: retry with the same key')
          : { ok: false, code: 'overloaded', reason: 'no member was reached; nothing was published', unknown: false }
      this.#observer.results.published(publisher, outcome, sinceMs)
    }
  }
}
