import { Engine } from '../../../src/core/engine.js'
import { ByteSlice } from '../../../src/core/log/record.js'
import { MeshLog } from '../../../src/core/mesh/mesh-log.js'
import { ObserverLog } from '../../../src/core/observer/observer-log.js'
import { coreDefaults } from '../../../src/core/options.js'
import type { Effect, Input, Subscribe, Subscriber } from '../../../src/core/step.js'
import { Prng } from '../../../src/tools/verify/prng.js'
import { Deferrals } from '../../support/deferrals.js'
import { Violation } from '../checkers/violation.js'
import type { Scenario } from '../settings.js'
import { checkWire, copy } from './copy.js'
import { Dialer } from './dialer.js'
import { Host, Incarnation, type Pending } from './incarnation.js'
import { Network } from './network.js'
import { Schedule } from './schedule.js'
import type { Trace } from './trace.js'

/** One seed in this many also encodes each frame, which doubles its time. */
const wireEvery = 8

/** Receives the events of a world, for the checkers. */
export interface Witness {
  /** A step was taken; nothing of it has been carried out yet. */
  stepped(incarnation: Incarnation, effects: readonly Effect[], input: Input): void
  /** One of its effects is carried out, which is the moment when it counts. */
  done(incarnation: Incarnation, effect: Effect): void
  started(incarnation: Incarnation): void
  died(incarnation: Incarnation): void
  /** A way or a host is not as it was: it was cut, stopped or slowed down, or is well again. */
  changed(): void
}

/** Maximum delay of a timer. */
const alarmLateMs = 1.5
const auditMs = 1000
/** The greatest fraction by which a host's monotonic clock runs fast or slow. */
export const maxDrift = 1e-4

/**
 * Hosts with their lives, in virtual time. It carries out what engines ask for, as `Node` does; nothing else happens.
 */
export class World {
  readonly schedule = new Schedule()
  readonly hosts: readonly Host[]
  readonly network: Network
  readonly prng: Prng
  steps = 0
  #witness: Witness | undefined

  constructor(
    readonly scenario: Scenario,
    readonly trace: Trace,
  ) {
    this.prng = new Prng(`world:${scenario.profile}:${scenario.seed}`)
    const clocks = this.prng.fork('clocks')
    this.hosts = Array.from({ length: scenario.hosts + scenario.observers }, (_, i) => {
      const skewMs = scenario.aheadMs + clocks.between(-1, 1) * scenario.skewMs
      return new Host(i, Math.round(skewMs), 1 + clocks.between(-maxDrift, maxDrift), i >= scenario.hosts)
    })
    this.network = new Network({
      schedule: this.schedule,
      hosts: this.hosts,
      conditions: scenario.conditions,
      prng: this.prng.fork('network'),
      input: (incarnation, input) => this.input(incarnation, input),
      when: (incarnation, run) => this.when(incarnation, run),
    })
  }

  set witness(witness: Witness) {
    this.#witness = witness
  }

  get incarnations(): Incarnation[] {
    return this.hosts.map(({ incarnation }) => incarnation).filter((incarnation) => incarnation !== undefined)
  }

  /** Without observers. */
  get members(): Incarnation[] {
    return this.incarnations.filter(({ host }) => !host.isObserver)
  }

  get nowMs(): number {
    return this.schedule.nowMs
  }

  start(host: Host): void {
    if (host.incarnation || host.abandoned) return
    const { scenario } = this
    const founder = !host.isObserver && (scenario.hosts === 1 || (scenario.founder && host.index === 0))
    const { name, address } = host
    host.wake(this.nowMs)
    this.#setClock(host)
    const { retentionMs = coreDefaults.retentionMs } = scenario.core
    const own = host.index % 2 === 1 ? { retentionMs: retentionMs * scenario.longerRetention } : {}
    const options = { ...coreDefaults, ...scenario.core, ...own, name, address, url: `http://${name}:7400`, founder }
    const prng = this.prng.fork(`life:${host.index}:${host.incarnations++}`)
    const Log = host.isObserver ? ObserverLog : MeshLog
    const incarnation = new Incarnation(
      host,
      this.nowMs,
      (now) => new Engine({ options, random: prng.fork('id').next, now, Log }),
    )
    host.incarnation = incarnation
    host.pausedUntilMs = 0
    this.trace.tell(this.nowMs, () => `${name} starts as ${incarnation.id}`)
    this.#witness?.started(incarnation)
    const others = founder || scenario.isNamed ? [] : this.#seedsOf(host)
    incarnation.dialer = new Dialer(incarnation, this.network, prng.fork('dialer').next, others)
    if (scenario.isNamed && !founder) incarnation.dialer.join(this.hosts)
    this.#setAlarm(incarnation)
    this.#audit(incarnation)
    this.changed()
  }

