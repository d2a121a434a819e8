import type { Readable } from 'node:stream'
import type { WorkQueue } from '../work-queue.js'

/** Smallest and largest chunk passed to a stream at once. */
export const chunkMinBytes = 1024
const chunkMaxBytes = 16 * 1024

/** If a chunk takes less time than this, the next one is twice as large. */
const cheapMs = 0.2

/** Returns the size of the next chunk. The last one had `bytes`, and its handling began at `startMs`. */
export const nextChunkBytes = (bytes: number, startMs: number): number =>
  performance.now() - startMs < cheapMs ? Math.min(2 * bytes, chunkMaxBytes) : chunkMinBytes

/** Emits the buffered input of a flowing stream now. */
export const flow = (stream: Readable): void => {
  while (stream.readableFlowing && stream.read() !== null);
}

/**
 * Makes a flowing stream emit small chunks with pauses, as `BufferedSocket` does. Node:tls creates its own sockets, so
 * this replaces two methods. The rest of the input stays in the stream, which handles back-pressure and the end.
 * Node.js 26 may emit a single buffered chunk whole (`findings/flowing-stream-skips-its-read-method.sh`).
 */
export const readInTurns = (stream: Readable, workQueue: WorkQueue): void => {
  const { push, read } = stream
  let chunkBytes = chunkMinBytes
  let turnUntilMs = 0
  /** Bytes that may pass in this turn although its time is over. So an ordinary request never waits. */
  let freeBytes = 0
  let isDeferred = false
  /** True if the stream has waited in the work queue. Its next chunk then passes in any case. */
  let hasWaited = false

  const freeNow = (): number => {
    const untilMs = workQueue.untilMs()
    if (untilMs !== turnUntilMs) freeBytes = chunkBytes
    turnUntilMs = untilMs
    return freeBytes
  }

  const proceed = (): void => {
    isDeferred = false
    hasWaited = true
    flow(stream)
  }

  stream.read = (size) => {
    if (size !== undefined || stream.readableLength === 0 || stream.destroyed) return read.call(stream, size)
    if (isDeferred) return null
    // Longer input waits as a whole, because hundreds of sockets may have some in the same turn.
    if (freeNow() < stream.readableLength && !hasWaited && workQueue.isOver(turnUntilMs)) {
      isDeferred = true
      workQueue.later(proceed)
      return null
    }
    hasWaited = false
    const bytes = Math.min(chunkBytes, stream.readableLength)
    const startMs = performance.now()
    const chunk = read.call(stream, bytes)
    freeBytes -= bytes
    if (bytes === chunkBytes) chunkBytes = nextChunkBytes(bytes, startMs)
    return chunk
  }

  stream.push = (chunk) => {
    if (!stream.readableFlowing || chunk === null) return push.call(stream, chunk)
    if (stream.readableLength === 0 && chunk.length <= Math.min(freeNow(), chunkMinBytes)) {
      freeBytes -= chunk.length
      return push.call(stream, chunk)
    }
    // A flowing stream would emit the whole chunk without calling `read`.
    const state: { readableFlowing: boolean | null } = stream
    state.readableFlowing = false
    push.call(stream, chunk)
    state.readableFlowing = true
    flow(stream)
    return stream.readableLength < stream.readableHighWaterMark
  }
}
