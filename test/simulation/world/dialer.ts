import type { NodeId } from '../../../src/core/log/node-id.js'
import type { Host, Incarnation } from './incarnation.js'
import type { Link } from './link.js'
import type { Network } from './network.js'

interface Target {
  readonly host: Host
  /** The nodes that are expected at this address. Empty for an address to join. */
  readonly peers: Set<NodeId>
  /** An address to join. */
  seed: boolean
  tries: number
  busy: boolean
  /** How the last attempt ended; undefined before. */
  result: 'refused' | 'other' | undefined
  notBeforeMs: number
}

const firstRetryMs = 30
const lastRetryMs = 800
const handshakeTimeoutMs = 1000
const keepAwayMs = 4000
/** A name is looked up this often. */
const resolveMs = 500

/** Sees to it that one life has a connection to every address that it was told of, as `Links` of a real node does. */
export class Dialer {
  readonly #targets = new Map<Host, Target>()
  /** It joins by a name, and its engine learns how dialling goes. */
  #isNamed = false
  /** What the engine was last told. */
  #told = JSON.stringify({ refusals: [], isUndecided: false })

  constructor(
    readonly incarnation: Incarnation,
    readonly network: Network,
    readonly random: () => number,
    seeds: readonly Host[],
  ) {
    for (const host of seeds) this.#attempt(this.#target(host, true))
  }

  #target(host: Host, seed: boolean): Target {
    const known = this.#targets.get(host)
    if (known) return known
    const target = { host, peers: new Set<NodeId>(), seed, tries: 0, busy: false, result: undefined, notBeforeMs: 0 }
    this.#targets.set(host, target)
    return target
  }

  isSeed(host: Host): boolean {
    return this.#targets.get(host)?.seed === true
  }

  /** Joins by a name that leads to any of these hosts: each time to others, and perhaps to this one alone. */
  join(hosts: readonly Host[], isResolved = false): void {
    const { incarnation, network } = this
    this.#isNamed = true
    if (isResolved) {
      const found = hosts.filter(() => network.isHealed || this.random() < 0.5)
      for (const [host, target] of this.#targets)
        if (target.peers.size === 0 && !found.includes(host)) this.#targets.delete(host)
      for (const host of found) {
        if (host === incarnation.host) continue
        const target = this.#target(host, true)
        target.seed = true
        this.#attempt(target)
      }
    }
    this.#tell(!isResolved)
    network.schedule.after(resolveMs * this.random(), () => network.when(incarnation, () => this.join(hosts, true)))
  }

  /** Hosts that answered the last attempt with a refusal, and have not linked to this one since. */
  get refusedBy(): readonly Host[] {
    const refusing = [...this.#targets.values()].filter((each) => each.result === 'refused' && !this.#linked(each))
    return refusing.map(({ host }) => host)
  }

  /** A link ends the refusal of its host, as in a real node. */
  opened(): void {
    for (const target of this.#targets.values()) if (this.#linked(target)) target.result = 'other'
    if (this.#isNamed) this.#tell()
  }

  #tell(isUndecided = false): void {
    const seeds = [...this.#targets.values()].filter(({ seed }) => seed)
    const refusals = this.refusedBy.map(({ address }) => ({ address, reason: 'bad_secret' }))
    const dialled = {
      refusals,
      isUndecided: isUndecided || seeds.some((each) => each.result === undefined && !this.#linked(each)),
    }
    const text = JSON.stringify(dialled)
    if (text === this.#told) return
    this.#told = text
    this.network.input(this.incarnation, { type: 'dialled', ...dialled })
  }

  dial(host: Host, peer: NodeId): void {
    const target = this.#target(host, false)
    target.peers.add(peer)
    this.#attempt(target)
  }

  forget(host: Host, peer: NodeId): void {
    const target = this.#targets.get(host)
    if (!target) return
    target.peers.delete(peer)
    if (target.peers.size === 0 && !target.seed) this.#targets.delete(host)
  }

  hangup(peer: NodeId): void {
    const link = this.incarnation.links.get(peer)
    if (!link) return
    const { host } = link.ends[link.sideOf(this.incarnation) === 0 ? 1 : 0].incarnation
    const target = this.#targets.get(host)
    if (target) target.notBeforeMs = this.network.schedule.nowMs + keepAwayMs
    link.close(this.incarnation, true)
  }

  closed({ host }: Incarnation): void {
    const target = this.#targets.get(host)
    if (!target) return
    target.tries = 0
    this.#later(target)
  }

  /** Dials beside a link that is quiet. The new one takes its place, if it still is quiet then. */
  again(quiet: Link): void {
    const { incarnation, network } = this
    const { host } = quiet.ends[quiet.sideOf(incarnation) === 0 ? 1 : 0].incarnation
    if (network.blocked(incarnation.host, host) || network.blocked(host, incarnation.host)) return
    network.schedule.after(network.delayMs(incarnation.host, host) * 2, () =>
      network.when(incarnation, () => {
        const there = host.incarnation
        if (there && this.#mayMeet(there)) network.connect(incarnation, there)
      }),
    )
  }

  #isRefusedBy(host: Host): boolean {
    return host.incarnation !== undefined && this.incarnation.host.refusals + host.refusals > 0
  }

  #mayMeet(there: Incarnation): boolean {
    const { incarnation, network } = this
    if (this.#isRefusedBy(there.host)) return false
    return network.schedule.nowMs >= there.host.pausedUntilMs && !incarnation.leaving && !there.leaving
  }

  #later(target: Target): void {
    if (target.busy) return
    target.busy = true
    const { schedule } = this.network
    const backoffMs = Math.min(lastRetryMs, firstRetryMs * 2 ** target.tries++) * (0.5 + this.random())
    schedule.at(Math.max(schedule.nowMs + backoffMs, target.notBeforeMs), () =>
      this.network.when(this.incarnation, () => {
        target.busy = false
        this.#attempt(target)
      }),
    )
  }

  #linked({ host }: Target): boolean {
    for (const link of this.incarnation.links.values())
      if (link.ends[0].incarnation.host === host || link.ends[1].incarnation.host === host) return true
    return false
  }

  #attempt(target: Target): void {
    const { incarnation, network } = this
    if (target.busy || this.#linked(target) || this.#targets.get(target.host) !== target) return
    target.busy = true
    const ways = network.delayMs(incarnation.host, target.host)
    const cut = network.blocked(incarnation.host, target.host) || network.blocked(target.host, incarnation.host)
    const lateMs = cut ? handshakeTimeoutMs : ways * 2
    network.schedule.after(lateMs, () =>
      network.when(incarnation, () => {
        target.busy = false
        target.result = !cut && this.#isRefusedBy(target.host) ? 'refused' : 'other'
        if (!cut) this.#arrive(target)
        if (this.#isNamed) this.#tell()
        if (!this.#linked(target)) this.#later(target)
      }),
    )
  }

  #arrive(target: Target): void {
    const { incarnation, network } = this
    const there = target.host.incarnation
    if (there === undefined) {
      for (const peer of [...target.peers]) network.input(incarnation, { type: 'refused', peer })
    } else if (this.#mayMeet(there)) network.connect(incarnation, there)
  }
}
