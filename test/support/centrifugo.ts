// Clients of Centrifugo's protocol for tests: the unmodified SDK, and a plain WebSocket that sends any command.
import { once } from 'node:events'
import {
  Centrifuge,
  type Options,
  type SubscribedContext,
  type Subscription,
  type SubscriptionOptions,
} from 'centrifuge'
import { Centrifuge as ProtobufCentrifuge } from 'centrifuge/build/protobuf'
import { type ClientOptions, WebSocket } from 'ws'
import { Inbox } from './push-clients.js'
import { until } from './until.js'

interface Teardown {
  teardown(end: () => void): void
}

export const encodings = ['json', 'protobuf'] as const

export type Encoding = (typeof encodings)[number]

export const endpointOf = (url: string): string => `${url.replace(/^http/, 'ws')}/main/connection/websocket`

/** Returns the text of a payload, which the Protobuf build of the SDK delivers as bytes. */
export const textOf = (data: unknown): string =>
  data instanceof Uint8Array ? Buffer.from(data).toString() : JSON.stringify(data)

// biome-ignore lint/suspicious/noExplicitAny: tests read any field of a payload or reply.
type Json = any

/** One subscription of the SDK, with all that it has told the application. */
export class SdkSubscription {
  readonly confirmations = new Inbox<SubscribedContext>()
  readonly publications = new Inbox<Json>()
  /** The other events, such as `subscribing` and `join`, by the field `type`. */
  readonly events = new Inbox<Json>()

  constructor(readonly subscription: Subscription) {
    subscription.on('subscribed', (context) => this.confirmations.put(context))
    subscription.on('publication', (context) =>
      this.publications.put({ ...context, data: JSON.parse(textOf(context.data)) }),
    )
    for (const type of ['subscribing', 'unsubscribed', 'join', 'leave', 'error'] as const)
      subscription.on(type, (context: Json) => this.events.put({ ...context, type }))
    subscription.subscribe()
  }

  /** Waits until the inbox has `count` items. Otherwise it throws with all that the SDK has told the application. */
  async waitFor<Item>(inbox: Inbox<Item>, count: number): Promise<readonly Item[]> {
    await until(`${count} items`, () => inbox.items.length >= count).catch((cause) => {
      const { confirmations, publications, events } = this
      const told = { confirmations: confirmations.items, publications: publications.items.length, events: events.items }
      throw new Error(`the subscription is stuck: ${JSON.stringify(told)}`, { cause })
    })
    return inbox.items.slice(0, count)
  }

  /** Waits for `count` messages, and returns their field `n`. */
  async numbers(count: number): Promise<readonly number[]> {
    return (await this.waitFor(this.publications, count)).map(({ data }) => data.n)
  }
}

/** centrifuge-js, connected. */
export class Sdk {
  readonly client: Centrifuge
  /** The events `connecting`, `connected`, `disconnected` and `error`, by the field `event`. */
  readonly events = new Inbox<Json>()

  constructor(
    t: Teardown,
    url: string,
    readonly encoding: Encoding = 'json',
    options: Partial<Options> = {},
  ) {
    const Client = (encoding === 'json' ? Centrifuge : ProtobufCentrifuge) as typeof Centrifuge
    const quick = { minReconnectDelay: 20, maxReconnectDelay: 500, timeout: 60_000 }
    this.client = new Client(endpointOf(url), { websocket: WebSocket, ...quick, ...options })
    for (const event of ['connecting', 'connected', 'disconnected', 'error'] as const)
      this.client.on(event, (context: object) => this.events.put({ ...context, event }))
    t.teardown(() => this.client.disconnect())
    this.client.connect()
  }

  /** Starts a subscription without waiting for its reply. */
  open(channel: string, options: Partial<SubscriptionOptions> = {}): SdkSubscription {
    return new SdkSubscription(this.client.newSubscription(channel, options))
  }

  async subscribe(channel: string, options: Partial<SubscriptionOptions> = {}): Promise<SdkSubscription> {
    const opened = this.open(channel, options)
    await opened.waitFor(opened.confirmations, 1).catch((cause) => {
      throw new Error(`no subscription after ${JSON.stringify(this.events.items)}`, { cause })
    })
    return opened
  }

  publish(channel: string, value: unknown): Promise<unknown> {
    return this.client.publish(channel, this.encoding === 'json' ? value : Buffer.from(JSON.stringify(value)))
  }
}

/** A WebSocket at Centrifugo's path. It parses replies only if they are JSON, and compresses only on request. */
export class PlainClient {
  readonly socket: WebSocket
  readonly replies = new Inbox<Json>()
  readonly closed: Promise<{ readonly code: number; readonly reason: string }>
  #nextId = 1

  constructor(t: Teardown, url: string, protocols: readonly string[] = [], options: ClientOptions = {}, query = '') {
    this.socket = new WebSocket(endpointOf(url) + query, [...protocols], { perMessageDeflate: false, ...options })
    this.socket.on('message', (data, isBinary) => this.replies.put(isBinary ? data : JSON.parse(String(data))))
    this.socket.on('error', () => {})
    this.closed = new Promise((resolve) => this.socket.on('close', (code, why) => resolve({ code, reason: `${why}` })))
    t.teardown(() => this.socket.terminate())
  }

  /** Returns a client whose connect command has succeeded. */
  static async connect(t: Teardown, url: string, token?: string, options?: ClientOptions): Promise<PlainClient> {
    const client = new PlainClient(t, url, [], options)
    const { error } = await client.call({ connect: { token } })
    if (error) throw new Error(error.message)
    return client
  }

  async send(data: string | Uint8Array): Promise<void> {
    if (this.socket.readyState === WebSocket.CONNECTING) await once(this.socket, 'open')
    this.socket.send(data)
  }

  /** Sends a command with a new id, and returns its reply. */
  async call(command: object): Promise<Json> {
    const id = this.#nextId++
    await this.send(JSON.stringify({ id, ...command }))
    return await this.replies.find((reply) => reply.id === id)
  }
}
