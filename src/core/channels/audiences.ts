import type { Position } from '../log/record.js'
import type { Channel } from './channel.js'
import type { Subscription } from './subscription.js'

/** Subscribers to which the same has happened: in these of their channels, and in no others. */
export interface Audience {
  readonly channels: readonly Channel[]
  readonly subscriptions: readonly Subscription[]
}

/** Up to this many changed channels are listed for a subscriber. Longer lists would take memory for each subscription. */
const listedMax = 16

/** Subscribers of the same changed channels. */
export class AudienceGroup implements Audience {
  readonly subscriptions: Subscription[] = []
  size = 0
  /** Takes over the subscribers that also have this channel. */
  #next: { readonly channel: Channel; readonly group: AudienceGroup } | undefined

  constructor(
    private readonly changed: ReadonlySet<Channel>,
    /** The changed channels of these subscribers. Undefined if they are too many to list. */
    private listed: readonly Channel[] | undefined,
  ) {}

  get channels(): readonly Channel[] {
    return this.listed ?? this.subscriptions[0]?.channels.filter((channel) => this.changed.has(channel)) ?? []
  }

  /** Returns the group of a subscriber of this one that also has `channel`. */
  with(channel: Channel): AudienceGroup {
    if (this.#next?.channel !== channel) {
      const listed = this.listed && this.listed.length < listedMax ? [...this.listed, channel] : undefined
      // Most subscribers with many changed channels are soon alone.
      if (this.size === 1) {
        this.listed = listed
        return this
      }
      this.#next = { channel, group: new AudienceGroup(this.changed, listed) }
    }
    const { group } = this.#next
    this.size--
    group.size++
    return group
  }
}

/**
 * Returns each subscriber of the changed channels once. The cost depends on the changes only, and not on how many other
 * channels a subscriber has.
 */
export const audiencesOf = (changed: readonly Channel[]): readonly Audience[] => {
  const [only] = changed
  if (only && changed.length === 1) return [{ channels: changed, subscriptions: only.subscribers.slice() }]
  const start = new AudienceGroup(new Set(changed), [])
  const found: Subscription[] = []
  for (const channel of changed)
    for (const subscription of channel.subscribers) {
      if (!subscription.group) found.push(subscription)
      subscription.group = (subscription.group ?? start).with(channel)
    }
  const groups = new Set<AudienceGroup>()
  for (const subscription of found) {
    const { group } = subscription
    subscription.group = undefined
    group?.subscriptions.push(subscription)
    if (group) groups.add(group)
  }
  return [...groups]
}

/**
 * Work that one step does for subscribers with answers of their own, in units of about 0.1 µs. Other requests are served
 * before the next step.
 */
const workMax = 50_000
const messageWork = 40
const originWork = 16
const leaveWork = 4
/** Leaving this many channels is a small part of an answer. */
const freeChannels = 16

/**
 * Subscribers that the next steps will answer, because thousands of them may need different answers to one publish. Each is
 * at the position up to which it has been offered all messages. The values are the channels that may have changed since.
 */
export class PostponedSubscriptions extends Map<Subscription, readonly Channel[]> {
  work = 0

  get isOver(): boolean {
    return this.work > workMax
  }

  answered(channels: readonly Channel[], messages: number, origins = 0): void {
    this.work += channels.length + messages * messageWork + (messages + 1) * origins * originWork
  }

  /** A subscriber that is postponed again keeps its position and its turn. */
  postpone(subscription: Subscription, since: Position, changed: readonly Channel[]): void {
    const all = subscription.channels
    const earlier = this.get(subscription) ?? []
    if (earlier === all) return
    const isListed = all.length > listedMax && earlier.length + changed.length <= listedMax
    subscription.since ??= since
    this.set(subscription, isListed ? [...earlier, ...changed.filter((channel) => !earlier.includes(channel))] : all)
  }

  /** The stream has other channels now, so all of them must be read. */
  resubscribed(stream: Subscription): void {
    if (stream.since) this.set(stream, stream.channels)
  }

  /** Returns the position from which this subscriber goes on. */
  resume(subscription: Subscription): Position | undefined {
    const { since } = subscription
    if (since) this.delete(subscription)
    subscription.since = undefined
    return since
  }

  end(subscription: Subscription): void {
    this.resume(subscription)
    this.work += Math.max(0, subscription.channels.length - freeChannels) * leaveWork
  }
}
