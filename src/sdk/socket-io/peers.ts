// Tracks the application's other Socket.IO servers by their heartbeats, and collects their replies to requests such as
// `fetchSockets`.
//
// Heartbeats and requests travel through one shared log. A server decides whose replies to wait for when it reads its
// own request back from that log. By then it has read all earlier heartbeats, so even its very first request finds
// every server. Every server replies, even if it lacks the namespace. A request stops waiting for a server that shuts
// down or crashes.
import { type AdapterEntry, createRandomId } from './entry.js'
import type { EntryBatch, Log } from './log.js'

export const peerLimits = {
  /**
   * The interval between heartbeats. `2 * heartbeatMs + greetingMs` must be less than `silenceMs`, so that a server
   * notices an outage of the message bus before the outage makes any other server seem dead.
   */
  heartbeatMs: 3000,
  /** A server that has been silent for this long counts as dead. */
  silenceMs: 10_000,
  /**
   * How long a newly started server waits for a heartbeat from a server that it knows only from old log entries, before
   * it considers that server dead.
   */
  greetingMs: 2000,
  checkMs: 250,
}

interface Peer {
  /** The name of the Carillon node that is embedded in the other server's process, if that server embeds a node. */
  readonly node: string | undefined
  /**
   * The wall-clock time, in milliseconds, after which the server counts as dead unless another batch arrives from it.
   */
  deadAt: number
}

/**
 * The replies of the other Socket.IO servers to one request. After a timeout, `error` says how many replies are
 * missing.
 */
interface ServerReplies {
  readonly values: unknown[]
  readonly error?: Error
}

interface Request {
  /**
   * The ids of the servers that must reply to this request. They are determined when the request comes back to this
   * server from the shared log.
   */
  recipients?: readonly string[]
  /** The ids of the servers in `recipients` that have not replied yet. */
  missing?: Set<string>
  readonly values: unknown[]
  readonly onAck: ((ack: readonly unknown[]) => void) | undefined
  finish(error?: Error): void
}

export class Peers {
  readonly #peers = new Map<string, Peer>()
  readonly #requests = new Map<string, Request>()
  readonly #timers: readonly NodeJS.Timeout[]
  /** The wall-clock time at which this server last read one of its own batches back from the log. */
  #readBackAt: number | undefined
  #isClosed = false

