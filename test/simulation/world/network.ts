// The simulated network between the hosts: its delays, its cuts, and the links that run over it.
import { countAll } from '../../../src/core/log/block.js'
import type { PeerMessage } from '../../../src/core/peer-messages.js'
import type { Input } from '../../../src/core/step.js'
import { encode } from '../../../src/server/cluster/wire/codec.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import type { Conditions } from '../settings.js'
import type { Host, Incarnation } from './incarnation.js'
import { Link } from './link.js'
import type { Schedule } from './schedule.js'

interface NetworkOptions {
  readonly schedule: Schedule
  readonly hosts: readonly Host[]
  readonly conditions: Conditions
  readonly prng: Prng
  input(incarnation: Incarnation, input: Input): void
  /** See `World.whenRunning`. */
  whenRunning(incarnation: Incarnation, run: () => void): void
}

/** The shortest ping timeout of a link's end, as a fraction of `Conditions.pingTimeoutMs`. */
export const minPingTimeout = 0.7

const countRecords = (message: PeerMessage): number => {
  if (message.type === 'relay') return countRecords(message.message)
  if (message.type === 'batch') return countAll(message.records)
  return countAll(copiedRecords(message))
}

/** Returns the records that a frame carries to a node that catches up, or to an observer. */
export const copiedRecords = (message: PeerMessage) => {
  if (message.type === 'page') return message.parts.flatMap(({ records }) => records)
  if (message.type === 'committed') return message.runs.flatMap(({ records }) => records)
  return []
}

/** A route leads from one host to another, and can be cut independently of the opposite route. */
export class Network {
  readonly schedule: Schedule
  readonly input: NetworkOptions['input']
  readonly whenRunning: NetworkOptions['whenRunning']
  readonly #hosts: readonly Host[]
  readonly #conditions: Conditions
  readonly #prng: Prng
  /** For each route, the number of faults that currently cut it. */
  readonly #cuts: number[]
  #links: Link[] = []
  #healed = false

  constructor({ schedule, hosts, conditions, prng, input, whenRunning }: NetworkOptions) {
    this.schedule = schedule
    this.input = input
    this.whenRunning = whenRunning
    this.#hosts = hosts
    this.#conditions = conditions
    this.#prng = prng
    this.#cuts = hosts.flatMap(() => hosts.map(() => 0))
  }

  isBlocked(from: Host, to: Host): boolean {
    return (this.#cuts[from.index * this.#hosts.length + to.index] ?? 0) > 0
  }

  isCut({ ends: [a, b] }: Link): boolean {
    const isDown = (incarnation: Incarnation): boolean => !incarnation.alive
    const { host: one } = a.incarnation
    const { host: two } = b.incarnation
    return this.isBlocked(one, two) || this.isBlocked(two, one) || isDown(a.incarnation) || isDown(b.incarnation)
  }

  delayMs(from: Host, to: Host): number {
    const { baseMs, jitterMs } = this.#conditions
    return (
      baseMs +
      this.#prng.exponential(jitterMs) +
      from.slowMs +
      to.slowMs +
      (from.weakness?.farMs ?? 0) +
      (to.weakness?.farMs ?? 0)
    )
  }

  /** Returns how long a frame occupies the link of a weak host, and the CPU of a weak receiver. */
  busyMs(from: Host, to: Host, message: PeerMessage): number {
    const bytesPerMs = Math.min(
      from.weakness?.bytesPerMs ?? Number.POSITIVE_INFINITY,
      to.weakness?.bytesPerMs ?? Number.POSITIVE_INFINITY,
    )
    if (bytesPerMs === Number.POSITIVE_INFINITY) return 0
    return encode(message).length / bytesPerMs + countRecords(message) * (to.weakness?.recordMs ?? 0)
  }

  pingTimeoutMs(): number {
    return this.#conditions.pingTimeoutMs * this.#prng.between(minPingTimeout, 2 - minPingTimeout)
  }

  /** Draws how many copies of a frame arrive (0 to 2), and a delay that lets later frames overtake it. */
  drawFrameFaults(): { copies: number; reorderMs: number } {
    const { drop, duplicate, reorder, jitterMs, baseMs } = this.#conditions
    if (this.isReliable) return { copies: 1, reorderMs: 0 }
    let copies = 0
    if (!this.#prng.chance(drop)) copies = this.#prng.chance(duplicate) ? 2 : 1
    return { copies, reorderMs: this.#prng.chance(reorder) ? this.#prng.exponential(4 * (jitterMs + baseMs)) : 0 }
  }

  /** True if no frame is dropped, duplicated or reordered, except by a cut. */
  get isReliable(): boolean {
    const { drop, duplicate, reorder } = this.#conditions
    return this.#healed || drop + duplicate + reorder === 0
  }

  get isHealed(): boolean {
    return this.#healed
  }

  /** From now on, every frame arrives once and in order. */
  heal(): void {
    this.#healed = true
  }

  /** Adds a cut to the route from one host to another, or removes one. */
  cut(from: Host, to: Host, by: 1 | -1): void {
    const index = from.index * this.#hosts.length + to.index
    const count = (this.#cuts[index] ?? 0) + by
    this.#cuts[index] = count
    if (by > 0 ? count !== 1 : count !== 0) return
    for (const link of this.#between(from, to)) {
      if (by > 0) link.onCut()
      else link.onCutEnded()
    }
  }

  reset(a: Host, b: Host): void {
    for (const link of this.#between(a, b)) link.reset()
  }

  #between(a: Host, b: Host): Link[] {
    return this.#links.filter(({ ends: [one, two] }) => {
      const { host } = one.incarnation
      return (host === a && two.incarnation.host === b) || (host === b && two.incarnation.host === a)
    })
  }

  /** Opens a link after a successful handshake, unless the two nodes already have one that is open and not silent. */
  connect(dialer: Incarnation, acceptor: Incarnation): void {
    const known = this.#between(dialer.host, acceptor.host).some(
      (link) => link.isOpen && !link.isQuiet && link.joins(dialer) && link.joins(acceptor),
    )
    if (known) return
    this.#links = this.#links.filter((link) => !link.isClosed)
    const link = new Link(this, dialer, acceptor)
    this.#links.push(link)
    link.open()
  }
}
