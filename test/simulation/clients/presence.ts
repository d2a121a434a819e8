// A workload for one presence room: browser tabs join, update their state and leave, and watchers check the member
// lists.

import { joinPresenceName, leaseTenantOf } from '../../../src/core/channels/names.js'
import { parseCursor } from '../../../src/core/log/cursor.js'
import { coreDefaults } from '../../../src/core/options.js'
import type { Delivery, Membership } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import type { Views } from '../checkers/views.js'
import { Violation } from '../checkers/violation.js'
import type { Host, Incarnation } from '../world/incarnation.js'
import type { World } from '../world/world.js'
import { Request } from './request.js'
import { Subscription } from './subscription.js'

const tenant = 'presence'
const channel = 'presence:room'
const never = Number.NEGATIVE_INFINITY
const notYet = Number.POSITIVE_INFINITY
/** A join, an update or a leave may take this long to appear in the lists, in addition to the time of a lease. */
const announceMs = 2000
/** After a fault, the lists must be correct again within this time. */
const repairMs = 3000
/** A client notices a paused node after this time, and goes to another one. Its request stays in the socket. */
const silenceMs = 1500
const checkMs = 250

/** One call of `room.update` by a tab. The state that it sets is `{ number }`. */
interface Update {
  readonly number: number
  readonly sentMs: number
  confirmedMs: number
  /** When a watcher first saw that the member had left after this update, which erases its state. */
  erasedMs: number
  version: number
  /** When a node last confirmed the update or a repeat of it. */
  storedMs: number
  /**
   * That node, if some member was not among the replicas. The update may be lost with it, until a tab repeats the
   * update.
   */
  acknowledger: Incarnation | undefined
}

interface Listed {
  readonly id: string
  readonly state?: { readonly number: number }
  readonly state_version?: number
}

/**
 * A browser tab that is in the room for a while, by a push connection or by polls. It changes nodes when its node
 * fails.
 */
class Tab {
  subscription: Subscription | undefined
  /** Since when it has been served without interruption, and when it was last served. */
  servedSinceMs = notYet
  servedMs = never
  /**
   * When each of its presence sessions ends at the latest, as `docs/guides/presence.md` promises. The last is the
   * current one.
   */
  readonly ends: {
    readonly closedMs: number
    readonly isNoticed: boolean
    leftMs: number
    acknowledger?: Incarnation
  }[] = []
  isOpen = true
  #incarnation: Incarnation | undefined
  /** How many push connections the current presence session has opened, and when a node last accepted a reconnect. */
  #connections = 0
  #reconnectedMs = never
  #published = 0
  #isPublishing = false
  #update: Update | undefined

  constructor(
    private readonly presence: Presence,
    readonly id: string,
    private readonly name: string,
    readonly isPush: boolean,
  ) {
    this.#connect()
  }

