import { Engine } from '../../src/core/engine.js'
import { Piece } from '../../src/core/log/record.js'
import { MeshLog } from '../../src/core/mesh/mesh-log.js'
import { ObserverLog } from '../../src/core/observer/observer-log.js'
import { coreDefaults } from '../../src/core/options.js'
import type { Effect, Input, Poll, Subscriber } from '../../src/core/step.js'
import { Prng } from '../../src/verify/prng.js'
import { Deferrals } from '../support/deferrals.js'
import { checkWire, copy } from './copy.js'
import { Dialer } from './dialer.js'
import { Host, Life, type Pending } from './life.js'
import { Network } from './network.js'
import type { Scenario } from './scenario.js'
import { Schedule } from './schedule.js'
import type { Trace } from './trace.js'
import { Violation } from './violation.js'

/** One seed in this many also encodes each frame, which doubles its time. */
const wireEvery = 8

/** Receives the events of a world, for the checkers. */
export interface Witness {
  /** A step was taken; nothing of it has been carried out yet. */
  stepped(life: Life, effects: readonly Effect[], input: Input): void
  /** One of its effects is carried out, which is the moment when it counts. */
  done(life: Life, effect: Effect): void
  started(life: Life): void
  died(life: Life): void
  /** A way or a host is not as it was: it was cut, stopped or slowed down, or is well again. */
  changed(): void
}

/** Maximum delay of a timer. */
const alarmLateMs = 1.5
const auditMs = 1000

