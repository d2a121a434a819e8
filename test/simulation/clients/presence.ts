import { joinPresenceName, leaseTenantOf } from '../../../src/core/channels/names.js'
import { parseCursor } from '../../../src/core/log/cursor.js'
import { coreDefaults } from '../../../src/core/options.js'
import type { Delivery, Membership } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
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
/** Joins, updates and leaves may take this long, besides the lease. */
const announceMs = 2000
/** After a fault, lists are right again within this time. */
const repairMs = 3000
/** A client notices a paused node after this time, and goes to another one. Its request stays in the socket. */
const silenceMs = 1500
const checkMs = 250

/** One call of `update`. Its state is `{ number }`. */
interface Update {
  readonly number: number
  readonly sentMs: number
  confirmedMs: number
  /** When a watcher first saw that its member had left after it. */
  erasedMs: number
  version: number
  /** When a node last confirmed the update or a repeat of it. */
  storedMs: number
  /** That node, if it was cut off from some member then. The update dies with it, until its tab sends it again. */
  keeper: Incarnation | undefined
}

interface Listed {
  readonly id: string
  readonly state?: { readonly number: number }
  readonly state_version?: number
}

/** One tab: it is a member for a while, by a stream or by polls. It goes to another node when its own fails. */
class Tab {
  subscription: Subscription | undefined
  /** Since when a node has served it without a break, and when one last did. */
  servedSinceMs = notYet
  servedMs = never
  /**
   * When each of its presence sessions ends at the latest, as `docs/guides/presence.md` promises. The last is the
   * current one.
   */
  readonly ends: { readonly closedMs: number; readonly isNoticed: boolean; leftMs: number; keeper?: Incarnation }[] = []
  isOpen = true
  #incarnation: Incarnation | undefined
  /** How many streams the current presence session has opened, and when a node last accepted one of several. */
  #streams = 0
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

  /** A client with polls just stops, as a phone does that loses its network. */
  close(): void {
    this.#endPresenceSession()
    this.isOpen = false
    this.subscription?.cut()
  }

  /** Calls `room.close()`. A proxy may hide from the node that the connection has ended. */
  leave(): void {
    const { world, prng, timeoutMs } = this.presence
    const name = joinPresenceName(channel, this.id, this.#presenceSession, 'left')
    const hiddenMs = prng.chance(0.4) ? prng.between(0, timeoutMs) : 0
    const end = { closedMs: world.nowMs + hiddenMs, isNoticed: false, leftMs: notYet }
    this.ends.push(end)
    this.isOpen = false
    world.schedule.after(hiddenMs, () => this.subscription?.cut())
    const send = (): void => {
      if (this.#isPublishing) world.schedule.after(100, send)
      else this.#publish(name, 'left', (_, keeper) => Object.assign(end, { leftMs: world.nowMs, keeper }))
    }
    send()
  }

  reload(): void {
    if (!this.isOpen || !this.subscription) return
    // A presence session that ends before the node has written its first lease is never listed.
    if (this.presence.world.nowMs - this.servedSinceMs < 2 * checkMs) this.servedMs = never
    this.#endPresenceSession()
    this.#update = undefined
    this.#again(this.subscription, this.presence.prng.between(0, 3000))
  }

  update(): void {
    const { world, prng } = this.presence
    if (!this.isOpen) return
    world.schedule.after(prng.logUniform(500, 60_000), () => this.update())
    if (this.#isPublishing) return
    const update = this.presence.addUpdate(this.id)
    const name = joinPresenceName(channel, this.id, '', 'update')
    this.#publish(name, `{"number":${update.number}}`, (version, keeper) => {
      this.#update = Object.assign(update, { confirmedMs: world.nowMs, storedMs: world.nowMs, version, keeper })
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
    this.#publish(name, `${update.version} {"number":${update.number}}`, (_, keeper) => {
      if (this.presence.isLost(update.keeper, update.storedMs))
        Object.assign(update, { storedMs: this.presence.world.nowMs, keeper })
      update.erasedMs = notYet
    })
  }

  #endPresenceSession(): void {
    const { isCalm, world, graceMs } = this.presence
    // Just after a reconnect, a node cannot tell a closed tab from an attempt that has timed out.
    const isSettled = world.nowMs - this.#reconnectedMs > graceMs + checkMs
    const isNoticed = this.subscription !== undefined && this.#incarnation !== undefined && isCalm && isSettled
    this.ends.push({ closedMs: world.nowMs, isNoticed, leftMs: notYet })
    this.#streams = 0
    this.#reconnectedMs = never
  }

