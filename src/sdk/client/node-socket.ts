// Opens the client's WebSockets in Node.js: with the `ws` package if possible, and otherwise with the built-in class.
import type { ClientRequest } from 'node:http'
import type { Socket } from 'node:net'
import { hasCustomDispatcher } from './dispatcher.js'
import type { Platform, WebSocketLike } from './io.js'

type SocketClass = new (url: string, protocols: string[], options?: object) => WebSocketLike

/** The export `Sender` of the `ws` package, which has no type declaration. */
interface FrameEncoder {
  frame(data: Buffer, options: object): unknown
}

/**
 * Loads the WebSocket class of the `ws` package. Rejects if a bundler has broken the package: it cannot load inside an
 * ES module from esbuild, and it cannot mask a frame after Vite has replaced its optional dependency by an empty
 * object.
 */
const loadSocketClass = async (): Promise<SocketClass> => {
  const { WebSocket, Sender } = (await import('ws')) as unknown as { WebSocket: SocketClass; Sender?: FrameEncoder }
  // Mask one frame as a test, so that a broken package throws here instead of on a connection.
  Sender?.frame(Buffer.alloc(125), { mask: true })
  return WebSocket
}

let socketClass: Promise<SocketClass | undefined> | undefined

/** All sockets read into this buffer. Otherwise Node.js would allocate 64 KiB for each read, and then shrink them. */
const readBuffer = new Uint8Array(2 ** 16)

/** Returns the options of one socket of `ws`. It has no compression, which would cost a lot of memory. */
const createOptions = (isBackground: boolean): object => {
  let connection: Socket | undefined
  const finishRequest = (request: ClientRequest): void => {
    request.on('socket', (socket) => {
      connection = socket
      if (isBackground) socket.unref()
    })
    request.end()
  }
  const callback = (size: number): void => void connection?.push(Buffer.from(readBuffer.subarray(0, size)))
  // Text is decoded like an HTTP response, where invalid UTF-8 is replaced too.
  return { perMessageDeflate: false, skipUTF8Validation: true, finishRequest, onread: { buffer: readBuffer, callback } }
}

/** Opens a WebSocket. The built-in class is used if `ws` is unusable or would bypass the application's dispatcher. */
export const openSocket: Platform['openSocket'] = async (url, protocols, isBackground = false) => {
  socketClass ??= loadSocketClass().catch(() => undefined)
  const FromPackage = hasCustomDispatcher() ? undefined : await socketClass
  if (FromPackage) return new FromPackage(url, protocols, createOptions(isBackground))
  if (isBackground) throw new Error('the built-in WebSocket would keep the process alive')
  const BuiltIn: SocketClass = Reflect.get(globalThis, 'WebSocket')
  return new BuiltIn(url, protocols)
}
