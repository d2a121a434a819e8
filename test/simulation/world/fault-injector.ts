// Executes the faults that `faults.ts` has planned, and ends all of them when the run begins to heal.
import { computeMajority } from '../../../src/core/cluster/quorum.js'
import { noInfo } from '../../../src/core/status.js'
import type { Fault } from './faults.js'
import { formatFault } from './faults.js'
import type { Host, Incarnation } from './incarnation.js'
import type { World } from './world.js'

/** How long a leaving node waits for the others to release it, as in production. */
const releaseMs = 2000
/** How often the simulated operator checks the cluster's status. */
const operatorMs = 3000

/** Schedules each fault of a run. */
export class FaultInjector {
  readonly #world: World
  #undo = new Set<() => void>()
  #healed = false
  /** The names of the machines that have failed for good. */
  readonly #replacedNames = new Set<string>()

  constructor(world: World, faults: readonly Fault[]) {
    this.#world = world
    this.#removeDeadNodes()
    for (const fault of faults)
      world.schedule.at(fault.atMs, () => {
        if (this.#healed) return
        world.trace.log(world.nowMs, () => `fault: ${formatFault(fault)}`)
        this.#begin(fault)
        world.notifyChange()
      })
  }

  #begin(fault: Fault): void {
    const world = this.#world
    switch (fault.kind) {
      case 'crash':
        this.#crash(this.#host(fault.host), fault)
        break
      case 'pause':
        world.pause(this.#host(fault.host), fault.forMs)
        break
      case 'suspend':
        this.#suspend(this.#host(fault.host), fault)
        break
      case 'cut':
        this.#cut([[fault.a, fault.b], ...(fault.oneWay ? [] : [[fault.b, fault.a] as const])], fault.forMs)
        break
      case 'partition':
        this.#cut(this.#routesAcross(fault.side), fault.forMs)
        break
      case 'refuse':
        this.#refuse(this.#host(fault.host), fault.forMs)
        break
      case 'reset':
        world.network.reset(this.#host(fault.a), this.#host(fault.b))
        break
      case 'slow':
        this.#slow(this.#host(fault.host), fault.byMs, fault.forMs)
        break
      case 'weak':
        this.#weaken(this.#host(fault.host), fault)
        break
      case 'jump':
        this.#host(fault.host).skewMs += Math.round(fault.byMs)
        break
      case 'ntp':
        this.#host(fault.host).skewMs = 0
        break
      case 'leave':
        this.#leave(this.#host(fault.host), fault)
        break
      case 'replace':
        this.#replace(this.#host(fault.host), fault.forMs)
        break
      case 'resize':
        this.#resize(fault)
        break
      default:
        throw new Error(`unknown fault ${fault satisfies never}`)
    }
  }

  #host(index: number): Host {
    const host = this.#world.hosts[index]
    if (!host) throw new RangeError(`no host ${index}`)
    return host
  }

  #routesAcross(side: readonly number[]): (readonly [number, number])[] {
    const rest = this.#world.hosts.map(({ index }) => index).filter((index) => !side.includes(index))
    return side.flatMap((a) => rest.flatMap((b) => [[a, b] as const, [b, a] as const]))
  }

  /** Schedules the end of a fault: after `forMs`, or in `heal` if that comes first. */
  #undoAfter(forMs: number, undo: () => void): void {
    const once = (): void => {
      if (!this.#undo.delete(once)) return
      undo()
      this.#world.notifyChange()
    }
    this.#undo.add(once)
    this.#world.schedule.after(forMs, once)
  }

