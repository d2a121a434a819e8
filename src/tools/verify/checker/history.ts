// The format of the history that `carillon verify` records: one JSON object per line, for each publish, delivery, fault
// and membership change. The clients of a run write these records, and the checker reads nothing else, so a saved
// history can be checked again later.

/**
 * The records of a history, which `carillon verify` writes as one JSON object per line, and which is all that the
 * checker looks at. `at` is in milliseconds from the start of the run. Messages, publishers, subscribers and nodes are
 * identified by their names.
 */
export type HistoryRecord =
  | Start
  | PublishEvent
  | ResultEvent
  | SubscribeEvent
  | ReadStart
  | PositionEvent
  | Deliver
  | GapEvent
  | Failed
  | Fault
  | ViewEvent
  | MemberChange
  | MemberList
  | Done
  | EndEvent

interface Timed {
  readonly at: number
}

export interface Start extends Timed {
  readonly type: 'start'
  readonly format: 1
  /** The wall-clock date and time at which the run started. */
  readonly date: string
  readonly seed: string
  /**
   * True if the cluster has no users besides this test, and retains all messages. A subscriber that reads from
   * `earliest` must then receive every message.
   */
  readonly own: boolean
  /** The names of the cluster's members, without observers. */
  readonly nodes: readonly string[]
  /** True if a node needs a majority of the members to serve. A single node and nodes on JetStream do not. */
  readonly hasMajority?: boolean
  /** The number of messages and the kinds of faults that the run was asked for. It may achieve less. */
  readonly planned?: { readonly messages: number; readonly faults: readonly FaultName[] }
  readonly channels: readonly string[]
}

/**
 * One attempt to publish a message. All attempts for a message have the same content, and the same idempotency key or
 * sequence number.
 */
export interface PublishEvent extends Timed {
  readonly type: 'publish'
  readonly message: string
  readonly try: number
  readonly publisher: string
  readonly node: string
  readonly by: 'http' | 'ws'
  readonly channel: string
  /** The second channel, if the message is published to two channels. */
  readonly also?: string
  /**
   * The message's idempotency key, if any. A message that has neither a key nor a producer id is never retried, because
   * the node could not deduplicate it.
   */
  readonly key?: string
  readonly producer?: string
  readonly sequence?: number
  /** A hash of the message's content. */
  readonly sum: string
  readonly minReplicas?: number
}

/** The result of one attempt to publish. `refused` means that this attempt certainly did not store the message. */
export interface ResultEvent extends Timed {
  readonly type: 'result'
  readonly message: string
  readonly try: number
  readonly outcome: 'acknowledged' | 'refused' | 'unknown'
  readonly id?: string
  readonly replicas?: number
  readonly duplicate?: true
  readonly why?: string
}

export interface SubscribeEvent extends Timed {
  readonly type: 'subscribe'
  readonly subscriber: string
  /** All channels that the subscriber must receive, whether it names them or matches them by its pattern. */
  readonly channels: readonly string[]
  readonly pattern?: string
  readonly from: 'now' | 'earliest'
}

interface SubscriberEvent extends Timed {
  readonly subscriber: string
  readonly node: string
  readonly transport: string
}

/** Records that a subscriber starts reading at a node, from its last cursor. */
export interface ReadStart extends SubscriberEvent {
  readonly type: 'read'
  readonly cursor: string
}

/** Records that a subscriber's cursor moved without a message, or that a poll returned no messages. */
export interface PositionEvent extends SubscriberEvent {
  readonly type: 'position'
  readonly cursor: string
  /** True if the node has reported that it has no further messages for this subscriber. */
  readonly isEnd?: true
}

/** Records that a subscriber received a message. The message's id becomes the subscriber's cursor. */
export interface Deliver extends SubscriberEvent {
  readonly type: 'deliver'
  readonly message: string
  readonly id: string
  readonly channel: string
  readonly channels?: readonly string[]
  readonly sum: string
  /** The received text, if it differs from the published one. */
  readonly text?: string
}

