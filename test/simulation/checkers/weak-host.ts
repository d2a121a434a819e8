// Checks the guarantee "any ready node can serve any client" in a cluster whose only fault is one slow host. The slow
// node is ready only while it is up to date, and it delays the healthy members only for a bounded time.
import { coreDefaults } from '../../../src/core/options.js'
import type { Effect, Input } from '../../../src/core/step.js'
import type { Run } from '../run.js'
import type { Incarnation } from '../world/incarnation.js'
import { parsePosition } from './model.js'
import { Violation } from './violation.js'

const everyMs = 50
/** In any `windowMs`, a healthy member is frozen for at most `frozenMs` while the weak host is outside its view. */
const windowMs = 10_000
const frozenMs = 2500
/** How long a node may need to notice a fault and to change its view, in addition to the suspect timeout. */
const noticeMs = 4000

export class WeakHostChecker {
  readonly #run: Run
  readonly #weakIndex: number
  readonly #suspectTimeoutMs: number
  /** For each healthy member, the recent checks at which it was frozen for the weak host. */
  readonly #frozenAt = new Map<Incarnation, number[]>()
  /** When each pending publish reached a healthy member. */
  readonly #publishes = new Map<object, number>()
  #checks = 0

  constructor(run: Run, weakIndex: number) {
    this.#run = run
    this.#weakIndex = weakIndex
    this.#suspectTimeoutMs = run.settings.core.suspectTimeoutMs ?? coreDefaults.suspectTimeoutMs
    this.#check()
  }

  onStep(incarnation: Incarnation, effects: readonly Effect[], input: Input): void {
    if (incarnation.host.index === this.#weakIndex) return
    if (input.type === 'publish') this.#publishes.set(input.publisher, this.#run.world.nowMs)
    for (const effect of effects) if (effect.type === 'published') this.#publishes.delete(effect.publisher)
  }

  #check(): void {
    const { world } = this.#run
    world.schedule.after(everyMs, () => this.#check())
    const weak = world.hosts[this.#weakIndex]?.incarnation
    for (const incarnation of world.members) if (incarnation !== weak) this.#checkFrozen(incarnation, weak)
    const [sentMs = world.nowMs] = this.#publishes.values()
    if (world.nowMs - sentMs > this.#suspectTimeoutMs + noticeMs)
      throw new Violation('slow publish', `a publish at a healthy member has waited since ${Math.round(sentMs)} ms`)
    if (weak && ++this.#checks % 10 === 0) this.#checkCurrent(weak)
  }

  #checkFrozen(incarnation: Incarnation, weak: Incarnation | undefined): void {
    const { world, views } = this.#run
    const times = (this.#frozenAt.get(incarnation) ?? []).filter((ms) => ms > world.nowMs - windowMs)
    const isFrozen = incarnation.engine.status(incarnation.now(world.nowMs)).state === 'frozen'
    if (isFrozen && weak && !views.of(incarnation).members.includes(weak.id)) times.push(world.nowMs)
    this.#frozenAt.set(incarnation, times)
    if (times.length * everyMs > frozenMs)
      throw new Violation(
        'frozen too long',
        `${incarnation.host.name} was frozen for ${times.length * everyMs} of ${windowMs} ms`,
      )
  }

  /** Unlike the check `stale read`, this one also applies while the weak host is in a view of its own. */
  #checkCurrent(weak: Incarnation): void {
    const { world, model } = this.#run
    const dueMs = world.nowMs - this.#suspectTimeoutMs - noticeMs
    if (!weak.engine.ready || weak.host.pausedUntilMs > world.nowMs || weak.resumedMs > world.nowMs - noticeMs) return
    const healthy = world.members.filter((incarnation) => incarnation !== weak).map(({ id }) => id)
    const last = model.payloads
      .flatMap(({ attempts }) => attempts)
      .findLast(({ origin, acknowledgedMs }) => acknowledgedMs < dueMs && origin && healthy.includes(origin))
    if (last?.origin && (parsePosition(this.#run.tip(weak)).vector.get(last.origin) ?? 0) < last.seq)
      throw new Violation('stale weak node', `${weak.host.name} is ready without ${last}`)
  }
}
