// `World` runs real engines on simulated hosts in virtual time. It replaces the shell of a node: it passes inputs to
// each engine, executes the engine's effects, and fires its timer.
import { Engine } from '../../../src/core/engine.js'
import { ByteSlice } from '../../../src/core/log/record.js'
import { MeshLog } from '../../../src/core/mesh/mesh-log.js'
import { ObserverLog } from '../../../src/core/observer/observer-log.js'
import { coreDefaults } from '../../../src/core/options.js'
import type { Effect, Input, Subscribe, Subscriber } from '../../../src/core/step.js'
import { Prng } from '../../../src/tools/verify/prng.js'
import { Deferrals } from '../../support/deferrals.js'
import { createInvariantViolation, Violation } from '../checkers/violation.js'
import type { Settings } from '../settings.js'
import { checkWire, copy } from './copy.js'
import { Dialer } from './dialer.js'
import { Host, Incarnation, type Pending } from './incarnation.js'
import { Network } from './network.js'
import { Schedule } from './schedule.js'
import type { Trace } from './trace.js'

/** One seed in this many also encodes each frame, which doubles its time. */
const wireEvery = 8

/** Receives the events of a world, for the checkers. */
export interface WorldListener {
  /** Called after each step of an engine, before any of its effects is executed. */
  onStep(incarnation: Incarnation, effects: readonly Effect[], input: Input): void
  /** Called when an effect other than `send` is executed. After a crash in the middle of a step, the rest never are. */
  onEffect(incarnation: Incarnation, effect: Effect): void
  onStart(incarnation: Incarnation): void
  onExit(incarnation: Incarnation): void
  /** Called when a route or a host has changed: it was cut, stopped or slowed down, or has recovered. */
  onChange(): void
}

/** Maximum delay of a timer. */
const maxTimerDelayMs = 1.5
const auditMs = 1000
/** The greatest fraction by which a host's monotonic clock runs fast or slow. */
export const maxDrift = 1e-4

/** The hosts, the network and the clock of one run. It has no clients and no faults of its own. */
export class World {
  readonly schedule = new Schedule()
  readonly hosts: readonly Host[]
  readonly network: Network
  readonly prng: Prng
  steps = 0
  #listener: WorldListener | undefined

  constructor(
    readonly settings: Settings,
    readonly trace: Trace,
  ) {
    this.prng = new Prng(`world:${settings.profile}:${settings.seed}`)
    const clocks = this.prng.fork('clocks')
    this.hosts = Array.from({ length: settings.hosts + settings.observers }, (_, i) => {
      const skewMs = settings.aheadMs + clocks.between(-1, 1) * settings.skewMs
      const host = new Host(i, Math.round(skewMs), 1 + clocks.between(-maxDrift, maxDrift), i >= settings.hosts)
      host.minimum = settings.core.quorum ?? 1
      host.abandoned = !host.isObserver && i >= settings.hosts - settings.spareHosts
      return host
    })
    this.network = new Network({
      schedule: this.schedule,
      hosts: this.hosts,
      conditions: settings.conditions,
      prng: this.prng.fork('network'),
      input: (incarnation, input) => this.input(incarnation, input),
      whenRunning: (incarnation, run) => this.whenRunning(incarnation, run),
    })
  }

  set listener(listener: WorldListener) {
    this.#listener = listener
  }

  get incarnations(): Incarnation[] {
    return this.hosts.map(({ incarnation }) => incarnation).filter((incarnation) => incarnation !== undefined)
  }

  /** The running incarnations, without observers. */
  get members(): Incarnation[] {
    return this.incarnations.filter(({ host }) => !host.isObserver)
  }

  get nowMs(): number {
    return this.schedule.nowMs
  }

  start(host: Host): void {
    if (host.incarnation || host.abandoned) return
    const { settings } = this
    const founder = !host.isObserver && settings.hosts === 1
    const { name, address } = host
    host.endSuspension(this.nowMs)
    this.#setClock(host)
    const { retentionMs = coreDefaults.retentionMs } = settings.core
    const own = host.index % 2 === 1 ? { retentionMs: retentionMs * settings.longerRetention } : {}
    const identity = { name, address, url: `http://${name}:7400`, founder, quorum: host.minimum }
    const options = { ...coreDefaults, ...settings.core, ...own, ...identity }
    // The name of a fork selects its random numbers, so another name would change the run of every seed.
    const prng = this.prng.fork(`life:${host.index}:${host.incarnations++}`)
    const Log = host.isObserver ? ObserverLog : MeshLog
    const incarnation = new Incarnation(
      host,
      this.nowMs,
      (now) => new Engine({ options, random: prng.fork('id').next, now, Log }),
    )
    host.incarnation = incarnation
    host.pausedUntilMs = 0
    this.trace.log(this.nowMs, () => `${name} starts as ${incarnation.id}`)
    this.#listener?.onStart(incarnation)
    const others = founder || settings.isNamed ? [] : this.#seedsOf(host)
    incarnation.dialer = new Dialer(incarnation, this.network, prng.fork('dialer').next, others)
    if (settings.isNamed && !founder) incarnation.dialer.join(this.hosts)
    this.#setTimer(incarnation)
    this.#scheduleAudit(incarnation)
    this.notifyChange()
  }

