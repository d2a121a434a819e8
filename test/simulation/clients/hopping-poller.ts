// A long-polling client of ephemeral messages behind a load balancer: each poll goes to any node, after a pause in
// which the client is connected to none.
import type { Delivery, From, Subscriber } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import type { Host } from '../world/incarnation.js'
import type { World } from '../world/world.js'

const maxPauseMs = 60
const maxWaitMs = 100
/** After this long, a poll counts as refused, and is sent to another node. */
const timeoutMs = 400

export class HoppingPoller {
  /** The highest sequence number of each sender, and the number of all messages, including repeats. */
  readonly newest = new Map<string, number>()
  received = 0
  #from: From = { last: 1 }
  #valuesCursor = ''
  /** The poll that awaits its response. */
  #subscriber: Subscriber | undefined
  #isStopped = false

  constructor(
    private readonly world: World,
    private readonly prng: Prng,
    private readonly hosts: readonly Host[],
    private readonly channel: string,
  ) {
    this.#poll()
  }

  stop(): void {
    this.#isStopped = true
  }

  onPage(subscriber: Subscriber, { ephemeral = [], cursor, valuesCursor }: Delivery): void {
    if (subscriber !== this.#subscriber) return
    this.#subscriber = undefined
    this.#from = { cursor }
    this.#valuesCursor = valuesCursor ?? subscriber.valuesCursor ?? ''
    this.received += ephemeral.length
    for (const { producer, sequence } of ephemeral)
      this.newest.set(producer, Math.max(sequence, this.newest.get(producer) ?? 0))
    this.world.schedule.after(this.prng.between(0, maxPauseMs), () => this.#poll())
  }

  #poll(): void {
    if (this.#isStopped) return
    const { world, prng } = this
    const subscriber = { valuesCursor: this.#valuesCursor }
    this.#subscriber = subscriber
    const terms = { from: this.#from, limit: prng.integer(1, 3), waitMs: prng.integer(0, maxWaitMs) }
    const input = { type: 'subscribe', subscriber, tenant: 'd', channels: [this.channel], ...terms } as const
    const { incarnation } = prng.pick(this.hosts)
    if (incarnation) world.whenRunning(incarnation, () => world.input(incarnation, input))
    world.schedule.after(timeoutMs, () => {
      if (this.#subscriber === subscriber) this.#poll()
    })
  }
}