  /** Tries one node after the other, as a producer that numbers its messages. */
  #publish(
    name: string,
    tail: string,
    confirmed: (version: number, keeper: Incarnation | undefined) => void,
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
      lost: 0.05,
      input: (publisher) => ({
        type: 'publish',
        publisher,
        messages: [{ ...message, dedupKey, number }],
        ack: 'all',
        minReplicas: 1,
      }),
      emitted: (incarnation) => {
        accepter = incarnation
      },
      got: (result) => {
        if (typeof result === 'object' && result.type === 'published' && result.outcome.ok) {
          const { ids, replicas } = result.outcome
          this.#isPublishing = false
          confirmed(parseCursor(ids[0] ?? '', 1000)?.time ?? 0, replicas < world.members.length ? accepter : undefined)
        } else world.schedule.after(100, () => this.#publish(name, tail, confirmed, number))
      },
    })
  }

  /** Is called a few times a second. */
  check(): void {
    const incarnation = this.#incarnation
    if (!incarnation || !this.subscription || !this.isOpen) return
    const { nowMs } = this.presence.world
    if (incarnation.alive && incarnation.engine.ready && incarnation.host.pausedUntilMs <= nowMs) this.#served()
    else if (nowMs - this.servedMs > silenceMs) this.#again(this.subscription, 0)
  }

  #served(): void {
    const { nowMs } = this.presence.world
    if (nowMs - this.servedMs > this.presence.maxAwayMs) this.servedSinceMs = nowMs
    this.servedMs = nowMs
  }

  #again(old: Subscription | undefined, pauseMs: number): void {
    if (!old || old !== this.subscription) return
    old.cut()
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
      emitted: () => {},
      placed: (_, incarnation) => {
        if (this.subscription === subscription) this.#incarnation = incarnation
        if (this.#streams > 1) this.#reconnectedMs = world.nowMs
        this.#served()
      },
      got: (delivery) => this.#read(delivery),
      ended: () => this.#again(subscription, prng.between(10, 300)),
    })
    this.subscription = subscription
    this.#streams++
    world.schedule.after(silenceMs, () => this.#incarnation ?? this.#again(subscription, 0))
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
      lost: 0,
      input: (subscriber) => ({ ...poll, subscriber }),
      emitted: (_, { type }) => type === 'page' && this.#served(),
      got: (result) => {
        if (typeof result === 'object' && result.type === 'page') this.#read(result.delivery)
        world.schedule.after(prng.between(10, 600), () => this.#connect())
      },
    })
  }
}

/** Follows the lists from node to node. Like the client library, it starts each connection with that node's list. */
class Watcher {
  subscription: Subscription | undefined
  members: readonly Listed[] = []
  sinceMs = notYet

  constructor(private readonly presence: Presence) {
    this.#connect()
  }

  #connect(): void {
    const { world, prng } = this.presence
    const again = (): void => {
      if (this.subscription !== subscription) return
      subscription.cut()
      this.subscription = undefined
      this.sinceMs = notYet
      world.schedule.after(prng.logUniform(1, 300), () => this.#connect())
    }
    const subscription: Subscription = new Subscription(world, prng, {
      host: prng.pick(world.hosts),
      tenant,
      channels: [channel],
      limit: 10,
      from: () => ({ last: 1 }),
      emitted: () => {},
      placed: () => {
        if (this.subscription !== subscription) return
        this.sinceMs = world.nowMs
        this.members = []
      },
      got: (delivery) => {
        this.sinceMs = Math.min(this.sinceMs, world.nowMs)
        if (delivery.gap && delivery.gap.oldest === undefined) this.members = []
        this.#take(delivery)
      },
      ended: again,
    })
    this.subscription = subscription
    world.schedule.after(prng.between(5000, 40_000), again)
  }

