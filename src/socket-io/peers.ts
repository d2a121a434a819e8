// The other servers of the application, and the requests that wait for their replies.
//
// A request waits for the servers that are known at its own position in the log. By then this server has read all
// earlier heartbeats, so even its very first request finds everyone. Every server replies, also one that lacks the
// namespace, and one that stops or dies is no longer waited for.
import { type AdapterEntry, randomId } from './entry.js'
import type { EntryBatch, Log } from './log.js'

export const peerLimits = {
  heartbeatMs: 5000,
  /** A server that has been silent for this long counts as dead. */
  silenceMs: 10_000,
  /** How long a new server waits for a sign of life from a server that it knows only from the history. */
  greetingMs: 2000,
  checkMs: 250,
}

interface Peer {
  /** The node inside its process, if it has one. */
  readonly node: string | undefined
  /** In calendar milliseconds. */
  deadAt: number
}

/** What the servers have replied. After a timeout, `error` says how many replies are missing. */
interface Outcome {
  readonly values: unknown[]
  readonly error?: Error
}

interface Request {
  /** The servers that were asked, and those of them that have not replied. Unknown until the request has returned. */
  asked?: readonly string[]
  missing?: Set<string>
  readonly values: unknown[]
  readonly onAck: ((ack: readonly unknown[]) => void) | undefined
  finish(error?: Error): void
}

export class Peers {
  readonly #peers = new Map<string, Peer>()
  readonly #requests = new Map<string, Request>()
  readonly #timers: readonly NodeJS.Timeout[]
  /** When the latest own batch returned from the log. */
  #returnedAt = 0
  #isClosed = false

  constructor(private readonly log: Log) {
    const removeSilent = (): void => this.remove(({ deadAt }) => deadAt < Date.now() && !this.#isStalled)
    this.#timers = [setInterval(this.beat, peerLimits.heartbeatMs), setInterval(removeSilent, peerLimits.checkMs)]
    for (const timer of this.#timers) timer.unref()
    this.beat()
  }

  /** While the own heartbeats of this server are overdue, the silence of the others says nothing about them. */
  get #isStalled(): boolean {
    return Date.now() - this.#returnedAt > peerLimits.heartbeatMs + peerLimits.greetingMs
  }

  readonly beat = (): void => {
    if (!this.#isClosed) this.log.append('', { type: 'heartbeat' })
  }

  get count(): number {
    return this.#peers.size
  }

  /**
   * Prepares a request. Write its `id` into an entry, and call `expect` when that entry has returned, with the servers
   * that have to reply. With `onAck`, the request takes acknowledgements until its time is up.
   */
  open(timeoutMs: number, onAck?: Request['onAck']) {
    const [id, values] = [randomId(), [] as unknown[]]
    const outcome = new Promise<Outcome>((resolve) => {
      const finish = (error?: Error): void => {
        resolve(error ? { values, error } : { values })
        if (onAck && !error) return
        clearTimeout(timer)
        this.#requests.delete(id)
      }
      const expire = (): void =>
        finish(new Error(`timeout reached: missing ${this.#requests.get(id)?.missing?.size ?? 'all'} responses`))
      const timer = setTimeout(expire, timeoutMs).unref()
      this.#requests.set(id, { values, onAck, finish })
    })
    const expect = (uids: readonly string[] = [...this.#peers.keys()]): void => {
      const asked = uids.filter((uid) => this.#peers.has(uid))
      const request = this.#requests.get(id)
      if (request) this.#excuse(Object.assign(request, { asked, missing: new Set(asked) }), '')
    }
    return { id, expect, outcome }
  }

  /** Any batch shows that a known server is alive. */
  read({ uid, node, at }: EntryBatch, entries: readonly AdapterEntry[], isLive: boolean): void {
    if (uid === this.log.uid) return void this.#noteOwnBatch()
    const isNew = !this.#peers.has(uid)
    // Only a heartbeat introduces a server, because the last batches of a dead one may come after the news of its death.
    if (this.#isClosed || (isNew && !entries.some(({ type }) => type === 'heartbeat'))) return
    if (isNew && isLive) this.beat()
    const deadAt = (isLive ? Date.now() : at) + peerLimits.silenceMs
    if (deadAt > Date.now()) this.#peers.set(uid, { node, deadAt })
    // The rest of a live batch is passed on first, because it may have replies.
    if (entries.some(({ type }) => type === 'goodbye')) queueMicrotask(() => this.remove((_, other) => other === uid))
  }

  takeReply({ uid, to, values, ack }: AdapterEntry<'reply'>): void {
    const request = this.#requests.get(to)
    if (!request?.asked?.includes(uid)) return
    for (const value of values ?? []) request.values.push(value)
    if (ack) request.onAck?.(ack)
    else this.#excuse(request, uid)
  }

  remove(isGone: (peer: Peer, uid: string) => boolean): void {
    for (const [uid, peer] of this.#peers) {
      if (!isGone(peer, uid)) continue
      this.#peers.delete(uid)
      for (const request of this.#requests.values()) this.#excuse(request, uid)
    }
  }

  /** From now on this server is alone, so requests of its last handlers get the local result. */
  close(): void {
    this.#isClosed = true
    for (const timer of this.#timers) clearInterval(timer)
    this.log.append('', { type: 'goodbye' })
    this.remove(() => true)
  }

  /** At the start, living servers answer the first heartbeat promptly. After a stall, they need a moment to be heard. */
  #noteOwnBatch(): void {
    const choose = this.#returnedAt === 0 ? Math.min : Math.max
    if (this.#isStalled)
      for (const peer of this.#peers.values()) peer.deadAt = choose(peer.deadAt, Date.now() + peerLimits.greetingMs)
    this.#returnedAt = Date.now()
  }

  /** Stops waiting for one server. */
  #excuse(request: Request, uid: string): void {
    request.missing?.delete(uid)
    if (request.missing?.size === 0) request.finish()
  }
}
