// Groups the subscribers of the changed channels, so that one response can be built for each group.

import type { Channel, SubscriberGroup, WaitingSubscription } from '../channels/channel.js'

/**
 * A group of subscribers that can share one response, because among the channels with new messages they all follow
 * exactly the same ones (`channels`).
 */
export interface Audience {
  readonly channels: readonly Channel[]
  readonly subscriptions: readonly WaitingSubscription[]
}

/**
 * A group of subscribers stores the list of its channels with new messages only if the list has at most this many
 * entries. Longer lists are computed on demand, because storing them for every group would take too much memory.
 */
const maxListed = 16

/**
 * A set of subscribers that have the same changed channels. `groupAudiences` splits the groups channel by channel
 * (partition refinement).
 */
class AudienceGroup implements Audience, SubscriberGroup {
  readonly subscriptions: WaitingSubscription[] = []
  size = 0
  /**
   * The group that `moveSubscriber` created last. It takes this group's subscribers that also follow `channel`.
   */
  #next: { readonly channel: Channel; readonly group: AudienceGroup } | undefined

  constructor(
    private readonly changed: ReadonlySet<Channel>,
    /**
     * The channels with new messages that this group's subscribers follow, or undefined if there are too many to list.
     */
    private listed: readonly Channel[] | undefined,
  ) {}

  get channels(): readonly Channel[] {
    return this.listed ?? this.subscriptions[0]?.channels.filter((channel) => this.changed.has(channel)) ?? []
  }

  /**
   * Accounts for one subscriber of this group that also follows `channel`, and returns the group to which the caller
   * must assign it. Normally that is the group for this group's channels plus `channel`, and the `size` of both groups
   * is updated. If no such group exists yet and the subscriber is alone here, this group itself gains `channel` and is
   * returned.
   */
  moveSubscriber(channel: Channel): AudienceGroup {
    if (this.#next?.channel !== channel) {
      const listed = this.listed && this.listed.length < maxListed ? [...this.listed, channel] : undefined
      // If the subscriber is the only member of this group, update the group in place. Otherwise a new group would be
      // allocated for each of the subscriber's channels that has new messages.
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
 * Groups the subscribers of the changed channels by which of those channels they follow. The cost depends only on the
 * changed channels, not on how many other channels a subscriber has.
 */
export const groupAudiences = (changed: readonly Channel[]): readonly Audience[] => {
  const [only] = changed
  if (only && changed.length === 1) return [{ channels: changed, subscriptions: only.subscribers.slice() }]

  // Move each subscriber to a more specific group for each changed channel that it follows.
  const start = new AudienceGroup(new Set(changed), [])
  const found: WaitingSubscription[] = []
  for (const channel of changed) {
    for (const subscription of channel.subscribers) {
      if (!subscription.group) found.push(subscription)
      const group = subscription.group ?? start
      subscription.group = group.moveSubscriber(channel)
    }
  }

  // Collect the subscribers of each final group, and clear their temporary marks.
  const groups = new Set<SubscriberGroup>()
  for (const subscription of found) {
    const { group } = subscription
    subscription.group = undefined
    if (!group) continue
    group.subscriptions.push(subscription)
    groups.add(group)
  }
  return [...groups]
}
