import type { CommitListener } from '../channels/message-store.js'
import type { NodeId } from '../log/node-id.js'
import type { Record } from '../log/record.js'
import type { Entry } from '../log/store/entry.js'
import type { ClusterLog } from '../mesh/cluster-log.js'
import type { LogEnd } from '../mesh/message.js'
import { serve } from '../mesh/state-transfer.js'
import { ForwardParts } from './forward-parts.js'
import type { Committed, Follow, Following, ObserverMessage, ObserverState, Unfollowed } from './message.js'

/** Observers have no keys: members decide them. */
export const withoutKey = <R extends Record>(record: R): R => {
  const { key, digest: _, forwardId: _id, seen: _seen, holdMs: _hold, more, ...rest } = record
  return key === undefined && more === undefined ? record : (rest as R)
}

/**
 * The observers that follow this node. All of them get the same messages, which are thus encoded once.
 * The node keeps nothing for a follower. One that was cut off asks again, with the numbers that it has.
 */
export class Followers implements CommitListener {
  readonly known: KnownObservers
  readonly #log: ClusterLog
  readonly #received = new ForwardParts()
  readonly #followers = new Set<NodeId>()
  /** Committed since the last message, and where the log was before that. */
  #runs: { origin: NodeId; first: number; records: Record[] }[] = []
  #before: readonly LogEnd[] = []
  #bytes = 0
  #sentMs = Number.NEGATIVE_INFINITY

  constructor(log: ClusterLog) {
    this.#log = log
    this.known = new KnownObservers(log.self)
  }

  /** When `flush` has something to send. */
  get nextMs(): number {
    if (this.#followers.size === 0) return Number.POSITIVE_INFINITY
    const { observerPauseMs, heartbeatMs } = this.#log.options
    return this.#sentMs + (this.#runs.length > 0 ? observerPauseMs : heartbeatMs)
  }

  receive(from: NodeId, message: ObserverMessage): void {
    if (message.type === 'follow') this.#follow(from, message)
    else if (message.type === 'unfollow') this.#unfollow(from)
    else if (message.type === 'presence') this.known.heard(from, message.observers)
    else if (message.type === 'forward') {
      const forward = this.#received.add(from, message)
      if (forward) this.#log.forwarded(from, forward)
    }
  }

  unlinked(peer: NodeId): void {
    this.#unfollow(peer)
    this.#received.drop(peer)
  }

  #unfollow(peer: NodeId): void {
    this.#followers.delete(peer)
    this.known.unlinked(peer)
  }

  /**
   * Sends what the observer lacks. If all of it fits into one answer, the observer follows from this moment on: no
   * record can be committed in between.
   */
  #follow(from: NodeId, { have, number }: Follow): void {
    const { orderedLog, results } = this.#log
    const { emit } = results
    this.#followers.delete(from)
    if (this.#log.refusal) {
      emit({ type: 'send', to: [from], message: { type: 'unfollowed', ready: false } })
      return
    }
    const reached = new Map(have)
    const wants = orderedLog.origins
      .map(({ id, committed }) => ({ origin: id, after: reached.get(id) ?? 0, to: committed }))
      .filter(({ after, to }) => after < to)
    // Even during a view change, only committed records are sent.
    const copies = serve(this.#log, wants, false, [])
    for (const { origin, to } of copies) reached.set(origin, to)
    const isComplete = wants.every(({ origin, to }) => (reached.get(origin) ?? 0) >= to)
    for (const message of copies)
      emit({ type: 'send', to: [from], message: isComplete ? { ...message, last: false } : message })
    if (!isComplete) return
    emit({ type: 'send', to: [from], message: this.#state(number) })
    // Without followers, nothing was noted of what was committed.
    if (this.#followers.size === 0) this.#clear()
    this.#followers.add(from)
  }

  #clear(): void {
    this.#runs = []
    this.#bytes = 0
  }

  #state(number: number): Following {
    const { orderedLog, tombstones, clockTimes, viewMembers } = this.#log
    return {
      type: 'following',
      number,
      pulse: this.#log.pulse(),
      committed: orderedLog.origins.map(({ id, committed }) => [id, committed]),
      lost: orderedLog.origins.map(({ evictedUpTo }) => evictedUpTo),
      time: orderedLog.lastTime,
      forgotten: tombstones.forgotten,
      horizon: orderedLog.horizon,
      deadEnds: tombstones.deadEnds,
      clocks: clockTimes,
      members: viewMembers,
    }
  }

  /** A record is being committed. Called while it still has its content. */
  commit(entry: Entry, nowMs: number): void {
    if (this.#followers.size === 0) return
    if (this.#bytes > 0 && this.#bytes + entry.size > this.#log.options.frameBytes) this.#send(nowMs)
    const { origin, seq } = entry
    if (this.#runs.length === 0) this.#before = this.#position(entry)
    this.#bytes += entry.size
    const run = this.#runs.at(-1)
    const record = withoutKey(entry.record())
    if (run?.origin === origin.id) run.records.push(record)
    else this.#runs.push({ origin: origin.id, first: seq, records: [record] })
  }

  /** The last record repeats a key. Observers get its number, without content. */
  repeats(): void {
    const records = this.#runs.at(-1)?.records
    const last = records?.pop()
    if (last) records?.push({ ...last, head: '', tail: '' })
  }

  /** How far each origin is committed; without `next`, if a record is given. */
  #position(next?: Entry): LogEnd[] {
    return this.#log.orderedLog.origins.map(({ id, committed }) => [
      id,
      id === next?.origin.id ? next.seq - 1 : committed,
    ])
  }

  flush(nowMs: number): void {
    if (nowMs >= this.nextMs) this.#send(nowMs)
  }

  #send(nowMs: number): void {
    const before = this.#runs.length > 0 ? this.#before : this.#position()
    const message: Committed = { type: 'committed', pulse: this.#log.pulse(), before, runs: this.#runs }
    this.#clear()
    this.#sentMs = nowMs
    this.pass(message)
  }

  /** Sends the same message to all. */
  pass(message: Committed): void {
    if (this.#followers.size > 0) this.#log.results.emit({ type: 'send', to: [...this.#followers], message })
  }

  /** The log has changed in another way than by commits, or this node stops: all followers must ask again. */
  restart(): void {
    this.#clear()
    if (this.#followers.size === 0) return
    const message: Unfollowed = { type: 'unfollowed', ready: this.#log.refusal === undefined }
    this.#log.results.emit({ type: 'send', to: [...this.#followers], message })
    this.#followers.clear()
  }
}

/** The observers that follow this node, directly or through other observers. */
export class KnownObservers {
  readonly #self: NodeId
  /** What each follower said last: itself and its own followers. */
  readonly #byFollower = new Map<NodeId, readonly ObserverState[]>()

  constructor(self: NodeId) {
    this.#self = self
  }

  heard(from: NodeId, observers: readonly ObserverState[]): void {
    this.#byFollower.set(from, observers)
  }

  unlinked(peer: NodeId): void {
    this.#byFollower.delete(peer)
  }

  /** Each one once, and without this node: observers may follow each other in a ring. */
  get all(): readonly ObserverState[] {
    const byId = new Map([...this.#byFollower.values()].flat().map((observer) => [observer.id, observer]))
    byId.delete(this.#self)
    return [...byId.values()]
  }
}
