import type { Effect, Input } from '../../../src/core/step.js'
import { Violation } from '../checkers/violation.js'
import type { Host, Incarnation, Pending } from '../world/incarnation.js'
import type { World } from '../world/world.js'

export type Settled = Effect & { readonly type: 'page' | 'refuse' | 'published' }

/** What a client learns: the effect that settled it; nothing was even taken; or it never gets a response. */
export type Result = Settled | 'unreachable' | 'unknown'

/** A node may be this late with an answer, besides the slowness of its host: timers, coarse deadlines. */
const lateMs = 200

interface Ask {
  readonly host: Host
  input(request: Request, incarnation: Incarnation): Input
  /** Looks on when the node emits the answer, whether or not the client ever gets it. */
  emitted?(incarnation: Incarnation, settled: Settled): void
  got(result: Result): void
  /** How long the client waits at most. */
  readonly waitLimitMs: number
  /** When the node must have answered. */
  readonly deadlineMs: number
  readonly lost: number
}

/** One request of a client to one life of a node, over a connection of its own. */
export class Request implements Pending {
  /** The engine keeps its own things here. */
  subscription?: object | undefined
  readonly #world: World
  readonly #ask: Ask
  #incarnation: Incarnation | undefined
  #takenMs = 0
  #emitted = false
  #over = false

  constructor(world: World, ask: Ask) {
    this.#world = world
    this.#ask = ask
    world.schedule.after(this.#latencyMs(), () => this.#arrive())
    world.schedule.after(ask.waitLimitMs, () => this.#giveUp())
  }

  #latencyMs(): number {
    return this.#world.prng.between(0.05, 3)
  }

  #arrive(): void {
    const { incarnation } = this.#ask.host
    if (!incarnation) {
      this.#end('unreachable')
      return
    }
    this.#incarnation = incarnation
    incarnation.pending.add(this)
    this.#world.when(incarnation, () => {
      this.#takenMs = this.#world.nowMs
      // An observer that has just woken up finds out first that it has slept.
      if (incarnation.host.isObserver) this.#world.input(incarnation, { type: 'tick' })
      this.#world.input(incarnation, this.#ask.input(this, incarnation))
    })
  }

  /** The client waits no more; the node does not know that yet. */
  get over(): boolean {
    return this.#over
  }

  #giveUp(): void {
    if (this.#over) return
    this.#end('unknown')
    const incarnation = this.#incarnation
    if (incarnation && !this.#emitted)
      this.#world.when(incarnation, () => this.#world.input(incarnation, { type: 'cancel', subscriber: this }))
  }

  /** The node's answer leaves the node. */
  emit(incarnation: Incarnation, settled: Settled): void {
    if (this.#emitted) throw new Violation('C7', `answered twice by ${incarnation.host.name}`)
    this.#emitted = true
    incarnation.pending.delete(this)
    this.#judgeTime(incarnation)
    this.#ask.emitted?.(incarnation, settled)
    if (this.#world.prng.chance(this.#ask.lost)) return
    this.#world.schedule.after(this.#latencyMs(), () => this.#end(settled))
  }

  #judgeTime(incarnation: Incarnation): void {
    const { nowMs } = this.#world
    const since = Math.max(this.#takenMs, incarnation.resumedMs)
    if (this.#takenMs > 0 && nowMs > since + this.#ask.deadlineMs + lateMs + incarnation.host.slowestMs)
      throw new Violation('C7', `answered after ${(nowMs - since).toFixed(0)} of ${this.#ask.deadlineMs} ms`)
  }

  /** The node has died. */
  failed(): void {
    this.#end('unknown')
  }

  #end(result: Result): void {
    if (this.#over) return
    this.#over = true
    this.#ask.got(result)
  }
}
