import { countAll } from '../../../src/core/log/block.js'
import type { PeerMessage } from '../../../src/core/peer-messages.js'
import type { Input } from '../../../src/core/step.js'
import { encode } from '../../../src/server/cluster/wire/codec.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import type { Conditions } from '../settings.js'
import type { Host, Incarnation } from './incarnation.js'
import { Link } from './link.js'
import type { Schedule } from './schedule.js'

interface Parts {
  readonly schedule: Schedule
  readonly hosts: readonly Host[]
  readonly conditions: Conditions
  readonly prng: Prng
  input(incarnation: Incarnation, input: Input): void
  /** Does it now, or when the life wakes from its pause; never if it is dead. */
  when(incarnation: Incarnation, run: () => void): void
}

/** The shortest ping timeout of an end, as a share of the scenario's. */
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

/** The wires between hosts: how long they take, which are cut, and the connections over them. */
export class Network {
  readonly schedule: Schedule
  readonly input: Parts['input']
  readonly when: Parts['when']
  readonly #hosts: readonly Host[]
  readonly #conditions: Conditions
  readonly #prng: Prng
  /** By ordered pair of hosts: how many cuts lie between them. */
  readonly #cuts: number[]
  #links: Link[] = []
  #healed = false

  constructor({ schedule, hosts, conditions, prng, input, when }: Parts) {
    this.schedule = schedule
    this.input = input
    this.when = when
    this.#hosts = hosts
    this.#conditions = conditions
    this.#prng = prng
    this.#cuts = hosts.flatMap(() => hosts.map(() => 0))
  }

  blocked(from: Host, to: Host): boolean {
    return (this.#cuts[from.index * this.#hosts.length + to.index] ?? 0) > 0
  }

  isCut({ ends: [a, b] }: Link): boolean {
    const away = (incarnation: Incarnation): boolean => !incarnation.alive
    const { host: one } = a.incarnation
    const { host: two } = b.incarnation
    return this.blocked(one, two) || this.blocked(two, one) || away(a.incarnation) || away(b.incarnation)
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

  /** How long a message occupies the link of a weak host, and the CPU of a weak receiver. */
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

  /** What becomes of one message. */
  originStatus(): { replicas: number; delayMs: number } {
    const { drop, duplicate, reorder, jitterMs, baseMs } = this.#conditions
    if (this.isSound) return { replicas: 1, delayMs: 0 }
    let replicas = 0
    if (!this.#prng.chance(drop)) replicas = this.#prng.chance(duplicate) ? 2 : 1
    return { replicas, delayMs: this.#prng.chance(reorder) ? this.#prng.exponential(4 * (jitterMs + baseMs)) : 0 }
  }

  /** No message is lost, doubled or out of order, but by cuts. */
  get isSound(): boolean {
    const { drop, duplicate, reorder } = this.#conditions
    return this.#healed || drop + duplicate + reorder === 0
  }

  get isHealed(): boolean {
    return this.#healed
  }

  /** From now on every message arrives, once and in order. */
  heal(): void {
    this.#healed = true
  }

  cut(from: Host, to: Host, by: 1 | -1): void {
    const index = from.index * this.#hosts.length + to.index
    const count = (this.#cuts[index] ?? 0) + by
    this.#cuts[index] = count
    if (by > 0 ? count !== 1 : count !== 0) return
    for (const link of this.#between(from, to)) {
      if (by > 0) link.interrupted()
      else link.resumed()
    }
  }

  break(a: Host, b: Host): void {
    for (const link of this.#between(a, b)) link.break()
  }

  #between(a: Host, b: Host): Link[] {
    return this.#links.filter(({ ends: [one, two] }) => {
      const { host } = one.incarnation
      return (host === a && two.incarnation.host === b) || (host === b && two.incarnation.host === a)
    })
  }

  /** A connection from a handshake that has come through; nothing if the two have one that both ends use and hear over. */
  connect(dialer: Incarnation, acceptor: Incarnation): void {
    const known = this.#between(dialer.host, acceptor.host).some(
      (link) => link.sound && !link.isQuiet && link.joins(dialer) && link.joins(acceptor),
    )
    if (known) return
    this.#links = this.#links.filter((link) => !link.over)
    const link = new Link(this, dialer, acceptor)
    this.#links.push(link)
    link.open()
  }
}
