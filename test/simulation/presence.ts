import { coreDefaults } from '../../src/core/options.js'
import type { Answer, Membership } from '../../src/core/protocol.js'
import type { Prng } from '../../src/verify/prng.js'
import type { Host, Life } from './life.js'
import { Request } from './request.js'
import { Subscription } from './subscription.js'
import type { Views } from './views.js'
import { Violation } from './violation.js'
import type { World } from './world.js'

const database = 'presence'
const channel = 'presence:room'
const never = Number.NEGATIVE_INFINITY
/** Joins and leaves may take this long, besides the lease. */
const announceMs = 2000
/** After a fault, lists are right again within this time. */
const repairMs = 3000
/** A client notices a paused node after this time, and goes to another one. */
const silenceMs = 1500

/** One tab: it is a member for a while, by a stream or by polls. It goes to another node when its own fails. */
class Tab {
  subscription: Subscription | undefined
  /** Since when a node has served it without a break, and when one last did. */
  servedSinceMs = Number.POSITIVE_INFINITY
  servedMs = never
  /** When it has closed its connection at a node that could tell the others. */
  closedMs: number | undefined
  isOpen = true
  #life: Life | undefined
  readonly #memberships: readonly Membership[]

  constructor(
    private readonly presence: Presence,
    readonly id: string,
    readonly isStream: boolean,
  ) {
    this.#memberships = [{ channel, id, entry: JSON.stringify({ id }) }]
    this.#connect()
  }

  /** A client with polls just stops, as a phone does that loses its network. */
  close(): void {
    this.isOpen = false
    if (this.subscription && this.#life && this.presence.isCalm) this.closedMs = this.presence.world.nowMs
    this.subscription?.cut()
  }

  reload(): void {
    this.#again(this.subscription, this.presence.prng.between(0, 3000))
  }

  /** Is called a few times a second. */
  check(): void {
    const life = this.#life
    if (!life || !this.subscription || !this.isOpen) return
    const { nowMs } = this.presence.world
    if (life.alive && life.engine.ready && life.host.pausedUntilMs <= nowMs) this.#served()
    else if (nowMs - this.servedMs > silenceMs) this.#again(this.subscription, 0)
  }

  #served(): void {
    const { nowMs } = this.presence.world
    if (nowMs - this.servedMs > this.presence.awayMaxMs) this.servedSinceMs = nowMs
    this.servedMs = nowMs
  }

  #again(old: Subscription | undefined, pauseMs: number): void {
    if (!old || old !== this.subscription) return
    old.cut()
    this.subscription = undefined
    this.#life = undefined
    this.presence.world.schedule.after(pauseMs, () => this.#connect())
  }

  #connect(): void {
    const { world, prng } = this.presence
    if (!this.isOpen) return
    const host = prng.pick(world.hosts)
    if (!this.isStream) {
      this.#poll(host)
      return
    }
    const subscription: Subscription = new Subscription(world, prng, {
      host,
      database,
      channels: [channel],
      memberships: this.#memberships,
      limit: 10,
      from: () => 'now',
      emitted: () => {},
      placed: (_, life) => {
        if (this.subscription === subscription) this.#life = life
        this.#served()
      },
      got: () => {},
      ended: () => this.#again(subscription, prng.between(10, 300)),
    })
    this.subscription = subscription
    world.schedule.after(silenceMs, () => this.#life ?? this.#again(subscription, 0))
  }

  #poll(host: Host): void {
    const { world, prng } = this.presence
    const memberships = this.#memberships
    const poll = { type: 'poll', database, channels: [channel], memberships, from: 'now', limit: 1, waitMs: 0 } as const
    new Request(world, {
      host,
      patienceMs: silenceMs,
      deadlineMs: 0,
      lost: 0,
      input: (subscriber) => ({ ...poll, subscriber }),
      emitted: (_, { type }) => type === 'answer' && this.#served(),
      got: () => world.schedule.after(prng.between(10, 600), () => this.#connect()),
    })
  }
}

/** Follows the lists from node to node, as the client library does. */
class Watcher {
  subscription: Subscription | undefined
  members: readonly string[] = []
  sinceMs = Number.POSITIVE_INFINITY
  #cursor: string | undefined

  constructor(private readonly presence: Presence) {
    this.#connect()
  }

  #connect(): void {
    const { world, prng } = this.presence
    const again = (): void => {
      if (this.subscription !== subscription) return
      subscription.cut()
      this.subscription = undefined
      this.sinceMs = Number.POSITIVE_INFINITY
      world.schedule.after(prng.scaled(1, 300), () => this.#connect())
    }
    const subscription: Subscription = new Subscription(world, prng, {
      host: prng.pick(world.hosts),
      database,
      channels: [channel],
      limit: 10,
      from: () => (this.#cursor === undefined ? { last: 1 } : { cursor: this.#cursor }),
      emitted: () => {},
      placed: () => {},
      got: (answer) => {
        this.sinceMs = Math.min(this.sinceMs, world.nowMs)
        this.#cursor = answer.gap ? undefined : answer.cursor
        if (answer.gap) again()
        else this.#take(answer)
      },
      ended: again,
    })
    this.subscription = subscription
    world.schedule.after(prng.between(5000, 40_000), again)
  }

  #take({ messages }: Answer): void {
    for (const { tail, late } of messages) {
      if (late) throw new Violation('presence', `a late list is delivered: ${tail}`)
      const members = JSON.parse(`{${tail}`).members.map(({ id }: { id: string }) => id)
      for (const id of this.members) if (!members.includes(id)) this.presence.left(id)
      this.members = members
    }
  }
}

