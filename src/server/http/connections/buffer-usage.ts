// Counts the data that waits in the sockets of a port: for each socket, for each user, and in total. `SocketBuffers`
// decides from these sums whose deliveries wait, and whose connections are reset.
//
// Output waits in the kernel until the client has acknowledged it. What the kernel does not take yet is *queued* in the
// process. Input that the node has not read waits in the kernel too.
import type { Socket } from 'node:net'
import { noUsage, type TcpBuffers, type TcpUsage } from '../../runtime/tcp-buffers.js'
import { type Allocation, trustedUser } from './memory.js'

/** A user who holds at most this much is light. That is enough for a page of stored messages. */
export const lightBytes = 2 ** 16

/** A client has made progress when it has acknowledged this many more bytes, or everything that was unsent. */
export const progressBytes = 2 ** 14

/** The longer a client has made no progress, the less often it is measured: after this `share` of that time. */
const backoff = { share: 0.25, maxMs: 500 }

/** What one socket, one user or the port holds, in bytes. */
export class Held {
  kernelBytes = 0
  queuedBytes = 0

  get bytes(): number {
    return this.kernelBytes + this.queuedBytes
  }
}

/**
 * A user's name. All anonymous clients are the user `undefined`. Each trusted connection is a user of its own, and so is
 * a client in the same process.
 */
type User = string | undefined | TrackedSocket

/** The socket of a connection or of a TLS handshake, with what it held when it was last measured. */
export class TrackedSocket extends Held {
  /** What has been written since then. */
  unmeasuredBytes = 0
  /** The socket beneath any TLS. Undefined if another server has accepted it, and the kernel's part is not measured. */
  tcp: Socket | undefined
  /** True while the node does not read the socket, so that input may pile up without any event. */
  isInputPaused = false
  isRemoved = false
  /** The user whose sum includes this socket. */
  user: User
  /** The queued buffers that other sockets may share, oldest first. */
  shared: Buffer[] | undefined
  /** The client's last progress, and how much it must have acknowledged for the next. Undefined if nothing waits. */
  progress: { readonly ms: number; readonly nextAckedBytes: number } | undefined
  /** For how long the client had made no progress. */
  stalledMs = 0
  nextMeasureMs = 0

  constructor(
    readonly socket: Socket,
    readonly owner: { readonly allocation: Allocation | undefined },
  ) {
    super()
  }

  /** The user who is charged from now on. A proxy's connection changes its user with each request. */
  get currentUser(): User {
    const { allocation } = this.owner
    return !allocation || allocation.user === trustedUser ? this : allocation.user
  }
}

const nothing = new Held()

export class BufferUsage {
  /** An upper estimate, which includes all `unmeasuredBytes`. A queued buffer that sockets share counts once. */
  readonly total = new Held()
  /** The sum of the first `lightBytes` of each user. */
  lightTotalBytes = 0
  /** The sockets that may hold data, in the order in which they are measured next. */
  readonly holders = new Set<TrackedSocket>()
  readonly #byUser = new Map<User, Held>()
  /** For each queued buffer, the number of sockets that share it. */
  readonly #sharers = new Map<Buffer, number>()

  constructor(private readonly tcpBuffers: Pick<TcpBuffers, 'measure'>) {}

  /** Returns what the user of this socket holds in all of its sockets. */
  heldByUserOf(tracked: TrackedSocket): Readonly<Held> {
    return this.#byUser.get(tracked.currentUser) ?? nothing
  }

  /** Counts a write without a system call, as if the client would never read it. */
  estimate(tracked: TrackedSocket, bytes: number): void {
    if (!tracked.tcp) return
    if (tracked.unmeasuredBytes === 0) this.holders.add(tracked)
    tracked.unmeasuredBytes += bytes
    this.total.kernelBytes += bytes
  }

  /** Finds out what a socket holds now. `written` is what has just been written to it. */
  measure(tracked: TrackedSocket, nowMs: number, written?: string | Buffer): void {
    if (tracked.isRemoved) return
    const usage = tracked.tcp ? this.tcpBuffers.measure(tracked.tcp) : noUsage
    const queuedBytes = tracked.socket.writableLength
    if (typeof written === 'object') this.#share(tracked, written)
    this.#record(tracked, usage.bytes, queuedBytes)
    updateProgress(tracked, usage, nowMs)
  }

