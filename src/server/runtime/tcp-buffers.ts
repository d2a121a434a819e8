// Limits and measures the kernel's buffers of one TCP socket. node:net has no methods for that, so this calls the C
// library. On other systems than Linux, the buffers have no limit and always seem empty.
import type { Socket } from 'node:net'
import type { Report } from '../../shared/report.js'
import { IPPROTO_TCP, loadFfi, openLibc, SO_MEMINFO, SOL_SOCKET, TCP_INFO, TCP_NOTSENT_LOWAT } from './libc.js'
import { findDescriptor } from './socket-internals.js'

export interface TcpUsage {
  /** The memory of the socket's send and receive buffers, including the kernel's overhead. */
  readonly bytes: number
  /** How much the other side has acknowledged since the connection began. Not measured if `bytes` is 0. */
  readonly ackedBytes: number
  /** The data that has not been sent even once, because the network or the other side is too slow. */
  readonly unsentBytes: number
}

export interface TcpBuffers {
  /** Makes the kernel refuse writes while it holds this much unsent data. Data in flight does not count. */
  limitUnsent(socket: Socket, bytes: number): void
  measure(socket: Socket): TcpUsage
}

export const noUsage: TcpUsage = { bytes: 0, ackedBytes: 0, unsentBytes: 0 }

const optionNames = new Map([
  [SO_MEMINFO, 'SO_MEMINFO'],
  [TCP_INFO, 'TCP_INFO'],
  [TCP_NOTSENT_LOWAT, 'TCP_NOTSENT_LOWAT'],
])

/** The byte offsets of `SK_MEMINFO_RMEM_ALLOC` and `SK_MEMINFO_WMEM_QUEUED`, and the size up to the last of them. */
const memoryInfo = { receiveAt: 0, sendAt: 20, size: 24 }
/** The same for `tcpi_bytes_acked` and `tcpi_notsent_bytes` in `struct tcp_info`. */
const tcpInfo = { ackedAt: 120, unsentAt: 144, size: 148 }

class LinuxTcpBuffers implements TcpBuffers {
  readonly #ffi = loadFfi()
  readonly #library = openLibc()
  /** The value of an option, and its size. All calls share them. */
  readonly #value = new ArrayBuffer(152)
  readonly #words = new Uint32Array(this.#value)
  readonly #longs = new BigUint64Array(this.#value)
  readonly #size = new Uint32Array(new ArrayBuffer(4))
  /** An ArrayBuffer never moves, and passing its address is cheaper than passing the buffer. */
  readonly #valuePointer = this.#ffi.getRawPointer(this.#value)
  readonly #sizePointer = this.#ffi.getRawPointer(this.#size.buffer)

  #hasFailed = false

  constructor(private readonly report: (report: Report) => void) {}

  limitUnsent(socket: Socket, bytes: number): void {
    const descriptor = findDescriptor(socket)
    const { setsockopt } = this.#library.functions
    this.#words[0] = bytes
    const result = setsockopt(descriptor, IPPROTO_TCP, TCP_NOTSENT_LOWAT, this.#valuePointer, 4)
    if (result !== 0) this.#reportFailure(socket, TCP_NOTSENT_LOWAT)
  }

  measure(socket: Socket): TcpUsage {
    this.#readOption(socket, SOL_SOCKET, SO_MEMINFO, memoryInfo.size)
    const bytes = this.#wordAt(memoryInfo.receiveAt) + this.#wordAt(memoryInfo.sendAt)
    if (bytes === 0) return noUsage

    this.#readOption(socket, IPPROTO_TCP, TCP_INFO, tcpInfo.size)
    return { bytes, ackedBytes: Number(this.#longs[tcpInfo.ackedAt / 8]), unsentBytes: this.#wordAt(tcpInfo.unsentAt) }
  }

  /** Reads an option into `#value`. That stays zero if the call fails. */
  #readOption(socket: Socket, level: number, name: number, size: number): void {
    this.#words.fill(0)
    this.#size[0] = size
    const { getsockopt } = this.#library.functions
    const result = getsockopt(findDescriptor(socket), level, name, this.#valuePointer, this.#sizePointer)
    if (result !== 0) this.#reportFailure(socket, name)
  }

  /**
   * Reports the first failure, because the bounds on unread data do not hold without these calls. A sandbox may lack an
   * option. Failures are normal for a socket that has closed, and for one that does not use TCP.
   */
  #reportFailure(socket: Socket, name: number): void {
    if (this.#hasFailed || findDescriptor(socket) < 0 || socket.localPort === undefined) return
    this.#hasFailed = true
    this.report({ event: 'socket_buffers_unbounded', detail: { option: optionNames.get(name) } })
  }

  #wordAt(offset: number): number {
    return this.#words[offset / 4] ?? 0
  }
}

export const openTcpBuffers = (report: (report: Report) => void): TcpBuffers =>
  process.platform === 'linux' ? new LinuxTcpBuffers(report) : { limitUnsent() {}, measure: () => noUsage }
