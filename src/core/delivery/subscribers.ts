// Manages the polls and push subscriptions that wait for messages. The message store calls this module for each
// `Subscribe`, and after each batch of commits. Subscribers at the same position share one delivery. A subscriber
// receives either every later message of its channels in order, or a gap. Work that exceeds a step's budget is
// deferred, never dropped.

import type { Refusal } from '../../shared/errors.js'
import { type Channel, hashChannel, type Pattern, WaitingSubscription } from '../channels/channel.js'
import { isPatternName, isPresenceName } from '../channels/names.js'
import { type Cursor, formatId, formatPosition, parseCursor } from '../log/cursor.js'
import type { Position } from '../log/record.js'
import type { Entry } from '../log/record-store.js'
import type { Results } from '../results.js'
import type { DeliveredEphemeral, Delivery, GapReason, Subscribe, Subscriber } from '../step.js'
import { type Audience, groupAudiences } from './audiences.js'
import { DeliveryBuilder, deliveryWork, type StoreContext, type ValuesPage } from './delivery-builder.js'
import { DirectPush } from './direct-push.js'
import type { ReadPosition } from './read-position.js'
import { WaitingList } from './waiting-list.js'

const badCursor: Refusal = { code: 'bad_cursor', reason: 'the cursor is invalid: send one from a response, unchanged' }

const outdated: Refusal = {
  code: 'not_ready',
  reason: 'this node has lost contact with its cluster, and the cursor may come from a newer one',
}

/**
 * The cost of sending a delivery to one subscriber, in units of the per-step work budget. Building the delivery is
 * charged separately.
 */
const sendWork = 100

/**
 * The part of a delivery's work that each further subscriber causes, because the bytes must be copied to its socket. Only
 * the first subscriber pays for building the delivery.
 */
const copyShare = 1 / 8

/** Subscribers that are woken together and receive identical deliveries, so that the deliveries are built only once. */
interface Group {
  readonly isPush: boolean
  readonly deliveries: readonly Delivery[]
  /** The work that building the deliveries took. */
  readonly work: number
  readonly subscribers: Subscriber[]
}

/**
 * The state of one `wake` call, which delivers new messages to waiting subscribers. It holds the log position before
 * the new messages, the work done so far for each user, and the subscribers that are deferred to a later engine step.
 */
interface WakeRound {
  readonly before: Position
  readonly workByPrincipal: Map<string, number>
  readonly deferred: WaitingSubscription[]
}

/**
 * Serves polls and push subscriptions. A subscriber reads the available messages and starts waiting within one engine
 * step, so it cannot miss a message in between. While the subscriber waits, it receives every newly committed message
 * on its channels.
 */
export class Subscribers {
  readonly builder: DeliveryBuilder
  /** Never read. It keeps the shapes of `DirectPush` and `ReadPosition` alive (see `keepShapes`). */
  lastDirectPush: DirectPush | undefined
  readonly #results: Results
  readonly #waiting: WaitingList
  readonly #owedGaps = new WeakMap<Subscriber, GapReason>()
  /** For a deferred push subscription, the delivery that the others of its group have received. */
  readonly #missedDeliveries = new WeakMap<WaitingSubscription, Delivery>()

  constructor(readonly context: StoreContext) {
    this.#results = context.results
    this.builder = new DeliveryBuilder(context)
    this.#waiting = new WaitingList(context.channels)
  }

  /** The number of polls and push subscriptions that are waiting for messages. */
  get waiting(): number {
    return this.#waiting.size
  }

  /** The number of push subscriptions, which are included in `waiting`. */
  get pushCount(): number {
    return this.#waiting.pushCount
  }

  get nextMs(): number {
    return this.#waiting.nextMs
  }

  /** Serves a poll or push subscription. An exception fails only this subscriber, and does not stop the node. */
  subscribe(request: Subscribe): void {
    try {
      this.#subscribe(request)
    } catch (error) {
      this.#failSubscribers(error, [request])
    }
  }

