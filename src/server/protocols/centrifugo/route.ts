// The route at which Centrifugo's SDKs connect. README.md has the design of this front end.
import type { RetentionRules } from '../../../core/channels/retention-rules.js'
import type { PushRegistry } from '../../http/push/registry.js'
import type { HttpRequest, Route } from '../../http/request.js'
import { checkUpgrade, chooseSubprotocol, createFrameParser, upgrade } from '../../http/websocket/upgrade.js'
import { createSocketContext } from '../client-socket.js'
import { jsonCodec } from './codec.js'
import { Encoder } from './encoder.js'
import { type CentrifugoContext, CentrifugoSocket } from './socket.js'

const protobuf = 'centrifuge-protobuf'

/** A client that offers no subprotocol speaks JSON. */
const subprotocols = [protobuf, 'centrifuge-json']

/**
 * Returns the WebSocket route for Centrifugo's SDKs. The Protobuf encoder is loaded when a client first asks for it.
 */
export const centrifugoRoute = (pushRegistry: PushRegistry, retention: RetentionRules): Route => {
  const json = new Encoder(jsonCodec)
  let binary: Promise<Encoder> | undefined
  const loadEncoder = async (request: HttpRequest): Promise<Encoder> => {
    if (chooseSubprotocol(request, subprotocols) !== protobuf) return json
    binary ??= import('./protobuf.js').then(({ protobufCodec }) => new Encoder(protobufCodec))
    return await binary
  }

  const { maxClientFrameBytes, maxReconnectBytes } = pushRegistry.options
  const parser = createFrameParser({
    ...pushRegistry.options,
    maxClientFrameBytes: Math.max(maxClientFrameBytes, maxReconnectBytes),
  })
  const context: CentrifugoContext = {
    ...createSocketContext(pushRegistry, 'centrifugo'),
    parser,
    retention,
    loadEncoder,
  }

  const handle = (request: HttpRequest): void => {
    checkUpgrade(request)
    pushRegistry.checkCapacity(request)
    upgrade(request, subprotocols, () => new CentrifugoSocket(request, context))
  }
  const path = '/{tenant}/connection/websocket'
  return { path, methods: ['GET'], permission: 'connect', authenticatesLater: true, parameters: 'any', handle }
}
