// The entry point of the client library in Node.js.
import { type AnyChannels, Client } from './client.js'
import type { ConnectOptions } from './core/options.js'
import { overNetwork, type Platform, type WebSocketLike } from './io.js'
import { describeNetworkError } from './node-errors.js'
import { withOwnConnections } from './node-request.js'

export * from './public.js'

type SocketClass = new (url: string, protocols: string[], options: object) => WebSocketLike

/**
 * Loads the WebSocket class of the `ws` package. That package is CommonJS and cannot load inside an ES module bundle,
 * so the fallback is the built-in WebSocket of Node.js 22. If neither exists, the client uses another transport.
 */
const loadSocketClass = (): Promise<SocketClass> =>
  import('ws').then(
    ({ WebSocket }) => WebSocket as unknown as SocketClass,
    () => (globalThis as unknown as { readonly WebSocket: SocketClass }).WebSocket,
  )

let socketClass: Promise<SocketClass> | undefined

/** Opens a WebSocket without compression, which would cost a lot of memory for each connection. */
const openSocket: Platform['openSocket'] = async (url, protocols) => {
  socketClass ??= loadSocketClass()
  return new (await socketClass)(url, protocols, { perMessageDeflate: false })
}

/**
 * Creates a client for the cluster at `options.servers`. The client connects when it is first used. To declare the
 * message type of each channel, pass a type argument: `connect<{ orders: Order }>(…)`.
 */
export const connect = <Channels extends object = AnyChannels>(options: ConnectOptions): Client<Channels> =>
  new Client(options, withOwnConnections(overNetwork({ openSocket, failureOf: describeNetworkError })))