  /**
   * Returns the hosts in a node's `--join` or `--observe`. Members and the first observer get the members. Each further
   * observer gets the members, or other observers, which may form a ring.
   */
  #seedsOf(host: Host): Host[] {
    const members = this.hosts.filter((other) => other !== host && !other.isObserver)
    const first = this.settings.hosts
    const prng = new Prng(`seeds:${this.settings.seed}:${host.index}`)
    if (host.index <= first || prng.chance(0.6)) return members
    const others = this.hosts.slice(first).filter((other) => other !== host && prng.chance(0.3))
    const before = this.hosts[prng.integer(first, host.index - 1)]
    return before && !others.includes(before) ? [before, ...others] : others
  }

  notifyChange(): void {
    this.#listener?.onChange()
  }

  /**
   * Advances the wall clock if it is behind the host's previous start, unless the run allows that. An incarnation's id
   * begins with its start time, and a later incarnation normally has the greater id.
   */
  #setClock(host: Host): void {
    const behind = host.startedWall + 1 - host.wall(this.nowMs)
    if (behind > 0 && !this.settings.clockBack) host.skewMs += behind
    host.startedWall = host.wall(this.nowMs)
  }

  /** Checks the invariants of an engine at intervals, for as long as it runs. */
  #scheduleAudit(incarnation: Incarnation): void {
    this.schedule.after(auditMs, () => {
      if (!incarnation.alive) return
      this.audit(incarnation)
      this.#scheduleAudit(incarnation)
    })
  }

  audit(incarnation: Incarnation): void {
    const [broken] = incarnation.engine.audit()
    if (broken !== undefined) throw createInvariantViolation(incarnation.host.name, broken)
  }

  /** Calls `run` now, or when the incarnation resumes from its pause. Never calls it if the incarnation has exited. */
  whenRunning(incarnation: Incarnation, run: () => void): void {
    if (!incarnation.alive) return
    if (this.nowMs < incarnation.host.pausedUntilMs) incarnation.inbox.push(run)
    else run()
  }

  pause(host: Host, forMs: number): void {
    if (!host.incarnation) return
    host.pausedUntilMs = Math.max(host.pausedUntilMs, this.nowMs + forMs)
    const { incarnation } = host
    incarnation.pausedSinceMs ??= this.nowMs
    this.notifyChange()
    this.schedule.at(host.pausedUntilMs, () => this.#resume(incarnation))
  }

  resume(host: Host): void {
    host.pausedUntilMs = Math.min(host.pausedUntilMs, this.nowMs)
    if (host.incarnation) this.#resume(host.incarnation)
  }

  /** Ends a pause. As in Node.js, a timer that is due fires before the waiting input is read. */
  #resume(incarnation: Incarnation): void {
    if (!incarnation.alive || this.nowMs < incarnation.host.pausedUntilMs) return
    incarnation.resumedMs = this.nowMs
    incarnation.pauses.push({ fromMs: incarnation.pausedSinceMs ?? this.nowMs, toMs: this.nowMs })
    incarnation.pausedSinceMs = undefined
    this.notifyChange()
    if (incarnation.engine.wakeAt <= incarnation.now(this.nowMs).ms) this.input(incarnation, { type: 'tick' })
    else this.#setTimer(incarnation)
    for (const run of incarnation.inbox.splice(0)) if (incarnation.alive) run()
  }

  crash(host: Host, how: { readonly silent: boolean; readonly lost: boolean }): void {
    const { incarnation } = host
    if (!incarnation) return
    this.trace.log(this.nowMs, () => `${host.name} exits`)
    incarnation.alive = false
    host.incarnation = undefined
    for (const link of [...incarnation.links.values()]) link.onExit(incarnation, how)
    this.#listener?.onExit(incarnation)
    if (!how.silent) for (const pending of incarnation.pending) this.#fail(pending)
    incarnation.pending.clear()
    this.notifyChange()
  }

  #fail(pending: Pending): void {
    this.schedule.after(this.prng.between(0.1, 20), () => pending.onNodeExit())
  }

  readonly #deferrals = new Deferrals()
  readonly #pollEndsMs = new WeakMap<Subscriber, number>()

  /** Runs one step of an engine, and executes its effects. Must not be called from within a step. */
  input(incarnation: Incarnation, input: Input): void {
    if (!incarnation.alive) return
    this.steps++
    let effects: readonly Effect[]
    try {
      effects = incarnation.engine.step(input, incarnation.now(this.nowMs))
    } catch (error) {
      const what = error instanceof Error ? error.stack : String(error)
      throw new Violation('exception', `${input.type} at ${incarnation.host.name}: ${what}`, { cause: error })
    }
    this.trace.recordStep(this.nowMs, incarnation.host.index, input.type, effects.length)
    this.#logInput(incarnation, input)
    this.#listener?.onStep(incarnation, effects, input)
    for (const effect of effects) this.#execute(incarnation, effect)
    if (incarnation.alive) this.#setTimer(incarnation)
    if (input.type === 'subscribe') this.#pollEndsMs.set(input.subscriber, this.nowMs + input.waitMs)
    for (const poll of this.#deferrals.onStep(input, effects))
      if (this.#deferrals.isDue(poll)) this.#resend(incarnation, poll)
  }

  /** As in `LongPoll`, a deferred poll waits only for the rest of its time. */
  #resend(incarnation: Incarnation, poll: Subscribe): void {
    const waitMs = Math.max(0, (this.#pollEndsMs.get(poll.subscriber) as number) - this.nowMs)
    this.input(incarnation, poll.isPush ? poll : { ...poll, waitMs })
  }

  #logInput(incarnation: Incarnation, input: Input): void {
    if (!this.trace.verbose || input.type === 'tick') return
    const message = input.type === 'received' ? input.message : undefined
    if (message?.type === 'heartbeat') return
    this.trace.log(this.nowMs, () => `${incarnation.host.name} input ${formatJson(message ?? input)}`)
  }

  #execute(incarnation: Incarnation, effect: Effect): void {
    if (!incarnation.alive) return
    if (effect.type === 'send') {
      const message = copy(effect.message)
      if (this.settings.seed % wireEvery === 0) checkWire(message)
      for (const peer of effect.to) {
        if (!incarnation.alive) return
        incarnation.links.get(peer)?.send(incarnation, message)
        this.#countEffect(incarnation)
      }
      return
    }
    this.#listener?.onEffect(incarnation, effect)
    if (effect.type === 'dial') this.#dial(incarnation, effect)
    else if (effect.type === 'forget') this.#dial(incarnation, effect)
    else if (effect.type === 'hangup') this.#hangup(incarnation, effect)
    else if (effect.type === 'reconnect') incarnation.links.get(effect.peer)?.destroy(incarnation)
    else if (effect.type === 'report')
      this.trace.log(this.nowMs, () => `${incarnation.host.name} logs ${formatJson(effect.report)}`)
    this.#countEffect(incarnation)
  }

  #dial(incarnation: Incarnation, effect: Effect & { readonly type: 'dial' | 'forget' }): void {
    const host = this.hosts.find(({ address }) => address === effect.address)
    if (!host || !incarnation.dialer) throw new Violation('unknown address', `${effect.type} of ${effect.address}`)
    if (effect.type === 'dial') incarnation.dialer.dial(host, effect.peer)
    else incarnation.dialer.forget(host, effect.peer)
  }

  /** Nodes close a link only after a protocol violation, so that fails the run. */
  #hangup(incarnation: Incarnation, effect: Effect & { readonly type: 'hangup' }): void {
    throw new Violation(
      'protocol error',
      `${incarnation.host.name} closes its link to ${effect.peer}: ${effect.reason}`,
    )
  }

  /** Counts an executed effect, and crashes the node if a fault has planned that for this point of a step. */
  #countEffect(incarnation: Incarnation): void {
    if (--incarnation.effectsLeft > 0) return
    this.crash(incarnation.host, { silent: this.prng.chance(0.3), lost: this.prng.chance(0.5) })
  }

  #setTimer(incarnation: Incarnation): void {
    const { wakeAt } = incarnation.engine
    const dueMs = Math.max(incarnation.trueMs(wakeAt), this.nowMs)
    if (!Number.isFinite(dueMs) || dueMs >= incarnation.timerMs) return
    const atMs = dueMs + this.prng.next() * maxTimerDelayMs + incarnation.host.slowMs
    incarnation.timerMs = dueMs
    this.schedule.at(atMs, () => this.#onTimer(incarnation, dueMs))
  }

  #onTimer(incarnation: Incarnation, dueMs: number): void {
    if (!incarnation.alive || incarnation.timerMs !== dueMs) return
    incarnation.timerMs = Number.POSITIVE_INFINITY
    if (this.nowMs < incarnation.host.pausedUntilMs) return
    if (incarnation.engine.wakeAt <= incarnation.now(this.nowMs).ms) this.input(incarnation, { type: 'tick' })
    else this.#setTimer(incarnation)
  }
}

const formatJson = (value: object): string =>
  JSON.stringify(value, (name, each: unknown) => {
    if (each instanceof ByteSlice) return each.toString()
    if (each instanceof Uint8Array) return new TextDecoder().decode(each)
    return name === 'subscription' || name === 'subscriber' || name === 'publisher' || name === 'digest'
      ? undefined
      : each
  })