  #crash(host: Host, fault: Fault & { readonly kind: 'crash' }): void {
    const world = this.#world
    if (!host.incarnation) return
    if (fault.effects > 0) host.incarnation.effectsLeft = fault.effects
    else world.crash(host, fault)
    this.#undoAfter(fault.forMs, () => world.start(host))
  }

  #replace(host: Host, forMs: number): void {
    const world = this.#world
    this.#replacedNames.add(host.name)
    host.name += "'"
    world.crash(host, { silent: true, lost: true })
    this.#undoAfter(forMs, () => world.start(host))
  }

  /** Starts the spare hosts and raises the minimum. At the end, stops those hosts and lowers it again. */
  #resize({ spreadMs, forMs }: Fault & { readonly kind: 'resize' }): void {
    const world = this.#world
    const { hosts, spareHosts } = world.settings
    const prng = world.prng.fork(`resize:${world.nowMs}`)
    const members = world.hosts.slice(0, hosts)
    const spare = members.slice(hosts - spareHosts)
    const soon = (run: () => void): void => world.schedule.after(prng.between(0, spreadMs), run)
    for (const host of members) soon(() => this.#setMinimum(host, computeMajority(hosts)))
    for (const host of spare) {
      host.minimum = computeMajority(hosts)
      host.abandoned = false
      soon(() => world.start(host))
    }

    // The cluster stays large if the faults end first.
    if (world.nowMs + forMs + 2 * spreadMs + releaseMs > world.settings.healMs) return
    world.schedule.after(forMs, () => {
      for (const host of spare) soon(() => this.#retire(host))
    })
    world.schedule.after(forMs + spreadMs + releaseMs, () => {
      for (const host of members) soon(() => this.#setMinimum(host, computeMajority(hosts - spareHosts)))
    })
  }

  #setMinimum(host: Host, minimum: number): void {
    const world = this.#world
    const { incarnation } = host
    host.minimum = minimum
    if (incarnation) world.whenRunning(incarnation, () => world.input(incarnation, { type: 'minimum', minimum }))
  }

  #retire(host: Host): void {
    host.abandoned = true
    this.#leave(host, { drainMs: 1, forMs: 0 })
  }

  #cut(routes: readonly (readonly [number, number])[], forMs: number): void {
    const { network } = this.#world
    const pairs = routes.map(([from, to]) => [this.#host(from), this.#host(to)] as const)
    for (const [from, to] of pairs) network.cut(from, to, 1)
    this.#undoAfter(forMs, () => {
      for (const [from, to] of pairs) network.cut(from, to, -1)
    })
  }

  #refuse(host: Host, forMs: number): void {
    host.refusals++
    this.#undoAfter(forMs, () => {
      host.refusals--
    })
  }

  #suspend(host: Host, { forMs, lagMs }: Fault & { readonly kind: 'suspend' }): void {
    const world = this.#world
    if (!host.incarnation) return
    this.#cut(this.#routesAcross([host.index]), forMs)
    host.suspend(world.nowMs)
    this.#undoAfter(forMs, () => {
      const suspendedMs = host.endSuspension(world.nowMs)
      if (lagMs > 0) {
        host.skewMs -= suspendedMs
        this.#undoAfter(lagMs, () => {
          host.skewMs += suspendedMs
        })
      }
    })
    // This is scheduled last, so that the clocks resume before the process does.
    world.pause(host, forMs)
  }

  #slow(host: Host, byMs: number, forMs: number): void {
    host.slowMs += byMs
    host.slowestMs = Math.max(host.slowestMs, host.slowMs)
    this.#undoAfter(forMs, () => {
      host.slowMs -= byMs
    })
  }

  #weaken(host: Host, { weakness, forMs }: Fault & { readonly kind: 'weak' }): void {
    host.weakness = weakness
    this.#undoAfter(forMs, () => {
      host.weakness = undefined
      // Frames that were sent over the slow link still take their full time, and block those behind them.
      const { schedule, nowMs } = this.#world
      const ends = [...(host.incarnation?.links.values() ?? [])].flatMap((link) => link.ends)
      schedule.at(Math.max(nowMs, ...ends.map(({ freeMs }) => freeMs)), () => this.#world.notifyChange())
    })
  }

  #leave(host: Host, fault: { readonly drainMs: number; readonly forMs: number }): void {
    const world = this.#world
    const { incarnation } = host
    if (!incarnation) return
    world.whenRunning(incarnation, () => world.input(incarnation, { type: 'drain' }))
    world.schedule.after(fault.drainMs, () =>
      world.whenRunning(incarnation, () => {
        incarnation.leaving = true
        world.input(incarnation, { type: 'leave' })
        this.#finishLeaving(incarnation, fault.forMs, world.nowMs + releaseMs)
      }),
    )
  }

  /** Stops a leaving node once the others have continued without it, or at `untilMs`. Restarts it `forMs` later. */
  #finishLeaving(incarnation: Incarnation, forMs: number, untilMs: number): void {
    const world = this.#world
    if (!incarnation.alive) return
    if (!incarnation.engine.hasLeft && world.nowMs < untilMs) {
      world.schedule.after(20, () =>
        world.whenRunning(incarnation, () => this.#finishLeaving(incarnation, forMs, untilMs)),
      )
      return
    }
    world.crash(incarnation.host, { silent: false, lost: false })
    this.#undoAfter(forMs, () => world.start(incarnation.host))
  }

  /** Ends all faults. Up to `abandon` of the members that are down stay down for the rest of the run. */
  heal(abandon: number): void {
    const world = this.#world
    this.#healed = true
    const members = world.hosts.filter(({ isObserver, abandoned }) => !isObserver && !abandoned)
    const minimum = Math.max(...members.map((host) => host.minimum), computeMajority(members.length))
    const down = members.filter(({ incarnation }) => !incarnation)
    for (const host of down.slice(0, Math.min(abandon, members.length - minimum))) host.abandoned = true
    for (const undo of [...this.#undo]) undo()
    for (const host of world.hosts) {
      if (host.incarnation) host.incarnation.effectsLeft = Number.POSITIVE_INFINITY
      world.resume(host)
      world.start(host)
    }
    world.network.heal()
    world.trace.log(world.nowMs, () => 'all faults end')
  }

  /** Follows the advice of `carillon status`: removes the nodes that will not return, if the others wait for them. */
  #removeDeadNodes(): void {
    const world = this.#world
    const isGone = (name: string): boolean =>
      this.#replacedNames.has(name) ||
      world.hosts.some((host) => host.name === name && host.abandoned && !host.incarnation && this.#healed)
    world.schedule.after(operatorMs, () => {
      this.#removeDeadNodes()
      const running = world.members.filter(({ host }) => host.pausedUntilMs <= world.nowMs)
      const statuses = running.map((incarnation) => incarnation.engine.status(incarnation.now(world.nowMs)))
      if (!statuses.some(({ unready }) => unready?.includes('carillon remove'))) return
      const gone = statuses.flatMap(({ members }) => members).filter(({ name }) => isGone(name))
      const removed = [...new Set(gone.map(({ id }) => id))]
      if (removed.length === 0) return
      for (const incarnation of running) world.input(incarnation, { type: 'info', info: { ...noInfo, removed } })
    })
  }
}
