// One push connection of a client to a node, with network latency and backpressure.

import type { Delivery, Effect, From, Membership } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import type { Host, Incarnation } from '../world/incarnation.js'
import type { World } from '../world/world.js'

interface SubscriptionOptions {
  readonly host: Host
  readonly tenant?: string
  readonly channels: readonly string[]
  readonly memberships?: readonly Membership[]
  /** The most messages in a page, while the subscription catches up. */
  readonly limit: number
  from(incarnation: Incarnation): From
  /** Called when the node emits a delivery, whether or not the client ever receives it. */
  onEmitted(incarnation: Incarnation, delivery: Delivery): void
  /** Called with the cursor at which the subscription starts. */
  onSubscribed(cursor: string, incarnation: Incarnation): void
  /** Called when a delivery reaches the client. */
  onDelivery(delivery: Delivery): void
  /** Called when the node emits ephemeral messages. */
  onEphemeral?(incarnation: Incarnation, delivery: Delivery): void
  /** Called if the node refuses the subscription or exits. */
  onEnd(why: string): void
}

const waitMs = 5000

/**
 * Also models the shell's side of the connection. It reads page after page up to the end of the log, and then receives
 * pushes. While the socket's buffer is full, it skips pushes, and reads the skipped messages after the buffer has
 * drained.
 */
export class Subscription {
  subscription?: object | undefined
  /** When it last subscribed. Between a page and that time, it was not waiting at the node. */
  subscribedMs = 0
  readonly #world: World
  readonly #prng: Prng
  readonly #options: SubscriptionOptions
  #incarnation: Incarnation | undefined
  /** The cursor of the last delivery that the shell has written to the socket. */
  #cursor: string | undefined
  #full = false
  #missed = false
  #over = false
  #isDisconnected = false
  /** When the last delivery in flight arrives. Later ones cannot overtake it. */
  #arrivesMs = 0

  constructor(world: World, prng: Prng, options: SubscriptionOptions) {
    this.#world = world
    // The client's own generator, so that a subscription does not change the other random numbers of a run.
    this.#prng = prng
    this.#options = options
    world.schedule.after(this.#latencyMs(), () => this.#begin())
  }

  /** Disconnects the client. The node notices that a little later. */
  disconnect(): void {
    if (this.#isDisconnected) return
    this.#isDisconnected = true
    this.#world.schedule.after(this.#latencyMs(), () => this.#close())
  }

  emit(incarnation: Incarnation, effect: Effect): void {
    if (this.#over) return
    switch (effect.type) {
      case 'subscribed':
        if (this.#cursor === undefined) this.#onSubscribed(effect.cursor, incarnation)
        break
      case 'push':
        if (this.#full) this.#missed = true
        else if (!this.#missed) this.#send(incarnation, effect.delivery)
        break
      case 'ephemeral':
        this.#options.onEphemeral?.(incarnation, effect.delivery)
        break
      case 'page':
        if (!this.#missed) this.#send(incarnation, effect.delivery)
        this.#world.schedule.after(logUniform(this.#prng, 0.1, 20), () => this.#poll())
        break
      case 'refuse':
        this.#end(effect.code)
        break
    }
  }

  /** Called when any incarnation exits. Ends the subscription if it was connected to that one. */
  onExit(incarnation: Incarnation): void {
    if (incarnation === this.#incarnation) this.#world.schedule.after(this.#latencyMs(), () => this.#end('unreachable'))
  }

  #latencyMs(): number {
    return this.#prng.between(0.05, 3)
  }

  #begin(): void {
    const { incarnation } = this.#options.host
    if (!incarnation) {
      this.#end('unreachable')
      return
    }
    this.#incarnation = incarnation
    this.#poll()
    this.#world.schedule.after(logUniform(this.#prng, 50, 3000), () => this.#refreshCursors())
  }

  #poll(): void {
    const incarnation = this.#incarnation
    if (!incarnation || this.#over) return
    this.#world.whenRunning(incarnation, () => {
      if (this.#over) return
      this.#missed = false
      this.subscribedMs = this.#world.nowMs
      const from = this.#cursor === undefined ? this.#options.from(incarnation) : { cursor: this.#cursor }
      const { tenant = 'd', channels, memberships, limit } = this.#options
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
    this.#world.whenRunning(incarnation, () =>
      this.#world.input(incarnation, { type: 'refreshCursors', subscribers: [this] }),
    )
    this.#world.schedule.after(logUniform(this.#prng, 50, 1000), () => this.#refreshCursors())
  }

  #onSubscribed(cursor: string, incarnation: Incarnation): void {
    this.#cursor = cursor
    this.#options.onSubscribed(cursor, incarnation)
  }

  #send(incarnation: Incarnation, delivery: Delivery): void {
    this.#cursor = delivery.cursor
    this.#options.onEmitted(incarnation, delivery)
    this.#arrivesMs = Math.max(this.#arrivesMs, this.#world.nowMs + this.#latencyMs())
    this.#world.schedule.at(this.#arrivesMs, () => {
      if (!this.#isDisconnected) this.#options.onDelivery(delivery)
    })
    if (this.#prng.chance(0.05)) this.#fillBuffer()
  }

  #fillBuffer(): void {
    if (this.#full) return
    this.#full = true
    this.#world.schedule.after(logUniform(this.#prng, 1, 500), () => {
      this.#full = false
      if (this.#missed) this.#poll()
    })
  }

  #close(): void {
    const incarnation = this.#incarnation
    if (this.#over) return
    this.#over = true
    if (incarnation)
      this.#world.whenRunning(incarnation, () => this.#world.input(incarnation, { type: 'cancel', subscriber: this }))
  }

  #end(why: string): void {
    if (this.#over) return
    this.#over = true
    if (this.#isDisconnected) return
    // The deliveries in flight are lost.
    this.#isDisconnected = true
    this.#options.onEnd(why)
  }
}
