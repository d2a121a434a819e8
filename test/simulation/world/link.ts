import type { PeerMessage } from '../../../src/core/peer-messages.js'
import type { Incarnation } from './incarnation.js'
import type { Network } from './network.js'

/** One end of a connection, with what is on its way from here to the other end. */
interface End {
  readonly incarnation: Incarnation
  open: boolean
  closed: boolean
  /** What is under way was sent in this generation; it is lost once the generation is over. */
  generation: number
  /** When the last of it arrives: what is sent later arrives later. */
  arrivesMs: number
  /** When a slow link, or a slow node at the other end, is done with all of it. */
  freeMs: number
  /** Stuck in a cut; goes on in order when the cut heals. */
  stuck: (() => void)[]
  /** When the first of them got stuck. */
  stuckMs: number
  /** When anything last came to this end. */
  heardMs: number
}

/** After this silence, an end opens a second connection, and repeats that every `againMs`. */
const quietMs = 1000
const againMs = 250

type Side = 0 | 1

/**
 * A connection between two lives. It keeps the order of what is sent and loses nothing while it lives, even through
 * short cuts, as TCP does; its ends learn of its death at different times.
 */
export class Link {
  readonly ends: readonly [End, End]
  /** Since when something can't pass, for the ping timeout. */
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
      stuck: [],
      stuckMs: 0,
      heardMs: network.schedule.nowMs,
    })
    this.ends = [end(dialer), end(acceptor)]
  }

  /** The acceptor has it immediately, the dialer when the last word of the handshake is there. */
  open(): void {
    this.#opened(1)
    this.#carry(1, () => this.#opened(0))
    if (this.network.isCut(this)) this.interrupted()
  }

  #opened(side: Side): void {
    const end = this.ends[side]
    const peer = this.ends[other(side)].incarnation
    const old = end.incarnation.links.get(peer.id)
    if (old === this || end.closed || !end.incarnation.alive) return
    // The other end may have kept the old one: both can dial at the same time.
    if (old) old.close(end.incarnation, true)
    end.open = true
    end.incarnation.links.set(peer.id, this)
    if (end.incarnation.isToFollow(peer)) this.network.input(end.incarnation, { type: 'linked', peer: peer.id })
    end.incarnation.dialer?.opened()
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
    const originStatus = network.originStatus()
    const end = this.ends[side]
    const { nowMs } = network.schedule
    end.freeMs =
      Math.max(end.freeMs, nowMs) + network.busyMs(from.host, this.ends[other(side)].incarnation.host, message)
    for (let i = 0; i < originStatus.replicas; i++)
      this.#carry(
        side,
        () => {
          const to = this.ends[other(side)]
          if (to.open) network.input(to.incarnation, { type: 'received', from: from.id, message })
        },
        originStatus.delayMs,
      )
  }

  /** The process at the other end is dead. A new one there knows nothing of this connection; else nothing answers. */
  #isDead(side: Side): void {
    if (this.ends[other(side)].incarnation.host.incarnation) this.close(this.ends[side].incarnation, false)
    else this.interrupted()
  }

  #carry(side: Side, arrive: () => void, reorderMs = 0): void {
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
    const land = () => {
      if (from.generation !== generation) return
      to.heardMs = network.schedule.nowMs
      if (to.incarnation.alive) network.when(to.incarnation, arrive)
      else network.when(from.incarnation, () => this.#isDead(side))
    }
    network.schedule.at(atMs, () => {
      if (from.stuck.length === 0 && !network.blocked(from.incarnation.host, to.incarnation.host)) land()
      else {
        if (from.stuck.length === 0) from.stuckMs = network.schedule.nowMs
        from.stuck.push(land)
      }
    })
  }

  /** A cut has begun somewhere between the ends. */
  interrupted(): void {
    if (this.#cutMs !== undefined) return
    const { network } = this
    const sinceMs = network.schedule.nowMs
    this.#cutMs = sinceMs
    for (const end of this.ends) {
      network.schedule.after(network.pingTimeoutMs(), () => {
        if (this.#cutMs === sinceMs) network.when(end.incarnation, () => this.close(end.incarnation, true))
      })
      network.schedule.after(quietMs, () => this.#dialAnew(end))
    }
  }

  /** TCP may not notice for seconds that a short cut is over: a new connection does. */
  #dialAnew(end: End): void {
    const { network } = this
    if (end.closed || (this.#cutMs === undefined && !this.isQuiet)) return
    if (this.isQuiet) network.when(end.incarnation, () => end.incarnation.dialer?.again(this))
    network.schedule.after(againMs, () => this.#dialAnew(end))
  }

  /** At one end at least nothing has come for a while. */
  get isQuiet(): boolean {
    const { nowMs } = this.network.schedule
    return this.ends.some(({ heardMs }) => nowMs - heardMs >= quietMs)
  }

  /** Called at the end of a cut. Delayed bytes arrive at the next retransmission of TCP. */
  resumed(): void {
    const { network } = this
    if (!network.isCut(this)) this.#cutMs = undefined
    for (const side of [0, 1] as const) {
      const from = this.ends[side]
      if (from.stuck.length === 0) continue
      network.schedule.at(resentMs(from.stuckMs, network.schedule.nowMs), () => {
        if (network.blocked(from.incarnation.host, this.ends[other(side)].incarnation.host)) return
        for (const land of from.stuck.splice(0)) land()
      })
    }
  }

  /** This end gives it up, or is told that it is over; `push` sends word to the other end. */
  close(incarnation: Incarnation, tell: boolean): void {
    const side = this.sideOf(incarnation)
    const end = this.ends[side]
    const wasOpen = end.open
    end.open = false
    end.closed = true
    if (!wasOpen) return
    const peer = this.ends[other(side)].incarnation
    if (tell) this.#carry(side, () => this.close(peer, false))
    if (incarnation.links.get(peer.id) !== this) return
    incarnation.links.delete(peer.id)
    if (!incarnation.alive) return
    this.network.input(incarnation, { type: 'unlinked', peer: peer.id })
    incarnation.dialer?.closed(peer)
  }

  /** This end drops the connection with all that it has sent. */
  destroy(incarnation: Incarnation): void {
    const end = this.ends[this.sideOf(incarnation)]
    end.generation++
    end.arrivesMs = 0
    end.freeMs = 0
    this.network.schedule.after(0, () => this.network.when(incarnation, () => this.close(incarnation, true)))
  }

  /** The life at this end is over. */
  died(incarnation: Incarnation, how: { readonly silent: boolean; readonly lost: boolean }): void {
    const side = this.sideOf(incarnation)
    if (how.lost) this.ends[side].generation++
    this.close(incarnation, !how.silent)
    if (how.silent) this.interrupted()
  }

  /** Breaks with all that is under way. */
  break(): void {
    for (const side of [0, 1] as const) {
      const end = this.ends[side]
      end.generation++
      this.network.schedule.after(this.network.delayMs(end.incarnation.host, end.incarnation.host), () =>
        this.network.when(end.incarnation, () => this.close(end.incarnation, true)),
      )
    }
  }

  /** Neither end will use it again. */
  get over(): boolean {
    return this.ends[0].closed && this.ends[1].closed
  }

  /** Both ends use it, or are about to. */
  get sound(): boolean {
    return !this.ends[0].closed && !this.ends[1].closed
  }
}

const firstResendMs = 200

/** TCP sends a lost segment again after 0.2, 0.6, 1.4, 3.0 s and so on: the first such moment after `nowMs`. */
const resentMs = (lostMs: number, nowMs: number): number => {
  let atMs = lostMs + firstResendMs
  for (let waitMs = 2 * firstResendMs; atMs < nowMs; waitMs *= 2) atMs += waitMs
  return atMs
}

const other = (side: Side): Side => (side === 0 ? 1 : 0)
