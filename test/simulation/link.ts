import type { PeerMessage } from '../../src/core/peer-messages.js'
import type { Life } from './life.js'
import type { Network } from './network.js'

/** One end of a connection, with what is on its way from here to the other end. */
interface End {
  readonly life: Life
  open: boolean
  closed: boolean
  /** What is under way was sent in this generation; it is lost once the generation is over. */
  generation: number
  /** When the last of it arrives: what is sent later arrives later. */
  arrivesMs: number
  /** When a narrow line, or a slow node at the other end, is done with all of it. */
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
    dialer: Life,
    acceptor: Life,
  ) {
    const end = (life: Life): End => ({
      life,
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

  /** The acceptor has it at once, the dialer when the last word of the handshake is there. */
  open(): void {
    this.#opened(1)
    this.#carry(1, () => this.#opened(0))
    if (this.network.isCut(this)) this.interrupted()
  }

  #opened(side: Side): void {
    const end = this.ends[side]
    const peer = this.ends[other(side)].life
    const old = end.life.links.get(peer.id)
    if (old === this || end.closed || !end.life.alive) return
    // The other end may have kept the old one: both can dial at once.
    if (old) old.close(end.life, true)
    end.open = true
    end.life.links.set(peer.id, this)
    if (end.life.isToFollow(peer)) this.network.input(end.life, { type: 'linked', peer: peer.id })
    end.life.dialer?.opened()
  }

  sideOf(life: Life): Side {
    return this.ends[0].life === life ? 0 : 1
  }

  joins(life: Life): boolean {
    return this.ends[0].life === life || this.ends[1].life === life
  }

  send(from: Life, message: PeerMessage): void {
    const side = this.sideOf(from)
    const { network } = this
    const originStatus = network.originStatus()
    const end = this.ends[side]
    const { nowMs } = network.schedule
    end.freeMs = Math.max(end.freeMs, nowMs) + network.busyMs(from.host, this.ends[other(side)].life.host, message)
    for (let i = 0; i < originStatus.replicas; i++)
      this.#carry(
        side,
        () => {
          const to = this.ends[other(side)]
          if (to.open) network.input(to.life, { type: 'received', from: from.id, message })
        },
        originStatus.delayMs,
      )
  }

  /** The process at the other end is dead. A new one there knows nothing of this connection; else nothing answers. */
  #isDead(side: Side): void {
    if (this.ends[other(side)].life.host.life) this.close(this.ends[side].life, false)
    else this.interrupted()
  }

  #carry(side: Side, arrive: () => void, reorderMs = 0): void {
    const from = this.ends[side]
    const to = this.ends[other(side)]
    const { network } = this
    const { generation } = from
    const delayMs = network.delayMs(from.life.host, to.life.host)
    let atMs = Math.max(network.schedule.nowMs, from.freeMs) + delayMs + reorderMs
    if (reorderMs === 0) {
      atMs = Math.max(atMs, from.arrivesMs)
      from.arrivesMs = atMs
    }
    const land = () => {
      if (from.generation !== generation) return
      to.heardMs = network.schedule.nowMs
      if (to.life.alive) network.when(to.life, arrive)
      else network.when(from.life, () => this.#isDead(side))
    }
    network.schedule.at(atMs, () => {
      if (from.stuck.length === 0 && !network.blocked(from.life.host, to.life.host)) land()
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
        if (this.#cutMs === sinceMs) network.when(end.life, () => this.close(end.life, true))
      })
      network.schedule.after(quietMs, () => this.#dialAnew(end))
    }
  }

  /** TCP may not notice for seconds that a short cut is over: a new connection does. */
  #dialAnew(end: End): void {
    const { network } = this
    if (end.closed || (this.#cutMs === undefined && !this.isQuiet)) return
    if (this.isQuiet) network.when(end.life, () => end.life.dialer?.again(this))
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
        if (network.blocked(from.life.host, this.ends[other(side)].life.host)) return
        for (const land of from.stuck.splice(0)) land()
      })
    }
  }

  /** This end gives it up, or is told that it is over; `push` sends word to the other end. */
  close(life: Life, tell: boolean): void {
    const side = this.sideOf(life)
    const end = this.ends[side]
    const wasOpen = end.open
    end.open = false
    end.closed = true
    if (!wasOpen) return
    const peer = this.ends[other(side)].life
    if (tell) this.#carry(side, () => this.close(peer, false))
    if (life.links.get(peer.id) !== this) return
    life.links.delete(peer.id)
    if (!life.alive) return
    this.network.input(life, { type: 'unlinked', peer: peer.id })
    life.dialer?.closed(peer)
  }

  /** This end drops the connection with all that it has sent. */
  destroy(life: Life): void {
    const end = this.ends[this.sideOf(life)]
    end.generation++
    end.arrivesMs = 0
    end.freeMs = 0
    this.network.schedule.after(0, () => this.network.when(life, () => this.close(life, true)))
  }

  /** The life at this end is over. */
  died(life: Life, how: { readonly silent: boolean; readonly lost: boolean }): void {
    const side = this.sideOf(life)
    if (how.lost) this.ends[side].generation++
    this.close(life, !how.silent)
    if (how.silent) this.interrupted()
  }

  /** Breaks with all that is under way. */
  break(): void {
    for (const side of [0, 1] as const) {
      const end = this.ends[side]
      end.generation++
      this.network.schedule.after(this.network.delayMs(end.life.host, end.life.host), () =>
        this.network.when(end.life, () => this.close(end.life, true)),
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