  get #presenceSession(): string {
    return `${this.name}-${this.ends.length}`
  }

  get #memberships(): readonly Membership[] {
    return [{ channel, id: this.id, presenceSession: this.#presenceSession, entry: JSON.stringify({ id: this.id }) }]
  }

  /** Closes the tab. A polling tab just stops, like a phone that loses its network. */
  close(): void {
    this.#endPresenceSession()
    this.isOpen = false
    this.subscription?.disconnect()
  }

  /** Calls `room.close()`. A proxy may hide from the node that the connection has ended. */
  leave(): void {
    const { world, prng, timeoutMs } = this.presence
    const name = joinPresenceName(channel, this.id, this.#presenceSession, 'left')
    const hiddenMs = prng.chance(0.4) ? prng.between(0, timeoutMs) : 0
    const end = { closedMs: world.nowMs + hiddenMs, isNoticed: false, leftMs: notYet }
    this.ends.push(end)
    this.isOpen = false
    world.schedule.after(hiddenMs, () => this.subscription?.disconnect())
    const send = (): void => {
      if (this.#isPublishing) world.schedule.after(100, send)
      else this.#publish(name, 'left', (_, acknowledger) => Object.assign(end, { leftMs: world.nowMs, acknowledger }))
    }
    send()
  }

  reload(): void {
    if (!this.isOpen || !this.subscription) return
    // A presence session that ends before the node has written its first lease is never listed.
    if (this.presence.world.nowMs - this.servedSinceMs < 2 * checkMs) this.servedMs = never
    this.#endPresenceSession()
    this.#update = undefined
    this.#reconnect(this.subscription, this.presence.prng.between(0, 3000))
  }

  update(): void {
    const { world, prng } = this.presence
    if (!this.isOpen) return
    world.schedule.after(logUniform(prng, 500, 60_000), () => this.update())
    if (this.#isPublishing) return
    const update = this.presence.addUpdate(this.id)
    const name = joinPresenceName(channel, this.id, '', 'update')
    this.#publish(name, `{"number":${update.number}}`, (version, acknowledger) => {
      this.#update = Object.assign(update, {
        confirmedMs: world.nowMs,
        storedMs: world.nowMs,
        version,
        acknowledger,
      })
    })
  }

  /**
   * Remembers the member's latest update from any tab, and repeats it if a list shows an older state, as the client
   * library does.
   */
  #read({ messages }: Delivery): void {
    const [update, list] = [this.#update, messages.at(-1)]
    const own = list && (JSON.parse(`{${list.tail}`).members as readonly Listed[]).find(({ id }) => id === this.id)
    if (!own || !this.isOpen || this.#isPublishing) return
    if (!update || (own.state_version ?? 0) >= update.version) {
      this.#update = own.state && this.presence.findUpdate(this.id, own.state.number, own.state_version ?? 0)
      return
    }
    update.erasedMs = notYet
    const name = joinPresenceName(channel, this.id, '', 'copy')
    this.#publish(name, `${update.version} {"number":${update.number}}`, (_, acknowledger) => {
      if (this.presence.isLost(update.acknowledger, update.storedMs))
        Object.assign(update, { storedMs: this.presence.world.nowMs, acknowledger })
      update.erasedMs = notYet
    })
  }

  #endPresenceSession(): void {
    const { isCalm, world, graceMs } = this.presence
    // Just after a reconnect, a node cannot tell a closed tab from an attempt that has timed out.
    const isSettled = world.nowMs - this.#reconnectedMs > graceMs + checkMs
    const isNoticed = this.subscription !== undefined && this.#incarnation !== undefined && isCalm && isSettled
    this.ends.push({ closedMs: world.nowMs, isNoticed, leftMs: notYet })
    this.#connections = 0
    this.#reconnectedMs = never
  }

  /** Publishes with a producer's sequence number, and retries at random nodes until one acknowledges it. */
  #publish(
    name: string,
    tail: string,
    confirmed: (version: number, acknowledger: Incarnation | undefined) => void,
    number = this.#published++,
  ): void {
    const { world, prng, timeoutMs } = this.presence
    const dedupKey = { user: this.id, key: this.name, ackedBelow: number }
    const message = { tenant: leaseTenantOf(tenant), channel: name, head: '', tail, ttlMs: 2 * timeoutMs }
    let accepter: Incarnation | undefined
    this.#isPublishing = true
    new Request(world, {
      host: prng.pick(world.hosts),
      waitLimitMs: silenceMs,
      deadlineMs: notYet,
      lossRate: 0.05,
      input: (publisher) => ({
        type: 'publish',
        publisher,
        messages: [{ ...message, dedupKey, number }],
        minReplicas: 1,
      }),
      onEmitted: (incarnation) => {
        accepter = incarnation
      },
      onResult: (result) => {
        if (typeof result === 'object' && result.type === 'published' && result.outcome.ok) {
          const { ids, replicas } = result.outcome
          this.#isPublishing = false
          confirmed(parseCursor(ids[0] ?? '', 1000)?.time ?? 0, replicas < world.members.length ? accepter : undefined)
        } else world.schedule.after(100, () => this.#publish(name, tail, confirmed, number))
      },
    })
  }

  /** Reconnects if the tab's node has stopped serving. Called every `checkMs`. */
  check(): void {
    const incarnation = this.#incarnation
    if (!incarnation || !this.subscription || !this.isOpen) return
    const { nowMs } = this.presence.world
    if (incarnation.alive && incarnation.engine.ready && incarnation.host.pausedUntilMs <= nowMs) this.#recordServed()
    else if (nowMs - this.servedMs > silenceMs) this.#reconnect(this.subscription, 0)
  }

  #recordServed(): void {
    const { nowMs } = this.presence.world
    if (nowMs - this.servedMs > this.presence.maxAwayMs) this.servedSinceMs = nowMs
    this.servedMs = nowMs
  }

  #reconnect(old: Subscription | undefined, pauseMs: number): void {
    if (!old || old !== this.subscription) return
    old.disconnect()
    this.subscription = undefined
    this.#incarnation = undefined
    this.presence.world.schedule.after(pauseMs, () => this.#connect())
  }

  #connect(): void {
    const { world, prng } = this.presence
    if (!this.isOpen) return
    const host = prng.pick(world.hosts)
    if (!this.isPush) {
      this.#poll(host)
      return
    }
    const subscription: Subscription = new Subscription(world, prng, {
      host,
      tenant,
      channels: [channel],
      memberships: this.#memberships,
      limit: 10,
      from: () => ({ last: 1 }),
      onEmitted: () => {},
      onSubscribed: (_, incarnation) => {
        if (this.subscription === subscription) this.#incarnation = incarnation
        if (this.#connections > 1) this.#reconnectedMs = world.nowMs
        this.#recordServed()
      },
      onDelivery: (delivery) => this.#read(delivery),
      onEnd: () => this.#reconnect(subscription, prng.between(10, 300)),
    })
    this.subscription = subscription
    this.#connections++
    world.schedule.after(silenceMs, () => this.#incarnation ?? this.#reconnect(subscription, 0))
  }

  #poll(host: Host): void {
    const { world, prng } = this.presence
    const memberships = this.#memberships
    const poll = {
      type: 'subscribe',
      tenant,
      channels: [channel],
      memberships,
      from: { last: 1 },
      limit: 1,
      waitMs: 0,
    } as const
    new Request(world, {
      host,
      waitLimitMs: silenceMs,
      deadlineMs: 0,
      lossRate: 0,
      input: (subscriber) => ({ ...poll, subscriber }),
      onEmitted: (_, { type }) => type === 'page' && this.#recordServed(),
      onResult: (result) => {
        if (typeof result === 'object' && result.type === 'page') this.#read(result.delivery)
        world.schedule.after(prng.between(10, 600), () => this.#connect())
      },
    })
  }
}