  #take({ messages }: Delivery): void {
    for (const { tail, late } of messages) {
      if (late) throw new Violation('presence', `a late list is delivered: ${tail}`)
      const members: readonly Listed[] = JSON.parse(`{${tail}`).members
      for (const { id } of this.members) if (!members.some((member) => member.id === id)) this.presence.left(id)
      this.members = members
    }
  }
}

/**
 * Members come and go in one room, and set their states. It finds ghosts, false leaves, members that nobody sees, and
 * states that are lost, out of date or left over. Lists are judged between the faults, too.
 */
export class Presence {
  readonly timeoutMs: number
  readonly graceMs: number
  readonly #tabs: Tab[] = []
  readonly #watchers: readonly Watcher[]
  /** The periods in which a node was down, paused, cut off or changing its view. */
  readonly #troubles = [{ fromMs: 0, toMs: 0 }]
  readonly #updates = new Map<string, Update[]>()
  /** Since when each member has been present without a break, if that is certain. */
  readonly #heldSince = new Map<string, number>()

  constructor(
    readonly world: World,
    readonly views: Views,
    readonly prng: Prng,
    lastMs: number,
  ) {
    const { presenceTimeoutMs, presenceGraceMs } = { ...coreDefaults, ...world.scenario.core }
    this.timeoutMs = presenceTimeoutMs
    this.graceMs = presenceGraceMs
    this.#watchers = [new Watcher(this), new Watcher(this)]
    // Ann stays. The others may have several tabs, at the same time or one after the other.
    for (const [i, id] of ['ann', 'bo', 'bo', 'bo', 'cy', 'cy', 'di'].entries())
      world.schedule.at(id === 'ann' ? 0 : prng.between(0, lastMs * prng.pick([0.4, 1])), () => {
        const tab = new Tab(this, id, `tab${i}`, prng.chance(0.7))
        this.#tabs.push(tab)
        world.schedule.after(prng.between(2000, 20_000), () => tab.reload())
        if (prng.chance(0.7)) world.schedule.after(prng.logUniform(1, 10_000), () => tab.update())
        if (id === 'ann') return
        world.schedule.after(prng.between(3000, 25_000), () => (prng.chance(0.5) ? tab.close() : tab.leave()))
      })
    this.#check()
  }

