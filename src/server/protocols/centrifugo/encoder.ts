// Builds the WebSocket frames of one encoding. A delivery that goes to many subscribers is encoded only once.

import { LRUCache } from 'lru-cache'
import { bytesIn, isBinary } from '../../../core/log/record.js'
import type { DeliveredEphemeral, DeliveredMessage, Delivery } from '../../../core/step.js'
import type { ByteString } from '../../../shared/byte-string.js'
import { LastResult } from '../../http/response.js'
import { FrameBatch, isCompressible } from '../../http/websocket/frame-batch.js'
import { encodeFrame } from '../../http/websocket/frames.js'
import { type Output, RopeBuilder } from '../../runtime/rope.js'
import { encodePayloadRest, encodePayloadStart } from '../subscribing.js'
import type { Codec } from './codec.js'
import { computeOffset } from './recovery.js'

/** A member of a presence room, as the protocol's `ClientInfo`. */
interface Member {
  readonly user: string
  readonly client: string
  readonly conn_info: Buffer | undefined
  readonly chan_info: Buffer | undefined
}

/** The members of a presence room by id. `members` is undefined if the room is too large to be listed. */
export interface MemberList {
  readonly count: number
  readonly members: ReadonlyMap<string, Member> | undefined
}

export const emptyRoom = { count: 0, members: new Map<string, Member>() } satisfies MemberList

/** The total length of the member lists that are cached, so that all subscribers of a room share one parsed list. */
export const maxCachedListBytes = 2 ** 23

/** Returns a message's JSON, as the native transports deliver it: with the field `message_id`, if it has an id. */
const toJson = (message: DeliveredMessage | DeliveredEphemeral): ByteString =>
  ('id' in message ? encodePayloadStart(message) : '{') + encodePayloadRest(message)

const noAttributes = {}

const toJsonBytes = (value: unknown): Buffer | undefined =>
  value === undefined ? undefined : Buffer.from(JSON.stringify(value))

/** Converts an element of a room's member list into an entry of `MemberList.members`. */
export const toMemberEntry = ({ id, info, state }: { id: string; info: unknown; state: unknown }): [string, Member] => [
  id,
  { user: id, client: id, conn_info: toJsonBytes(info), chan_info: toJsonBytes(state) },
]

export class Encoder {
  /** The pushes for the messages of a delivery. */
  readonly publications = new LastResult((delivery: Delivery) => {
    const messages = [...delivery.messages, ...(delivery.ephemeral ?? [])]
    const toPush = (message: DeliveredMessage | DeliveredEphemeral): object => ({
      push: { channel: message.channel, pub: this.toPublication(message) },
    })
    if (!isCompressible(delivery)) return this.encode(messages.map(toPush))
    const { codec } = this
    const format = codec.isBinary ? 'centrifuge-protobuf' : 'centrifuge-json'
    const batch = new FrameBatch()
    for (const message of messages) batch.addMessage(message, format, '', codec.encode(toPush(message)), codec.isBinary)
    return batch
  })
  /**
   * The latest result of `encodeChanges`, with its arguments as `key`. It is cached, because the subscribers of a room
   * ask for the same result one after the other.
   */
  #changes: { readonly key: readonly unknown[]; readonly frames: Output } | undefined
  readonly #lists = new LRUCache<string, MemberList>({ maxSize: maxCachedListBytes })

  constructor(readonly codec: Codec) {}

  /** Converts a message to the protocol's `Publication`. An ephemeral one has no offset, so no SDK moves its position. */
  toPublication(message: DeliveredMessage | DeliveredEphemeral): object {
    const { attributes } = message
    // `attributes` is a fragment of a JSON object that begins with a comma.
    const { sender, traceparent } = attributes
      ? JSON.parse(`{${Buffer.from(attributes.slice(1), 'latin1')}}`)
      : noAttributes
    const isStored = 'id' in message
    const isRaw = isBinary(message) && this.codec.isBinary
    const isBase64 = isBinary(message) && !isRaw
    const tags = {
      ...(!isStored && { ephemeral: 'true' }),
      ...(isBase64 && { binary: 'true' }),
      ...(traceparent && { traceparent }),
    }
    return {
      data: Buffer.from(isRaw ? bytesIn(message) : toJson(message), 'latin1'),
      offset: isStored ? computeOffset(message.id) : undefined,
      info: sender === undefined ? undefined : { user: sender },
      tags: !isStored || isBase64 || traceparent ? tags : undefined,
    }
  }

  /** Returns one frame for each reply. */
  encode(replies: readonly object[]): Output {
    const builder = new RopeBuilder()
    for (const reply of replies) builder.add(encodeFrame(this.codec.encode(reply), this.codec.isBinary))
    return builder.end()
  }

  /** Parses a message of a presence channel. */
  parseList(message: DeliveredMessage): MemberList {
    const cached = this.#lists.get(message.tail)
    if (cached) return cached
    const { count, members } = JSON.parse(Buffer.from(toJson(message), 'latin1').toString())
    const list: MemberList = { count, members: members && new Map(members.map(toMemberEntry)) }
    this.#lists.set(message.tail, list, { size: message.tail.length })
    return list
  }

  /** Returns the leave and join pushes that lead from one member list to the next. */
  encodeChanges(channel: string, before: ReadonlyMap<string, Member>, after: ReadonlyMap<string, Member>): Output {
    const key = [channel, before, after]
    if (this.#changes?.key.every((each, i) => each === key[i])) return this.#changes.frames

    /** Returns a push of this type for each of `members` that is not among `others`. */
    const toPushes = (type: string, members: typeof before, others: typeof before) =>
      [...members].flatMap(([id, info]) => (others.has(id) ? [] : { push: { channel, [type]: { info } } }))
    const leaves = toPushes('leave', before, after)
    const joins = toPushes('join', after, before)
    this.#changes = { key, frames: this.encode([...leaves, ...joins]) }
    return this.#changes.frames
  }
}
