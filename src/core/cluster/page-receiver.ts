// The receiving side of catch-up: requests transfers of pages from other nodes, acknowledges the pages, and tracks how
// far this node is behind.
//
// Members (`mesh/catch-up.ts`) and observers (`observer/observer-log.ts`) decide which node to copy from, and when the
// copied records leave `Staging` and enter the log. `page-sender.ts` is the sending side.

import type { NodeId } from '../log/node-id.js'
import type { LogEnd } from '../log/record.js'
import type { Fetch, Page, ViewId } from '../peer-messages.js'
import type { LogContext } from '../replicated-log.js'
import { queueMs } from './page-sender.js'
import type { Staging } from './staging.js'

/**
 * The interval at which a node that is catching up checks whether the number of records left to copy is shrinking or
 * growing.
 */
export const progressCheckMs = 10_000

interface ReceiverContext extends Pick<LogContext, 'options' | 'now'> {
  readonly staging: Staging
  send(to: readonly NodeId[], fetch: Fetch): void
}

export interface IncomingTransfer {
  readonly request: Fetch
  /** The `number` of the last page that this node has accepted from the transfer. */
  acked: number
  readonly openedMs: number
  /**
   * The time from opening the transfer until its first page arrived. That page is empty, so this is the network
   * round-trip time to the sender.
   */
  roundTripMs: number
  /** When the last request or acknowledgement was sent. */
  requestedMs: number
  isComplete: boolean
  /**
   * Until this time, this node counts as caught up with the sender: so few records are left that a view change could
   * copy them.
   */
  currentUntilMs: number
}

/** The transfers that this node receives, at most one from each peer. */
export class PageReceiver {
  readonly transfers = new Map<NodeId, IncomingTransfer>()
  #opened = 0
  #isFar = false
  /** The number of records that are left to copy, as the sender reported in the latest frame of the transfer. */
  #remaining = 0
  /**
   * The number of records that were left to copy at the last progress check. `isLosing` is true if that number had not
   * decreased since the check before.
   */
  #checked: { remaining: number; ms: number; isLosing: boolean } | undefined

  constructor(private readonly log: ReceiverContext) {}

  /** The time at which `tick` must repeat a request. */
  get nextMs(): number {
    let requestedMs = Number.POSITIVE_INFINITY
    for (const transfer of this.transfers.values()) requestedMs = Math.min(requestedMs, transfer.requestedMs)
    return requestedMs + this.log.options.retransmitMs
  }

  /**
   * Opens a transfer from this peer, replacing any earlier transfer from the same peer. `Fetch` describes the
   * arguments.
   */
  open(
    peer: NodeId,
    purpose: Fetch['purpose'],
    have: readonly LogEnd[],
    until: readonly LogEnd[] = [],
    view?: ViewId,
  ): void {
    this.#opened++
    const request: Fetch = { type: 'fetch', transfer: this.#opened, acked: 0, purpose, view, have, until }
    const times = { openedMs: this.log.now.ms, roundTripMs: 0, requestedMs: 0, currentUntilMs: 0 }
    const transfer = { request, acked: 0, isComplete: false, ...times }
    this.transfers.set(peer, transfer)
    this.#sendFetch(peer, transfer)
  }

  /** Closes the transfers of a view change. */
  endSyncs(): void {
    for (const [peer, { request }] of this.transfers) {
      if (request.purpose === 'sync') this.transfers.delete(peer)
    }
  }

  /**
   * Repeats the request of each transfer on which no page has arrived for `retransmitMs`, because the request or a page
   * may have been lost.
   */
  tick(): void {
    const { now, options } = this.log
    for (const [peer, transfer] of this.transfers) {
      if (now.ms >= transfer.requestedMs + options.retransmitMs) this.#sendFetch(peer, transfer)
    }
  }

  /** Sends the transfer's request or, once pages have arrived, an acknowledgement of the last accepted page. */
  #sendFetch(peer: NodeId, transfer: IncomingTransfer): void {
    const { request, acked } = transfer
    transfer.requestedMs = this.log.now.ms
    this.log.send([peer], acked === 0 ? request : { ...request, acked, have: [], until: [] })
  }

  /**
   * Stages the records of a page, and acknowledges it. Returns `broken` if an earlier page is missing; the transfer is
   * then closed, and the caller must open a new one. `isCommitting` is as in `Staging.add`.
   */
  onPage(from: NodeId, page: Page, isCommitting: boolean): 'accepted' | 'ignored' | 'broken' {
    const { staging, options, now } = this.log
    const transfer = this.transfers.get(from)
    if (transfer?.request.transfer !== page.transfer || page.number <= transfer.acked) return 'ignored'
    const isInSequence = page.previous === transfer.acked
    const isStaged = isInSequence && staging.add(page, from, isCommitting)
    if (!isStaged) {
      this.transfers.delete(from)
      return 'broken'
    }

    if (transfer.acked === 0) transfer.roundTripMs = now.ms - transfer.openedMs
    this.#isFar = transfer.request.purpose === 'join' && transfer.roundTripMs >= options.proposeMs
    transfer.acked = page.number
    transfer.isComplete = page.isComplete
    transfer.currentUntilMs = page.isComplete
      ? now.ms + options.suspectTimeoutMs / 2
      : Math.min(transfer.currentUntilMs, now.ms + queueMs)
    this.#recordProgress(page.remaining, now.ms)

    // If `#isFar` is set, the round trip to the sender is so long that this node would respond to every view proposal
    // too late. Close the transfer, so that this node does not count as caught up. The next transfer measures the round
    // trip again, in case the sender was only busy.
    if (this.#isFar && page.isComplete) this.transfers.delete(from)
    else this.#sendFetch(from, transfer)
    return 'accepted'
  }

  /**
   * Records how many records are left to copy. Every `progressCheckMs`, checks whether that number has failed to
   * shrink.
   */
  #recordProgress(remaining: number, ms: number): void {
    const last = this.#checked
    this.#remaining = remaining
    if (remaining === 0) {
      this.#checked = undefined
    } else if (!last || ms - last.ms >= progressCheckMs) {
      const isLosing = last !== undefined && remaining >= last.remaining
      this.#checked = { remaining, ms, isLosing }
    }
  }

  /** Resets the progress tracking, because this node has caught up. */
  resetProgress(): void {
    this.#remaining = 0
    this.#checked = undefined
    this.#isFar = false
  }

  /**
   * Returns a status text that says how far this node is behind, with advice for the operator if the node cannot catch
   * up. The text is empty if nothing is left to copy.
   */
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
