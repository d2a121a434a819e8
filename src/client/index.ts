import { type AnyChannels, Client } from './client.js'
import type { ConnectOptions } from './core/options.js'
import { overNetwork, type Platform, type Socket } from './io.js'
import { failureOfError } from './node-errors.js'

export * from './public.js'

type SocketClass = new (url: string, protocols: string[], options: object) => Socket

/**
 * `ws` is CommonJS, and cannot load in a bundle that is an ES module. Node.js 22 has a WebSocket of its own for that
 * case. Without either, the client takes another transport.
 */
const loadSocketClass = (): Promise<SocketClass> =>
  import('ws').then(
    ({ WebSocket }) => WebSocket as unknown as SocketClass,
    () => (globalThis as unknown as { readonly WebSocket: SocketClass }).WebSocket,
  )

let socketClass: Promise<SocketClass> | undefined

/** Compression costs more memory than it saves. */
const openSocket: Platform['openSocket'] = async (url, protocols) => {
  socketClass ??= loadSocketClass()
  return new (await socketClass)(url, protocols, { perMessageDeflate: false })
}

/**
 * Creates a client for the cluster of these servers. It connects when it is first used.
 * `connect<{ orders: Order }>(…)` sets the type of the messages of each channel.
 */
export const connect = <Channels extends object = AnyChannels>(options: ConnectOptions): Client<Channels> =>
  new Client(options, overNetwork({ openSocket, failureOf: failureOfError }))