/** Members come and go in one room. It finds ghosts, false leaves, and members that nobody sees. */
export class Presence {
  readonly #tabs: Tab[] = []
  readonly #watchers: readonly Watcher[]
  readonly #timeoutMs: number
  readonly #graceMs: number
  /** When a node was last down, paused, cut off or changing its view. */
  #troubleMs = 0
  /** When a node last started or resumed. It then removes nobody for a while. */
  #cautiousMs = 0

  constructor(
    readonly world: World,
    readonly views: Views,
    readonly prng: Prng,
    lastMs: number,
  ) {
    const { presenceTimeoutMs, presenceGraceMs } = { ...coreDefaults, ...world.scenario.core }
    this.#timeoutMs = presenceTimeoutMs
    this.#graceMs = presenceGraceMs
    this.#watchers = [new Watcher(this), new Watcher(this)]
    // Ann stays. The others may have two tabs.
    for (const id of ['ann', 'bo', 'bo', 'cy', 'cy', 'di'])
      world.schedule.at(id === 'ann' ? 0 : prng.between(0, lastMs), () => {
        const tab = new Tab(this, id, prng.chance(0.7))
        this.#tabs.push(tab)
        world.schedule.after(prng.between(2000, 20_000), () => tab.reload())
        if (id !== 'ann') world.schedule.after(prng.between(3000, 30_000), () => tab.close())
      })
    this.#check()
  }

  get isCalm(): boolean {
    return this.world.nowMs - this.#troubleMs > repairMs
  }

  /** A client that is away for longer may leave. */
  get awayMaxMs(): number {
    return this.#graceMs - announceMs
  }

  troubled(): void {
    this.#troubleMs = this.world.nowMs
  }

  died(life: Life): void {
    for (const { subscription } of [...this.#tabs, ...this.#watchers]) subscription?.died(life)
  }

  /** A watcher has got a list without this member. */
  left(id: string): void {
    const { nowMs, scenario } = this.world
    const isCut = scenario.faults.some(({ kind }) => kind === 'partition')
    const sinceMs = nowMs - this.#timeoutMs
    if ((isCut && this.views.splitSince(sinceMs)) || this.views.amnesiaMs > 0) return
    const tabs = this.#tabs.filter((tab) => tab.id === id)
    // A watcher may be behind.
    const stays = (tab: Tab): boolean =>
      tab.isOpen && tab.servedSinceMs < nowMs - 2 * this.#graceMs && tab.servedMs > nowMs - this.awayMaxMs
    if (tabs.some(stays)) throw new Violation('false leave', `${id} leaves, and has a tab at a node that serves`)
  }

  #check(): void {
    const { world, views } = this
    const { nowMs, lives, members, hosts } = world
    world.schedule.after(250, () => this.#check())
    for (const tab of this.#tabs) tab.check()
    const isWell = (life: Life): boolean =>
      life.engine.ready &&
      life.host.pausedUntilMs <= nowMs &&
      (life.host.isObserver || views.of(life).members.length === members.length)
    const isUp = hosts.every(({ life, abandoned }) => life || abandoned)
    if (
      !isUp ||
      !lives.every(isWell) ||
      !views.reach.isWhole ||
      world.scenario.faults.some(({ atMs }) => atMs <= nowMs && nowMs < world.scenario.healMs)
    )
      this.troubled()
    if (lives.some(({ engine, resumedMs }) => !engine.ready || resumedMs > nowMs - 250)) this.#cautiousMs = nowMs
    if (!this.isCalm) return
    for (const watcher of this.#watchers) if (watcher.sinceMs < nowMs - 1000) this.#judge(watcher.members)
  }

  #judge(listed: readonly string[]): void {
    const { nowMs } = this.world
    for (const { id, isOpen, servedSinceMs } of this.#tabs)
      if (isOpen && servedSinceMs < nowMs - announceMs && !listed.includes(id))
        throw new Violation('presence', `${id} has been there for ${nowMs - servedSinceMs} ms, and is not listed`)
    for (const id of listed) {
      const tabs = this.#tabs.filter((tab) => tab.id === id)
      // The last lease counts.
      const { isOpen, closedMs, servedMs } = tabs.reduce((a, b) =>
        a.isOpen || (!b.isOpen && a.servedMs > b.servedMs) ? a : b,
      )
      const isClosed =
        closedMs !== undefined && this.#troubleMs < closedMs && tabs.every((tab) => tab.servedMs <= closedMs)
      const leaseMs = isClosed
        ? closedMs + this.#graceMs
        : Math.max(servedMs, closedMs ?? 0, this.#lastTroubleOf(servedMs)) + this.#timeoutMs
      const dueMs = Math.max(leaseMs, this.#cautiousMs + this.#graceMs) + announceMs + 500
      if (!isOpen && nowMs > dueMs) throw new Violation('ghost', `${id} is listed ${nowMs - dueMs} ms too long`)
    }
  }

  /** A node that was paused or cut off may still hold a connection that its client has left. */
  #lastTroubleOf(servedMs: number): number {
    return Math.min(this.#troubleMs, servedMs + this.#timeoutMs)
  }
}
