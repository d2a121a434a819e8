// The entry point of the client library in Node.js.
import { type AnyChannels, Client } from './client.js'
import type { ConnectOptions } from './core/options.js'
import { isFetchReplaced, withDispatcher } from './dispatcher.js'
import { createNetworkIo, type Platform } from './io.js'
import { describeNetworkError, isConnectionRefused } from './node-errors.js'
import { openSocket } from './node-socket.js'

export * from './public.js'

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
 * In Node.js:
 * - HTTP requests use the same dispatcher as `fetch`, so undici's `setGlobalDispatcher` and `NODE_USE_ENV_PROXY` apply,
 *   as for a proxy or a private CA. A WebSocket may bypass that dispatcher, unless you set `transport: 'sse'`.
 * - Replace `globalThis.fetch` only after importing the client, or publishes can bypass your replacement. If it has no
 *   web streams, like node-fetch, the client polls instead of using SSE.
 * - In a reconnect storm, a node may accept few new connections. A publisher that gets none for a second batch stays
 *   with its node, and sends one batch at a time for 30 seconds.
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
    Object.assign(withDispatcher(createNetworkIo({ openSocket, describeFailure })), {
      mayPublishFrames,
      hasBinaryFrames: true,
    }),
  )
