// Bounds what each connection, each user and the whole port may have unread, so that only those who do not read wait.
//
// A write succeeds as soon as the kernel has copied it. That memory counts against the container, although the process
// does not see it. So there are two budgets: one for the kernel, and one for the output that is queued in the process.
// The *load* of a user or of the port is the larger fraction that it uses of the two. `../README.md` has the rules.

import type { Socket } from 'node:net'
import type { TcpBuffers } from '../../runtime/tcp-buffers.js'
import type { HttpOptions } from '../limits.js'
import { BufferUsage, type Held, lightBytes, type TrackedSocket } from './buffer-usage.js'

export const socketBufferLimits = {
  /** The kernel takes no further write of a connection while it holds this much that it cannot send yet. */
  unsentBytes: 2 ** 16,
  /** A client that has made no progress for this long has stopped reading. */
  stallMs: 2000,
  /** When memory is short, a user keeps only as many connections as hold this much together, and one more. */
  heavyBytes: 2 ** 21,
}

/**
 * Fractions of the budgets.
 * - `crowded`: the load that users may reach together.
 * - `ofFree`: a user's *share* is this part of what the port's load leaves of `crowded` (a dynamic threshold, as in
 *   Choudhury and Hahne, 1998).
 * - `light`: the reserve for light users, who need no share.
 * - `responses`: a large response is dropped if it takes the queued output beyond this. The rest is for compression.
 * - `overfull`: beyond this, any user loses connections.
 * - `orphans`: what closed sockets may leave in the kernel within `orphanMs`.
 * - `watched`: below this load, nobody can be over its share, so writes are not measured.
 * - `growth`: in crowded buffers, so much more load brings the next check forward.
 */
export const socketBufferShares = {
  crowded: 0.4,
  ofFree: 0.5,
  light: 0.3,
  responses: 0.7,
  overfull: 0.8,
  orphans: 0.1,
  watched: 0.125,
  growth: 0.05,
}

/**
 * - `checkMs`: the interval of the checks, which run only while something depends on them.
 * - `maxMeasured`: how many sockets one check measures, unless deliveries may be waiting for the result.
 * - `maxStuck`: how many clients that have stopped reading one check resets. Hundreds together would delay messages.
 * - `orphanMs`: about how long the kernel tries to send the data of a closed socket.
 */
export const socketBufferPace = { checkMs: 50, maxMeasured: 1024, maxStuck: 32, orphanMs: 300_000 }

/** A write that leaves more than this queued is measured immediately. */
const maxUnmeasuredQueue = 2 ** 13

interface RankedSocket {
  readonly tracked: TrackedSocket
  /** What the socket's user holds in its smaller sockets. */
  readonly smallerBytes: number
}

export class SocketBuffers {
  readonly usage: BufferUsage
  #kernelBudget: number
  /** The sockets that the port has accepted itself. */
  readonly #accepted = new Map<Socket, TrackedSocket>()
  /** Sockets whose graceful close is deferred until the client has acknowledged their data. */
  readonly #closing = new Set<TrackedSocket>()
  readonly #paused = new Set<TrackedSocket>()
  /** What closed sockets may still hold in the kernel. It is a leaky bucket, because they cannot be measured. */
  readonly #orphans = { bytes: 0, ms: 0 }
  /** Replaces `destroy` of all accepted sockets. */
  readonly #destroy: (this: Socket, error?: Error) => Socket
  #checkedLoad = 0
  #onChecked: (() => void) | undefined
  #timer: NodeJS.Timeout | undefined

