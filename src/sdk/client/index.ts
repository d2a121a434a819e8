// The entry point of the client library in Node.js.
import type { ClientRequest } from 'node:http'
import { type AnyChannels, Client } from './client.js'
import type { ConnectOptions } from './core/options.js'
import { hasCustomDispatcher, isFetchReplaced, withDispatcher } from './dispatcher.js'
import { createNetworkIo, type Platform, type WebSocketLike } from './io.js'
import { describeNetworkError, isConnectionRefused } from './node-errors.js'

export * from './public.js'

type SocketClass = new (url: string, protocols: string[], options: object) => WebSocketLike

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

/** Sends the handshake of a WebSocket whose connection does not keep the process alive. */
const finishInBackground = (request: ClientRequest): void => {
  request.on('socket', (socket) => socket.unref())
  request.end()
}

/**
 * Opens a WebSocket without compression, which would cost a lot of memory for each connection. If `ws` is unusable or
 * would bypass the application's dispatcher, the built-in WebSocket is used, which always keeps the process alive.
 */
const openSocket: Platform['openSocket'] = async (url, protocols, isBackground) => {
  socketClass ??= loadSocketClass().catch(() => undefined)
  const fromPackage = hasCustomDispatcher() ? undefined : await socketClass
  if (isBackground && !fromPackage) throw new Error('the built-in WebSocket would keep the process alive')
  const Socket: SocketClass = fromPackage ?? Reflect.get(globalThis, 'WebSocket')
  return new Socket(url, protocols, { perMessageDeflate: false, finishRequest: isBackground && finishInBackground })
}

/**
 * Describes a network error. The failure of a WebSocket is marked as `inDoubt`, which makes the client try the next
 * transport, because `fetch` may have a route, a resolver or a CA that `ws` lacks. The exception is a refused
 * connection, since the server would refuse the built-in `fetch` too.
 */
const describeFailure: Platform['describeFailure'] = (url, error) => {
  const failure = describeNetworkError(url, error)
  const mayFetchWork = url.startsWith('ws') && (isFetchReplaced() || !isConnectionRefused(error))
  return mayFetchWork ? { ...failure, inDoubt: true } : failure
}

/** An application that has replaced `fetch` expects its publishes there. */
const mayPublishFrames = (): boolean => !isFetchReplaced()

/**
 * Creates a {@link Client} for the cluster at `options.servers`. The client connects when it is first used. To declare
 * the message type of each channel, pass a type argument: `connect<{ orders: Order }>(…)`.
 *
 * @example
 * ```ts
 * import { connect } from 'carillon/client'
 *
 * const bus = connect({ servers: ['http://127.0.0.1:7400'] })
 * await bus.publish('orders', { id: 4711 })
 * await bus.close()
 * ```
 */
export const connect = <Channels extends object = AnyChannels>(options: ConnectOptions): Client<Channels> =>
  new Client(
    options,
    Object.assign(withDispatcher(createNetworkIo({ openSocket, describeFailure })), { mayPublishFrames }),
  )
