import { overloaded } from '../errors.js'
import { parseCursor } from '../log/cursor.js'
import type { NodeId } from '../log/node-id.js'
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
  /** The source, if there is one. */
  readonly source: { readonly id: NodeId | undefined }
  send(message: ObserverMessage): void
}

interface Pending {
  readonly forward: Forward
  readonly publisher: Publisher
  readonly sinceMs: number
  readonly bytes: number
  /** The node that may have accepted it. */
  sentTo: NodeId | undefined
  /** Known, but not yet committed here. */
  outcome?: Outcome
}

const nameOf = ({ observer, number }: ForwardId): string => `${observer}${number}`

const inDoubt: Outcome = {
  ok: false,
  code: 'outcome_unknown',
  reason: 'no member has confirmed it; it may yet be delivered: retry with the same key',
  unknown: true,
}
const notSent: Outcome = {
  ok: false,
  code: 'overloaded',
  reason: 'no member was reached; nothing was published',
  unknown: false,
}

/**
 * Publishes that this observer passes on to its source. One goes to a second node only if the first has refused it.
 * Otherwise both sides of a split could accept it, and no key prevents that.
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
    const plain = { type: 'forward', observer: self, number: ++this.#number, ageMs: 0, ack, minCopies } as const
    this.#add({ ...plain, messages: messages.map(detachMessage), more: false }, publisher, results.nowMs)
  }

  /** Passes on what an observer has sent that follows this one. */
  relay(from: NodeId, forward: Forward): void {
    const { observer, number, ageMs } = forward
    // It has come back: observers follow each other in a ring.
    if (observer === this.#observer.self || this.#pending.has(nameOf(forward))) return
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
    const pending: Pending = { forward, publisher, sinceMs, bytes, sentTo: undefined }
    this.#pending.set(nameOf(forward), pending)
    this.bytes += bytes
    this.#send(pending)
  }

  #send(pending: Pending): void {
    const { options, results, source } = this.#observer
    const forward = { ...pending.forward, ageMs: Math.max(0, results.nowMs - pending.sinceMs) }
    pending.sentTo = source.id
    for (const part of partsOf(forward, options.frameBytes)) this.#observer.send(part)
  }

  /** There is a new source. It gets the publishes that no node has. */
  sendWaiting(): void {
    for (const pending of this.#pending.values()) if (!pending.sentTo) this.#send(pending)
  }

  /** This node will not answer any more. */
  lost(peer: NodeId): void {
    for (const [name, pending] of this.#pending)
      if (pending.sentTo === peer && !pending.outcome) this.#end(name, pending, inDoubt)
  }

  /** A node has answered. It may be a former source. */
  decided(from: NodeId, forwarded: Forwarded): void {
    const pending = this.#pending.get(nameOf(forwarded))
    if (pending?.sentTo !== from) return
    const { outcome } = forwarded
    if (!outcome.ok && !outcome.unknown && (outcome.code === 'not_ready' || outcome.code === 'draining')) {
      pending.sentTo = undefined
      if (this.#observer.source.id !== from) this.#send(pending)
      return
    }
    if (outcome.ok) this.#observer.results.counters.published += outcome.duplicates.filter((each) => !each).length
    pending.outcome = outcome
    this.#settle(nameOf(forwarded), pending)
  }

  /** This node has committed more records. */
  committed(): void {
    for (const [name, pending] of this.#pending) this.#settle(name, pending)
  }

  /** A client gets its answer once this node has committed the message, so that it can read it here. */
  #settle(name: string, pending: Pending): void {
    const { outcome, publisher, forward } = pending
    if (!outcome) return
    const mayWait = outcome.ok && forward.ack === 'all' && !(publisher instanceof ForwardedPublisher)
    if (!mayWait || this.#hasCommitted(outcome.ids)) this.#end(name, pending, outcome)
  }

  #hasCommitted(ids: readonly string[]): boolean {
    const { orderedLog, tombstones, options } = this.#observer
    return ids.every((id) => {
      const cursor = parseCursor(id, options.cursorOriginsMax, orderedLog.ids)
      const reached = (origin: NodeId): number => orderedLog.get(origin)?.committed ?? tombstones.forgottenOf(origin)
      return cursor === undefined || cursor.origins.every((origin, i) => reached(origin) >= (cursor.seqs[i] ?? 0))
    })
  }

  #end(name: string, { bytes, publisher, sinceMs }: Pending, outcome: Outcome): void {
    this.bytes -= bytes
    this.#pending.delete(name)
    this.#observer.results.published(publisher, outcome, sinceMs)
  }

  /** Ends those that have no answer in time. */
  expire(nowMs: number): void {
    const fromMs = nowMs - this.#observer.options.publishTimeoutMs
    for (const [name, pending] of this.#pending)
      if (pending.sinceMs <= fromMs) this.#end(name, pending, pending.sentTo ? inDoubt : notSent)
  }
}
