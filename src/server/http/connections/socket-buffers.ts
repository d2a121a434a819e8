// Keeps the data in the kernel's buffers of a port's sockets within its budget.
//
// A write succeeds as soon as the kernel has copied it, and the kernel takes megabytes for each socket. That memory counts
// against the container, although the process does not see it. Node.js cannot limit the size of a TCP socket's buffers, so
// the node measures them. `../README.md` has the rules.

import type { Socket } from 'node:net'
import { countWritten } from '../../runtime/socket-internals.js'
import type { TcpQueue, TcpQueues } from '../../runtime/tcp-queues.js'
import type { HttpOptions } from '../limits.js'
import { type Allocation, trustedUser } from './memory.js'

/**
 * The thresholds, as fractions of the budget.
 * - `watched`: from here on, the sockets are measured one by one, and none is closed with data left in it.
 * - `crowded`: large deliveries wait. Heavy and slow clients lose connections, until only `relieved` is used.
 * - `full`: all deliveries wait.
 * - `overfull`: any client loses connections, until only `full` is used.
 * - `heavy`: what one user may hold while the buffers are crowded. All anonymous clients count as one user.
 * - `growth`: the sockets are measured again as soon as the host's TCP memory has grown by this much.
 * - `sample`: the host's TCP memory is read each time that this much has been written.
 */
export const socketBufferShares = {
  watched: 0.2,
  relieved: 0.3,
  crowded: 0.4,
  full: 0.6,
  overfull: 0.8,
  heavy: 0.1,
  growth: 0.2,
  sample: 0.025,
}

/**
 * While the port has connections, the host's TCP memory is read every `sampleMs`. Unless it grows, measuring the sockets
 * takes at most `maxCpuShare` of the time. The periodic check continues a long scan only every `sliceIntervalMs`. A slice
 * in each turn of the event loop would starve the work queue, which skips turns while connections arrive.
 */
export const socketBufferPace = { sampleMs: 50, maxCpuShare: 0.05, sliceIntervalMs: 100 }

/** A connection, or its TLS handshake. */
interface Tracked {
  /** The socket that the port reads and writes. */
  readonly socket: Socket
  /** The same socket, or the one beneath its TLS. */
  readonly tcp: Socket
  readonly address: string
  readonly allocation: Allocation
  /** What the port had written at some time. A client is slow if it has not acknowledged that within `slowMs`. */
  mark: { readonly writtenBytes: number; readonly ms: number } | undefined
}

/** A connection with data in its buffers. */
interface Holder {
  readonly tracked: Tracked
  readonly bytes: number
  readonly sendBytes: number
}

interface RankedHolder extends Holder {
  /** What the connection's user holds in this connection and in all smaller ones. */
  readonly withSmaller: number
}

/** An unfinished read of the kernel's table of sockets. A large table is read in several time slices. */
interface Scan {
  readonly slices: Iterator<void, readonly TcpQueue[]>
  /** The sockets whose close was deferred before the scan began. Only these may be closed if it finds them empty. */
  readonly closing: readonly Socket[]
  /** `#grownBytes` at the start. */
  readonly grownBytes: number
  /** What the port has written since the start. */
  writtenBytes: number
  /** How long this scan has blocked the event loop in total. The pause before the next scan grows with it. */
  spentMs: number
  /** The `performance.now()` from which the periodic check may run the next slice. */
  nextSliceMs: number
}

export class SocketBuffers {
  /** The memory that the buffers may take beyond `maxSocketBufferBytes`, because nothing else needs it now. */
  spareBytes = 0
  /** An upper estimate of the data in the buffers. */
  bytes = 0
  readonly #ports = new Set<number>()
  readonly #tracked = new Map<Socket, Tracked>()
  /** Sockets whose close is deferred until the client has acknowledged all data, so that they can still be reset. */
  readonly #closing = new Set<Socket>()
  /** Replaces `destroy` of all tracked sockets. */
  readonly #destroy: (this: Socket, error?: Error) => Socket
  #queues: TcpQueues | undefined
  #scan: Scan | undefined
  #hostBytes = 0
  #measuredBytes = 0
  /** The sum of all increases of `#hostBytes` since `#measuredBytes` was measured. */
  #grownBytes = 0
  #unsampledBytes = 0
  #nextMeasureMs = 0
  #onRelieved: (() => void) | undefined
  /** Since when deliveries have waited, without the buffers having been relieved. */
  #waitingSinceMs: number | undefined
  #timer: NodeJS.Timeout | undefined

