// Delivers the ephemeral messages of one tick to the subscribers that wait on their channels, and counts the work.
import { missing } from '../../shared/missing.js'
import type { Channel, WaitingSubscription } from '../channels/channel.js'
import { namesIn } from '../channels/names.js'
import { groupAudiences } from '../delivery/audiences.js'
import type { MessageStore } from '../delivery/message-store.js'
import { type Arrival, toDelivered } from './arrival.js'
import { ephemeralLimits, sizeOfEphemeral } from './limits.js'
import { trimDelivery } from './trim.js'
import { ValuesCursor } from './values-cursor.js'

/** One of the channel names of a message. `order` is its place among all names of all messages. */
interface Target {
  readonly arrival: Arrival
  readonly name: string
  readonly order: number
}

/** One round of deliveries. Subscribers that follow the same channels share one delivery. */
export class FanOut {
  /** The work so far, in writes to a socket. */
  writes = 0
  /** For each publisher, the writes that its messages would have needed without those of the others. */
  readonly writesByPublisher = new Map<string, number>()
  readonly #writesBySubscriber = new Map<string, number>()

  constructor(
    private readonly arrivals: readonly Arrival[],
    private readonly nowMs: number,
    /** False if earlier messages still wait, because their publishers are paused. */
    private readonly isComplete: boolean,
  ) {}

  /** Delivers all messages. `storeOf` returns the store of a tenant, if the tenant is open at this node. */
  run(storeOf: (tenant: string) => MessageStore | undefined): void {
    // For each channel or pattern that has subscribers, the names that it matches.
    const targetsByChannel = new Map<Channel, Target[]>()
    let order = 0
    for (const arrival of this.arrivals) {
      const { tenant, channel: names } = arrival.message
      const channels = storeOf(tenant)?.channels
      for (const name of namesIn(names)) {
        const target = { arrival, name, order: order++ }
        for (const channel of channels?.findSubscribed(tenant, name) ?? []) {
          const targets = targetsByChannel.get(channel)
          if (targets) targets.push(target)
          else targetsByChannel.set(channel, [target])
        }
      }
    }

    for (const audience of groupAudiences([...targetsByChannel.keys()])) {
      // Nothing is prepared for subscribers that get nothing, because nobody would be charged for that work.
      const subscriptions = audience.subscriptions.filter((each) => this.#mayReceive(each))
      if (subscriptions.length === 0) continue
      const { channels } = audience
      const lists = channels.map((channel) => targetsByChannel.get(channel) ?? missing())
      this.#deliver(storeOf(channels[0]?.tenant ?? '') ?? missing(), subscriptions, lists)
    }
  }

  /** Delivers the messages of one audience. `lists` has the targets of each of its channels. */
  #deliver(store: MessageStore, subscriptions: readonly WaitingSubscription[], lists: readonly Target[][]): void {
    const namesByArrival = mergeTargets(lists)
    const untrimmedCount = namesByArrival.size
    const bytes = trimDelivery(namesByArrival)
    const arrivals = [...namesByArrival.keys()]
    const matches = lists.reduce((sum, { length }) => sum + length, 0)
    const mergeWrites = (matches - arrivals.length) / ephemeralLimits.matchesPerWrite
    let firstOrder = Number.POSITIVE_INFINITY
    for (const { order } of arrivals) firstOrder = Math.min(firstOrder, order)
    const writesEach = 1 + bytes / ephemeralLimits.bytesPerWrite + mergeWrites / subscriptions.length
    const admitted = subscriptions.filter((each) => this.#tryChargeSubscriber(each, writesEach))
    this.writes += writesEach * admitted.length
    this.#chargePublishers(namesByArrival, admitted.length)

    if (this.isComplete && arrivals.length === untrimmedCount) advancePolls(admitted, arrivals)

    // A subscriber gets no message that had arrived before its subscription. It may have read a newer value since.
    const messages = arrivals.map((arrival) =>
      toDelivered(arrival, namesByArrival.get(arrival) ?? missing(), this.nowMs),
    )
    const sharing: WaitingSubscription[] = []
    for (const subscription of admitted) {
      const { seenArrivals = 0 } = subscription.subscriber
      if (seenArrivals < firstOrder) {
        sharing.push(subscription)
        continue
      }
      const later = messages.filter((_, i) => seenArrivals < (arrivals[i] ?? missing()).order)
      if (later.length > 0) store.subscribers.sendEphemeral([subscription], later)
    }
    store.subscribers.sendEphemeral(sharing, messages)
  }

  /** False if a subscriber cannot take ephemeral messages now, or its user has had its share of this round. */
  #mayReceive({ principal, isBehind, isLenient }: WaitingSubscription): boolean {
    // Tryton's clients resume from the id of their last message, so they cannot take a message without one.
    if (isBehind || isLenient) return false
    if (principal === undefined) return true
    return (this.#writesBySubscriber.get(principal) ?? 0) < ephemeralLimits.maxSubscriberWrites
  }

  /** Charges a delivery to its subscriber's user. Returns false if the subscriber must not get it. */
  #tryChargeSubscriber(subscription: WaitingSubscription, writes: number): boolean {
    if (!this.#mayReceive(subscription)) return false
    const { principal } = subscription
    if (principal === undefined) return true
    const spent = this.#writesBySubscriber.get(principal) ?? 0
    this.#writesBySubscriber.set(principal, spent + writes)
    return true
  }

  /** Charges each publisher one write for each subscriber, and the size and the names of its own messages. */
  #chargePublishers(namesByArrival: ReadonlyMap<Arrival, readonly string[]>, subscribers: number): void {
    let previous: string | undefined
    // The messages of one publisher are adjacent, because the inbox has a queue for each.
    for (const [{ message }, names] of namesByArrival) {
      const { principal } = message
      const writesEach = Number(principal !== previous) + sizeOfEphemeral(message) / ephemeralLimits.bytesPerWrite
      const spent = this.writesByPublisher.get(principal) ?? 0
      const mergeWrites = (names.length - 1) / ephemeralLimits.matchesPerWrite
      this.writesByPublisher.set(principal, spent + writesEach * subscribers + mergeWrites)
      previous = principal
    }
  }
}

/**
 * Moves the `valuesCursor` of each poll that gets all these messages past them. Any other poll keeps its cursor, so the
 * next one reads what this one has missed.
 */
const advancePolls = (subscriptions: readonly WaitingSubscription[], arrivals: readonly Arrival[]): void => {
  const advanced = new Map<string, string>()
  const advance = (text: string): string =>
    new ValuesCursor(text).advance(arrivals.map(({ message }) => message)).toString()
  for (const { subscriber, isPush, limit } of subscriptions) {
    if (isPush || limit < arrivals.length || subscriber.valuesCursor === undefined) continue
    subscriber.valuesCursor = advanced.getOrInsertComputed(subscriber.valuesCursor, advance)
  }
}

/** Returns the messages of these lists in their order, each with those of its names that are in any list. */
const mergeTargets = (lists: readonly Target[][]): Map<Arrival, string[]> => {
  const isSingle = lists.length === 1
  const targets = isSingle ? (lists[0] ?? missing()) : [...new Set(lists.flat())].sort((a, b) => a.order - b.order)
  const namesByArrival = new Map<Arrival, string[]>()
  for (const { arrival, name } of targets) {
    const names = namesByArrival.get(arrival)
    if (names) names.push(name)
    else namesByArrival.set(arrival, [name])
  }
  return namesByArrival
}
