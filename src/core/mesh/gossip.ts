import type { NodeId } from '../log/node-id.js'
import { memberState } from './local-state.js'
import type { MeshLog } from './mesh-log.js'
import type { Heartbeat } from './message.js'

/** News is sent at once, but not more often than this. */
const newsMs = 20
/** One in this many heartbeats describes all nodes. The others describe only their sender. */
const wholeEvery = 4

/**
 * Sends heartbeats to all neighbours, at each interval and when something has changed. The states of other nodes are
 * passed on with news, and otherwise once a second, to save bytes. If two living nodes have no link, states are passed
 * on each time: they may be the only sign of life.
 */
export class Gossip {
  readonly #mesh: MeshLog
  #counter = 0
  #sentMs = Number.NEGATIVE_INFINITY
  #sentHears = ''
  #news = true
  #count = 0

  constructor(mesh: MeshLog) {
    this.#mesh = mesh
  }

  get nextMs(): number {
    return this.#sentMs + (this.#news ? newsMs : this.#mesh.options.heartbeatMs)
  }

  /** Something should be sent before the next heartbeat. */
  touch(): void {
    this.#news = true
  }

  receive(from: NodeId, heartbeat: Heartbeat): void {
    const { members, options, results, clocks, now, self } = this.#mesh
    const { fresh, replaced } = members.learn(heartbeat, now.ms)
    for (const { state, id } of fresh) results.emit({ type: 'dial', peer: id, address: state.address })
    for (const { state, id } of replaced) results.emit({ type: 'forget', peer: id, address: state.address })
    // Believe only the node itself, because others may still describe a life that has ended.
    const own = heartbeat.states.find(({ id }) => id === from)
    if (own) clocks.heard(own)
    if (own && own.name === options.name && own.id !== self && !own.leaving) this.#mesh.resolveDuplicateName(own)
    if (fresh.length > 0 || members.heard(now.ms).join() !== this.#sentHears) this.touch()
  }

  /** Sends a heartbeat if it is time. Returns true if it did. */
  tick(): boolean {
    const { members, now, results } = this.#mesh
    if (now.ms < this.nextMs) return false
    const hears = members.heard(now.ms)
    this.#sentHears = hears.join()
    this.#sentMs = now.ms
    const whole = this.#news || ++this.#count % wholeEvery === 0 || members.hasBrokenLinks(now.ms)
    this.#news = false
    const own = memberState(this.#mesh, hears, ++this.#counter)
    const message: Heartbeat = { type: 'heartbeat', states: whole ? [own, ...members.gossip(now.ms)] : [own] }
    if (members.links.length > 0) results.emit({ type: 'send', to: members.links, message })
    return true
  }
}