  constructor(
    private readonly options: Pick<HttpOptions, 'maxSocketBufferBytes' | 'slowMs'>,
    private readonly openQueues: () => TcpQueues,
  ) {
    const close = (socket: Socket, error?: Error): void => this.#close(socket, error)
    this.#destroy = function (error) {
      close(this, error)
      return this
    }
  }

  /** True if closing a socket could leave data in the kernel for which there is no memory. */
  get isWatched(): boolean {
    return this.bytes >= this.#limit('watched')
  }

  get isCrowded(): boolean {
    return this.bytes > this.#limit('crowded')
  }

  /** Starts to measure the sockets of this local port. */
  addPort(port: number): void {
    this.#queues ??= this.openQueues()
    this.#ports.add(port)
  }

  /** Tracks a connection until `remove` is called. `tcp` is the socket that the port has accepted. */
  add(socket: Socket, tcp: Socket, address: string, allocation: Allocation): void {
    this.#tracked.set(socket, { socket, tcp, address, allocation, mark: undefined })
    socket.destroy = this.#destroy
    this.#timer ??= setInterval(() => this.check(performance.now()), socketBufferPace.sampleMs).unref()
  }

  remove(socket: Socket): void {
    this.#tracked.delete(socket)
    this.#closing.delete(socket)
  }

  /** True if a delivery may be written now. Otherwise the latest `onRelieved` is called when it may. */
  admits(isLarge: boolean, onRelieved: () => void): boolean {
    const isAdmitted = this.bytes <= this.#limit(isLarge ? 'crowded' : 'full')
    if (!isAdmitted) this.#onRelieved = onRelieved
    return isAdmitted
  }

  /** Must be called after writing a response or a delivery, because one broadcast can fill the buffers between two checks. */
  onWrite(bytes: number): void {
    if (this.#scan) this.#scan.writtenBytes += bytes
    this.#unsampledBytes += bytes
    if (this.#unsampledBytes >= this.#limit('sample')) this.#sample(performance.now())
  }

  /** The periodic check. */
  check(nowMs: number): void {
    const isBetweenSlices = this.#scan !== undefined && nowMs < this.#scan.nextSliceMs
    if (!isBetweenSlices) this.#sample(nowMs)
    if (!this.isWatched) this.#completeClose(this.#closing)
    if (!this.isCrowded) {
      this.#onRelieved?.()
      this.#onRelieved = undefined
    }
    this.#waitingSinceMs = this.#onRelieved ? (this.#waitingSinceMs ?? nowMs) : undefined
    if (this.#tracked.size > 0) return
    clearInterval(this.#timer)
    this.#timer = undefined
    this.#scan = undefined
  }

  /** Closes a socket immediately, even if it has ended gracefully. */
  abort(socket: Socket): void {
    const tracked = this.#tracked.get(socket)
    if (tracked && this.isWatched) this.#reset(tracked)
    else destroyNow(socket)
  }

  /** Stops measuring. From now on, sockets close as usual. */
  close(): void {
    this.#queues?.close()
    this.#queues = undefined
    this.bytes = 0
    this.#completeClose(this.#closing)
  }

  #limit(name: keyof typeof socketBufferShares): number {
    return (this.options.maxSocketBufferBytes + this.spareBytes) * socketBufferShares[name]
  }

  /**
   * Updates the estimate from the host's TCP memory, which includes that of other ports and programs. Only if that is
   * high are the sockets measured one by one.
   */
  #sample(nowMs: number): void {
    this.#unsampledBytes = 0
    const queues = this.#queues
    if (!queues) return

    const hostBytes = queues.measureHost()
    this.#grownBytes += Math.max(0, hostBytes - this.#hostBytes)
    this.#hostBytes = hostBytes
    this.bytes = Math.min(hostBytes, this.#measuredBytes + this.#grownBytes)
    const isDue = nowMs >= this.#nextMeasureMs || this.#grownBytes >= this.#limit('growth')
    if (isDue && hostBytes >= this.#limit('watched')) this.#scan ??= this.#startScan(queues)
    if (this.#scan) this.#advanceScan(this.#scan, queues, nowMs)
  }

  #startScan(queues: TcpQueues): Scan {
    const slices = queues.scan(this.#ports)
    const closing = [...this.#closing]
    return { slices, closing, grownBytes: this.#grownBytes, writtenBytes: 0, spentMs: 0, nextSliceMs: 0 }
  }

  /**
   * Reads the table of sockets for one time slice, or to its end if `isCrowded`. At its end, sets `bytes` to the measured
   * size, and closes connections if that is too much.
   */
  #advanceScan(scan: Scan, queues: TcpQueues, nowMs: number): void {
    const startMs = performance.now()
    let slice = scan.slices.next()
    // Deliveries must not wait because of an estimate while publishes continue, since their messages could be evicted.
    while (!slice.done && this.isCrowded) slice = scan.slices.next()
    if (slice.done) {
      this.#scan = undefined
      this.#measure(slice.value, scan.closing, nowMs)
    }
    scan.spentMs += performance.now() - startMs
    scan.nextSliceMs = nowMs + socketBufferPace.sliceIntervalMs
    if (!slice.done) return

    const pauseMs = scan.spentMs / socketBufferPace.maxCpuShare
    this.#nextMeasureMs = nowMs + Math.max(socketBufferPace.sampleMs, pauseMs)
    this.#hostBytes = queues.measureHost()
    this.#measuredBytes = this.bytes
    // The scan may have missed what the port wrote meanwhile. The rest of the growth can belong to other programs.
    this.#grownBytes = Math.min(this.#grownBytes - scan.grownBytes, scan.writtenBytes)
    this.bytes += this.#grownBytes
  }

  /** Sets `bytes` from the sockets' queues, and closes connections if that is too much. */
  #measure(queues: readonly TcpQueue[], closing: readonly Socket[], nowMs: number): void {
    const holders = this.#findHolders(queues)
    // Nothing can free the data of orphans, which a crashed node may have left. So it must not stop deliveries.
    const orphanBytes = sumOf(queues.filter(({ isOrphan }) => isOrphan).map(bytesOf))
    this.bytes = Math.min(orphanBytes, this.#limit('watched')) + sumOf(holders.map(({ bytes }) => bytes))

    // The kernel counts the end of the stream as one byte.
    const sending = holders.filter(({ sendBytes }) => sendBytes > 1)
    const sendingSockets = new Set(sending.map(({ tracked }) => tracked.socket))
    this.#completeClose(closing.filter((socket) => !sendingSockets.has(socket)))
    const slow = sending.filter((holder) => this.#isSlow(holder, nowMs))
    if (!this.isCrowded) return

    const ranked = rankByUser(holders)
    const heavy = ranked.filter((holder) => this.#isHeavy(holder))
    this.#evictDownTo('relieved', heavy)
    this.#evictDownTo('relieved', slow)
    const isStalled = nowMs - (this.#waitingSinceMs ?? nowMs) >= this.options.slowMs
    if (isStalled) this.#evictDownTo('relieved', ranked)
    if (this.bytes > this.#limit('overfull')) this.#evictDownTo('full', holders)
  }

  /** Returns the connections that have data in their buffers, the largest first. */
  #findHolders(queues: readonly TcpQueue[]): readonly Holder[] {
    const remotePorts = new Set(queues.map(({ remotePort }) => remotePort))
    const byEnds = new Map(queues.map((each) => [`${each.localPort} ${each.remoteAddress} ${each.remotePort}`, each]))
    const holders: Holder[] = []
    for (const tracked of this.#tracked.values()) {
      const { tcp, address } = tracked
      if (!remotePorts.has(tcp.remotePort ?? 0)) continue
      const [addressWithoutZone] = address.split('%')
      const queue = byEnds.get(`${tcp.localPort} ${addressWithoutZone} ${tcp.remotePort}`)
      if (queue) holders.push({ tracked, bytes: bytesOf(queue), sendBytes: queue.sendBytes })
    }
    return holders.sort((a, b) => b.bytes - a.bytes)
  }

  /** True if the client has not acknowledged what was in its buffer `slowMs` ago. Also updates its `mark`. */
  #isSlow({ tracked, sendBytes }: Holder, nowMs: number): boolean {
    const { socket, mark } = tracked
    const writtenBytes = countWritten(socket) - socket.writableLength
    const hasPassedMark = !mark || writtenBytes - sendBytes >= mark.writtenBytes
    if (hasPassedMark) tracked.mark = { writtenBytes, ms: nowMs }
    return !hasPassedMark && nowMs - mark.ms >= this.options.slowMs
  }

  /** True if the connection lies beyond its user's share. */
  #isHeavy({ tracked, withSmaller }: RankedHolder): boolean {
    return tracked.allocation.user !== trustedUser && withSmaller > this.#limit('heavy')
  }

  #evictDownTo(level: keyof typeof socketBufferShares, holders: readonly Holder[]): void {
    for (const { tracked, bytes } of holders) {
      if (this.bytes <= this.#limit(level)) return
      if (!this.#tracked.has(tracked.socket)) continue
      this.bytes -= bytes
      this.#reset(tracked)
      // This may run in the middle of a write, so the connection's handler learns of its end later.
      process.nextTick(() => tracked.allocation.owner.evict())
    }
  }

  /**
   * Handles each call of a socket's `destroy`. The kernel would keep the data of a closed socket, and nothing could free
   * it. So while the buffers are watched, a graceful close waits until its data is acknowledged, and any other resets.
   */
  #close(socket: Socket, error: Error | undefined): void {
    const tracked = this.#tracked.get(socket)
    const isGraceful = socket.writableFinished && !error
    if (!tracked || !this.isWatched) destroyNow(socket, error)
    else if (isGraceful) this.#closing.add(socket)
    else this.#reset(tracked)
  }

  /** Completes the graceful close of these sockets. */
  #completeClose(sockets: Iterable<Socket>): void {
    for (const socket of sockets) {
      this.remove(socket)
      socket.destroy()
    }
  }

  /** Closes a connection with a TCP reset, which frees its buffers. */
  #reset({ socket, tcp }: Tracked): void {
    this.remove(socket)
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

/** Orders `holders`, which are sorted by size, so that each is the largest connection of the heaviest remaining user. */
const rankByUser = (holders: readonly Holder[]): readonly RankedHolder[] => {
  const bytesByUser = new Map<string | undefined, number>()
  const ranked: RankedHolder[] = []
  for (const holder of holders.toReversed()) {
    const { user } = holder.tracked.allocation
    const withSmaller = (bytesByUser.get(user) ?? 0) + holder.bytes
    bytesByUser.set(user, withSmaller)
    ranked.push({ ...holder, withSmaller })
  }
  return ranked.sort((a, b) => b.withSmaller - a.withSmaller)
}

/** Calls the `destroy` that `SocketBuffers.add` has replaced. */
const destroyNow = (socket: Socket, error?: Error): void => Object.getPrototypeOf(socket).destroy.call(socket, error)

const bytesOf = ({ sendBytes, receiveBytes }: TcpQueue): number => sendBytes + receiveBytes

const sumOf = (values: readonly number[]): number => values.reduce((sum, value) => sum + value, 0)