  /** Cancels the subscribers that an unexpected exception has affected, and reports the error for them. */
  #failSubscribers(error: unknown, affected: readonly (Subscribe | WaitingSubscription)[]): void {
    const subscribers = affected.map(({ subscriber }) => subscriber)
    for (const subscriber of subscribers) this.cancel(subscriber)
    this.#results.reportInternalError(error, subscribers)
  }

  /** Finds the position at which a request starts, and serves it from there. Refuses an invalid cursor. */
  #subscribe(request: Subscribe): void {
    const start = this.builder.resolveStart(request)
    if (!start) {
      this.reject(request, badCursor)
      return
    }
    // This node would deliver the messages of the former history again.
    if (start.mayBeOfLaterHistory && !this.context.cursors.isCurrent()) {
      this.reject(request, outdated)
      return
    }
    // Each of these two calls defers or refuses the request itself if it cannot be served now.
    if (this.awaitsPurge(request)) return
    if (!this.openPatterns(request)) return

    if (request.isPush) this.#servePush(request, start)
    else this.#servePoll(request, start)
  }

  /**
   * Defers a request, and returns true, while messages are still being purged from its channels. The subscriber would
   * otherwise get purged messages, and a gap for each step of the removal.
   */
  awaitsPurge(request: Subscribe): boolean {
    const { channels, results } = this.context
    if (request.from === 'now' || !channels.purges.isRemoving(request)) return false
    channels.applyPurges()
    results.emit({ type: 'deferred', subscribers: [request.subscriber] })
    return true
  }

  /**
   * Finds the channels that the request's patterns match. Returns true if the search is complete, and false if the
   * request was refused or deferred to a later step.
   */
  openPatterns(request: Subscribe): boolean {
    const { subscriber, tenant } = request
    const { channels, options, results, usage } = this.context
    if (!request.channels.some(isPatternName)) return true
    const wanted = request.channels.filter(isPatternName).map((channel) => ({ channel }))
    let refusal = channels.reserve(tenant, wanted, subscriber.principal, results.nowMs)
    if (!refusal) {
      const patterns = wanted.map(({ channel }) => channels.find(tenant, channel) as Pattern)
      refusal = usage.checkPatterns(subscriber, tenant, patterns)
    }
    if (refusal) {
      this.reject(request, refusal)
      return false
    }

    for (const { channel } of wanted) {
      const pattern = channels.getOrCreate(tenant, channel) as Pattern
      results.work += channels.search(pattern, options.maxStepWork - results.work)
      if (pattern.searchFrom === undefined) continue
      results.emit({ type: 'deferred', subscribers: [subscriber] })
      return false
    }
    return true
  }

  reject(request: Subscribe, refusal: Refusal): void {
    this.cancel(request.subscriber)
    this.#results.refuse(request, refusal)
  }

  /** Returns the first page of messages for a request, or refuses the request and returns undefined. */
  #find(request: Subscribe, start: ReadPosition, channels: readonly Channel[]): readonly Entry[] | undefined {
    const found = this.builder.find(request, start, channels)
    if (found) return found
    const max = this.context.options.maxLastChannels
    this.reject(request, { code: 'bad_request', reason: `last reads at most ${max} channels: use a narrower pattern` })
    return undefined
  }

  /**
   * Serves a poll from `start`: responds immediately if there is anything to send, and otherwise lets the poll wait.
   */
  #servePoll(request: Subscribe, start: ReadPosition): void {
    const { subscriber, lenientMs } = request
    this.cancel(subscriber)
    const channels = this.context.channels.findAll(request)
    if (request.from === 'now') this.context.values?.skip(request)

    // A poll without a cursor first gets the current member lists of its presence rooms.
    if (request.from === 'now' && channels.some(hasList)) {
      const { cursor } = this.builder.buildEmpty()
      this.#results.sendPage([subscriber], { messages: this.builder.buildMemberLists(channels, cursor), cursor })
      return
    }

    const found = this.#find(request, start, channels)
    if (!found) return
    const gap =
      lenientMs === undefined
        ? this.builder.findGap(channels, start, found)
        : this.#readLeniently(subscriber, start, channels, found)
    if (gap === 'deferred') return

    const values = this.#readValues(request, start, found)
    const hasNews = found.length > 0 || start.hasMore || values || (gap && lenientMs === undefined)
    if (hasNews || request.waitMs <= 0) {
      const delivery = withValues(this.builder.build(channels, start, found, gap), values)
      const evictedId = request.showsEvicted && (channels[0]?.evictedId ?? this.#findQuietId(request))
      this.#results.sendPage([subscriber], evictedId ? { ...delivery, evictedId } : delivery)
      return
    }

    if (!this.#admits(request)) return
    const ahead = aheadOf(start)?.cursor()
    const all = channels.length === request.channels.length ? channels : this.context.channels.getOrCreateAll(request)
    this.#addWaitingPoll(request, all, ahead, gap)
  }

  /** Returns the remembered ephemeral messages that follow `found` in a page. They come after all stored messages. */
  #readValues(request: Subscribe, start: ReadPosition, found: readonly Entry[]): ValuesPage | undefined {
    return start.hasMore ? undefined : this.context.values?.read(request, request.limit - found.length)
  }

  /** Returns the id of the last evicted message of a channel whose floors have been merged, if it is remembered. */
  #findQuietId({ tenant, channels }: Subscribe): string | undefined {
    const channelHash = hashChannel(tenant, channels[0] ?? '')
    const ids = this.context.orderedLog.origins.flatMap(({ floors }) => floors.quiet.get(channelHash)?.id ?? [])
    const timeOf = (id: string): number => parseCursor(id, Number.POSITIVE_INFINITY)?.time ?? 0
    return ids.sort((a, b) => timeOf(a) - timeOf(b)).at(-1)
  }

  /**
   * Returns the gap to report to a client of the Tryton bus protocol, or `deferred`. Such clients ignore the cursor and
   * the gap in a response without messages. So if the search has used up its work budget without finding a message, the
   * poll is deferred to a later engine step, and its gap is saved until then.
   */
  #readLeniently(subscriber: Subscriber, start: ReadPosition, channels: readonly Channel[], found: readonly Entry[]) {
    const gap = this.#owedGaps.get(subscriber) ?? this.builder.findGap(channels, start, found)
    if (found.length > 0 || !start.hasMore) return gap
    if (gap) this.#owedGaps.set(subscriber, gap)
    const { cursor } = this.builder.build(channels, start, found, undefined)
    this.#results.emit({ type: 'deferred', subscribers: [subscriber], cursor })
    return 'deferred'
  }

  /**
   * Serves a push subscription from `start`. The subscription is registered even while it is still reading missed
   * messages, so that it keeps its slot in the subscriber limits.
   */
  #servePush(request: Subscribe, start: ReadPosition): void {
    const { subscriber } = request
    const subscription = this.#openPushSubscription(request)
    if (!subscription) return
    const found = this.#find(request, start, subscription.channels)
    if (!found) return

    // A subscriber that is behind gets one page, and subscribes again for the next page.
    const gap = this.builder.findGap(subscription.channels, start, found)
    const channels = subscription.channels.map(({ name }) => name)
    const missed = this.#takeMissedDelivery(subscription, found)
    const values = this.#readValues(request, start, found)
    if (found.length > 0 || start.hasMore || gap || values?.more) {
      subscription.isBehind = true
      this.#results.emit({ type: 'catching_up', subscriber, channels })
      const shared = gap || start.hasMore ? undefined : missed
      const page = shared ?? this.builder.build(subscription.channels, start, found, gap)
      this.#results.sendPage([subscriber], withValues(page, values), true)
      return
    }

    const ahead = aheadOf(start)
    subscription.isBehind = false
    const cursor = (ahead ?? this.builder.atTip()).format()
    // The subscription goes live together with its last values. On a busy channel, a further read would always find more.
    if (values) this.#results.sendPage([subscriber], { messages: [], cursor, ...values }, true)
    this.#results.emit({ type: 'subscribed', subscriber, cursor, channels })
    if (request.from === 'now') this.#pushLists(subscriber, subscription.channels, cursor)
    if (!ahead) return

    // Register the subscriber as a poll until this node has caught up with the subscriber's cursor. A subscriber that
    // is ahead of this node cannot share the deliveries of the push subscriptions.
    this.cancel(subscriber)
    this.#addWaitingPoll(request, this.context.channels.getOrCreateAll(request), ahead.cursor())
  }

  /**
   * Returns the delivery that a deferred subscription has missed, so that it is not built and encoded again. Returns
   * undefined unless it has exactly the messages `found`: some may have expired, or newer ones may have arrived.
   */
  #takeMissedDelivery(subscription: WaitingSubscription, found: readonly Entry[]): Delivery | undefined {
    const delivery = this.#missedDeliveries.get(subscription)
    if (!delivery) return undefined
    this.#missedDeliveries.delete(subscription)
    const { messages, gap } = delivery
    const isSame = messages.length === found.length && found.every((entry, i) => formatId(entry) === messages[i]?.id)
    return isSame && !gap ? delivery : undefined
  }

  /**
   * Sends the current member lists to a push subscription that starts without a cursor. It would otherwise see no
   * members until the next change.
   */
  #pushLists(subscriber: Subscriber, channels: readonly Channel[], cursor: string): void {
    if (!channels.some(hasList)) return
    for (const list of this.builder.buildMemberLists(channels, cursor))
      this.#results.push([subscriber], { messages: [list], cursor })
  }

  /**
   * Registers a subscriber whose messages are being read from JetStream, so that it counts towards all quotas. It is
   * offered no new messages until it subscribes again. Returns false if a quota refuses it.
   */
  park(request: Subscribe): boolean {
    const subscription = this.#openPushSubscription(request)
    if (subscription) subscription.isBehind = true
    return subscription !== undefined
  }

  /**
   * Returns the subscriber's push subscription, and creates a new one if there is none or the channels have changed.
   * Returns undefined if a quota refuses the new subscription.
   */
  #openPushSubscription(request: Subscribe): WaitingSubscription | undefined {
    const { subscriber, channels } = request
    const existing = subscriber.subscription
    if (existing instanceof WaitingSubscription && existing.isPush) {
      const hasSameChannels =
        existing.channels.length === channels.length &&
        existing.channels.every(({ name }, index) => name === channels[index])
      if (hasSameChannels) return existing
    }

    this.cancel(subscriber)
    if (!this.#admits(request)) return undefined
    const opened = this.context.channels.getOrCreateAll(request)
    const subscription = new WaitingSubscription(subscriber, opened, request.limit, 0, false, undefined, true)
    subscriber.seenArrivals ??= this.context.values?.arrivals
    this.#waiting.add(subscription)
    return subscription
  }

  /** Returns true if the limits allow this subscriber to wait. Otherwise sends it a refusal and returns false. */
  #admits(request: Subscribe): boolean {
    const refusal = this.context.usage.checkSubscriber(request.subscriber, request.tenant, request.channels.length)
    if (refusal) this.#results.refuse(request, refusal)
    return refusal === undefined
  }

  cancel({ subscription }: Subscriber): void {
    if (subscription instanceof WaitingSubscription) this.#end(subscription)
  }

  /**
   * Delivers the messages committed since the log position `before` to the subscribers of the changed channels.
   * Thousands of subscribers may each need a different delivery, so those that do not fit into the step's work budget
   * are served in a later step. Pass `isInOrder` if the only changes since `before` are messages appended in order.
   * Channels with few subscribers can then use a fast path.
   */
  wake(before: Position, isInOrder = false): void {
    let changed = this.context.channels.drainDirty()
    if (changed.length === 0) return
    const waking: WakeRound = { before, workByPrincipal: new Map(), deferred: [] }

    // Serve as many channels as possible through the fast path, and keep the rest for the general path. Only that
    // path reports the marker of a loss.
    const hasNewMarker = before.time < this.context.channels.purges.latest
    if (isInOrder && !hasNewMarker) {
      const direct = new DirectPush(this.builder, before)
      this.lastDirectPush = direct
      changed = changed.filter((channel) => !this.#pushDirectly(channel, direct, waking))
    }

    if (changed.length > 0) {
      for (const audience of groupAudiences(changed)) {
        try {
          this.#deliver(audience, waking)
        } catch (error) {
          this.#failSubscribers(error, audience.subscriptions)
        }
      }
    }

    if (waking.deferred.length > 0) this.#defer(waking)
  }

  /**
   * Serves all subscribers of a channel through the fast path (`DirectPush`). Returns false if the fast path cannot be
   * used.
   */
  #pushDirectly(channel: Channel, direct: DirectPush, waking: WakeRound): boolean {
    const { results } = this.context
    try {
      const delivery = direct.build(channel)
      if (!delivery) return false
      const buildWork = delivery.messages.reduce(
        (sum, { tail }) => sum + deliveryWork.message + tail.length * deliveryWork.byte,
        0,
      )
      // Iterate over a copy, because a poll leaves the channel when it gets its response.
      let work = buildWork
      for (const subscription of channel.subscribers.slice()) {
        const isWithinBudget = this.#charge(subscription, work, waking)
        work = copyShare * buildWork
        if (!isWithinBudget) waking.deferred.push(subscription)
        else if (subscription.isPush) results.push([subscription.subscriber], delivery)
        else if (this.#endPollIfDeliverable(subscription, delivery))
          results.sendPage([subscription.subscriber], delivery)
      }
    } catch (error) {
      this.#failSubscribers(error, channel.subscribers)
    }
    return true
  }

  /**
   * Charges the work of a delivery to the subscriber's principal. Returns false if that principal had already used up
   * its work budget in this step.
   */
  #charge({ principal }: WaitingSubscription, work: number, { workByPrincipal }: WakeRound): boolean {
    if (principal === undefined) return true
    const spent = workByPrincipal.get(principal) ?? 0
    workByPrincipal.set(principal, spent + work + sendWork)
    return spent <= this.context.options.maxStepWork
  }

  /** Tells the shell to resubmit the subscribers that this step had no work budget for. They resume from `before`. */
  #defer({ deferred, before }: WakeRound): void {
    const sharingCursor: Subscriber[] = []
    for (const subscription of deferred) {
      const { ahead, gap, subscriber } = subscription
      subscription.isBehind = true
      // Defer this subscriber on its own if its cursor is ahead of this node's log, or if it has missed messages and
      // has not been told yet. Such a subscriber must resume from its own cursor, not from the cursor that the other
      // deferred subscribers share.
      if (ahead || gap) this.#results.emit({ type: 'deferred', subscribers: [subscriber] })
      else sharingCursor.push(subscriber)
    }
    this.#results.emit({ type: 'deferred', subscribers: sharingCursor, cursor: formatPosition(before) })
  }

  /**
   * Serves one audience: the subscribers that have new messages on exactly the same channels. The deliveries are built
   * once for each group within the audience (see `groupKeyOf`).
   */
  #deliver(audience: Audience, { before, workByPrincipal, deferred }: WakeRound): void {
    const { results, options } = this.context
    const groups = new Map<number | WaitingSubscription, Group>()
    const mustResubscribe = this.context.mustResubscribe?.(audience.channels, before)
    for (const subscription of audience.subscriptions) {
      if (subscription.isBehind) continue
      const { principal, isPush } = subscription
      const key = groupKeyOf(subscription)
      let group = groups.get(key)

      const spent = principal === undefined ? 0 : (workByPrincipal.get(principal) ?? 0)
      const isUserOverBudget = spent > options.maxStepWork
      // Joining an existing group is cheap, so the step's work budget only limits the building of new deliveries.
      const isStepOverBudget = !group && results.work > options.maxStepWork
      if (mustResubscribe || isUserOverBudget || isStepOverBudget) {
        deferred.push(subscription)
        if (isPush && group?.deliveries[0]) this.#missedDeliveries.set(subscription, group.deliveries[0])
        continue
      }

      const share = group ? copyShare : 1
      if (!group) {
        group = this.#createGroup(subscription, audience.channels, before)
        groups.set(key, group)
      }
      if (principal !== undefined) workByPrincipal.set(principal, spent + share * group.work + sendWork)
      const [delivery] = group.deliveries
      if (!delivery) continue
      if (isPush || this.#endPollIfDeliverable(subscription, delivery)) group.subscribers.push(subscription.subscriber)
    }

    for (const { isPush, deliveries, subscribers } of groups.values()) {
      if (subscribers.length === 0) continue
      for (const delivery of deliveries) {
        if (isPush) results.push(subscribers, delivery)
        else results.sendPage(subscribers, delivery)
      }
    }
  }

  /** Builds the deliveries for the subscription `first`, as a group that other subscribers can join to share them. */
  #createGroup(first: WaitingSubscription, channels: readonly Channel[], before: Position): Group {
    const workBefore = this.#results.work
    const { isPush } = first
    const deliveries = isPush
      ? [...this.builder.buildPages(first, channels, before)]
      : this.builder.buildForPoll(first, channels, before)
    return { isPush, deliveries, work: this.#results.work - workBefore, subscribers: [] }
  }

  /**
   * Sends ephemeral messages to waiting subscribers. A poll ends as it would at its timeout, but with as many of the
   * newest messages as its limit allows.
   */
  sendEphemeral(subscriptions: readonly WaitingSubscription[], messages: readonly DeliveredEphemeral[]): void {
    const pushed: Subscriber[] = []
    const pollsByLimit = new Map<number, WaitingSubscription[]>()
    for (const subscription of subscriptions) {
      const limit = Math.min(subscription.limit, messages.length)
      if (subscription.isPush || subscription.isPushAhead) pushed.push(subscription.subscriber)
      else if (pollsByLimit.has(limit)) pollsByLimit.get(limit)?.push(subscription)
      else pollsByLimit.set(limit, [subscription])
    }
    if (pushed.length > 0) this.#results.pushEphemeral(pushed, messages)
    for (const [limit, polls] of pollsByLimit) this.#endPolls(polls, messages.slice(-limit))
  }

  /** Sends the current cursor to each of the given push subscribers that has received all messages. */
  refreshCursors(subscribers: readonly Subscriber[]): void {
    const current = subscribers.filter(
      ({ subscription }) => subscription instanceof WaitingSubscription && subscription.isCurrent,
    )
    if (current.length > 0) this.#results.push(current, this.builder.buildEmpty())
  }

  /** Ends each poll whose timeout has passed, with a response that has no messages but a current cursor. */
  expire(nowMs: number): void {
    this.#endPolls(this.#waiting.due(nowMs))
  }

  /** Ends the fraction `share` of all polls and push subscriptions, because the node is stopping. */
  end(share = 1): void {
    const selectShare = (all: readonly WaitingSubscription[]): WaitingSubscription[] =>
      all.slice(0, Math.ceil(all.length * share))
    this.#endPolls(selectShare(this.#waiting.allPolls()))

    const pushed = selectShare(this.#waiting.allPushSubscriptions())
    const current = pushed.filter(({ isCurrent }) => isCurrent).map(({ subscriber }) => subscriber)
    for (const subscription of pushed) this.#end(subscription)
    if (current.length > 0) this.#results.sendPage(current, this.builder.buildEmpty())
  }

  /**
   * Ends these polls with a response that has no messages from the log. A poll that is ahead of this node, or is owed a
   * gap, gets its own response. All others share one.
   */
  #endPolls(polls: readonly WaitingSubscription[], ephemeral: readonly DeliveredEphemeral[] = []): void {
    const sharingResponse: Subscriber[] = []
    for (const poll of polls) {
      const { isBehind, ahead, gap, subscriber, channels } = poll
      this.#end(poll)
      // Skip a deferred poll, because it is about to be resubmitted and receives its response then.
      if (isBehind) continue
      if (!ahead && !gap) {
        sharingResponse.push(subscriber)
        continue
      }
      const reading = this.builder.ofSubscription(poll, channels)
      const reason = gap ?? reading.missed
      this.#results.sendPage([subscriber], { ...this.builder.build(channels, reading, [], reason), ephemeral })
    }
    if (sharingResponse.length > 0) this.#results.sendPage(sharingResponse, { ...this.builder.buildEmpty(), ephemeral })
  }

  /**
   * Decides whether to respond to a poll with this delivery, and if so, ends the poll and returns true. A client of the
   * Tryton bus protocol is never sent a delivery without messages. Any gap event in such a delivery is saved, and sent
   * with the client's next message.
   */
  #endPollIfDeliverable(poll: WaitingSubscription, { messages, gap }: Delivery): boolean {
    if (poll.isLenient && messages.length === 0) {
      poll.gap = gap?.reason
      return false
    }
    this.#end(poll)
    return true
  }

  /**
   * Lets a poll wait for new messages. `ahead` is the poll's cursor, given only if the cursor is ahead of this node's
   * log. `gap` is a gap that has yet to be reported to the subscriber.
   */
  #addWaitingPoll(
    { subscriber, limit, waitMs, lenientMs, isPush }: Subscribe,
    channels: readonly Channel[],
    ahead?: Cursor,
    gap?: GapReason,
  ): void {
    // Round the deadline to an integer, because V8 would allocate a heap object for a fractional number.
    const untilMs = Math.ceil(this.#results.nowMs + waitMs)
    const poll = new WaitingSubscription(subscriber, channels, limit, untilMs, lenientMs !== undefined, ahead)
    poll.gap = gap
    subscriber.seenArrivals ??= this.context.values?.arrivals
    poll.isPushAhead = isPush === true
    this.#waiting.add(poll)
  }

  #end(subscription: WaitingSubscription): void {
    this.#results.work += subscription.channels.length
    this.#waiting.remove(subscription)
  }
}

/**
 * Returns the key by which `#deliver` groups subscriptions that have new messages on the same channels (an `Audience`).
 * Subscriptions with equal keys get the same deliveries, which are built only once.
 * - A subscription with its own cursor or a pending gap is its own key, so it is alone in its group.
 * - All other push subscriptions have the key 0.
 * - All other polls have their message limit as the key.
 */
const groupKeyOf = (subscription: WaitingSubscription): number | WaitingSubscription => {
  if (subscription.ahead || subscription.gap) return subscription
  const pushKey = 0
  return subscription.isPush ? pushKey : subscription.limit
}

/** Returns the subscriber's position if that position is ahead of this node's log, and otherwise undefined. */
const aheadOf = (start: ReadPosition): ReadPosition | undefined =>
  start.isAhead && !start.query.isFresh ? start : undefined

const withValues = (delivery: Delivery, values: ValuesPage | undefined): Delivery =>
  values ? { ...delivery, ...values } : delivery

const hasList = ({ name, ring }: Channel): boolean => ring.length > 0 && isPresenceName(name)
