import type { NodeId } from '../log/node-id.js'
import type { LogContext } from '../replicated-log.js'
import type { Pulse } from './message.js'

/** How long a node is not asked again after it was not ready. */
const avoidMs = 200
/** Members whose pulse is remembered. */
const pulsesMax = 64

/**
 * Chooses the node to follow. It is left when its link closes, when it says that it is not ready, or when no member is
 * heard through it for the suspicion time. So observers that follow each other in a ring notice that they are cut off.
 */
export class Source {
  readonly #context: LogContext
  /** Linked nodes that may be followed, and until when they are avoided. */
  readonly #candidates = new Map<NodeId, number>()
  /** The last counter of each member. */
  readonly #pulses = new Map<NodeId, number>()
  id: NodeId | undefined
  /** Counts requests. */
  number = 0
  /** Everything that was missing at the last request is here. */
  isComplete = false
  pulse: Pulse | undefined
  /** When a member was last heard through this source, or when it was chosen. */
  #heardMs = Number.NEGATIVE_INFINITY

  constructor(context: LogContext) {
    this.#context = context
  }

  get nextMs(): number {
    if (this.id) return this.#heardMs + this.#context.options.suspectMs
    return Math.min(...this.#candidates.values())
  }

  linked(peer: NodeId): void {
    this.#candidates.set(peer, Number.NEGATIVE_INFINITY)
  }

  unlinked(peer: NodeId): void {
    this.#candidates.delete(peer)
  }

  /** True if the source has been silent for too long. */
  isSilent(nowMs: number): boolean {
    return this.id !== undefined && nowMs >= this.nextMs
  }

  leave(nowMs: number): void {
    if (this.id && this.#candidates.has(this.id)) this.#candidates.set(this.id, nowMs + avoidMs)
    this.id = undefined
    this.isComplete = false
  }

  /** Chooses one of the nodes that may be followed now. */
  choose(nowMs: number): NodeId | undefined {
    const able = [...this.#candidates].filter(([, untilMs]) => untilMs <= nowMs).map(([id]) => id)
    this.id = able[Math.floor(this.#context.random() * able.length)]
    this.#heardMs = nowMs
    return this.id
  }

  /** The source sends what is missing, which may take long. */
  sends(nowMs: number): void {
    this.#heardMs = nowMs
  }

  /** True if the member has not been heard up to here before. */
  hear(pulse: Pulse, nowMs: number): boolean {
    const { member, counter } = pulse
    if (counter <= (this.#pulses.get(member) ?? 0)) return false
    this.#pulses.delete(member)
    this.#pulses.set(member, counter)
    const [oldest] = this.#pulses.keys()
    if (this.#pulses.size > pulsesMax && oldest) this.#pulses.delete(oldest)
    this.pulse = pulse
    this.#heardMs = nowMs
    return true
  }
}