  get #troubleMs(): number {
    return this.#troubles.at(-1)?.toMs ?? 0
  }

  get isCalm(): boolean {
    return this.world.nowMs - this.#troubleMs > repairMs
  }

  /** A client that is away for longer may leave. */
  get maxAwayMs(): number {
    return this.graceMs - announceMs
  }

  troubled(): void {
    const { nowMs } = this.world
    const last = this.#troubles.at(-1)
    if (last && nowMs - last.toMs <= checkMs + 1) last.toMs = nowMs
    else this.#troubles.push({ fromMs: nowMs - checkMs, toMs: nowMs })
  }

  died(incarnation: Incarnation): void {
    for (const { subscription } of [...this.#tabs, ...this.#watchers]) subscription?.died(incarnation)
  }

  addUpdate(id: string): Update {
    const updates = this.#updates.get(id) ?? []
    const pending = { confirmedMs: notYet, storedMs: notYet, erasedMs: notYet, version: 0, keeper: undefined }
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

  /** A watcher has got a list without this member. */
  left(id: string): void {
    if (this.#mayHaveSplit(this.world.nowMs - this.timeoutMs)) return
    if (this.#holderOf(id)) throw new Violation('false leave', `${id} leaves, and has a tab at a node that serves`)
  }

  /** Lists may differ while the network is partitioned, and just after all nodes have lost their memory. */
  #mayHaveSplit(sinceMs: number): boolean {
    const isCut = this.world.scenario.faults.some(({ kind }) => kind === 'partition')
    return (isCut && this.views.splitSince(sinceMs)) || this.views.amnesiaMs > sinceMs
  }

  /** Returns a tab that has kept this member present for so long that even a watcher that is behind must know. */
  #holderOf(id: string): Tab | undefined {
    const { nowMs } = this.world
    const stays = (tab: Tab): boolean =>
      tab.isOpen && tab.servedSinceMs < nowMs - 2 * this.graceMs && tab.servedMs > nowMs - this.maxAwayMs
    return this.#tabs.find((tab) => tab.id === id && stays(tab))
  }

  #isWell(incarnation: Incarnation): boolean {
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
      const sinceMs = this.#holderOf(id)?.servedSinceMs
      this.#heldSince.set(id, sinceMs === undefined ? notYet : Math.min(sinceMs, this.#heldSince.get(id) ?? notYet))
    }
    const isUp = hosts.every(({ incarnation, abandoned }) => incarnation || abandoned)
    const isCut = hosts.some((from) => hosts.some((to) => from !== to && world.network.blocked(from, to)))
    if (isCut || !isUp || !views.reach.isWhole || !incarnations.every((incarnation) => this.#isWell(incarnation)))
      this.troubled()
    if (!this.isCalm) return
    for (const watcher of this.#watchers) if (watcher.sinceMs < nowMs - 1000) this.#judge(watcher.members)
  }

  #judge(listed: readonly Listed[]): void {
    const { nowMs } = this.world
    for (const { id, isOpen, servedSinceMs, servedMs } of this.#tabs) {
      if (listed.some((member) => member.id === id)) continue
      if (isOpen && servedSinceMs < nowMs - announceMs && servedMs > nowMs - this.maxAwayMs)
        throw new Violation('presence', `${id} has been there for ${nowMs - servedSinceMs} ms, and is not listed`)
      for (const update of this.#updates.get(id) ?? [])
        if (update.confirmedMs < nowMs - this.graceMs - announceMs) update.erasedMs = Math.min(update.erasedMs, nowMs)
    }
    for (const member of listed) {
      const tabs = this.#tabs.filter(({ id }) => id === member.id)
      const dueMs = Math.max(...tabs.map((tab) => this.#dueOf(tab)))
      if (nowMs > dueMs) throw new Violation('ghost', `${member.id} is listed ${nowMs - dueMs} ms too long`)
      this.#judgeState(member)
    }
  }

  /** Returns when nobody may see this tab any more. */
  #dueOf({ isOpen, ends }: Tab): number {
    if (isOpen) return notYet
    const endsMs = ends.map(({ closedMs, isNoticed, leftMs, keeper }) => {
      // The shorter lease is written a moment after the close, so a fault in that moment can still lose it.
      const isShortened = isNoticed && !this.#troubles.some(({ fromMs }) => Math.abs(fromMs - closedMs) < 2 * checkMs)
      return Math.min(
        this.isLost(keeper, leftMs) ? notYet : leftMs,
        this.#delayed(closedMs + (isShortened ? this.graceMs : this.timeoutMs) + 2 * checkMs),
      )
    })
    return Math.max(...endsMs) + announceMs
  }

  /** Only the last fault that began before the end of a lease delays the leave. Later ones do not. */
  #delayed(endMs: number): number {
    const trouble = this.#troubles.findLast(({ fromMs }) => fromMs <= endMs)
    return Math.max(endMs, (trouble?.toMs ?? 0) + this.graceMs)
  }

  /**
   * True if all nodes that held a publish may have died: the whole cluster, or a node that confirmed the publish while
   * the others were cut off, paused or down.
   */
  isLost(keeper: Incarnation | undefined, confirmedMs: number): boolean {
    if (this.views.amnesiaMs > confirmedMs - checkMs) return true
    return keeper?.alive === false && this.views.haveAllReplicasDied(keeper, confirmedMs)
  }

  #judgeState({ id, state }: Listed): void {
    const updates = this.#updates.get(id) ?? []
    // An update whose only replicas have died counts again as soon as a tab has repeated it.
    const latest = updates.findLast(
      ({ storedMs, keeper }) => storedMs < this.world.nowMs - announceMs && !this.isLost(keeper, storedMs),
    )
    const shown = state && updates[state.number]
    if (shown && shown.erasedMs < this.world.nowMs - announceMs)
      throw new Violation('state', `${id} has left, and returns with the state ${shown.number}`)
    if (!latest) return
    if (shown && shown.confirmedMs < latest.sentMs)
      throw new Violation('state', `${id} has the state ${shown.number} after ${latest.number}`)
    const isHeld =
      (this.#heldSince.get(id) ?? notYet) < latest.sentMs && !this.#mayHaveSplit(latest.sentMs - this.timeoutMs)
    if (!shown && isHeld) throw new Violation('state', `${id} has stayed, and has lost the state ${latest.number}`)
  }
}