  constructor(
    private readonly options: Pick<HttpOptions, 'maxSocketBufferBytes' | 'maxOutboundTotalBytes' | 'slowMs'>,
    private readonly tcpBuffers: TcpBuffers,
  ) {
    this.usage = new BufferUsage(tcpBuffers)
    this.#kernelBudget = options.maxSocketBufferBytes
    const close = (socket: Socket, error?: Error): void => this.#close(socket, error)
    this.#destroy = function (error) {
      close(this, error)
      return this
    }
  }

  /** The memory that the kernel's buffers may take beyond `maxSocketBufferBytes`, because nothing else needs it now. */
  get spareBytes(): number {
    return this.#kernelBudget - this.options.maxSocketBufferBytes
  }

  set spareBytes(bytes: number) {
    this.#kernelBudget = this.options.maxSocketBufferBytes + bytes
    this.#scheduleCheck()
  }

  /** False if every delivery is admitted, whatever its size and user. */
  get isWatched(): boolean {
    return this.#load >= socketBufferShares.watched
  }

  /** Bounds what the kernel holds for one connection, so that backpressure reaches the process early. */
  limitUnsent(socket: Socket): void {
    this.tcpBuffers.limitUnsent(socket, socketBufferLimits.unsentBytes)
  }

  /** Counts the kernel's buffers of a socket that the port has accepted. `tcp` is that socket without its TLS. */
  add(tracked: TrackedSocket, tcp: Socket): void {
    tracked.tcp = tcp
    this.#accepted.set(tracked.socket, tracked)
    tracked.socket.destroy = this.#destroy
    this.limitUnsent(tcp)
  }

  remove(tracked: TrackedSocket): void {
    this.#accepted.delete(tracked.socket)
    this.#closing.delete(tracked)
    this.#paused.delete(tracked)
    this.usage.remove(tracked)
  }

  /** Must be called after each write to a socket. */
  onWrite(tracked: TrackedSocket, written: string | Buffer): void {
    if (this.isWatched || tracked.socket.writableLength > maxUnmeasuredQueue) this.measure(tracked, written)
    else this.usage.estimate(tracked, written.length)
    this.#scheduleCheck()
  }

  /** Must be called when the node stops or continues to read a socket. */
  setInputPaused(tracked: TrackedSocket, isPaused: boolean): void {
    if (tracked.isInputPaused === isPaused || !tracked.tcp) return
    tracked.isInputPaused = isPaused
    if (isPaused) this.#paused.add(tracked)
    else this.#paused.delete(tracked)
    this.measure(tracked)
    this.#scheduleCheck()
  }

  /** Updates what a socket holds. A flood could fill the buffers between two periodic checks, so this may run one. */
  measure(tracked: TrackedSocket, written?: string | Buffer): void {
    const nowMs = performance.now()
    this.usage.measure(tracked, nowMs, written)
    const hasGrown = this.#load >= this.#checkedLoad + socketBufferShares.growth
    if (hasGrown && this.#isCrowded) this.#relieve(nowMs)
  }

  /** True if a delivery of this size may be written to the socket now. */
  admits(tracked: TrackedSocket, bytes: number): boolean {
    if (this.#hasRoom(tracked, bytes)) return true
    // The client may have read since the last write.
    if (tracked.bytes > 0) this.usage.refresh(tracked, performance.now())
    return this.#hasRoom(tracked, bytes)
  }

  /** True if the user of this socket is neither light nor within its share. */
  isBacklogged(tracked: TrackedSocket): boolean {
    return this.usage.heldByUserOf(tracked).bytes > lightBytes && this.#isOverShare(tracked)
  }

  /** True if there is no memory for the response that this socket has just queued. */
  isOverflowing(tracked: TrackedSocket): boolean {
    const maxBytes = this.options.maxOutboundTotalBytes * socketBufferShares.responses
    return tracked.queuedBytes > lightBytes && this.usage.total.queuedBytes > maxBytes
  }

  /** Calls `listener` after the next check, when waiting deliveries may have room. It replaces any earlier listener. */
  afterNextCheck(listener: () => void): void {
    this.#onChecked = listener
    this.#scheduleCheck()
  }

  /** The periodic check. */
  check(nowMs: number): void {
    this.#relieve(nowMs)
    for (const tracked of this.#closing) {
      if (this.tryRelease(tracked, nowMs)) tracked.socket.destroy()
      else if (tracked.stalledMs >= this.options.slowMs) this.#reset(tracked)
    }

    const listener = this.#onChecked
    this.#onChecked = undefined
    listener?.()
    this.#scheduleCheck()
  }

  /**
   * Stops counting a socket and returns true, if it may be closed as usual. The kernel keeps the data of a closed socket
   * for minutes, and nothing can free it, so there is a limit to such data.
   */
  tryRelease(tracked: TrackedSocket, nowMs = performance.now()): boolean {
    this.usage.measure(tracked, nowMs)
    if (tracked.kernelBytes > 0 && !this.#tryAddOrphan(tracked.kernelBytes, nowMs)) return false
    this.remove(tracked)
    return true
  }

  /** Closes a socket immediately, even if it has ended gracefully. */
  abort(tracked: TrackedSocket): void {
    if (this.tryRelease(tracked)) tracked.socket.destroy()
    else this.#reset(tracked)
  }

  /** Stops measuring. From now on, the sockets that are open close as usual. */
  close(): void {
    const closing = [...this.#closing]
    for (const tracked of this.#accepted.values()) this.remove(tracked)
    for (const { socket } of closing) socket.destroy()
  }

  get #load(): number {
    return this.#loadOf(this.usage.total)
  }

  get #isCrowded(): boolean {
    return this.#load >= socketBufferShares.crowded
  }

  #loadOf({ kernelBytes, queuedBytes }: Readonly<Held>): number {
    return Math.max(kernelBytes / this.#kernelBudget, queuedBytes / this.options.maxOutboundTotalBytes)
  }

  /** True if the user of this socket has used up its share. In crowded buffers, nobody has a share. */
  #isOverShare(tracked: TrackedSocket): boolean {
    const { crowded, ofFree } = socketBufferShares
    return this.#loadOf(this.usage.heldByUserOf(tracked)) >= (crowded - this.#load) * ofFree
  }

  #hasRoom(tracked: TrackedSocket, bytes: number): boolean {
    const { usage } = this
    const isLight = usage.heldByUserOf(tracked).bytes + bytes <= lightBytes
    const hasReserve = usage.lightTotalBytes < this.#kernelBudget * socketBufferShares.light
    return (isLight && hasReserve) || !this.#isOverShare(tracked)
  }

  #scheduleCheck(): void {
    if (this.#timer) return
    const isNeeded = this.isWatched || this.#onChecked !== undefined || this.#paused.size + this.#closing.size > 0
    if (!isNeeded) return
    this.#timer = setTimeout(() => {
      this.#timer = undefined
      this.check(performance.now())
    }, socketBufferPace.checkMs).unref()
  }

  /** Measures the sockets again, and resets connections if memory is short. */
  #relieve(nowMs: number): void {
    const { usage } = this
    // No delivery must wait, and no connection be reset, because of an outdated figure.
    const isUrgent = this.#isCrowded || this.#onChecked !== undefined
    usage.measureNext(isUrgent ? usage.holders.size : socketBufferPace.maxMeasured, nowMs)

    const isShort = this.#isCrowded || usage.holders.values().some((tracked) => this.#isStuck(tracked))
    if (isShort) this.#evict()
    this.#checkedLoad = this.#load
  }

  /** True if the client has stopped reading, and holds memory that its user or others are short of. */
  #isStuck(tracked: TrackedSocket): boolean {
    return tracked.stalledMs >= socketBufferLimits.stallMs && this.#isOverShare(tracked)
  }

  /** Each reset raises all shares, so the heaviest users go first, and the others may then be within their shares. */
  #evict(): void {
    const ranked = rankByUser(this.usage.holders)
    let stuckCount = 0
    for (const { tracked, smallerBytes } of ranked) {
      const isHeavy = smallerBytes > socketBufferLimits.heavyBytes && this.#isOverShare(tracked)
      const isStuck = stuckCount < socketBufferPace.maxStuck && this.#isStuck(tracked)
      if (isStuck) stuckCount++
      if (isHeavy || isStuck) this.#disconnect(tracked)
    }
    for (const { tracked } of ranked) {
      if (this.usage.total.kernelBytes <= this.#kernelBudget * socketBufferShares.overfull) return
      if (tracked.kernelBytes > 0) this.#disconnect(tracked)
    }
  }

  #disconnect(tracked: TrackedSocket): void {
    this.#reset(tracked)
    // This may run in the middle of a write, so the connection's handler learns of its end later.
    process.nextTick(() => tracked.owner.allocation?.owner.evict())
  }

  #tryAddOrphan(bytes: number, nowMs: number): boolean {
    const orphans = this.#orphans
    const maxBytes = this.#kernelBudget * socketBufferShares.orphans
    const leakedBytes = (maxBytes * (nowMs - orphans.ms)) / socketBufferPace.orphanMs
    const heldBytes = leakedBytes < orphans.bytes ? orphans.bytes - leakedBytes : 0
    if (heldBytes + bytes > maxBytes) return false
    orphans.bytes = heldBytes + bytes
    orphans.ms = nowMs
    return true
  }

  /** Handles each call of a socket's `destroy`. If the socket must not leave its data behind, it waits or is reset. */
  #close(socket: Socket, error: Error | undefined): void {
    const tracked = this.#accepted.get(socket)
    const isGraceful = socket.writableFinished && !error
    if (!tracked || this.tryRelease(tracked)) {
      Object.getPrototypeOf(socket).destroy.call(socket, error)
    } else if (isGraceful) {
      this.#closing.add(tracked)
      this.#scheduleCheck()
    } else {
      this.#reset(tracked)
    }
  }

  /** Closes a connection with a TCP reset, which frees its buffers. */
  #reset(tracked: TrackedSocket): void {
    const { socket, tcp } = tracked
    this.remove(tracked)
    if (!tcp) return
    // libuv cannot reset a socket in the moment in which it shuts down its sending side, and would leak it.
    const isShuttingDown = socket.writableEnded && !socket.writableFinished && socket.writableLength === 0
    const reset = (): void => {
      if (!tcp.destroyed) tcp.resetAndDestroy()
      socket.destroy()
    }
    if (isShuttingDown && !socket.errored) setImmediate(() => setImmediate(reset))
    else reset()
  }
}

/** Orders sockets so that each is the largest one of the heaviest remaining user. */
const rankByUser = (sockets: Iterable<TrackedSocket>): readonly RankedSocket[] => {
  const bytesByUser = new Map<TrackedSocket['user'], number>()
  const ranked: RankedSocket[] = []
  for (const tracked of [...sockets].sort((a, b) => a.bytes - b.bytes)) {
    const smallerBytes = bytesByUser.get(tracked.user) ?? 0
    bytesByUser.set(tracked.user, smallerBytes + tracked.bytes)
    ranked.push({ tracked, smallerBytes })
  }
  const weightOf = ({ tracked, smallerBytes }: RankedSocket): number => smallerBytes + tracked.bytes
  return ranked.sort((a, b) => weightOf(b) - weightOf(a))
}
