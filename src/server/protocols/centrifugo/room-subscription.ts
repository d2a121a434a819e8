// A subscription to a presence room. It makes the client a member, and turns the room's lists into joins and leaves.
import { randomUUID } from 'node:crypto'
import type { Delivery } from '../../../core/step.js'
import type { Identity } from '../../http/access/authenticator.js'
import { type Authorized, isUnnamed } from '../../http/base-request.js'
import type { Output } from '../../runtime/rope.js'
import type { SubscribeRequest } from '../subscribing.js'
import type { Params } from './codec.js'
import { emptyRoom, type MemberList, toMemberEntry } from './encoder.js'
import { Subscription } from './subscription.js'

export class RoomSubscription extends Subscription {
  #list: MemberList = emptyRoom
  /** The members in the latest list that named them. The list of a very large room has only their number. */
  #lastMembers: NonNullable<MemberList['members']> = emptyRoom.members
  #wantsChanges = false

  start(authorized: Authorized, params: Params): Promise<void> {
    this.#wantsChanges = params.join_leave === true
    this.pushSubscription.follow(authorized, { last: 1 })
    return Promise.resolve()
  }

  /** The room's members. A client that has just joined is included, even if the room's latest list lacks it. */
  get list(): MemberList {
    const { count, members } = this.#list
    const [membership] = this.pushSubscription.memberships ?? []
    if (!membership || !members || members.has(membership.id)) return this.#list
    const entry = toMemberEntry(JSON.parse(Buffer.from(membership.entry, 'latin1').toString()))
    return { count: count + 1, members: new Map([...members, entry]) }
  }

  onStarted(): void {}

  /**
   * Replies to the subscribe command once the room's current list has arrived. Joins are pushed only after the reply,
   * so the members who were already in the room are not announced as joins.
   */
  onCaughtUp(): void {
    this.reply({ result: {} })
    if (this.#wantsChanges) this.#pushOwnJoin()
  }

  /** Announces the client's own join if the first list already has it. Otherwise a later list announces it. */
  #pushOwnJoin(): void {
    const id = this.pushSubscription.memberships?.[0]?.id
    const own = new Map([...this.#lastMembers].filter(([member]) => member === id))
    const { encoder, pushConnection } = this.owner
    if (own.size > 0) pushConnection.write(encoder.encodeChanges(this.channel, emptyRoom.members, own))
  }

  /**
   * Turns the room's newest member list into joins and leaves. Each list replaces all earlier lists, so a gap before it
   * does not matter. A gap without a list means that the room is empty.
   */
  encodeDelivery({ messages }: Delivery): Output {
    const { encoder } = this.owner
    const message = messages.at(-1)
    const before = this.#lastMembers
    this.#list = message ? encoder.parseList(message) : emptyRoom
    this.#lastMembers = this.#list.members ?? before
    const hasReplied = this.confirm === undefined
    return this.#wantsChanges && hasReplied ? encoder.encodeChanges(this.channel, before, this.#lastMembers) : ''
  }
}

/**
 * Returns how a client joins a room: as the user of its token, or else under the id of its connection. A client that
 * may not join only watches.
 */
export const chooseMembership = (
  identity: Identity,
  channel: string,
  tenant: string,
  client: string,
): SubscribeRequest => {
  const member = isUnnamed(identity) ? client : identity.user
  const joins = member !== undefined && mayPublish(identity, channel, tenant)
  return joins ? { member, presence_session: randomUUID() } : {}
}

export const mayPublish = (identity: Identity, channel: string, tenant: string): boolean => {
  try {
    identity.checkPublish?.(channel, tenant)
    return true
  } catch {
    return false
  }
}
