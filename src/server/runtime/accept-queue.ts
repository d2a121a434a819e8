// Removes the connections whose clients have given up from the kernel's accept queue. A flood leaves thousands there.
// Node.js would need a turn of the event loop and a socket object for each, while the clients behind them give up too.
import type { Server, Socket } from 'node:net'
import { IPPROTO_TCP, openLibc, TCP_INFO } from './libc.js'
import { findDescriptor, passConnection } from './socket-internals.js'

/** The most connections that one call of `dropAbandoned` closes. */
export const maxDropped = 256

const SOCK_CLOEXEC = 0o2000000
/** The first byte of `struct tcp_info` is the state. In an accept queue, a higher one means that the client has closed. */
const TCP_ESTABLISHED = 1

export interface AcceptQueue {
  /** True if the client has closed this connection, or its sending side. */
  isAbandoned(socket: Socket): boolean
  /** Closes the abandoned connections at the head of the server's queue. The server gets the first one that is not. */
  dropAbandoned(server: Server): void
}

class LinuxAcceptQueue implements AcceptQueue {
  readonly #library = openLibc()

  isAbandoned(socket: Socket): boolean {
    return this.#hasClosed(findDescriptor(socket))
  }

  dropAbandoned(server: Server): void {
    const { accept4, close } = this.#library.functions
    for (let count = 0; count < maxDropped; count++) {
      const descriptor = accept4(findDescriptor(server), null, null, SOCK_CLOEXEC)
      if (descriptor < 0) return
      if (!this.#hasClosed(descriptor)) {
        passConnection(server, descriptor)
        return
      }
      close(descriptor)
    }
  }

  #hasClosed(descriptor: number): boolean {
    const state = Buffer.alloc(1)
    const size = Uint32Array.of(state.length)
    this.#library.functions.getsockopt(descriptor, IPPROTO_TCP, TCP_INFO, state, size)
    return state.readUInt8() > TCP_ESTABLISHED
  }
}

/** On other systems than Linux, no connection seems abandoned. */
export const openAcceptQueue = (): AcceptQueue =>
  process.platform === 'linux' ? new LinuxAcceptQueue() : { isAbandoned: () => false, dropAbandoned() {} }
