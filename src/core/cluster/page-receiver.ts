// Requests streams of pages from other nodes, acknowledges them, and knows how far this node is behind.
//
// Members (`mesh/catch-up.ts`) and observers (`observer/observer-log.ts`) decide whom to copy from, and when the copied
// records leave `Staging` and enter the log. `page-sender.ts` is the other end of a stream.
import type { Now } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import type { LogEnd } from '../log/record.js'
import type { CoreOptions } from '../options.js'
import type { Fetch, Page } from '../peer-messages.js'
import { queueMs } from './page-sender.js'
import type { Staging } from './staging.js'

/** At these intervals, a node checks whether it has come closer to the end of its stream, or is losing ground. */
export const losingMs = 10_000

interface ReceiverContext {
  readonly options: CoreOptions
  readonly now: Now
  readonly staging: Staging
  send(to: readonly NodeId[], fetch: Fetch): void
}

export interface IncomingStream {
  readonly request: Fetch
  /** The `number` of the last page that was taken. */
  taken: number
  readonly openedMs: number
  /** How long the first page has taken, which is empty and so measures the distance to the sender. */
  roundTripMs: number
  /** When the last request or acknowledgement was sent. */
  askedMs: number
  isComplete: boolean
  /** Until this time, the stream has so little left to carry that a view change could copy it. */
  currentUntilMs: number
}

/** The streams that this node receives, at most one from each peer. */
export class PageReceiver {
  readonly streams = new Map<NodeId, IncomingStream>()
  readonly #log: ReceiverContext
  #opened = 0
  #isFar = false
  /** How many records the last page has left to copy. */
  #remaining = 0
  /** How many were left at the last check, and whether that was no fewer than at the check before. */
  #checked: { remaining: number; ms: number; isLosing: boolean } | undefined

  constructor(log: ReceiverContext) {
    this.#log = log
  }

  /** The time at which `tick` must repeat a request. */
  get nextMs(): number {
    let askedMs = Number.POSITIVE_INFINITY
    for (const stream of this.streams.values()) askedMs = Math.min(askedMs, stream.askedMs)
    return askedMs + this.#log.options.retransmitMs
  }

  /** Opens a stream from this peer, in place of any earlier one. `Fetch` describes the arguments. */
  open(peer: NodeId, purpose: Fetch['purpose'], have: readonly LogEnd[], until: readonly LogEnd[] = []): void {
    const request: Fetch = { type: 'fetch', stream: ++this.#opened, taken: 0, purpose, have, until }
    const times = { openedMs: this.#log.now.ms, roundTripMs: 0, askedMs: 0, currentUntilMs: 0 }
    const stream = { request, taken: 0, isComplete: false, ...times }
    this.streams.set(peer, stream)
    this.#ask(peer, stream)
  }

  /** Repeats the requests that no page has answered for a while, because the request or a page may have been lost. */
  tick(): void {
    const { now, options } = this.#log
    for (const [peer, stream] of this.streams)
      if (now.ms >= stream.askedMs + options.retransmitMs) this.#ask(peer, stream)
  }

  #ask(peer: NodeId, stream: IncomingStream): void {
    const { request, taken } = stream
    stream.askedMs = this.#log.now.ms
    this.#log.send([peer], taken === 0 ? request : { ...request, taken, have: [], until: [] })
  }

  /**
   * Stages the records of a page, and acknowledges it. Returns `broken` if an earlier page is missing; the stream is
   * then closed, and the caller must open a new one. `isCommitting` is as in `Staging.add`.
   */
  take(from: NodeId, page: Page, isCommitting: boolean): 'taken' | 'ignored' | 'broken' {
    const { staging, options, now } = this.#log
    const stream = this.streams.get(from)
    if (stream?.request.stream !== page.stream || page.number <= stream.taken) return 'ignored'
    if (page.previous !== stream.taken || !staging.add(page, from, isCommitting)) {
      this.streams.delete(from)
      return 'broken'
    }
    if (stream.taken === 0) stream.roundTripMs = now.ms - stream.openedMs
    this.#isFar = stream.request.purpose === 'join' && stream.roundTripMs >= options.proposeMs
    stream.taken = page.number
    stream.isComplete = page.isComplete
    stream.currentUntilMs = page.isComplete
      ? now.ms + options.suspectTimeoutMs / 2
      : Math.min(stream.currentUntilMs, now.ms + queueMs)
    this.#noteProgress(page.remaining, now.ms)
    // From that far away, this node would answer every proposal too late, so it must not become current. The next stream
    // measures again, in case the sender was only busy.
    if (this.#isFar && page.isComplete) this.streams.delete(from)
    else this.#ask(from, stream)
    return 'taken'
  }

  #noteProgress(remaining: number, ms: number): void {
    const last = this.#checked
    this.#remaining = remaining
    if (remaining === 0) this.#checked = undefined
    else if (!last || ms - last.ms >= losingMs)
      this.#checked = { remaining, ms, isLosing: last !== undefined && remaining >= last.remaining }
  }

  /** Forgets how far this node was behind, because it has caught up. */
  done(): void {
    this.#remaining = 0
    this.#checked = undefined
    this.#isFar = false
  }

  /** Says how far this node is behind, and what to do if it loses ground. Empty if nothing is left to copy. */
  describe(): string {
    if (this.#isFar)
      return 'too far from the cluster to be a member. Reduce its network latency, or make it an observer'
    if (!this.#checked) return ''
    const remaining = this.#remaining
    const behind = `${remaining} ${remaining === 1 ? 'message' : 'messages'} behind`
    if (remaining < this.#checked.remaining) return `${behind}, and is catching up`
    if (!this.#checked.isLosing) return behind
    return (
      `${behind}, and copies more slowly than the cluster publishes. ` +
      'Give it a faster network or more CPU, or publish less'
    )
  }
}
