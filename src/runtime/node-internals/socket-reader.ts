import type { Socket, SocketConstructorOpts } from 'node:net'
import type { WorkQueue } from '../work-queue.js'
import type { AcceptedHandle } from './accept-queue.js'
import { readInTurns } from './read-in-turns.js'
import { BufferedSocket, type Receiver } from './read-socket.js'

/** Unsent bytes at which a socket counts as full. It has room for a large response, so that reading does not stop. */
const fullBytes = 64 * 1024

const ignore = (): void => {}

/**
 * Reads from an accepted socket without a new buffer for each read, which would cost more than a small request
 * itself.
 * net.Socket accepts a shared buffer (`onread`) only in its constructor, so `throttleAccept` creates the socket.
 */
export class SocketReader {
  readonly socket: Socket
  readonly #buffered: BufferedSocket | undefined

  constructor(accepted: Socket) {
    this.socket = accepted
    this.#buffered = accepted instanceof BufferedSocket ? accepted : undefined
  }

  /** Passes all further chunks to the receiver. */
  begin(receiver: Receiver): void {
    if (this.#buffered) {
      this.#buffered.receiver = receiver
      this.#buffered.resume()
    } else this.socket.on('data', (chunk: Buffer) => receiver.received(chunk, chunk.length))
  }

  /**
   * Gives bytes back to a paused socket, which emits them again after `resume`. A paused TLS socket still reads: without
   * these bytes it could end before they are handled. Returns false for a buffered socket: then the receiver keeps them.
   */
  putBack(bytes: Buffer): boolean {
    if (this.#buffered) return false
    this.socket.unshift(bytes)
    return true
  }

  /** Turns the socket back into a paused stream that begins with a copy of these bytes. The new owner resumes it. */
  end(bytes: Buffer): void {
    const { socket } = this
    if (this.#buffered) this.#buffered.hold(bytes)
    else {
      socket.removeAllListeners('data')
      socket.pause()
      socket.unshift(Buffer.from(bytes))
    }
  }

  /** Makes the new owner get small chunks with pauses. Call it when node:http has the socket. */
  splitInput(workQueue: WorkQueue): void {
    if (!this.#buffered) readInTurns(this.socket, workQueue)
    // A new listener stops node:http from reading large chunks directly from the handle.
    this.socket.on('data', ignore).off('data', ignore)
  }
}

/** Creates a socket with a shared read buffer. Undefined if the handle does not support it. */
export const createBufferedSocket = (
  handle: AcceptedHandle,
  workQueue: WorkQueue,
  options: { readonly keepAliveMs: number },
): BufferedSocket | undefined => {
  if (!handle.useUserBuffer) return undefined
  handle.setNoDelay(true)
  // Without keep-alive probes, a client that vanished during a poll would be noticed only at the next write.
  handle.setKeepAlive(true, Math.floor(options.keepAliveMs / 1000))
  const made = { handle, allowHalfOpen: true, writableHighWaterMark: fullBytes }
  return new BufferedSocket(made as SocketConstructorOpts, workQueue)
}
