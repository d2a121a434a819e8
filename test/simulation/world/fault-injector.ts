import { noInfo } from '../../../src/core/status.js'
import type { Fault } from './faults.js'
import { faultText } from './faults.js'
import type { Host, Incarnation } from './incarnation.js'
import type { World } from './world.js'

/** As long as in production. */
const releaseMs = 2000
/** How often the operator looks at the status. */
const operatorMs = 3000

/** Makes faults happen when their time comes, and undoes all of them when everything is to heal. */
export class Inject {
  readonly #world: World
  #undo = new Set<() => void>()
  #healed = false

  constructor(world: World, faults: readonly Fault[]) {
    this.#world = world
    for (const fault of faults)
      world.schedule.at(fault.atMs, () => {
        if (this.#healed) return
        world.trace.tell(world.nowMs, () => `fault: ${faultText(fault)}`)
        this.#begin(fault)
        world.changed()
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
        this.#cut(this.#across(fault.side), fault.forMs)
        break
      case 'refuse':
        this.#refuse(this.#host(fault.host), fault.forMs)
        break
      case 'reset':
        world.network.break(this.#host(fault.a), this.#host(fault.b))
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
      default:
        throw new Error(`unknown fault ${fault satisfies never}`)
    }
  }

  #host(index: number): Host {
    const host = this.#world.hosts[index]
    if (!host) throw new RangeError(`no host ${index}`)
    return host
  }

  #across(side: readonly number[]): (readonly [number, number])[] {
    const rest = this.#world.hosts.map(({ index }) => index).filter((index) => !side.includes(index))
    return side.flatMap((a) => rest.flatMap((b) => [[a, b] as const, [b, a] as const]))
  }

  /** Undone after a while, or when everything heals, whichever is first. */
  #for(forMs: number, undo: () => void): void {
    const once = (): void => {
      if (!this.#undo.delete(once)) return
      undo()
      this.#world.changed()
    }
    this.#undo.add(once)
    this.#world.schedule.after(forMs, once)
  }

  #crash(host: Host, fault: Fault & { readonly kind: 'crash' }): void {
    const world = this.#world
    if (!host.incarnation) return
    if (fault.effects > 0) host.incarnation.effectsLeft = fault.effects
    else world.crash(host, fault)
    this.#for(fault.forMs, () => world.start(host))
  }

  #cut(ways: readonly (readonly [number, number])[], forMs: number): void {
    const { network } = this.#world
    const pairs = ways.map(([from, to]) => [this.#host(from), this.#host(to)] as const)
    for (const [from, to] of pairs) network.cut(from, to, 1)
    this.#for(forMs, () => {
      for (const [from, to] of pairs) network.cut(from, to, -1)
    })
  }

  #refuse(host: Host, forMs: number): void {
    host.refusals++
    this.#for(forMs, () => {
      host.refusals--
    })
  }

  #suspend(host: Host, { forMs, lagMs }: Fault & { readonly kind: 'suspend' }): void {
    const world = this.#world
    if (!host.incarnation) return
    this.#cut(this.#across([host.index]), forMs)
    host.suspend(world.nowMs)
    this.#for(forMs, () => {
      const stoodMs = host.wake(world.nowMs)
      if (lagMs > 0) {
        host.skewMs -= stoodMs
        this.#for(lagMs, () => {
          host.skewMs += stoodMs
        })
      }
    })
    // Its clocks run again before its process does.
    world.pause(host, forMs)
  }

  #slow(host: Host, byMs: number, forMs: number): void {
    host.slowMs += byMs
    host.slowestMs = Math.max(host.slowestMs, host.slowMs)
    this.#for(forMs, () => {
      host.slowMs -= byMs
    })
  }

  #weaken(host: Host, { weakness, forMs }: Fault & { readonly kind: 'weak' }): void {
    host.weakness = weakness
    this.#for(forMs, () => {
      host.weakness = undefined
      // Frames that were sent over the slow link still take their full time, and block those behind them.
      const { schedule, nowMs } = this.#world
      const ends = [...(host.incarnation?.links.values() ?? [])].flatMap((link) => link.ends)
      schedule.at(Math.max(nowMs, ...ends.map(({ freeMs }) => freeMs)), () => this.#world.changed())
    })
  }

  #leave(host: Host, fault: Fault & { readonly kind: 'leave' }): void {
    const world = this.#world
    const { incarnation } = host
    if (!incarnation) return
    world.when(incarnation, () => world.input(incarnation, { type: 'drain' }))
    world.schedule.after(fault.drainMs, () =>
      world.when(incarnation, () => {
        incarnation.leaving = true
        world.input(incarnation, { type: 'leave' })
        this.#end(incarnation, fault.forMs, world.nowMs + releaseMs)
      }),
    )
  }

  /** Ends a node that has said goodbye, when the others go on without it or the time is over. */
  #end(incarnation: Incarnation, forMs: number, untilMs: number): void {
    const world = this.#world
    if (!incarnation.alive) return
    if (!incarnation.engine.hasLeft && world.nowMs < untilMs) {
      world.schedule.after(20, () => world.when(incarnation, () => this.#end(incarnation, forMs, untilMs)))
      return
    }
    world.crash(incarnation.host, { silent: false, lost: false })
    this.#for(forMs, () => world.start(incarnation.host))
  }

  /** Puts everything right, but for as many hosts as are to stay down among those that are. */
  heal(abandon: number): void {
    const world = this.#world
    this.#healed = true
    const members = world.hosts.filter(({ isObserver }) => !isObserver)
    const down = members.filter(({ incarnation }) => !incarnation)
    for (const host of down.slice(0, Math.min(abandon, members.length - (world.scenario.core.quorum ?? 1))))
      host.abandoned = true
    for (const undo of [...this.#undo]) undo()
    for (const host of world.hosts) {
      if (host.incarnation) host.incarnation.effectsLeft = Number.POSITIVE_INFINITY
      world.resume(host)
      world.start(host)
    }
    world.network.heal()
    world.trace.tell(world.nowMs, () => 'everything heals')
    if (world.scenario.core.quorum && members.some(({ abandoned }) => abandoned)) this.#removeAbandoned()
  }

  /** Does what `carillon status` tells an operator: removes the nodes that will not return, if the others wait for them. */
  #removeAbandoned(): void {
    const world = this.#world
    world.schedule.after(operatorMs, () => {
      for (const incarnation of world.members) {
        const { members, unready = '' } = incarnation.engine.status(incarnation.now(world.nowMs))
        const gone = members.filter(({ name }) => world.hosts.some((host) => host.abandoned && host.name === name))
        if (!unready.includes('carillon remove')) continue
        world.input(incarnation, { type: 'info', info: { ...noInfo, removed: gone.map(({ id }) => id) } })
      }
      this.#removeAbandoned()
    })
  }
}
