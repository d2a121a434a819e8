import type { MemberStatus } from '../protocol.js'
import type { JetStreamLog } from './jetstream-log.js'
import type { Presence } from './port.js'

/** A node announces itself once in this many heartbeats. */
const heartbeatsPerAnnouncement = 4
/** Limit of remembered nodes. */
const othersMax = 4096

interface Other {
  presence: Presence
  heardMs: number
}

/** The other nodes on the same log. They are shown in the status, and clients spread over them. The order does not need them. */
export class Presences {
  readonly #others = new Map<string, Other>()
  #announcedMs = Number.NEGATIVE_INFINITY

  constructor(readonly log: JetStreamLog) {}

  get nextMs(): number {
    return this.#announcedMs + heartbeatsPerAnnouncement * this.log.context.options.heartbeatMs
  }

  announce(nowMs: number): void {
    this.#announcedMs = nowMs
    this.log.ask({ is: 'announce', presence: this.log.presence })
  }

  tick(nowMs: number): void {
    if (nowMs < this.nextMs) return
    this.announce(nowMs)
    const { retentionMs } = this.log.context.options
    for (const [id, { heardMs }] of this.#others) if (nowMs - heardMs > retentionMs) this.#others.delete(id)
  }

  heard(presence: Presence, nowMs: number): void {
    if (presence.id === this.log.presence.id) return
    // A restarted node replaces its entry from before.
    for (const [id, other] of this.#others)
      if (other.presence.name === presence.name && id < presence.id) this.#others.delete(id)
    if (this.#others.size < othersMax || this.#others.has(presence.id))
      this.#others.set(presence.id, { presence, heardMs: nowMs })
  }

  statuses(nowMs: number): MemberStatus[] {
    const rest = { address: '', lag: 0, unheard: [] }
    const { leaving: _, ...own } = this.log.presence
    const mine: MemberStatus = { ...own, ...rest, self: true, state: 'alive', inView: true, heardMs: 0 }
    const others = [...this.#others.values()].map(({ presence, heardMs }): MemberStatus => {
      const { leaving, ...announced } = presence
      const isAlive = !leaving && nowMs - heardMs < this.log.context.options.suspectMs
      const state = leaving ? 'down' : isAlive ? 'alive' : 'suspect'
      return { ...announced, ...rest, self: false, state, inView: isAlive, heardMs: Math.round(nowMs - heardMs) }
    })
    return [mine, ...others].sort((a, b) => (a.name < b.name ? -1 : 1))
  }
}
