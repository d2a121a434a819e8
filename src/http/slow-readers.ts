import type { Duplex } from 'node:stream'
import type { HttpOptions } from './limits.js'

/** Returns the time that a client gets to read these bytes at the lowest accepted speed. */
const readingMs = (bytes: number, { writeBytesPerSecond }: HttpOptions): number => (bytes / writeBytesPerSecond) * 1000

/** Returns when the connection is closed, unless its client has read its response by then. */
export const deadlineOf = ({ writableLength }: Duplex, options: HttpOptions, nowMs: number): number =>
  nowMs + options.writeTimeoutMs + readingMs(writableLength, options)

interface SlowStream {
  readonly socket: Duplex
  /** Since when the socket has unsent bytes. */
  readonly unsentSinceMs: number
  /** Messages that were not written because the socket is full. */
  readonly skippedBytes: number
}

/** True if the client of this stream reads too slowly. The stream then ends. */
export const isTooSlow = ({ socket, unsentSinceMs, skippedBytes }: SlowStream, options: HttpOptions, nowMs: number) => {
  const lateMs = nowMs - unsentSinceMs
  if (lateMs > 0 && skippedBytes > options.slowBytes) return true
  return lateMs >= options.slowMs + readingMs(socket.writableLength, options)
}
