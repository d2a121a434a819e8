import type { Delivery, Effect, From, Membership } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import type { Host, Incarnation } from '../world/incarnation.js'
import type { World } from '../world/world.js'

interface Wanted {
  readonly host: Host
  readonly tenant?: string
  readonly channels: readonly string[]
  readonly memberships?: readonly Membership[]
  /** How much of its own the stream reads at a time. */
  readonly limit: number
  from(incarnation: Incarnation): From
  /** Looks on when the node emits it, whether or not the client ever gets it. */
  emitted(incarnation: Incarnation, delivery: Delivery): void
  /** It began here. */
  placed(cursor: string, incarnation: Incarnation): void
  got(delivery: Delivery): void
  /** No more will come. */
  ended(why: string): void
}

const waitMs = 5000

/**
 * One stream of a client to one life of a node, with the part that the shell has in it: it reads page after page until
 * it has all, then stays; while its socket is full it takes nothing, and reads what it has missed when it has drained.
 */
export class Subscription {
  subscription?: object | undefined
  readonly #world: World
  readonly #prng: Prng
  readonly #wanted: Wanted
  #incarnation: Incarnation | undefined
  /** Where the stream is, as the shell knows it. */
  #cursor: string | undefined
  #full = false
  #missed = false
  #over = false
  #cut = false
  /** When the last thing that is on its way arrives: a connection keeps their order. */
  #arrivesMs = 0

  constructor(world: World, prng: Prng, wanted: Wanted) {
    this.#world = world
    // Dice of its own: what else happens in a seed stays as it was.
    this.#prng = prng
    this.#wanted = wanted
    world.schedule.after(this.#latencyMs(), () => this.#begin())
  }

  /** The client takes no more; the node learns of it a little later. */
  cut(): void {
    if (this.#cut) return
    this.#cut = true
    this.#world.schedule.after(this.#latencyMs(), () => this.#close())
  }

  emit(incarnation: Incarnation, effect: Effect): void {
    if (this.#over) return
    switch (effect.type) {
      case 'subscribed':
        if (this.#cursor === undefined) this.#place(effect.cursor, incarnation)
        break
      case 'push':
        if (this.#full) this.#missed = true
        else if (!this.#missed) this.#give(incarnation, effect.delivery)
        break
      case 'page':
        if (!this.#missed) this.#give(incarnation, effect.delivery)
        this.#world.schedule.after(this.#prng.logUniform(0.1, 20), () => this.#poll())
        break
      case 'refuse':
        this.#end(effect.code)
        break
    }
  }

  /** Some life has died: perhaps the one that it hung on. */
  died(incarnation: Incarnation): void {
    if (incarnation === this.#incarnation) this.#world.schedule.after(this.#latencyMs(), () => this.#end('unreachable'))
  }

  #latencyMs(): number {
    return this.#prng.between(0.05, 3)
  }

  #begin(): void {
    const { incarnation } = this.#wanted.host
    if (!incarnation) {
      this.#end('unreachable')
      return
    }
    this.#incarnation = incarnation
    this.#poll()
    this.#world.schedule.after(this.#prng.logUniform(50, 3000), () => this.#refreshCursors())
  }

  #poll(): void {
    const incarnation = this.#incarnation
    if (!incarnation || this.#over) return
    this.#world.when(incarnation, () => {
      if (this.#over) return
      this.#missed = false
      const from = this.#cursor === undefined ? this.#wanted.from(incarnation) : { cursor: this.#cursor }
      const { tenant = 'd', channels, memberships, limit } = this.#wanted
      this.#world.input(incarnation, {
        type: 'subscribe',
        subscriber: this,
        tenant,
        channels,
        memberships,
        from,
        limit,
        waitMs,
        isPush: true,
      })
    })
  }

  #refreshCursors(): void {
    const incarnation = this.#incarnation
    if (!incarnation || this.#over) return
    this.#world.when(incarnation, () => this.#world.input(incarnation, { type: 'refreshCursors', subscribers: [this] }))
    this.#world.schedule.after(this.#prng.logUniform(50, 1000), () => this.#refreshCursors())
  }

  #place(cursor: string, incarnation: Incarnation): void {
    this.#cursor = cursor
    this.#wanted.placed(cursor, incarnation)
  }

  #give(incarnation: Incarnation, delivery: Delivery): void {
    this.#cursor = delivery.cursor
    this.#wanted.emitted(incarnation, delivery)
    this.#arrivesMs = Math.max(this.#arrivesMs, this.#world.nowMs + this.#latencyMs())
    this.#world.schedule.at(this.#arrivesMs, () => {
      if (!this.#cut) this.#wanted.got(delivery)
    })
    if (this.#prng.chance(0.05)) this.#fill()
  }

  #fill(): void {
    if (this.#full) return
    this.#full = true
    this.#world.schedule.after(this.#prng.logUniform(1, 500), () => {
      this.#full = false
      if (this.#missed) this.#poll()
    })
  }

  #close(): void {
    const incarnation = this.#incarnation
    if (this.#over) return
    this.#over = true
    if (incarnation)
      this.#world.when(incarnation, () => this.#world.input(incarnation, { type: 'cancel', subscriber: this }))
  }

  #end(why: string): void {
    if (this.#over) return
    this.#over = true
    if (this.#cut) return
    // What is still on its way is lost.
    this.#cut = true
    this.#wanted.ended(why)
  }
}