/**
 * Subscribes to the member lists, and moves from node to node. Like the client library, it starts each connection with
 * that node's list.
 */
class Watcher {
  subscription: Subscription | undefined
  members: readonly Listed[] = []
  sinceMs = notYet

  constructor(private readonly presence: Presence) {
    this.#connect()
  }

  #connect(): void {
    const { world, prng } = this.presence
    const reconnect = (): void => {
      if (this.subscription !== subscription) return
      subscription.disconnect()
      this.subscription = undefined
      this.sinceMs = notYet
      world.schedule.after(logUniform(prng, 1, 300), () => this.#connect())
    }
    const subscription: Subscription = new Subscription(world, prng, {
      host: prng.pick(world.hosts),
      tenant,
      channels: [channel],
      limit: 10,
      from: () => ({ last: 1 }),
      onEmitted: () => {},
      onSubscribed: () => {
        if (this.subscription !== subscription) return
        this.sinceMs = world.nowMs
        this.members = []
      },
      onDelivery: (delivery) => {
        this.sinceMs = Math.min(this.sinceMs, world.nowMs)
        if (delivery.gap && delivery.gap.oldest === undefined) this.members = []
        this.#onDelivery(delivery)
      },
      onEnd: reconnect,
    })
    this.subscription = subscription
    world.schedule.after(prng.between(5000, 40_000), reconnect)
  }

  #onDelivery({ messages }: Delivery): void {
    for (const { tail } of messages) {
      const members: readonly Listed[] = JSON.parse(`{${tail}`).members
      for (const { id } of this.members) if (!members.some((member) => member.id === id)) this.presence.onLeave(id)
      this.members = members
    }
  }
}

/**
 * Starts the tabs and watchers. It detects members that are listed too long, leave falsely or are never listed, and
 * states that are lost, outdated or left over. It checks the lists between faults, too.
 */
export class Presence {
  readonly timeoutMs: number
  readonly graceMs: number
  readonly #tabs: Tab[] = []
  readonly #watchers: readonly Watcher[]
  /** The periods in which a node was down, paused, partitioned or changing its view. */
  readonly #disruptions = [{ fromMs: 0, toMs: 0 }]
  readonly #updates = new Map<string, Update[]>()
  /** Since when each member has been present without a break, if that is certain. */
  readonly #presentSince = new Map<string, number>()

