import type { MemberStatus } from '../protocol.js'
import type { JetStreamLog } from './jetstream-log.js'
import type { Presence } from './port.js'

/** A node announces itself once in this many heartbeats. */
const beatsEach = 4
/** Limit of remembered nodes. */
const othersMax = 4096

interface Other {
  presence: Presence
  heardMs: number
}

/** The other nodes on the same log. They are shown in the status, and clients spread over them. The order does not need them. */
export class Presences {
  readonly #others = new Map<string, Other>()
  #tellMs = Number.NEGATIVE_INFINITY

  constructor(readonly log: JetStreamLog) {}

  get nextMs(): number {
    return this.#tellMs + beatsEach * this.log.parts.options.heartbeatMs
  }

  tell(nowMs: number): void {
    this.#tellMs = nowMs
    this.log.ask({ is: 'announce', presence: this.log.presence })
  }

  tick(nowMs: number): void {
    if (nowMs < this.nextMs) return
    this.tell(nowMs)
    const { retentionMs } = this.log.parts.options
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
      const { leaving, ...told } = presence
      const isAlive = !leaving && nowMs - heardMs < this.log.parts.options.suspectMs
      const state = leaving ? 'down' : isAlive ? 'alive' : 'suspect'
      return { ...told, ...rest, self: false, state, inView: isAlive, heardMs: Math.round(nowMs - heardMs) }
    })
    return [mine, ...others].sort((a, b) => (a.name < b.name ? -1 : 1))
  }
}
