// A model of one TCP connection between two incarnations.
import type { PeerMessage } from '../../../src/core/peer-messages.js'
import type { Incarnation } from './incarnation.js'
import type { Network } from './network.js'

/** One end of a connection, and the frames in flight from it to the other end. */
interface End {
  readonly incarnation: Incarnation
  open: boolean
  closed: boolean
  /**
   * Incrementing this drops the frames in flight, because a frame arrives only in the generation in which it was sent.
   */
  generation: number
  /** When the last frame in flight arrives. Later frames cannot overtake it. */
  arrivesMs: number
  /** When a slow link, or a slow receiver, has processed all frames in flight. */
  freeMs: number
  /** The frames that a cut has blocked. They arrive in order after the cut has ended. */
  blocked: (() => void)[]
  /** When the first of those frames was blocked. */
  blockedMs: number
  /** When this end last received a frame. */
  receivedMs: number
}

/** After this silence, an end opens a second connection, and repeats that every `redialMs`. */
const quietMs = 1000
const redialMs = 250

type Side = 0 | 1

/**
 * Like TCP, an open link loses and reorders nothing, even during a short cut, unless the run's `Conditions` say so. Its
 * two ends learn at different times that it has closed.
 */
export class Link {
  readonly ends: readonly [End, End]
  /** When the current cut began, from which the ping timeout counts. */
  #cutMs: number | undefined

  constructor(
    readonly network: Network,
    dialer: Incarnation,
    acceptor: Incarnation,
  ) {
    const end = (incarnation: Incarnation): End => ({
      incarnation,
      open: false,
      closed: false,
      generation: 0,
      arrivesMs: 0,
      freeMs: 0,
      blocked: [],
      blockedMs: 0,
      receivedMs: network.schedule.nowMs,
    })
    this.ends = [end(dialer), end(acceptor)]
  }

  /** Opens the link: immediately for the acceptor, and for the dialer when the last frame of the handshake arrives. */
  open(): void {
    this.#openEnd(1)
    this.#transmit(1, () => this.#openEnd(0))
    if (this.network.isCut(this)) this.onCut()
  }