export interface GapEvent extends SubscriberEvent {
  readonly type: 'gap'
  readonly reason: string
  readonly oldest?: string
}

/** Records that a subscriber's request or push connection has failed. */
export interface Failed extends SubscriberEvent {
  readonly type: 'failed'
  readonly why: string
}

/**
 * The value of `Failed.why` when a subscriber resumes by Centrifugo's protocol and the node replies that it cannot
 * recover the missed messages. The subscriber then retries from the same cursor, with a random transport.
 */
export const notRecovered = 'recovered: false'

export type FaultName = 'kill' | 'pause' | 'cut' | 'crash'

export interface Fault extends Timed {
  readonly type: 'fault'
  readonly fault: FaultName
  readonly phase: 'begin' | 'end'
  readonly node: string
  /** Details of the fault. For a network fault, these are its kind and the affected nodes. */
  readonly how?: string
  /** True if the fault only slows the network down, so that the cluster should not exclude any node. */
  readonly mild?: true
}

/**
 * Records that a node reports a new view. `since` is the last time at which the node was seen with its previous view.
 */
export interface ViewEvent extends Timed {
  readonly type: 'view'
  readonly node: string
  readonly since: number
  /** The id of the node's view, or an empty string if the node does not respond. */
  readonly view: string
  readonly members: readonly string[]
  readonly ready: boolean
}

/**
 * Records that a member of the presence room has connected, has closed its last connection but will reconnect, or has
 * left permanently.
 */
export interface MemberChange extends Timed {
  readonly type: 'member'
  readonly member: string
  readonly phase: 'connected' | 'closed' | 'left'
  readonly transport: string
  /** True if the client explicitly left the room when it closed this connection, instead of just disconnecting. */
  readonly sendsLeave?: boolean
  /** The node of the closed connection. Undefined if the client was between two nodes. */
  readonly node?: string | undefined
  /** If the client has used several nodes, the milliseconds since it last connected. */
  readonly sinceFailoverMs?: number | undefined
}

/** Records that a watcher (a client that observes the presence room) has received a new member list. */
export interface MemberList extends Timed {
  readonly type: 'members'
  /**
   * True if this record is about channel occupancy instead of presence. Each member subscribes to a channel of its own,
   * and `members` then lists the members whose channel the watcher sees as occupied.
   */
  readonly isOccupancy?: true
  readonly watcher: string
  readonly members: readonly string[]
}

/** Records that a subscriber has finished. `complete` is true if it received the last message of each channel. */
export interface Done extends Timed {
  readonly type: 'done'
  readonly subscriber: string
  readonly complete: boolean
}

export interface EndEvent extends Timed {
  readonly type: 'end'
  /** False if the run was interrupted. Missing messages then do not count as violations. */
  readonly complete: boolean
  /** If a phase of the test timed out, a description of what it was waiting for. */
  readonly stuck?: string | undefined
}

const types: ReadonlySet<string> = new Set<HistoryRecord['type']>([
  'start',
  'publish',
  'result',
  'subscribe',
  'read',
  'position',
  'deliver',
  'gap',
  'failed',
  'fault',
  'view',
  'member',
  'members',
  'done',
  'end',
])

/** Parses one line of a history. Returns undefined if the line is not a valid record. */
const parseLine = (text: string): HistoryRecord | undefined => {
  try {
    const line = JSON.parse(text)
    return types.has(line.type) && typeof line.at === 'number' ? line : undefined
  } catch {
    return undefined
  }
}

/** Parses a history. Throws SyntaxError with the line number. An incomplete last line is ignored. */
export const readHistory = (text: string): readonly HistoryRecord[] => {
  const texts = text.split('\n')
  const lines: HistoryRecord[] = []
  texts.forEach((each, i) => {
    if (each.trim() === '') return
    const line = parseLine(each)
    if (line) lines.push(line)
    else if (i < texts.length - 1) throw new SyntaxError(`line ${i + 1} is not a history record`)
  })
  const [first] = lines
  if (first?.type !== 'start' || first.format !== 1)
    throw new SyntaxError('the first record must have the type start and the format 1')
  return lines
}
