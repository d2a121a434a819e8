// One HTTP request of a client to a node, with network latency, a timeout, and a response that may be lost.
import type { Effect, Input } from '../../../src/core/step.js'
import { Violation } from '../checkers/violation.js'
import type { Host, Incarnation, Pending } from '../world/incarnation.js'
import type { World } from '../world/world.js'

export type Settled = Effect & { readonly type: 'page' | 'refuse' | 'published' }

/** The response, or `unreachable` if no process got the request, or `unknown` if the client got no response. */
export type Result = Settled | 'unreachable' | 'unknown'

/** A node may respond this late, in addition to the delay of a slow host, because timers and deadlines are coarse. */
const lateMs = 200

interface RequestOptions {
  readonly host: Host
  /** Builds the engine's input when the request arrives. */
  input(request: Request, incarnation: Incarnation): Input
  /** Called when the node emits the response, whether or not the client ever receives it. */
  onEmitted?(incarnation: Incarnation, settled: Settled): void
  /** Called once, when the client has its result. */
  onResult(result: Result): void
  /** How long the client waits at most. */
  readonly waitLimitMs: number
  /** The time within which the node must respond. */
  readonly deadlineMs: number
  /** The probability that the response is lost. */
  readonly lossRate: number
}

/** Has a connection of its own to one incarnation. It is also the engine's handle for the subscriber or publisher. */
export class Request implements Pending {
  /** The engine stores its state for this subscriber here. */
  subscription?: object | undefined
  readonly #world: World
  readonly #options: RequestOptions
  #incarnation: Incarnation | undefined
  #handledMs = 0
  #emitted = false
  #over = false

  constructor(world: World, options: RequestOptions) {
    this.#world = world
    this.#options = options
    world.schedule.after(this.#latencyMs(), () => this.#arrive())
    world.schedule.after(options.waitLimitMs, () => this.#timeOut())
  }

  #latencyMs(): number {
    return this.#world.prng.between(0.05, 3)
  }

  #arrive(): void {
    const { incarnation } = this.#options.host
    if (!incarnation) {
      this.#end('unreachable')
      return
    }
    this.#incarnation = incarnation
    incarnation.pending.add(this)
    this.#world.whenRunning(incarnation, () => {
      this.#handledMs = this.#world.nowMs
      // A tick comes first, so that an observer that has just resumed notices its pause.
      if (incarnation.host.isObserver) this.#world.input(incarnation, { type: 'tick' })
      this.#world.input(incarnation, this.#options.input(this, incarnation))
    })
  }

  /** True if the client has its result or has timed out. The node may not know that yet. */
  get over(): boolean {
    return this.#over
  }

  #timeOut(): void {
    if (this.#over) return
    this.#end('unknown')
    const incarnation = this.#incarnation
    if (incarnation && !this.#emitted)
      this.#world.whenRunning(incarnation, () => this.#world.input(incarnation, { type: 'cancel', subscriber: this }))
  }

  /** Called when the node sends its response. */
  emit(incarnation: Incarnation, settled: Settled): void {
    if (this.#emitted) throw new Violation('bad response', `${incarnation.host.name} responds twice`)
    this.#emitted = true
    incarnation.pending.delete(this)
    this.#checkDeadline(incarnation)
    this.#options.onEmitted?.(incarnation, settled)
    if (this.#world.prng.chance(this.#options.lossRate)) return
    this.#world.schedule.after(this.#latencyMs(), () => this.#end(settled))
  }

  #checkDeadline(incarnation: Incarnation): void {
    const { nowMs } = this.#world
    const since = Math.max(this.#handledMs, incarnation.resumedMs)
    if (this.#handledMs > 0 && nowMs > since + this.#options.deadlineMs + lateMs + incarnation.host.slowestMs)
      throw new Violation(
        'late response',
        `a response took ${(nowMs - since).toFixed(0)} ms, and was due after ${this.#options.deadlineMs} ms`,
      )
  }

  /** Called when the node has exited without responding. */
  onNodeExit(): void {
    this.#end('unknown')
  }

  #end(result: Result): void {
    if (this.#over) return
    this.#over = true
    this.#options.onResult(result)
  }
}