  #openEnd(side: Side): void {
    const end = this.ends[side]
    const peer = this.ends[other(side)].incarnation
    const old = end.incarnation.links.get(peer.id)
    if (old === this || end.closed || !end.incarnation.alive) return
    // There may be an older link to the same peer, because both nodes can dial at the same time.
    if (old) old.close(end.incarnation, true)
    end.open = true
    end.incarnation.links.set(peer.id, this)
    if (end.incarnation.isToFollow(peer)) this.network.input(end.incarnation, { type: 'linked', peer: peer.id })
    end.incarnation.dialer?.onLinkOpened()
  }

  sideOf(incarnation: Incarnation): Side {
    return this.ends[0].incarnation === incarnation ? 0 : 1
  }

  joins(incarnation: Incarnation): boolean {
    return this.ends[0].incarnation === incarnation || this.ends[1].incarnation === incarnation
  }

  send(from: Incarnation, message: PeerMessage): void {
    const side = this.sideOf(from)
    const { network } = this
    const { copies, reorderMs } = network.drawFrameFaults()
    const end = this.ends[side]
    const { nowMs } = network.schedule
    end.freeMs =
      Math.max(end.freeMs, nowMs) + network.busyMs(from.host, this.ends[other(side)].incarnation.host, message)
    for (let i = 0; i < copies; i++)
      this.#transmit(
        side,
        () => {
          const to = this.ends[other(side)]
          if (to.open) network.input(to.incarnation, { type: 'received', from: from.id, message })
        },
        reorderMs,
      )
  }

  /**
   * Called when a frame reaches a host whose process has exited. A new process there resets the connection. Without
   * one, there is no response.
   */
  #onPeerDead(side: Side): void {
    if (this.ends[other(side)].incarnation.host.incarnation) this.close(this.ends[side].incarnation, false)
    else this.onCut()
  }

  /** Calls `arrive` at the other end after the network's delay, or after a cut has ended. */
  #transmit(side: Side, arrive: () => void, reorderMs = 0): void {
    const from = this.ends[side]
    const to = this.ends[other(side)]
    const { network } = this
    const { generation } = from
    const delayMs = network.delayMs(from.incarnation.host, to.incarnation.host)
    let atMs = Math.max(network.schedule.nowMs, from.freeMs) + delayMs + reorderMs
    if (reorderMs === 0) {
      atMs = Math.max(atMs, from.arrivesMs)
      from.arrivesMs = atMs
    }
    const deliver = () => {
      if (from.generation !== generation) return
      to.receivedMs = network.schedule.nowMs
      if (to.incarnation.alive) network.whenRunning(to.incarnation, arrive)
      else network.whenRunning(from.incarnation, () => this.#onPeerDead(side))
    }
    network.schedule.at(atMs, () => {
      if (from.blocked.length === 0 && !network.isBlocked(from.incarnation.host, to.incarnation.host)) deliver()
      else {
        if (from.blocked.length === 0) from.blockedMs = network.schedule.nowMs
        from.blocked.push(deliver)
      }
    })
  }

  /** Called at the start of a cut. Both ends close the link if the cut outlasts their ping timeout. */
  onCut(): void {
    if (this.#cutMs !== undefined) return
    const { network } = this
    const sinceMs = network.schedule.nowMs
    this.#cutMs = sinceMs
    for (const end of this.ends) {
      network.schedule.after(network.pingTimeoutMs(), () => {
        if (this.#cutMs === sinceMs) network.whenRunning(end.incarnation, () => this.close(end.incarnation, true))
      })
      network.schedule.after(quietMs, () => this.#redial(end))
    }
  }

  /**
   * Dials again while the link is silent. A new connection works as soon as a cut ends, but TCP may take seconds to
   * retransmit on the old one.
   */
  #redial(end: End): void {
    const { network } = this
    if (end.closed || (this.#cutMs === undefined && !this.isQuiet)) return
    if (this.isQuiet) network.whenRunning(end.incarnation, () => end.incarnation.dialer?.redial(this))
    network.schedule.after(redialMs, () => this.#redial(end))
  }

  /** True if at least one end has received nothing for `quietMs`. */
  get isQuiet(): boolean {
    const { nowMs } = this.network.schedule
    return this.ends.some(({ receivedMs }) => nowMs - receivedMs >= quietMs)
  }

  /** Called at the end of a cut. Delayed bytes arrive at the next retransmission of TCP. */
  onCutEnded(): void {
    const { network } = this
    if (!network.isCut(this)) this.#cutMs = undefined
    for (const side of [0, 1] as const) {
      const from = this.ends[side]
      if (from.blocked.length === 0) continue
      network.schedule.at(nextRetransmissionMs(from.blockedMs, network.schedule.nowMs), () => {
        if (network.isBlocked(from.incarnation.host, this.ends[other(side)].incarnation.host)) return
        for (const deliver of from.blocked.splice(0)) deliver()
      })
    }
  }

  /** Closes this end. With `notifiesPeer`, the other end closes after the frames in flight have arrived. */
  close(incarnation: Incarnation, notifiesPeer: boolean): void {
    const side = this.sideOf(incarnation)
    const end = this.ends[side]
    const wasOpen = end.open
    end.open = false
    end.closed = true
    if (!wasOpen) return
    const peer = this.ends[other(side)].incarnation
    if (notifiesPeer) this.#transmit(side, () => this.close(peer, false))
    if (incarnation.links.get(peer.id) !== this) return
    incarnation.links.delete(peer.id)
    if (!incarnation.alive) return
    this.network.input(incarnation, { type: 'unlinked', peer: peer.id })
    incarnation.dialer?.onLinkClosed(peer)
  }

  /** Closes this end, and drops the frames that it has in flight. */
  destroy(incarnation: Incarnation): void {
    const end = this.ends[this.sideOf(incarnation)]
    end.generation++
    end.arrivesMs = 0
    end.freeMs = 0
    this.network.schedule.after(0, () => this.network.whenRunning(incarnation, () => this.close(incarnation, true)))
  }

  /** Called when the process at this end exits. */
  onExit(incarnation: Incarnation, how: { readonly silent: boolean; readonly lost: boolean }): void {
    const side = this.sideOf(incarnation)
    if (how.lost) this.ends[side].generation++
    this.close(incarnation, !how.silent)
    if (how.silent) this.onCut()
  }

  /** Closes the connection, and drops the frames in flight. */
  reset(): void {
    for (const side of [0, 1] as const) {
      const end = this.ends[side]
      end.generation++
      this.network.schedule.after(this.network.delayMs(end.incarnation.host, end.incarnation.host), () =>
        this.network.whenRunning(end.incarnation, () => this.close(end.incarnation, true)),
      )
    }
  }

  /** True if both ends have closed. */
  get isClosed(): boolean {
    return this.ends[0].closed && this.ends[1].closed
  }

  /** True if neither end has closed. */
  get isOpen(): boolean {
    return !this.ends[0].closed && !this.ends[1].closed
  }
}

const firstRetransmissionMs = 200

/**
 * Returns the first retransmission from `nowMs` on. TCP retransmits a lost segment after 0.2, 0.6, 1.4, 3.0 s and so
 * on.
 */
const nextRetransmissionMs = (lostMs: number, nowMs: number): number => {
  let atMs = lostMs + firstRetransmissionMs
  for (let waitMs = 2 * firstRetransmissionMs; atMs < nowMs; waitMs *= 2) atMs += waitMs
  return atMs
}

const other = (side: Side): Side => (side === 0 ? 1 : 0)
