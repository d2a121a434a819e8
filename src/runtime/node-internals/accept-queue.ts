import type { Server, Socket } from 'node:net'
import type { WorkQueue } from '../work-queue.js'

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

interface ReadingHandle extends AcceptedHandle {
  reading?: boolean
  readStop?(): void
}

/**
 * Replaces a socket that another process has sent by one from `make`, on the same connection.
 * Returns the given socket if it has read bytes already, or if node:net lacks the undocumented handle.
 */
export const replaceSocket = (socket: Socket, make: (handle: AcceptedHandle) => Socket | undefined): Socket => {
  const owner = socket as unknown as { _handle?: ReadingHandle | null }
  const handle = owner._handle
  const made = handle?.readStop && socket.bytesRead === 0 && make(handle)
  if (!made) return socket
  handle.readStop?.()
  handle.reading = false
  owner._handle = null
  socket.destroy()
  return made
}