  /** The first observer follows members. Each further one follows members, or other observers, perhaps in a ring. */
  #seedsOf(host: Host): Host[] {
    const members = this.hosts.filter((other) => other !== host && !other.isObserver)
    const first = this.scenario.hosts
    const prng = new Prng(`seeds:${this.scenario.seed}:${host.index}`)
    if (host.index <= first || prng.chance(0.6)) return members
    const others = this.hosts.slice(first).filter((other) => other !== host && prng.chance(0.3))
    const before = this.hosts[prng.integer(first, host.index - 1)]
    return before && !others.includes(before) ? [before, ...others] : others
  }

  changed(): void {
    this.#witness?.changed()
  }

  /**
   * A life's id begins with the wall time of its start, and the younger life must have the greater: see `clockBack`.
   */
  #setClock(host: Host): void {
    const behind = host.startedWall + 1 - host.wall(this.nowMs)
    if (behind > 0 && !this.scenario.clockBack) host.skewMs += behind
    host.startedWall = host.wall(this.nowMs)
  }

  /** Asks it regularly whether its invariants hold. */
  #audit(incarnation: Incarnation): void {
    this.schedule.after(auditMs, () => {
      if (!incarnation.alive) return
      this.audit(incarnation)
      this.#audit(incarnation)
    })
  }

  audit(incarnation: Incarnation): void {
    const [broken] = incarnation.engine.audit()
    if (broken !== undefined) throw new Violation(broken.split(':')[0] ?? 'I', `${broken} at ${incarnation.host.name}`)
  }

  when(incarnation: Incarnation, run: () => void): void {
    if (!incarnation.alive) return
    if (this.nowMs < incarnation.host.pausedUntilMs) incarnation.inbox.push(run)
    else run()
  }

  pause(host: Host, forMs: number): void {
    if (!host.incarnation) return
    host.pausedUntilMs = Math.max(host.pausedUntilMs, this.nowMs + forMs)
    const { incarnation } = host
    this.changed()
    this.schedule.at(host.pausedUntilMs, () => this.#resume(incarnation))
  }

  resume(host: Host): void {
    host.pausedUntilMs = Math.min(host.pausedUntilMs, this.nowMs)
    if (host.incarnation) this.#resume(host.incarnation)
  }

  /** Timers come before sockets: first what is due, then what has come. */
  #resume(incarnation: Incarnation): void {
    if (!incarnation.alive || this.nowMs < incarnation.host.pausedUntilMs) return
    incarnation.resumedMs = this.nowMs
    this.changed()
    if (incarnation.engine.wakeAt <= incarnation.now(this.nowMs).ms) this.input(incarnation, { type: 'tick' })
    else this.#setAlarm(incarnation)
    for (const run of incarnation.inbox.splice(0)) if (incarnation.alive) run()
  }

  crash(host: Host, how: { readonly silent: boolean; readonly lost: boolean }): void {
    const { incarnation } = host
    if (!incarnation) return
    this.trace.tell(this.nowMs, () => `${host.name} dies`)
    incarnation.alive = false
    host.incarnation = undefined
    for (const link of [...incarnation.links.values()]) link.died(incarnation, how)
    this.#witness?.died(incarnation)
    if (!how.silent) for (const pending of incarnation.pending) this.#fail(pending)
    incarnation.pending.clear()
    this.changed()
  }

  #fail(pending: Pending): void {
    this.schedule.after(this.prng.between(0.1, 20), () => pending.failed())
  }

  readonly #deferrals = new Deferrals()
  readonly #pollEndsMs = new WeakMap<Subscriber, number>()

  /** Takes one step of an engine, now; never from within another one. */
  input(incarnation: Incarnation, input: Input): void {
    if (!incarnation.alive) return
    this.steps++
    let effects: readonly Effect[]
    try {
      effects = incarnation.engine.step(input, incarnation.now(this.nowMs))
    } catch (error) {
      const what = error instanceof Error ? error.stack : String(error)
      throw new Violation('throw', `${input.type} at ${incarnation.host.name}: ${what}`, { cause: error })
    }
    this.trace.note(this.nowMs, incarnation.host.index, input.type, effects.length)
    this.#tell(incarnation, input)
    this.#witness?.stepped(incarnation, effects, input)
    for (const effect of effects) this.#carryOut(incarnation, effect)
    if (incarnation.alive) this.#setAlarm(incarnation)
    if (input.type === 'subscribe') this.#pollEndsMs.set(input.subscriber, this.nowMs + input.waitMs)
    for (const poll of this.#deferrals.take(input, effects))
      if (this.#deferrals.isDue(poll)) this.#resend(incarnation, poll)
  }

  /** As in `LongPoll`, a deferred poll waits only for the rest of its time. */
  #resend(incarnation: Incarnation, poll: Subscribe): void {
    const waitMs = Math.max(0, (this.#pollEndsMs.get(poll.subscriber) as number) - this.nowMs)
    this.input(incarnation, poll.isPush ? poll : { ...poll, waitMs })
  }

  #tell(incarnation: Incarnation, input: Input): void {
    if (!this.trace.verbose || input.type === 'tick') return
    const message = input.type === 'received' ? input.message : undefined
    if (message?.type === 'heartbeat') return
    this.trace.tell(this.nowMs, () => `${incarnation.host.name} <- ${textOf(message ?? input)}`)
  }

  #carryOut(incarnation: Incarnation, effect: Effect): void {
    if (!incarnation.alive) return
    if (effect.type === 'send') {
      const message = copy(effect.message)
      if (this.scenario.seed % wireEvery === 0) checkWire(message)
      for (const peer of effect.to) {
        if (!incarnation.alive) return
        incarnation.links.get(peer)?.send(incarnation, message)
        this.#spend(incarnation)
      }
      return
    }
    this.#witness?.done(incarnation, effect)
    if (effect.type === 'dial') this.#dial(incarnation, effect)
    else if (effect.type === 'forget') this.#dial(incarnation, effect)
    else if (effect.type === 'hangup') this.#hangup(incarnation, effect)
    else if (effect.type === 'reconnect') incarnation.links.get(effect.peer)?.destroy(incarnation)
    else if (effect.type === 'report')
      this.trace.tell(this.nowMs, () => `${incarnation.host.name} !! ${textOf(effect.report)}`)
    this.#spend(incarnation)
  }

  #dial(incarnation: Incarnation, effect: Effect & { readonly type: 'dial' | 'forget' }): void {
    const host = this.hosts.find(({ address }) => address === effect.address)
    if (!host || !incarnation.dialer) throw new Violation('shell', `${effect.type} of ${effect.address}`)
    if (effect.type === 'dial') incarnation.dialer.dial(host, effect.peer)
    else incarnation.dialer.forget(host, effect.peer)
  }

  /** Nodes close a link only after a protocol violation, so that fails the run. */
  #hangup(incarnation: Incarnation, effect: Effect & { readonly type: 'hangup' }): void {
    throw new Violation('hangup', `${incarnation.host.name} hangs up on ${effect.peer}: ${effect.reason}`)
  }

  /** A crash may come between any two effects of one step. */
  #spend(incarnation: Incarnation): void {
    if (--incarnation.effectsLeft > 0) return
    this.crash(incarnation.host, { silent: this.prng.chance(0.3), lost: this.prng.chance(0.5) })
  }

  #setAlarm(incarnation: Incarnation): void {
    const { wakeAt } = incarnation.engine
    const dueMs = Math.max(incarnation.trueMs(wakeAt), this.nowMs)
    if (!Number.isFinite(dueMs) || dueMs >= incarnation.alarmMs) return
    const atMs = dueMs + this.prng.next() * alarmLateMs + incarnation.host.slowMs
    incarnation.alarmMs = dueMs
    this.schedule.at(atMs, () => this.#ring(incarnation, dueMs))
  }

  #ring(incarnation: Incarnation, dueMs: number): void {
    if (!incarnation.alive || incarnation.alarmMs !== dueMs) return
    incarnation.alarmMs = Number.POSITIVE_INFINITY
    if (this.nowMs < incarnation.host.pausedUntilMs) return
    if (incarnation.engine.wakeAt <= incarnation.now(this.nowMs).ms) this.input(incarnation, { type: 'tick' })
    else this.#setAlarm(incarnation)
  }
}

const textOf = (value: object): string =>
  JSON.stringify(value, (name, each: unknown) => {
    if (each instanceof ByteSlice) return each.toString()
    if (each instanceof Uint8Array) return new TextDecoder().decode(each)
    return name === 'subscription' || name === 'subscriber' || name === 'publisher' || name === 'digest'
      ? undefined
      : each
  })
