// Connects the client library to a node in the same process. It calls the node's HTTP route handlers directly, without
// HTTP or sockets. Each request is delayed to the next turn of the event loop, so that a loop of publishes cannot block
// timers and sockets. Each result is delayed by a microtask, so that client code never runs in the middle of a call to
// the core.

import type { Socket } from 'node:net'
import { Writable } from 'node:stream'
import type { ConnectEffect, Emit, FetchEffect, Io, OpenIo } from '../../../sdk/client/io.js'
import { Connection, type ConnectionHandler } from '../../http/connections/connection.js'
import type { ErrorResponse } from '../../http/errors.js'
import type { HttpOptions } from '../../http/limits.js'
import type { ConnectionTransport } from '../../http/push/connection.js'
import { PushConnection } from '../../http/push/connection.js'
import { HttpRequest, type RequestContext, type Route } from '../../http/request.js'
import type { RouteMatch } from '../../http/router.js'
import type { HttpServer } from '../../http/server.js'
import { JsonReader } from '../../json/reader.js'
import type { Output } from '../../runtime/rope.js'
import { publish, publishFrameFields } from './publish.js'
import { Frames, readSubscribeFrame, Subscriptions } from './subscriptions.js'

/**
 * The placeholder server URL for a client whose node runs in the same process. It is never looked up, and only appears
 * in statuses and errors.
 */
export const inProcessUrl = 'http://in-process'

/** Separates frames on the in-process connection. A NUL character never occurs in JSON text. */
const separator = '\0'

const frames = new Frames({
  add(builder, before, middle, after) {
    builder.add(before)
    builder.add(middle)
    builder.add(after + separator)
  },
  wrap: (body) => body,
})

const noInput: ConnectionHandler = {
  isBusy: false,
  isIdle: true,
  read: (_bytes, _at, size) => size,
  onInputEnd() {},
  onClose() {},
}

/**
 * Returns an in-process connection whose socket delivers every write immediately. The connection needs no backpressure,
 * because the client library pauses slow subscriptions itself.
 */
const createConnection = ({ connections }: HttpServer, received: (bytes: Buffer) => void): Connection => {
  const socket = new Writable({
    highWaterMark: Number.MAX_SAFE_INTEGER,
    write(bytes, _encoding, done) {
      received(bytes)
      done()
    },
  })
  return new Connection(socket as Socket, '127.0.0.1', connections, () => noInput)
}

/**
 * A request from the client in the same process. Its response is handed to the client directly, without being written
 * as HTTP.
 */
class InProcessRequest extends HttpRequest {
  readonly isInProcess = true
  readonly #body: Buffer

  constructor(
    context: RequestContext,
    connection: Connection,
    private readonly effect: Pick<FetchEffect, 'io' | 'url'> &
      Partial<Pick<FetchEffect, 'method' | 'headers' | 'body' | 'bytes'>>,
    private readonly emit: Emit,
  ) {
    const { url, method = 'GET', headers = {} } = effect
    const body = effect.bytes ? Buffer.from(effect.bytes) : Buffer.from(effect.body ?? '')
    const head = { method, url, headers, isHttp10: false, isLast: false, length: body.length, size: 0 }
    super(context, { connection, hasPolled: false, onRequestFinished() {} }, head)
    this.#body = body
  }