  constructor(
    readonly world: World,
    readonly views: Views,
    readonly prng: Prng,
    lastMs: number,
  ) {
    const { presenceTimeoutMs, presenceGraceMs } = { ...coreDefaults, ...world.settings.core }
    this.timeoutMs = presenceTimeoutMs
    this.graceMs = presenceGraceMs
    this.#watchers = [new Watcher(this), new Watcher(this)]
    // Ann stays. The others may have several tabs, at the same time or one after the other.
    for (const [i, id] of ['ann', 'bo', 'bo', 'bo', 'cy', 'cy', 'di'].entries())
      world.schedule.at(id === 'ann' ? 0 : prng.between(0, lastMs * prng.pick([0.4, 1])), () => {
        const tab = new Tab(this, id, `tab${i}`, prng.chance(0.7))
        this.#tabs.push(tab)
        world.schedule.after(prng.between(2000, 20_000), () => tab.reload())
        if (prng.chance(0.7)) world.schedule.after(logUniform(prng, 1, 10_000), () => tab.update())
        if (id === 'ann') return
        world.schedule.after(prng.between(3000, 25_000), () => (prng.chance(0.5) ? tab.close() : tab.leave()))
      })
    this.#check()
  }

  get #disruptedMs(): number {
    return this.#disruptions.at(-1)?.toMs ?? 0
  }

  get isCalm(): boolean {
    return this.world.nowMs - this.#disruptedMs > repairMs
  }

  /** A client that is not served for longer than this may leave the room. */
  get maxAwayMs(): number {
    return this.graceMs - announceMs
  }

  recordDisruption(): void {
    const { nowMs } = this.world
    const last = this.#disruptions.at(-1)
    if (last && nowMs - last.toMs <= checkMs + 1) last.toMs = nowMs
    else this.#disruptions.push({ fromMs: nowMs - checkMs, toMs: nowMs })
  }

  onExit(incarnation: Incarnation): void {
    for (const { subscription } of [...this.#tabs, ...this.#watchers]) subscription?.onExit(incarnation)
  }

  addUpdate(id: string): Update {
    const updates = this.#updates.get(id) ?? []
    const pending = { confirmedMs: notYet, storedMs: notYet, erasedMs: notYet, version: 0, acknowledger: undefined }
    const update = { number: updates.length, sentMs: this.world.nowMs, ...pending }
    this.#updates.set(id, [...updates, update])
    return update
  }

  /** Returns an update that a list shows with this version. Its own tab may not have got the confirmation yet. */
  findUpdate(id: string, number: number, version: number): Update | undefined {
    const update = this.#updates.get(id)?.[number]
    if (update) update.version ||= version
    return update
  }

  /** Called when a watcher receives a list from which this member has disappeared. */
  onLeave(id: string): void {
    if (this.#mayListsDiffer(this.world.nowMs - this.timeoutMs)) return
    if (this.#findSteadyTab(id))
      throw new Violation('false leave', `${id} leaves, although a node is serving one of its tabs`)
  }

  /** Lists may differ while the network is partitioned, and just after all nodes have lost their state. */
  #mayListsDiffer(sinceMs: number): boolean {
    const isCut = this.world.settings.faults.some(({ kind }) => kind === 'partition')
    return (isCut && this.views.mayHaveLostSince(sinceMs)) || this.views.totalLossMs > sinceMs
  }

  /** Returns a tab through which this member has been present for so long that even a lagging watcher must list it. */
  #findSteadyTab(id: string): Tab | undefined {
    const { nowMs } = this.world
    const stays = (tab: Tab): boolean =>
      tab.isOpen && tab.servedSinceMs < nowMs - 2 * this.graceMs && tab.servedMs > nowMs - this.maxAwayMs
    return this.#tabs.find((tab) => tab.id === id && stays(tab))
  }

  #isHealthy(incarnation: Incarnation): boolean {
    const { world, views } = this
    if (
      !incarnation.engine.ready ||
      incarnation.host.pausedUntilMs > world.nowMs ||
      incarnation.resumedMs > world.nowMs - checkMs
    )
      return false
    if (!incarnation.host.isObserver) return views.of(incarnation).members.length === world.members.length
    return incarnation.engine.status(incarnation.now(world.nowMs)).observer?.caught_up === true
  }

  #check(): void {
    const { world, views } = this
    const { nowMs, incarnations, hosts } = world
    world.schedule.after(checkMs, () => this.#check())
    for (const tab of this.#tabs) tab.check()
    for (const { id } of this.#tabs) {
      const sinceMs = this.#findSteadyTab(id)?.servedSinceMs
      this.#presentSince.set(
        id,
        sinceMs === undefined ? notYet : Math.min(sinceMs, this.#presentSince.get(id) ?? notYet),
      )
    }
    const isUp = hosts.every(({ incarnation, abandoned }) => incarnation || abandoned)
    const isCut = hosts.some((from) => hosts.some((to) => from !== to && world.network.isBlocked(from, to)))
    if (
      isCut ||
      !isUp ||
      !views.connectivity.isOneView ||
      !incarnations.every((incarnation) => this.#isHealthy(incarnation))
    )
      this.recordDisruption()
    if (!this.isCalm) return
    for (const watcher of this.#watchers) if (watcher.sinceMs < nowMs - 1000) this.#checkList(watcher.members)
  }

  #checkList(listed: readonly Listed[]): void {
    const { nowMs } = this.world
    for (const { id, isOpen, servedSinceMs, servedMs } of this.#tabs) {
      if (listed.some((member) => member.id === id)) continue
      if (isOpen && servedSinceMs < nowMs - announceMs && servedMs > nowMs - this.maxAwayMs)
        throw new Violation(
          'wrong member list',
          `${id} has been present for ${nowMs - servedSinceMs} ms, but is not listed`,
        )
      for (const update of this.#updates.get(id) ?? [])
        if (update.confirmedMs < nowMs - this.graceMs - announceMs) update.erasedMs = Math.min(update.erasedMs, nowMs)
    }
    for (const member of listed) {
      const tabs = this.#tabs.filter(({ id }) => id === member.id)
      const dueMs = Math.max(...tabs.map((tab) => this.#dueOf(tab)))
      if (nowMs > dueMs) throw new Violation('stale member', `${member.id} is listed ${nowMs - dueMs} ms too long`)
      this.#checkState(member)
    }
  }

  /** Returns the time after which this tab no longer justifies that its member is listed. */
  #dueOf({ isOpen, ends }: Tab): number {
    if (isOpen) return notYet
    const endsMs = ends.map(({ closedMs, isNoticed, leftMs, acknowledger }) => {
      // The shorter lease is written a moment after the close, so a fault in that moment can still lose it.
      const isShortened =
        isNoticed && !this.#disruptions.some(({ fromMs }) => Math.abs(fromMs - closedMs) < 2 * checkMs)
      return Math.min(
        this.isLost(acknowledger, leftMs) ? notYet : leftMs,
        this.#delayed(closedMs + (isShortened ? this.graceMs : this.timeoutMs) + 2 * checkMs),
      )
    })
    return Math.max(...endsMs) + announceMs
  }

  /** Only the last fault that began before the end of a lease delays the leave. Later ones do not. */
  #delayed(endMs: number): number {
    const disruption = this.#disruptions.findLast(({ fromMs }) => fromMs <= endMs)
    return Math.max(endMs, (disruption?.toMs ?? 0) + this.graceMs)
  }

  /**
   * True if all replicas of a publish may have crashed: the whole cluster, or a node that acknowledged the publish
   * while the others were partitioned, paused or down.
   */
  isLost(acknowledger: Incarnation | undefined, confirmedMs: number): boolean {
    if (this.views.totalLossMs > confirmedMs - checkMs) return true
    return acknowledger?.alive === false && this.views.haveAllReplicasCrashed(acknowledger, confirmedMs)
  }

  #checkState({ id, state }: Listed): void {
    const updates = this.#updates.get(id) ?? []
    // An update whose only replicas have crashed counts again as soon as a tab has repeated it.
    const latest = updates.findLast(
      ({ storedMs, acknowledger }) => storedMs < this.world.nowMs - announceMs && !this.isLost(acknowledger, storedMs),
    )
    const listed = state && updates[state.number]
    if (listed && listed.erasedMs < this.world.nowMs - announceMs)
      throw new Violation('wrong member state', `${id} has left, and returns with the state ${listed.number}`)
    if (!latest) return
    if (listed && listed.confirmedMs < latest.sentMs)
      throw new Violation('wrong member state', `${id} has the state ${listed.number} after ${latest.number}`)
    const hasStayed =
      (this.#presentSince.get(id) ?? notYet) < latest.sentMs && !this.#mayListsDiffer(latest.sentMs - this.timeoutMs)
    if (!listed && hasStayed)
      throw new Violation('wrong member state', `${id} has stayed, and has lost the state ${latest.number}`)
  }
}