/** Hosts with their lives, in virtual time. It carries out what engines ask for, as `Node` does; nothing else happens. */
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
      return new Host(i, Math.round(skewMs), 1 + clocks.between(-1e-4, 1e-4), i >= scenario.hosts)
    })
    this.network = new Network({
      schedule: this.schedule,
      hosts: this.hosts,
      conditions: scenario.conditions,
      prng: this.prng.fork('network'),
      input: (life, input) => this.input(life, input),
      when: (life, run) => this.when(life, run),
    })
  }

  set witness(witness: Witness) {
    this.#witness = witness
  }

  get lives(): Life[] {
    return this.hosts.map(({ life }) => life).filter((life) => life !== undefined)
  }

  /** Without observers. */
  get members(): Life[] {
    return this.lives.filter(({ host }) => !host.isObserver)
  }

  get nowMs(): number {
    return this.schedule.nowMs
  }

  start(host: Host): void {
    if (host.life || host.abandoned) return
    const { scenario } = this
    const founder = !host.isObserver && (scenario.hosts === 1 || (scenario.founder && host.index === 0))
    const { name, address } = host
    host.wake(this.nowMs)
    this.#setClock(host)
    const { retentionMs = coreDefaults.retentionMs } = scenario.core
    const own = host.index % 2 === 1 ? { retentionMs: retentionMs * scenario.longerRetention } : {}
    const options = { ...coreDefaults, ...scenario.core, ...own, name, address, url: `http://${name}:7400`, founder }
    const prng = this.prng.fork(`life:${host.index}:${host.lives++}`)
    const Log = host.isObserver ? ObserverLog : MeshLog
    const life = new Life(host, this.nowMs, (now) => new Engine({ options, random: prng.fork('id').next, now, Log }))
    host.life = life
    host.pausedUntilMs = 0
    this.trace.tell(this.nowMs, () => `${name} starts as ${life.id}`)
    this.#witness?.started(life)
    const others = founder || scenario.isNamed ? [] : this.#seedsOf(host)
    life.dialer = new Dialer(life, this.network, prng.fork('dialer').next, others)
    if (scenario.isNamed && !founder) life.dialer.join(this.hosts)
    this.#setAlarm(life)
    this.#audit(life)
    this.changed()
  }

  /** The first observer follows members. Each further one follows members, or other observers, perhaps in a ring. */
  #seedsOf(host: Host): Host[] {
    const members = this.hosts.filter((other) => other !== host && !other.isObserver)
    const first = this.scenario.hosts
    const prng = new Prng(`seeds:${this.scenario.seed}:${host.index}`)
    if (host.index <= first || prng.chance(0.6)) return members
    const others = this.hosts.slice(first).filter((other) => other !== host && prng.chance(0.3))
    const before = this.hosts[prng.whole(first, host.index - 1)]
    return before && !others.includes(before) ? [before, ...others] : others
  }

  changed(): void {
    this.#witness?.changed()
  }

  /** A life's id begins with the wall time of its start, and the younger life must have the greater: see `clockBack`. */
  #setClock(host: Host): void {
    const behind = host.startedWall + 1 - host.wall(this.nowMs)
    if (behind > 0 && !this.scenario.clockBack) host.skewMs += behind
    host.startedWall = host.wall(this.nowMs)
  }

  /** Asks it regularly whether its invariants hold. */
  #audit(life: Life): void {
    this.schedule.after(auditMs, () => {
      if (!life.alive) return
      this.audit(life)
      this.#audit(life)
    })
  }

  audit(life: Life): void {
    const [broken] = life.engine.audit()
    if (broken !== undefined) throw new Violation(broken.split(':')[0] ?? 'I', `${broken} at ${life.host.name}`)
  }

  when(life: Life, run: () => void): void {
    if (!life.alive) return
    if (this.nowMs < life.host.pausedUntilMs) life.inbox.push(run)
    else run()
  }

  pause(host: Host, forMs: number): void {
    if (!host.life) return
    host.pausedUntilMs = Math.max(host.pausedUntilMs, this.nowMs + forMs)
    const { life } = host
    this.changed()
    this.schedule.at(host.pausedUntilMs, () => this.#resume(life))
  }

  resume(host: Host): void {
    host.pausedUntilMs = Math.min(host.pausedUntilMs, this.nowMs)
    if (host.life) this.#resume(host.life)
  }

  /** Timers come before sockets: first what is due, then what has come. */
  #resume(life: Life): void {
    if (!life.alive || this.nowMs < life.host.pausedUntilMs) return
    life.resumedMs = this.nowMs
    this.changed()
    if (life.engine.wakeAt <= life.now(this.nowMs).ms) this.input(life, { type: 'tick' })
    else this.#setAlarm(life)
    for (const run of life.inbox.splice(0)) if (life.alive) run()
  }

  crash(host: Host, how: { readonly silent: boolean; readonly lost: boolean }): void {
    const { life } = host
    if (!life) return
    this.trace.tell(this.nowMs, () => `${host.name} dies`)
    life.alive = false
    host.life = undefined
    for (const link of [...life.links.values()]) link.died(life, how)
    this.#witness?.died(life)
    if (!how.silent) for (const pending of life.pending) this.#fail(pending)
    life.pending.clear()
    this.changed()
  }

  #fail(pending: Pending): void {
    this.schedule.after(this.prng.between(0.1, 20), () => pending.failed())
  }

  readonly #deferrals = new Deferrals()
  readonly #pollEndsMs = new WeakMap<Subscriber, number>()

  /** Takes one step of an engine, now; never from within another one. */
  input(life: Life, input: Input): void {
    if (!life.alive) return
    this.steps++
    let effects: readonly Effect[]
    try {
      effects = life.engine.step(input, life.now(this.nowMs))
    } catch (error) {
      const what = error instanceof Error ? error.stack : String(error)
      throw new Violation('throw', `${input.type} at ${life.host.name}: ${what}`, { cause: error })
    }
    this.trace.note(this.nowMs, life.host.index, input.type, effects.length)
    this.#tell(life, input)
    this.#witness?.stepped(life, effects, input)
    for (const effect of effects) this.#carryOut(life, effect)
    if (life.alive) this.#setAlarm(life)
    if (input.type === 'poll') this.#pollEndsMs.set(input.subscriber, this.nowMs + input.waitMs)
    for (const poll of this.#deferrals.take(input, effects)) if (this.#deferrals.isDue(poll)) this.#resend(life, poll)
  }

  /** As in `LongPoll`, a deferred poll waits only for the rest of its time. */
  #resend(life: Life, poll: Poll): void {
    const waitMs = Math.max(0, (this.#pollEndsMs.get(poll.subscriber) as number) - this.nowMs)
    this.input(life, poll.isStream ? poll : { ...poll, waitMs })
  }

  #tell(life: Life, input: Input): void {
    if (!this.trace.verbose || input.type === 'tick') return
    const message = input.type === 'received' ? input.message : undefined
    if (message?.type === 'heartbeat') return
    this.trace.tell(this.nowMs, () => `${life.host.name} <- ${textOf(message ?? input)}`)
  }

  #carryOut(life: Life, effect: Effect): void {
    if (!life.alive) return
    if (effect.type === 'send') {
      const message = copy(effect.message)
      if (this.scenario.seed % wireEvery === 0) checkWire(message)
      for (const peer of effect.to) {
        if (!life.alive) return
        life.links.get(peer)?.send(life, message)
        this.#spend(life)
      }
      return
    }
    this.#witness?.done(life, effect)
    if (effect.type === 'dial') this.#dial(life, effect)
    else if (effect.type === 'forget') this.#dial(life, effect)
    else if (effect.type === 'hangup') this.#hangup(life, effect)
    else if (effect.type === 'reconnect') life.links.get(effect.peer)?.destroy(life)
    else if (effect.type === 'report')
      this.trace.tell(this.nowMs, () => `${life.host.name} !! ${textOf(effect.report)}`)
    this.#spend(life)
  }

  #dial(life: Life, effect: Effect & { readonly type: 'dial' | 'forget' }): void {
    const host = this.hosts.find(({ address }) => address === effect.address)
    if (!host || !life.dialer) throw new Violation('shell', `${effect.type} of ${effect.address}`)
    if (effect.type === 'dial') life.dialer.dial(host, effect.peer)
    else life.dialer.forget(host, effect.peer)
  }

  /** Nodes close a link only after a protocol violation, so that fails the run. */
  #hangup(life: Life, effect: Effect & { readonly type: 'hangup' }): void {
    throw new Violation('hangup', `${life.host.name} hangs up on ${effect.peer}: ${effect.reason}`)
  }

  /** A crash may come between any two effects of one step. */
  #spend(life: Life): void {
    if (--life.effectsLeft > 0) return
    this.crash(life.host, { silent: this.prng.chance(0.3), lost: this.prng.chance(0.5) })
  }

  #setAlarm(life: Life): void {
    const { wakeAt } = life.engine
    const dueMs = Math.max(life.trueMs(wakeAt), this.nowMs)
    if (!Number.isFinite(dueMs) || dueMs >= life.alarmMs) return
    const atMs = dueMs + this.prng.next() * alarmLateMs + life.host.slowMs
    life.alarmMs = dueMs
    this.schedule.at(atMs, () => this.#ring(life, dueMs))
  }

  #ring(life: Life, dueMs: number): void {
    if (!life.alive || life.alarmMs !== dueMs) return
    life.alarmMs = Number.POSITIVE_INFINITY
    if (this.nowMs < life.host.pausedUntilMs) return
    if (life.engine.wakeAt <= life.now(this.nowMs).ms) this.input(life, { type: 'tick' })
    else this.#setAlarm(life)
  }
}

const textOf = (value: object): string =>
  JSON.stringify(value, (name, each: unknown) => {
    if (each instanceof Piece) return each.toString()
    if (each instanceof Uint8Array) return new TextDecoder().decode(each)
    return name === 'subscription' || name === 'subscriber' || name === 'publisher' || name === 'digest'
      ? undefined
      : each
  })