  /** Sends the first heartbeat, and starts the timers that send further heartbeats and remove silent servers. */
  constructor(private readonly log: Log) {
    const removeSilent = (): void => this.remove(({ deadAt }) => deadAt < Date.now() && !this.#isStalled)
    this.#timers = [
      setInterval(this.sendHeartbeat, peerLimits.heartbeatMs),
      setInterval(removeSilent, peerLimits.checkMs),
    ]
    for (const timer of this.#timers) timer.unref()
    this.sendHeartbeat()
  }

  /**
   * True if this server's own heartbeats are not coming back. The bus is then stalled, so the silence of other servers
   * does not mean that they are dead.
   */
  get #isStalled(): boolean {
    if (this.#readBackAt === undefined) return true
    return Date.now() - this.#readBackAt > peerLimits.heartbeatMs + peerLimits.greetingMs
  }

  readonly sendHeartbeat = (): void => {
    if (!this.#isClosed) this.log.append('', { type: 'heartbeat' })
  }

  get count(): number {
    return this.#peers.size
  }

  /**
   * Registers a request to the other servers. The caller writes the returned `id` into a log entry. When the caller has
   * read that entry back from the log, it calls the returned `expect` with the servers that must reply. If `onAck` is
   * given, it receives the acknowledgements of clients until `timeoutMs` has passed.
   */
  open(timeoutMs: number, onAck?: Request['onAck']) {
    const id = createRandomId()
    const values = [] as unknown[]
    const outcome = new Promise<ServerReplies>((resolve) => {
      const finish = (error?: Error): void => {
        resolve(error ? { values, error } : { values })
        // The acknowledgements of clients may follow the servers' replies, so keep such a request until its timeout.
        if (onAck && !error) return
        clearTimeout(timer)
        this.#requests.delete(id)
      }
      const expire = (): void => {
        const missingCount = this.#requests.get(id)?.missing?.size ?? 'all'
        finish(new Error(`timeout reached: missing ${missingCount} responses`))
      }
      const timer = setTimeout(expire, timeoutMs).unref()
      this.#requests.set(id, { values, onAck, finish })
    })

    const expect = (uids: readonly string[] = [...this.#peers.keys()]): void => {
      const request = this.#requests.get(id)
      if (!request) return
      request.recipients = uids.filter((uid) => this.#peers.has(uid))
      request.missing = new Set(request.recipients)
      if (request.missing.size === 0) request.finish()
    }
    return { id, expect, outcome }
  }

  /** Updates the list of servers from a batch of the log. Any batch from a known server counts as a heartbeat. */
  handleBatch({ uid, node, at }: EntryBatch, entries: readonly AdapterEntry[], isLive: boolean): void {
    if (uid === this.log.uid) {
      this.#recordOwnBatch()
      return
    }
    if (this.#isClosed) return

    const isNew = !this.#peers.has(uid)
    // Ignore a batch from an unknown server unless the batch contains a heartbeat. The last batches of a dead server
    // may arrive after it was removed, and must not add it again.
    if (isNew && !entries.some(({ type }) => type === 'heartbeat')) return
    // Greet a new server with a heartbeat, so that it learns of this server immediately.
    if (isNew && isLive) this.sendHeartbeat()

    const lastSeenAt = isLive ? Date.now() : at
    const deadAt = lastSeenAt + peerLimits.silenceMs
    if (deadAt > Date.now()) this.#peers.set(uid, { node, deadAt })
    // Remove a server that announces its shutdown (`goodbye`) only after the rest of its batch has been processed,
    // because the batch may still contain replies.
    const isShuttingDown = entries.some(({ type }) => type === 'goodbye')
    if (isShuttingDown) queueMicrotask(() => this.remove((_, other) => other === uid))
  }

  /**
   * Adds another server's reply to the request that it answers, if that server was asked. A reply with `ack` carries
   * one client's acknowledgement. Any other reply is the server's own, so the request stops waiting for that server.
   */
  handleReply({ uid, to, values, ack }: AdapterEntry<'reply'>): void {
    const request = this.#requests.get(to)
    if (!request?.recipients?.includes(uid)) return
    for (const value of values ?? []) request.values.push(value)
    if (ack) request.onAck?.(ack)
    else this.#stopWaitingFor(request, uid)
  }

  /** Forgets the servers for which `shouldRemove` returns true. Open requests stop waiting for their replies. */
  remove(shouldRemove: (peer: Peer, uid: string) => boolean): void {
    for (const [uid, peer] of this.#peers) {
      if (!shouldRemove(peer, uid)) continue
      this.#peers.delete(uid)
      for (const request of this.#requests.values()) this.#stopWaitingFor(request, uid)
    }
  }

  /**
   * Announces this server's shutdown to the other servers and forgets them, so that later requests return only this
   * server's result.
   */
  close(): void {
    this.#isClosed = true
    for (const timer of this.#timers) clearInterval(timer)
    this.log.append('', { type: 'goodbye' })
    this.remove(() => true)
  }

  /**
   * Notes that one of this server's own batches has come back from the shared log, which proves that the message bus
   * works. The deadlines after which silent servers count as dead are then adjusted. At start-up they are shortened,
   * because live servers respond promptly to this server's first heartbeat. After an outage of the bus they are
   * extended, so that the other servers' heartbeats have time to arrive.
   */
  #recordOwnBatch(): void {
    if (this.#isStalled) {
      const isStartUp = this.#readBackAt === undefined
      const greetingEndsAt = Date.now() + peerLimits.greetingMs
      for (const peer of this.#peers.values()) {
        if (isStartUp) peer.deadAt = Math.min(peer.deadAt, greetingEndsAt)
        else peer.deadAt = Math.max(peer.deadAt, greetingEndsAt)
      }
    }
    this.#readBackAt = Date.now()
  }

  /** Stops waiting for the reply of one server, and finishes the request if no other reply is outstanding. */
  #stopWaitingFor(request: Request, uid: string): void {
    request.missing?.delete(uid)
    if (request.missing?.size === 0) request.finish()
  }
}
