// The entry point of the client library in browsers.

import { getErrorMessage } from '../../shared/error-message.js'
import { type AnyChannels, Client } from './client.js'
import type { ConnectOptions } from './core/options.js'
import { createNetworkIo, type Platform, type WebSocketLike } from './io.js'

export * from './public.js'

declare const WebSocket: new (url: string, protocols: string[]) => WebSocketLike

const platform: Platform = {
  openSocket: (url, protocols, isBackground) => {
    // Edge runtimes load this file too. There, a socket belongs to the request that has opened it.
    if (isBackground && !('location' in globalThis)) throw new Error('only a page keeps an idle socket')
    return new WebSocket(url, protocols)
  },
  // Mark every failure as `inDoubt` (the server may have executed the request), because a browser does not reveal
  // whether a failed request reached the server.
  describeFailure: (_url, error) => ({ reason: getErrorMessage(error), inDoubt: true }),
}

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
  // Without a token, a cookie may identify the user. A WebSocket keeps the cookie with which it was opened, so it would
  // go on publishing as a user who has signed out.
  new Client(
    options,
    Object.assign(createNetworkIo(platform), { mayPublishFrames: () => Boolean(options.token), hasBinaryFrames: true }),
  )
