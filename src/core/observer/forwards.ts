// Forwards the publishes of an observer's clients to the node that the observer follows, and passes the outcomes back.

import { overloaded } from '../../shared/errors.js'
import { missing } from '../../shared/missing.js'
import { outdated } from '../admission.js'
import { occupancyTenant } from '../channels/names.js'
import type { ClusterLog } from '../cluster/cluster-log.js'
import { detachBlock, sizeOf, sizeOfAll } from '../log/block.js'
import { parseCursor } from '../log/cursor.js'
import type { NodeId } from '../log/node-id.js'
import type { Forward, Forwarded, ForwardId, ObserverMessage } from '../peer-messages.js'
import { ForwardedPublisher } from '../results.js'
import type { Outcome, Publish, Publisher } from '../step.js'

/** Splits a large publish into parts that each fit into one frame. */
const splitForward = (forward: Forward, maxPeerBatchBytes: number): Forward[] => {
  const parts: Forward[] = []
  let messages: Forward['messages'][number][] = []
  let bytes = 0
  for (const message of forward.messages) {
    const size = sizeOf(message)
    if (messages.length > 0 && bytes + size > maxPeerBatchBytes) {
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
  /** The node that this observer follows. `id` is undefined while the observer follows no node. */
  readonly source: { readonly id: NodeId | undefined }
  sendToSource(message: ObserverMessage): void
}

interface Pending {
  readonly forward: Forward
  readonly publisher: Publisher
  readonly sinceMs: number
  readonly bytes: number
  /** The node to which the publish was sent, and which may therefore have accepted it. */
  sentTo: NodeId | undefined
  /**
   * The outcome that the member has reported. It is kept here while the response to the client waits for this observer
   * to commit the messages.
   */
  outcome?: Outcome
}

const nameOf = ({ observer, number }: ForwardId): string => `${observer}${number}`

const inDoubt: Outcome = {
  ok: false,
  code: 'outcome_unknown',
  reason: 'no member has confirmed it; it may still be delivered: retry with the same key',
  unknown: true,
}
const notSent: Outcome = {
  ok: false,
  code: 'not_ready',
  reason: 'no member was reached; nothing was published',
  unknown: false,
}

/**
 * The publishes that this observer has forwarded and that have no result yet. A publish is resent to another node only
 * if the first node has explicitly refused it. Otherwise a publish without a dedup key could be stored twice.
 */
export class Forwards {
  /** The total size of the messages in all pending publishes. */
  bytes = 0
  readonly #pending = new Map<string, Pending>()
  #number = 0

  constructor(private readonly observer: ForwardsContext) {}

  get waiting(): number {
    return this.#pending.size
  }

  /** When the oldest pending publish reaches its time limit. */
  get nextMs(): number {
    for (const { sinceMs } of this.#pending.values()) return sinceMs + this.observer.options.publishTimeoutMs
    return Number.POSITIVE_INFINITY
  }

  /** Forwards the publish of one of this observer's own clients. */
  append({ publisher, messages, minReplicas, principal }: Publish): void {
    const { self, results } = this.observer
    this.#number++
    const forward: Forward = {
      type: 'forward',
      observer: self,
      number: this.#number,
      ageMs: 0,
      minReplicas,
      messages: messages.map(detachBlock),
      more: false,
    }
    this.#add(forward, publisher, results.nowMs, principal)
  }

  /** Forwards a publish that came from a downstream observer, which follows this observer. */
  relay(from: NodeId, forward: Forward): void {
    const { observer, number, ageMs } = forward
    // Drop a publish that has already passed through this observer. That happens when observers follow each other in a
    // cycle.
    if (observer === this.observer.self || this.#pending.has(nameOf(forward))) return
    const publisher = new ForwardedPublisher(from, { observer, number })
    this.#add(forward, publisher, this.observer.results.nowMs - ageMs)
  }

  /** Tracks and sends a forwarded publish, or refuses it if too many bytes are awaiting confirmation. */
  #add(forward: Forward, publisher: Publisher, sinceMs: number, principal?: string): void {
    const { store, results } = this.observer
    const bytes = sizeOfAll(forward.messages)
    if (!store.context.usage.unconfirmed.tryAcquire(principal, bytes, this.bytes)) {
      const refusal = overloaded(
        'unacknowledged_bytes',
        'too many messages are waiting for confirmation by the members',
      )
      results.settlePublish(publisher, { ok: false, ...refusal, unknown: false })
      return
    }
    const pending: Pending = { forward, publisher, sinceMs, bytes, sentTo: undefined }
    this.#pending.set(nameOf(forward), pending)
    this.bytes += bytes
    this.#send(pending)
  }

  /** Sends a publish to the current source, if there is one. Refuses it instead if it has waited through a pause. */
  #send(pending: Pending): void {
    const { options, results, source } = this.observer
    if (results.isStale(pending.publisher, pending.sinceMs)) {
      this.#end(nameOf(pending.forward), pending, { ok: false, ...outdated, unknown: false })
      return
    }
    const forward = { ...pending.forward, ageMs: Math.max(0, results.nowMs - pending.sinceMs) }
    pending.sentTo = source.id
    for (const part of splitForward(forward, options.maxPeerBatchBytes)) this.observer.sendToSource(part)
  }

  /** Sends the publishes that no node has accepted yet to the node that this observer has just started following. */
  sendWaiting(): void {
    for (const pending of this.#pending.values()) {
      if (!pending.sentTo) this.#send(pending)
    }
  }

  /**
   * Fails the publishes that were sent to this peer with `outcome_unknown`, because the peer will no longer respond.
   */
  onSourceLost(peer: NodeId): void {
    for (const [name, pending] of this.#pending) {
      if (pending.sentTo === peer && !pending.outcome) this.#end(name, pending, inDoubt)
    }
  }

  /**
   * Handles the outcome of a forwarded publish. It must come from the node to which the publish was sent, even if this
   * observer now follows a different node.
   */
  onOutcome(from: NodeId, forwarded: Forwarded): void {
    const pending = this.#pending.get(nameOf(forwarded))
    if (pending?.sentTo !== from) return
    const { outcome } = forwarded

    // If the node was not serving and has certainly not stored the messages, another node may be tried.
    const mayResend = !outcome.ok && !outcome.unknown && (outcome.code === 'not_ready' || outcome.code === 'draining')
    if (mayResend) {
      pending.sentTo = undefined
      if (this.observer.source.id !== from) this.#send(pending)
      return
    }

    const isOccupancy = pending.forward.messages[0]?.tenant === occupancyTenant
    if (outcome.ok && !isOccupancy) {
      const newMessages = outcome.duplicates.filter((isDuplicate) => !isDuplicate)
      this.observer.results.counters.published += newMessages.length
    }
    pending.outcome = outcome
    this.#settle(nameOf(forwarded), pending)
  }

  /** Responds to the publishers whose messages this observer has now committed. */
  onCommitted(): void {
    for (const [name, pending] of this.#pending) this.#settle(name, pending)
  }

  /**
   * Responds to the client if the outcome of its publish is known. After a success, the response is delayed until this
   * observer has committed the messages, so that the client can read its own writes at this observer.
   */
  #settle(name: string, pending: Pending): void {
    const { outcome, publisher } = pending
    if (!outcome) return
    const mayWait = outcome.ok && !(publisher instanceof ForwardedPublisher)
    if (!mayWait || this.#hasCommitted(outcome.ids)) this.#end(name, pending, outcome)
  }

  /**
   * True if this observer has committed every record that these message ids cover. An id that cannot be parsed is
   * ignored.
   */
  #hasCommitted(ids: readonly string[]): boolean {
    const { orderedLog, tombstones, options } = this.observer
    const reached = (origin: NodeId): number => orderedLog.get(origin)?.committed ?? tombstones.forgottenOf(origin)
    return ids.every((id) => {
      const cursor = parseCursor(id, options.maxCursorOrigins, orderedLog.ids)
      if (cursor === undefined) return true
      return cursor.origins.every((origin, i) => reached(origin) >= (cursor.seqs[i] ?? missing()))
    })
  }

  #end(name: string, { bytes, publisher, sinceMs }: Pending, outcome: Outcome): void {
    this.bytes -= bytes
    this.#pending.delete(name)
    this.observer.results.settlePublish(publisher, outcome, sinceMs)
  }

  /** Ends the publishes that have reached their time limit without an outcome. */
  expire(nowMs: number): void {
    const fromMs = nowMs - this.observer.options.publishTimeoutMs
    for (const [name, pending] of this.#pending) {
      if (pending.sinceMs <= fromMs) this.#end(name, pending, pending.sentTo ? inDoubt : notSent)
    }
  }
}
