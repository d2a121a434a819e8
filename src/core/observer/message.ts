import type { NodeId } from '../log/node-id.js'
import type { OwnedMessage, Record } from '../log/record.js'
import type { LogEnd, Message } from '../mesh/message.js'
import type { Outcome } from '../protocol.js'

/** Observer to source: I show everything up to these numbers. Send me the rest, and then what you commit. */
export interface Follow {
  readonly type: 'follow'
  /** The answer repeats it. Answers to earlier requests are ignored. */
  readonly number: number
  readonly have: readonly LogEnd[]
}

/** Observer to source: send me nothing more. */
export interface Unfollow {
  readonly type: 'unfollow'
}

/** The last sign of life of a member. It passes from observer to observer. */
export interface Pulse {
  readonly member: NodeId
  /** Rises with each message of the member. */
  readonly counter: number
}

/** Where the log of a dead origin ends, and how far members were that had committed all of it. See `Tombstones`. */
export interface DeadEnd {
  readonly id: NodeId
  readonly seq: number
  readonly after: readonly LogEnd[]
}

/** How to find a node. */
export interface KnownMember {
  readonly id: NodeId
  readonly name: string
  /** host:port of its peer port. */
  readonly address: string
  /** Base URL of its client port. */
  readonly url: string
}

/** Clocks, in milliseconds of the calendar. */
export interface SourceClocks {
  /** The clock of the cluster. */
  readonly clusterMs: number
  /** When the view began, by the earliest clock of all nodes. */
  readonly viewSinceMs: number
  /** What the latest clock of all nodes shows. */
  readonly latestMs: number
}

/** Source to observer: with the copies before this message, you have all that I show. What I commit follows. */
export interface Following {
  readonly type: 'following'
  readonly number: number
  readonly pulse: Pulse
  /** Up to where each origin is committed. */
  readonly committed: readonly LogEnd[]
  /** One for each of `committed`: see `OriginLog.lost`. */
  readonly lost: readonly number[]
  /** The latest Lamport time that is committed. */
  readonly time: number
  readonly forgotten: readonly LogEnd[]
  readonly horizon: number
  readonly deadEnds: readonly DeadEnd[]
  readonly clocks: SourceClocks
  readonly members: readonly KnownMember[]
}

/** Records of one origin that were committed one after the other. */
export interface CommittedRun {
  readonly origin: NodeId
  readonly first: number
  readonly records: readonly Record[]
}

/** Source to observers: these records were committed, in this order. Without records, it is a sign of life. */
export interface Committed {
  readonly type: 'committed'
  readonly pulse: Pulse
  /** Where the member was before the first record. Message ids follow from this. */
  readonly before: readonly LogEnd[]
  readonly runs: readonly CommittedRun[]
}

/** Source to observers: I send you nothing more. If I am ready, follow me again; otherwise follow another node. */
export interface Unfollowed {
  readonly type: 'unfollowed'
  readonly ready: boolean
}

/** Names a publish: the observer that accepted it, and its number there. */
export interface ForwardId {
  readonly observer: NodeId
  readonly number: number
}

/** Observer to source: please publish this. */
export interface Forward extends ForwardId {
  readonly type: 'forward'
  /** Since the client sent it. */
  readonly ageMs: number
  readonly ack: 'all' | 'local'
  readonly minCopies: number
  readonly messages: readonly OwnedMessage[]
  /** Further messages of this publish follow. */
  readonly more: boolean
}

/** Source to observer: what became of a publish. */
export interface Forwarded extends ForwardId {
  readonly type: 'forwarded'
  readonly outcome: Outcome
}

/** What an observer says of itself. */
export interface ObserverState extends Omit<KnownMember, 'address'> {
  readonly ready: boolean
  /** Number of waiting subscribers. */
  readonly subscribers: number
}

/** Observer to source, once a second: these are I and the observers that follow me. */
export interface Presence {
  readonly type: 'presence'
  readonly observers: readonly ObserverState[]
}

/** What observers and their sources say to each other, besides `copies`. */
export type ObserverMessage = Presence | Follow | Unfollow | Following | Committed | Unfollowed | Forward | Forwarded

const types: ReadonlySet<Message['type']> = new Set<ObserverMessage['type']>([
  'follow',
  'unfollow',
  'following',
  'committed',
  'unfollowed',
  'forward',
  'forwarded',
  'presence',
])

export const isOfObserver = (message: Message): message is ObserverMessage => types.has(message.type)
