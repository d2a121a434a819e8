// Serves the observers that follow this node: sends them this node's commits, and accepts the publishes that they
// forward.
//
// Both members and observers have a `Followers`, which the message store calls for each commit. An observer first
// receives the committed records that it lacks from `PageSender`, and then every later commit in order. So an observer
// never delivers a message that a node failure could still undo.

import type { Refusal } from '../../shared/errors.js'
import type { CommitListener } from '../delivery/message-store.js'
import type { LamportOrderedLog } from '../log/lamport-ordered-log.js'
import type { NodeId } from '../log/node-id.js'
import type { LogEnd, Owned, StampedBlock } from '../log/record.js'
import { type Entry, type Run, sizeOfRun } from '../log/record-store.js'
import type {
  Committed,
  Following,
  Forward,
  KnownMember,
  MemberHeartbeat,
  ObserverMessage,
  ObserverState,
  Unfollowed,
} from '../peer-messages.js'
import type { LogContext } from '../replicated-log.js'
import type { Tombstones } from './tombstones.js'

/**
 * The interface through which `Followers` accesses the local node, a member or an observer, whose commits it sends to
 * observers.
 */
interface FollowedNode extends Pick<LogContext, 'options' | 'now' | 'self' | 'results'> {
  readonly orderedLog: LamportOrderedLog
  readonly tombstones: Tombstones
  readonly refusal: Refusal | undefined
  readonly clockMs: number
  readonly viewMembers: readonly KnownMember[]
  readonly allObservers: readonly ObserverState[]
  readonly behindMs: number
  readonly rank: number
  memberHeartbeat(): MemberHeartbeat
  onForward(from: NodeId, forward: Forward): void
}

/**
 * The observers that follow this node. All of them get the same frames, so each frame is encoded once. The node keeps
 * no backlog for a follower: after a disconnection, the follower requests the missing records from its own position.
 */
export class Followers implements CommitListener {
  /** The states that each follower has last reported: its own, and those of the observers that follow it. */
  readonly #reported = new Map<NodeId, readonly ObserverState[]>()
  /**
   * The parts of a large publish that each follower has sent so far. A follower sends them consecutively, so it has at
   * most one incomplete publish.
   */
  readonly #incomplete = new Map<NodeId, Forward>()
  readonly #followers = new Set<NodeId>()
  /** The records that were committed since the last frame was sent to the followers. */
  #runs: { origin: NodeId; first: number; records: Owned<StampedBlock>[] }[] = []
  /** The committed sequence number of each origin's log, just before the first record in `#runs` was committed. */
  #before: readonly LogEnd[] = []
  #bytes = 0
  #sentMs = Number.NEGATIVE_INFINITY

  constructor(private readonly log: FollowedNode) {}

  /**
   * All observers that follow this node, directly or through other observers. This node itself is never listed, even if
   * observers follow each other in a cycle. Nor are workers, which do not announce themselves.
   */
  get known(): readonly ObserverState[] {
    const observers = [...this.#reported.values()].flat()
    const byId = new Map(observers.map((observer) => [observer.id, observer]))
    byId.delete(this.log.self)
    return [...byId.values()]
  }

  get hasFollowers(): boolean {
    return this.#followers.size > 0
  }

  get ids(): Iterable<NodeId> {
    return this.#followers
  }

  /** The time at which `flush` will next have a frame to send. */
  get nextMs(): number {
    if (this.#followers.size === 0) return Number.POSITIVE_INFINITY
    const { observerPauseMs, heartbeatMs } = this.log.options
    return this.#sentMs + (this.#runs.length > 0 ? observerPauseMs : heartbeatMs)
  }

  /** Passes a message from an observer to its handler. */
  receive(from: NodeId, message: ObserverMessage): void {
    if (message.type === 'unfollow') this.#unfollow(from)
    else if (message.type === 'observers') this.#onObservers(from, message.observers)
    else if (message.type === 'forward') this.#onForwardPart(from, message)
    else if (message.type === 'ping') this.#onPing(from, message.sentMs)
  }

  #onObservers(from: NodeId, observers: readonly ObserverState[]): void {
    const { results } = this.log
    this.#reported.set(from, observers)
    results.emit({ type: 'send', to: [from], message: { type: 'directory', observers: this.log.allObservers } })
  }

  /**
   * Responds to an observer's ping: how far this node holds each log, and how suitable it is to follow. A node that
   * refuses clients reports the lowest rank.
   */
  #onPing(from: NodeId, sentMs: number): void {
    const { results, refusal, behindMs, rank, orderedLog } = this.log
    const have = orderedLog.logEnds()
    const fitness = refusal ? { behindMs: 0, isFollowed: false, rank: 0 } : { behindMs, rank }
    const message = { type: 'pong', sentMs, isFollowed: this.#followers.has(from), have, ...fitness } as const
    results.emit({ type: 'send', to: [from], message })
  }

  /** Collects the parts of a forwarded publish, and hands it to the log once the last part has arrived. */
  #onForwardPart(from: NodeId, part: Forward): void {
    const first = this.#incomplete.get(from)
    const isNext = first?.observer === part.observer && first.number === part.number
    const forward = isNext ? { ...part, messages: [...first.messages, ...part.messages] } : part
    this.#incomplete.delete(from)
    if (part.more) this.#incomplete.set(from, forward)
    else this.log.onForward(from, forward)
  }

