import { type Server, Socket, type SocketConstructorOpts } from 'node:net'
import { shared } from '../json/string-end.js'
import type { WorkQueue } from './work-queue.js'

export interface Receiver {
  /** Receives the first `size` bytes of a buffer, which are valid during the call only. */
  received(bytes: Buffer, size: number): void
}

/** node:net calls this as a method of the socket. */
function onRead(this: BufferedSocket, size: number): boolean {
  this.receiver?.received(shared, size)
  return true
}

const onread = { buffer: shared, callback: onRead }

/** Unsent bytes at which a socket counts as full. It has room for a large response, so that reading does not stop. */
const fullBytes = 64 * 1024

/** A socket that reads into the shared buffer. A new buffer for each read would cost more than a small request. */
export class BufferedSocket extends Socket {
  receiver: Receiver | undefined

  constructor(handle: AcceptedHandle) {
    // Without `manualStart`, node:net would read before the fields of this class exist.
    const options = { handle, onread, manualStart: true, allowHalfOpen: true, writableHighWaterMark: fullBytes }
    super(options as SocketConstructorOpts)
  }
}

/** Passes all input of any socket to the receiver. */
export const readFrom = (socket: Socket, receiver: Receiver): void => {
  if (socket instanceof BufferedSocket) socket.receiver = receiver
  else socket.on('data', (chunk: Buffer) => receiver.received(chunk, chunk.length))
  socket.resume()
}

/**
 * Creates a socket with the shared read buffer, or returns undefined if the handle does not support that. net.Socket
 * takes such a buffer only in its constructor, so node:net cannot create the socket.
 */
export const createBufferedSocket = (handle: AcceptedHandle, keepAliveMs: number): Socket | undefined => {
  if (!handle.useUserBuffer) return undefined
  handle.setNoDelay(true)
  // Without keep-alive probes, a client that vanished during a poll would be noticed only at the next write.
  handle.setKeepAlive(true, Math.floor(keepAliveMs / 1000))
  return new BufferedSocket(handle)
}

/** Handle of an accepted connection that has no socket yet. */
export interface AcceptedHandle {
  close(): void
  setNoDelay(on: boolean): void
  setKeepAlive(on: boolean, afterSeconds: number): void
  readonly useUserBuffer?: unknown
}

type Accept = (this: Listener, status: number, handle: AcceptedHandle | undefined) => void

/** The undocumented handle of a listening server. node:net calls `onconnection` for each new connection. */
interface Listener {
  onconnection?: Accept
}

/** Maximum delayed connections. Each holds a file descriptor that no limit counts yet. Others are opened at once. */
const waitingMax = 1024

/**
 * Delays accepted connections so that a burst of hundreds does not block other requests. Call it when the server
 * listens.
 * `make` creates the socket. If it is missing or returns undefined, node:net creates it.
 * Returns false and does nothing if node:net lacks the undocumented handle.
 */
export const throttleAccept = (
  server: Server,
  workQueue: WorkQueue,
  make?: (handle: AcceptedHandle) => Socket | undefined,
): boolean => {
  const listener = (server as unknown as { readonly _handle?: Listener | null })._handle
  const accept = listener?.onconnection
  if (!listener || typeof accept !== 'function') return false
  let waiting = 0
  const open = (status: number, handle: AcceptedHandle | undefined): void => {
    const socket = handle && make?.(handle)
    if (socket) server.emit('connection', socket)
    else accept.call(listener, status, handle)
  }
  listener.onconnection = (status, handle) => {
    if (!handle || waiting >= waitingMax) {
      open(status, handle)
      return
    }
    waiting++
    workQueue.begin(() => {
      waiting--
      if (server.listening) open(status, handle)
      else handle.close()
    })
  }
  return true
}
