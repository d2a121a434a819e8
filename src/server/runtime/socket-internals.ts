// All uses of undocumented parts of node:net are in this file. They provide one read buffer for all sockets, write
// without a stream, resize the accept queue, and convert between sockets and file descriptors. `--standard-sockets`
// makes a node read, write and accept with the public API instead.
import { writeSync } from 'node:fs'
import { type Server, Socket, type SocketConstructorOpts, type TcpSocketConnectOpts } from 'node:net'
import { missing } from '../../shared/missing.js'
import { shared } from '../json/string-end.js'

export interface Receiver {
  /** Called with input from the socket: the first `size` bytes of `bytes`. The bytes are valid only during the call. */
  onData(bytes: Buffer, size: number): void
}

/**
 * The `onread` callback of every buffered socket. node:net calls it with the socket as `this`. Until the socket has a
 * receiver, it is an ordinary stream.
 */
function onRead(this: BufferedSocket, size: number): boolean {
  if (this.receiver) this.receiver.onData(shared, size)
  else this.push(Buffer.from(shared.subarray(0, size)))
  return true
}

const onread = { buffer: shared, callback: onRead }

/**
 * The high-water mark of a socket's write buffer. It is large enough for one large response, so that such a response
 * does not pause reading.
 */
const fullBytes = 64 * 1024

/** A longer write always goes through the stream, whose cost then hardly counts. */
export const maxDirectBytes = fullBytes / 2

type WriteCallback = (error?: Error | null) => void

/**
 * A socket that reads into the buffer that all sockets share, and writes straight to the kernel while nothing is queued.
 * Allocating a buffer for each read, or a request for each write, would cost more than handling a small message.
 */
export class BufferedSocket extends Socket {
  receiver: Receiver | undefined
  /** The file descriptor, once the socket has written. It is negative on Windows. */
  #descriptor: number | undefined

  /** Without a handle, the socket is yet to connect. */
  constructor(handle?: AcceptedHandle) {
    // `manualStart` keeps node:net from reading inside the base constructor, before the fields of this subclass are
    // initialized.
    const options = { handle, onread, manualStart: true, allowHalfOpen: true, writableHighWaterMark: fullBytes }
    super(options as unknown as SocketConstructorOpts)
  }

  override write(chunk: Uint8Array | string, encoding?: BufferEncoding | WriteCallback, done?: WriteCallback): boolean {
    const isBytes = typeof chunk === 'string' ? encoding === 'latin1' : encoding === undefined
    const sent = isBytes && !done && chunk.length <= maxDirectBytes ? this.#writeDirectly(chunk) : 0
    if (sent === 0) return super.write(chunk, encoding as BufferEncoding, done)
    return sent === chunk.length || super.write(chunk.slice(sent), 'latin1')
  }

  /** Returns how many bytes the kernel has taken. */
  #writeDirectly(chunk: Uint8Array | string): number {
    if (this.writableLength > 0 || this.writableCorked > 0 || !this.writable || this.connecting) return 0
    this.#descriptor ??= findDescriptor(this)
    if (this.#descriptor < 0) return 0
    try {
      if (typeof chunk === 'string') return writeSync(this.#descriptor, chunk, null, 'latin1')
      return writeSync(this.#descriptor, chunk)
    } catch {
      // The kernel's buffer is full, or the connection is broken. The stream handles both.
      return 0
    }
  }
}

/** Opens a TCP connection that uses the shared read buffer. */
export const connectBuffered = (options: TcpSocketConnectOpts): Socket => {
  const socket = new BufferedSocket().connect(options)
  // `connect` has replaced the method with that of node:net.
  socket.write = BufferedSocket.prototype.write
  return socket
}

/** Returns the file descriptor of a socket. It is negative if the socket has closed, and on Windows. */
export const findDescriptor = (socket: Socket | Server): number =>
  (socket as unknown as { readonly _handle?: { readonly fd?: number } | null })._handle?.fd ?? -1

/** Passes all input of a socket to the receiver, whether or not the socket uses the shared read buffer. */
export const readFrom = (socket: Socket, receiver: Receiver): void => {
  if (socket instanceof BufferedSocket) socket.receiver = receiver
  else socket.on('data', (chunk: Buffer) => receiver.onData(chunk, chunk.length))
  socket.resume()
}

/**
 * Creates a socket that uses the shared read buffer, or returns undefined if the handle does not support that. We must
 * create the socket ourselves, because `net.Socket` accepts such a buffer only in its constructor.
 */
const createBufferedSocket = (handle: AcceptedHandle, keepAliveMs: number): Socket | undefined => {
  if (!handle.useUserBuffer) return undefined
  handle.setNoDelay(true)
  // Turn on TCP keep-alive. Otherwise a client that vanished during a long poll would be noticed only at the next
  // write.
  handle.setKeepAlive(true, Math.floor(keepAliveMs / 1000))
  return new BufferedSocket(handle)
}

/** The native handle of an accepted TCP connection, before node:net has wrapped it in a socket. */
interface AcceptedHandle {
  open(descriptor: number): void
  setNoDelay(on: boolean): void
  setKeepAlive(on: boolean, afterSeconds: number): void
  readonly useUserBuffer?: unknown
}

/** The type of a TCP handle that is a connection, and not a server. */
const socketHandleType = 0

type Accept = (this: ListeningHandle, status: number, handle: AcceptedHandle | undefined) => void

/** The undocumented handle of a listening server. node:net calls `onconnection` for each new connection. */
interface ListeningHandle {
  onconnection?: Accept
  listen?(backlog: number): void
}

const handleOf = (server: Server) => (server as unknown as { readonly _handle?: ListeningHandle | null })._handle

/** Sets how many connections may wait in the kernel's accept queue. Those that are already waiting stay. */
export const setBacklog = (server: Server, backlog: number): void => handleOf(server)?.listen?.(backlog)

/** Gives a listening server a connection that was accepted without node:net. */
export const passConnection = (server: Server, descriptor: number): void => {
  const listener = handleOf(server) ?? missing()
  const Handle = listener.constructor as new (type: number) => AcceptedHandle
  const handle = new Handle(socketHandleType)
  handle.open(descriptor)
  listener.onconnection?.(0, handle)
}

/**
 * Makes a listening server create sockets that use the shared read buffer. Returns false, and changes nothing, if this
 * version of node:net lacks the undocumented handle.
 */
export const acceptBufferedSockets = (server: Server, keepAliveMs: number): boolean => {
  const listener = handleOf(server)
  const accept = listener?.onconnection
  if (!listener || typeof accept !== 'function') return false
  listener.onconnection = (status, handle) => {
    const socket = handle && createBufferedSocket(handle, keepAliveMs)
    if (socket) server.emit('connection', socket)
    else accept.call(listener, status, handle)
  }
  return true
}