  onUnlinked(peer: NodeId): void {
    this.#unfollow(peer)
    this.#incomplete.delete(peer)
  }

  #unfollow(peer: NodeId): void {
    this.#followers.delete(peer)
    this.#reported.delete(peer)
  }

  /**
   * Returns true if this node is ready to send catch-up pages to this observer. Otherwise tells the observer to follow
   * another node.
   */
  admits(observer: NodeId): boolean {
    const { refusal, results } = this.log
    if (refusal) results.emit({ type: 'send', to: [observer], message: { type: 'unfollowed', ready: false } })
    return !refusal
  }

  /**
   * Registers an observer to receive every commit from now on. This must happen in the same engine step that sends the
   * page which completes the observer's catch-up, so that the observer cannot miss a commit in between.
   */
  add(observer: NodeId, transfer: number): void {
    if (this.log.refusal) return
    this.log.results.emit({ type: 'send', to: [observer], message: this.#describeFollowing(transfer) })
    // If this is the first follower, clear the buffer of unsent commits. Anything in it is left over from earlier
    // followers, and is out of date.
    if (this.#followers.size === 0) this.#clear()
    this.#followers.add(observer)
  }

  #clear(): void {
    this.#runs = []
    this.#bytes = 0
  }

  /**
   * Returns the message that ends an observer's catch-up: how far each log is committed, and what is known of dead
   * nodes.
   */
  #describeFollowing(transfer: number): Following {
    const { orderedLog, tombstones, clockMs, viewMembers } = this.log
    return {
      type: 'following',
      transfer,
      memberHeartbeat: this.log.memberHeartbeat(),
      committed: orderedLog.origins.map(({ id, committed }) => [id, committed]),
      lost: orderedLog.origins.map((origin) => origin.floors.forCursor()),
      time: orderedLog.lastTime,
      forgotten: tombstones.forgotten,
      horizon: orderedLog.horizon,
      lossHorizon: orderedLog.lossHorizon,
      deadEnds: tombstones.deadEnds,
      retired: tombstones.retired,
      clockMs: Math.floor(clockMs),
      members: viewMembers,
      behindMs: this.log.behindMs,
    }
  }

  /**
   * Queues a newly committed run of records for the observers that follow this node. It must be called before eviction
   * can free the payloads.
   */
  commit(run: Run, nowMs: number): void {
    if (this.#followers.size === 0) return
    const size = sizeOfRun(run)
    const isFrameFull = this.#bytes > 0 && this.#bytes + size > this.log.options.maxPeerBatchBytes
    if (isFrameFull) this.#send(nowMs)

    const { origin, seq } = run[0]
    if (this.#runs.length === 0) this.#before = this.#position(run[0])
    this.#bytes += size
    const last = this.#runs.at(-1)
    // Copy the payload into a string, because the record may be evicted before the frame is sent.
    const borrowed = withoutDedupKey(run[0].borrow(run))
    const block = Object.assign(borrowed, { tail: borrowed.tail.toString() })
    if (last?.origin === origin.id) last.records.push(block)
    else this.#runs.push({ origin: origin.id, first: seq, records: [block] })
  }

  /**
   * Called if the record that was just committed is a duplicate. Observers then get its sequence number without the
   * payload.
   */
  markDuplicate(): void {
    const records = this.#runs.at(-1)?.records
    const last = records?.pop()
    if (last) records?.push({ ...last, head: '', tail: '' })
  }

  /**
   * Returns the last committed sequence number of each origin. If `next` is given, returns the numbers from just before
   * that record was committed.
   */
  #position(next?: Entry): LogEnd[] {
    const { ids, committed } = this.log.orderedLog
    return ids.map((id, slot) => {
      const seq = id === next?.origin.id ? next.seq - 1 : (committed[slot] as number)
      return [id, seq]
    })
  }

  flush(nowMs: number): void {
    if (nowMs >= this.nextMs) this.#send(nowMs)
  }

  /** Sends the buffered commits to all followers. Without commits, the frame serves as a heartbeat. */
  #send(nowMs: number): void {
    const before = this.#runs.length > 0 ? this.#before : this.#position()
    const message: Committed = {
      type: 'committed',
      memberHeartbeat: this.log.memberHeartbeat(),
      before,
      runs: this.#runs,
    }
    this.#clear()
    this.#sentMs = nowMs
    this.broadcast(message)
  }

  /** Sends one frame to all followers. */
  broadcast(message: Committed): void {
    if (this.#followers.size > 0) this.log.results.emit({ type: 'send', to: [...this.#followers], message })
  }

  /**
   * Tells all followers to resynchronize, and stops sending to them. Called when the log has changed other than by a
   * commit, and when this node is stopping.
   */
  restart(): void {
    if (this.#runs.length > 0) this.#send(this.log.now.ms)
    if (this.#followers.size === 0) return
    const message: Unfollowed = { type: 'unfollowed', ready: this.log.refusal === undefined }
    this.log.results.emit({ type: 'send', to: [...this.#followers], message })
    this.#followers.clear()
  }
}

/**
 * Returns a record without its idempotency key or producer. Observers need neither, because the members have already
 * decided which messages are duplicates.
 */
export const withoutDedupKey = (record: StampedBlock): StampedBlock => {
  if (!record.dedupKey) return record
  const { dedupKey: _dedupKey, number: _number, since: _since, preceding: _preceding, ...rest } = record
  return rest
}