  /** Measures a socket, unless its client has made no progress lately and it was measured a moment ago. */
  refresh(tracked: TrackedSocket, nowMs: number): void {
    if (nowMs >= tracked.nextMeasureMs) this.measure(tracked, nowMs)
  }

  /** Measures up to `count` of the holders that are due, as `refresh` does. */
  measureNext(count: number, nowMs: number): void {
    const due = this.holders.values().filter(({ nextMeasureMs }) => nowMs >= nextMeasureMs)
    for (const tracked of due.take(count).toArray()) this.measure(tracked, nowMs)
  }

  /** Stops counting a socket. Further calls do nothing. */
  remove(tracked: TrackedSocket): void {
    tracked.isRemoved = true
    tracked.isInputPaused = false
    tracked.tcp = undefined
    this.#record(tracked, 0, 0)
  }

  /** Replaces a socket's part of all sums. */
  #record(tracked: TrackedSocket, kernelBytes: number, queuedBytes: number): void {
    this.total.kernelBytes += kernelBytes - tracked.kernelBytes - tracked.unmeasuredBytes
    this.total.queuedBytes += queuedBytes - tracked.queuedBytes
    this.#releaseSent(tracked, queuedBytes)

    this.#charge(tracked, -1)
    tracked.kernelBytes = kernelBytes
    tracked.queuedBytes = queuedBytes
    tracked.unmeasuredBytes = 0
    tracked.user = tracked.currentUser
    this.#charge(tracked, 1)

    this.holders.delete(tracked)
    if (tracked.bytes > 0 || tracked.isInputPaused) this.holders.add(tracked)
  }

  /** Adds a socket's bytes to the sum of its user, or subtracts them. */
  #charge({ user, bytes, kernelBytes, queuedBytes }: TrackedSocket, sign: 1 | -1): void {
    if (bytes === 0) return
    const held = this.#byUser.getOrInsertComputed(user, () => new Held())
    this.lightTotalBytes -= Math.min(held.bytes, lightBytes)
    held.kernelBytes += sign * kernelBytes
    held.queuedBytes += sign * queuedBytes
    this.lightTotalBytes += Math.min(held.bytes, lightBytes)
    if (held.bytes === 0) this.#byUser.delete(user)
  }

  /** Notes that a socket has queued a buffer. If another socket has queued it too, it takes no further memory. */
  #share(tracked: TrackedSocket, buffer: Buffer): void {
    const sharers = this.#sharers.get(buffer) ?? 0
    this.#sharers.set(buffer, sharers + 1)
    if (sharers > 0) this.total.queuedBytes -= buffer.length
    tracked.shared ??= []
    tracked.shared.push(buffer)
  }

  /** Undoes `#share` for the oldest buffers of a socket, which cannot be among its `queuedBytes` any more. */
  #releaseSent(tracked: TrackedSocket, queuedBytes: number): void {
    const { shared } = tracked
    if (!shared) return
    let sharedBytes = shared.reduce((sum, { length }) => sum + length, 0)
    while (sharedBytes > queuedBytes) {
      const buffer = shared.shift() as Buffer
      sharedBytes -= buffer.length
      const others = (this.#sharers.get(buffer) ?? 1) - 1
      if (others === 0) {
        this.#sharers.delete(buffer)
      } else {
        this.#sharers.set(buffer, others)
        this.total.queuedBytes += buffer.length
      }
    }
    if (shared.length === 0) tracked.shared = undefined
  }
}

const updateProgress = (tracked: TrackedSocket, { ackedBytes, unsentBytes }: TcpUsage, nowMs: number): void => {
  if (tracked.bytes === 0) {
    tracked.progress = undefined
  } else if (!tracked.progress || ackedBytes >= tracked.progress.nextAckedBytes) {
    const expectedBytes = Math.max(1, Math.min(unsentBytes, progressBytes))
    tracked.progress = { ms: nowMs, nextAckedBytes: ackedBytes + expectedBytes }
  }
  tracked.stalledMs = Math.floor(nowMs - (tracked.progress?.ms ?? nowMs))
  tracked.nextMeasureMs = Math.floor(nowMs + Math.min(tracked.stalledMs * backoff.share, backoff.maxMs))
}