  /** Handles the request by the route of `target`, or else by the one that its URL names. */
  run(target?: RouteMatch<Route>): void {
    if (this.hasResponded) return
    this.begin(target)
    this.receive(this.#body, 0, this.#body.length)
  }

  override respond(status: number, _headers: readonly string[], body: Output): void {
    if (this.hasResponded) return
    this.abandon()
    const reply = { status, text: Buffer.from(body.toString(), 'latin1').toString() }
    queueMicrotask(() => this.emit({ type: 'response', io: this.effect.io, reply }))
  }

  protected override succeed(body: string): void {
    this.respond(200, [], body)
  }

  override refuse({ status, body }: ErrorResponse): void {
    this.respond(status, [], body)
  }
}

/** The publish route for a body that is a WebSocket frame. */
const publishFrameRoute: Route = {
  path: '/{tenant}/bus/publish',
  methods: ['POST'],
  permission: 'publish',
  bodyLimit: 'maxBatchBytes',
  handle: (request, body) => publish(request, body, {}, publishFrameFields),
}

/** Opens the in-process counterpart of a WebSocket. It serves subscriptions and ephemeral publishes. */
const openSocket = (server: HttpServer, context: RequestContext, effect: ConnectEffect, emit: Emit): Io => {
  const { io, url } = effect
  const connection = createConnection(server, (bytes) =>
    queueMicrotask(() => {
      const texts = bytes.toString().split(separator).slice(0, -1)
      emit({ type: 'frames', io, texts })
    }),
  )
  const request = new InProcessRequest(context, connection, effect, emit)
  request.tenant = context.router.find(new URL(url).pathname)?.tenant ?? ''

  const transport: ConnectionTransport = {
    counts: { open: 0, delivered: 0 },
    end: () => queueMicrotask(() => emit({ type: 'failed', io, failure: { reason: 'the stream ended' } })),
  }
  // The connection is not added to the registry, because it counts in neither the quota nor the metrics.
  const pushConnection = new PushConnection(server.pushRegistry, request, transport)
  const subscriptions = new Subscriptions(pushConnection, frames)

  /** Passes a frame to the publish route, and responds only to a refusal, as a WebSocket does. */
  const publishEphemeral = (id: string, body: string): void => {
    const onResponse: Emit = (input) => {
      if (input.type !== 'response' || input.reply.status === 200) return
      emit({ type: 'frames', io, texts: [`{"type":"error","id":"${id}",${input.reply.text.slice(1)}`] })
    }
    const target = { route: publishFrameRoute, tenant: request.tenant, query: '' }
    new InProcessRequest(context, connection, { io, url, method: 'POST', body }, onResponse).run(target)
  }

  const onFrame = (text: string): void => {
    const { type, id, subscription } = JSON.parse(text)
    if (type === 'publish') {
      publishEphemeral(id, text)
      return
    }
    const reader = new JsonReader(Buffer.from(text), context.options)
    try {
      if (type === 'subscribe') subscriptions.add(readSubscribeFrame(reader, context.options))
      else subscriptions.remove(subscription)
    } catch (error) {
      pushConnection.write(frames.encodeFrame('error', subscription, request.toRefusal(error).body))
    }
  }

  setImmediate(emit, { type: 'opened', io })
  return { send: ({ text }) => setImmediate(onFrame, text), abort: () => pushConnection.close() }
}

/**
 * Returns the function through which a client reaches a node that is embedded in the same program. That client is
 * trusted: it needs no token, and has no limits on its publish rate or subscriptions.
 */
export const inProcess = (server: HttpServer): OpenIo => {
  const unlimited = Number.POSITIVE_INFINITY
  const limits: Partial<HttpOptions> = {
    publishRate: 0,
    maxSubscriptionsPerConnection: unlimited,
    maxChannelsPerConnection: unlimited,
  }
  const context = { ...server.context, options: { ...server.context.options, ...limits }, authenticator: undefined }
  const connection = createConnection(server, () => {})
  return (effect, emit) => {
    if (effect.type === 'connect') return openSocket(server, context, effect, emit)
    const request = new InProcessRequest(context, connection, effect, emit)
    setImmediate(() => request.run())
    return { abort: () => request.abandon() }
  }
}

type Post = { readonly path: string; readonly body: string }
type Reply = { readonly status: number; readonly text: string }

/** Returns a function that posts JSON to the node's own routes, with the same trust as `inProcess`. */
export const createInProcessPost = (server: HttpServer): ((request: Post) => Promise<Reply>) => {
  const open = inProcess(server)
  const headers = { 'content-type': 'application/json' }
  return ({ path, body }) =>
    new Promise((resolve) => {
      const url = inProcessUrl + path
      open({ type: 'fetch', io: 0, url, method: 'POST', headers, body, isStream: false }, (input) => {
        if (input.type === 'response') resolve(input.reply)
      })
    })
}
