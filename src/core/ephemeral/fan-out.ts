// Delivers the ephemeral messages of one tick to the subscribers that wait on their channels, and counts the work.
import { missing } from '../../shared/missing.js'
import type { Channel, WaitingSubscription } from '../channels/channel.js'
import { isJoined, namesIn } from '../channels/names.js'
import { type Audience, groupAudiences } from '../delivery/audiences.js'
import { onChannels } from '../delivery/delivery-builder.js'
import type { MessageStore } from '../delivery/message-store.js'
import type { DeliveredMessage } from '../step.js'
import { type Arrival, ephemeralLimits, sizeOfEphemeral } from './limits.js'

/** One round of deliveries. Subscribers that follow the same channels share one delivery. */
export class FanOut {
  /** The work so far, in writes to a socket. */
  writes = 0
  /** For each publisher, the writes that its messages would have needed without those of the others. */
  readonly writesByPublisher = new Map<string, number>()
  readonly #writesBySubscriber = new Map<string, number>()

  constructor(private readonly arrivals: readonly Arrival[]) {}

  /** Delivers all messages. `storeOf` returns the store of a tenant, if the tenant is open at this node. */
  run(storeOf: (tenant: string) => MessageStore | undefined): void {
    // For each channel or pattern that has subscribers, the indexes of its messages in `arrivals`.
    const indexesByChannel = new Map<Channel, number[]>()
    for (const [index, { message }] of this.arrivals.entries()) {
      const { tenant, channel: names } = message
      const channels = storeOf(tenant)?.channels
      for (const name of namesIn(names)) {
        for (const channel of channels?.findSubscribed(tenant, name) ?? []) {
          const indexes = indexesByChannel.get(channel)
          if (!indexes) indexesByChannel.set(channel, [index])
          else if (indexes.at(-1) !== index) indexes.push(index)
        }
      }
    }

    for (const audience of groupAudiences([...indexesByChannel.keys()])) {
      const lists = audience.channels.map((channel) => indexesByChannel.get(channel) ?? missing())
      const indexes = lists.length === 1 ? (lists[0] ?? missing()) : [...new Set(lists.flat())].sort((a, b) => a - b)
      const arrivals = indexes.map((index) => this.arrivals[index] ?? missing())
      const store = storeOf(audience.channels[0]?.tenant ?? '') ?? missing()
      this.#deliver(store, audience, arrivals)
    }
  }

  /** Delivers `arrivals` to the subscribers of one audience. */
  #deliver(store: MessageStore, { channels, subscriptions }: Audience, arrivals: readonly Arrival[]): void {
    let bytes = 0
    let firstAcceptedMs = Number.POSITIVE_INFINITY
    for (const { message, acceptedMs } of arrivals) {
      bytes += sizeOfEphemeral(message)
      firstAcceptedMs = Math.min(firstAcceptedMs, acceptedMs)
    }
    const writesEach = 1 + bytes / ephemeralLimits.bytesPerWrite
    const admitted = subscriptions.filter((each) => this.#tryChargeSubscriber(each, writesEach))
    if (admitted.length === 0) return
    this.writes += writesEach * admitted.length
    this.#chargePublishers(arrivals, admitted.length)

    // A subscriber gets no message from before its subscription. It may have received that message at another node.
    const messages = arrivals.map((arrival) => toDelivered(store, arrival, channels))
    const sharing: WaitingSubscription[] = []
    for (const subscription of admitted) {
      const { sinceMs = 0 } = subscription.subscriber
      if (sinceMs <= firstAcceptedMs) {
        sharing.push(subscription)
        continue
      }
      const later = messages.filter((_, i) => sinceMs <= (arrivals[i] ?? missing()).acceptedMs)
      if (later.length > 0) store.subscribers.sendEphemeral([subscription], later)
    }
    store.subscribers.sendEphemeral(sharing, messages)
  }

  /** Charges a delivery to its subscriber's user. Returns false if the subscriber must not get it. */
  #tryChargeSubscriber({ principal, isBehind, isLenient }: WaitingSubscription, writes: number): boolean {
    // Tryton's clients resume from the id of their last message, so they cannot take a message without one.
    if (isBehind || isLenient) return false
    if (principal === undefined) return true
    const spent = this.#writesBySubscriber.get(principal) ?? 0
    this.#writesBySubscriber.set(principal, spent + writes)
    return spent < ephemeralLimits.maxSubscriberWrites
  }

  /** Charges each publisher one write for each subscriber, and the size of its own messages. */
  #chargePublishers(arrivals: readonly Arrival[], subscribers: number): void {
    let previous: string | undefined
    // The messages of one publisher are adjacent, because the inbox has a queue for each.
    for (const { message } of arrivals) {
      const { principal } = message
      const writesEach = Number(principal !== previous) + sizeOfEphemeral(message) / ephemeralLimits.bytesPerWrite
      const spent = this.writesByPublisher.get(principal) ?? 0
      this.writesByPublisher.set(principal, spent + writesEach * subscribers)
      previous = principal
    }
  }
}

/** Returns a message as the subscribers of `followed` see it. They never learn the names of its other channels. */
const toDelivered = (store: MessageStore, { message }: Arrival, followed: readonly Channel[]): DeliveredMessage => {
  const { tenant, channel, tail, producer, sequence } = message
  const attributes = `,"ephemeral":true,"producer":"${producer}","sequence":${sequence}${message.attributes}`
  const delivered = { channel, head: '', tail, id: '', late: false, attributes }
  if (!isJoined(channel)) return delivered

  const isFollowed = (name: string): boolean =>
    store.channels.findSubscribed(tenant, name).some((each) => followed.includes(each))
  return onChannels(delivered, namesIn(channel).filter(isFollowed))
}
