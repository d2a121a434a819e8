// The two kinds of subscribers in a benchmark: the client library, and a minimal client that costs less CPU time.

import { randomUUID } from 'node:crypto'
import type { Client } from '../src/sdk/client/client.js'
import type { NetworkInput } from '../src/sdk/client/core/network.js'
import { createDeferred } from '../src/sdk/client/deferred.js'
import type { Io, OpenIo } from '../src/sdk/client/io.js'
import type { BusEvent, SubscriptionStatus } from '../src/sdk/client/public.js'
import { sign } from '../src/server/auth/jwt.js'
import { clock, type Mark, type SequenceCheck, scanMarks } from './message.js'
import type { BenchTransport } from './plan.js'

export interface BenchSubscriber {
  readonly check: SequenceCheck
  /** Resolves when the subscriber has caught up. It is then guaranteed to receive every later message. */
  readonly ready: Promise<void>
  /** The node and the time of each successful subscribe, oldest first. */
  readonly subscribed: readonly NodeEvent[]
  /**
   * Makes this subscriber leave its unresponsive node and connect to another. Only the benchmark's minimal subscriber
   * needs this call, because the client library fails over by itself.
   */
  failOver?(): void
  close(): void
}

/** The URL of a node, and the time (see `clock`) at which the node accepted a subscription or was killed. */
export type NodeEvent = { readonly server: string; readonly at: number }

/**
 * Returns the milliseconds from the kill of a node until the subscriber was subscribed at another node, or Infinity if
 * it has not reconnected yet. Returns an empty list if the subscriber was not connected to the killed node.
 */
export const measureReconnect = ({ subscribed }: Pick<BenchSubscriber, 'subscribed'>, kill: NodeEvent): number[] => {
  const last = subscribed.findLastIndex(({ server }) => server === kill.server)
  const ms = (subscribed[last + 1]?.at ?? Number.POSITIVE_INFINITY) - kill.at
  return last >= 0 && ms > 0 ? [ms] : []
}

export interface BenchSubscription {
  readonly channels: readonly string[]
  /** Only the client library follows these. */
  readonly patterns?: readonly string[]
  readonly check: SequenceCheck
  /** Called for each received message, with its arrival time as returned by `clock`. */
  onMessage(mark: Mark, arrivedAt: number): void
}

/** Subscribes through the client library. Each message is checked for its order, and then passed to `onMessage`. */
export const subscribeWith = (
  client: Client,
  { channels, patterns = [], check, onMessage }: BenchSubscription,
): BenchSubscriber => {
  const subscribed: NodeEvent[] = []
  const onStatus = (status: SubscriptionStatus): void => {
    if (status.type === 'connected') subscribed.push({ server: status.server, at: clock() })
  }
  const onEvent = ({ message }: BusEvent<{ mark: Mark }>): void => {
    if (!message) check.hasGap = true
    else {
      check.record(message.mark)
      onMessage(message.mark, clock())
    }
  }
  const close = (): void => {
    void client.close()
  }
  const { ready } = client.subscribe<{ mark: Mark }>({ channels, patterns }, onEvent, { onStatus })
  return { check, ready, subscribed, close }
}

/** The connection settings of a `MinimalSubscriber`, the benchmark's lightweight alternative to the client library. */
export interface SubscriberRoute {
  readonly open: OpenIo
  /** The nodes, in the order in which they are tried. */
  readonly servers: readonly string[]
  readonly tenant: string
  readonly transport: BenchTransport
  readonly token: string | undefined
  /** Where the subscription starts. `earliest` works only with long polls. */
  readonly from: 'now' | 'earliest'
}

/** The maximum random delay before the next node is tried. The client library's backoff starts with the same value. */
const maxRetryMs = 250
const pollSeconds = 20

/**
 * A subscriber that uses the HTTP API directly, and does not parse the JSON of its messages. After any failure, it
 * resumes at the next node from its last cursor, as the client library does.
 */
export class MinimalSubscriber implements BenchSubscriber {
  readonly check: SequenceCheck
  readonly #ready = createDeferred()
  readonly ready = this.#ready.promise
  readonly subscribed: NodeEvent[] = []
  /**
   * False until the subscriber has caught up at its current node. Until then, polls use a timeout of 0, so that the
   * moment of catching up can be measured.
   */
  #isReady = false
  #cursor: string
  #failures = 0
  #io: Io | undefined
  #retry: NodeJS.Timeout | undefined

  constructor(
    private readonly route: SubscriberRoute,
    private readonly subscription: BenchSubscription,
  ) {
    this.check = subscription.check
    this.#cursor = route.from
    this.#connect()
  }

  failOver(): void {
    this.close()
    this.#failures++
    this.#isReady = false
    this.#retry = setTimeout(() => this.#connect(), Math.random() * maxRetryMs)
  }

  close(): void {
    clearTimeout(this.#retry)
    this.#io?.abort()
  }

  get #server(): string {
    return this.route.servers[this.#failures % this.route.servers.length] ?? ''
  }

  /**
   * Opens a WebSocket or an SSE connection, or sends the next poll, to the current node and from the current cursor.
   */
  #connect(): void {
    const { open, tenant, transport, token = '' } = this.route
    const { channels } = this.subscription
    const base = `${this.#server}/${encodeURIComponent(tenant)}/bus`
    const emit = (input: NetworkInput): void => this.#receive(input)
    const fetch = (path: string, terms?: object): Io => {
      const body = terms && JSON.stringify({ channels, ...terms })
      const headers = { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${token}` }) }
      const method = body ? 'POST' : 'GET'
      return open({ type: 'fetch', io: 0, url: base + path, method, headers, body, isStream: !body }, emit)
    }
    const query = (): string => `?channel=${channels.join('&channel=')}&from=${this.#cursor}`
    if (transport === 'ws') this.#io = open({ type: 'connect', io: 0, url: `${base}/socket${query()}`, token }, emit)
    else if (transport === 'sse') this.#io = fetch(`/events${query()}`)
    else if (transport === 'bus' && this.#isReady) this.#io = fetch('', { last_message: this.#cursor })
    else this.#io = fetch('/poll', { cursor: this.#cursor, timeout: this.#isReady ? pollSeconds : 0, limit: 1000 })
  }

  /** Handles a network event: reads the received messages, and polls again after a response. Fails over on an error. */
  #receive(input: NetworkInput): void {
    if (input.type === 'frames') this.#read(input.texts as readonly string[])
    else if (input.type === 'response' && input.reply.status === 200) {
      this.#read([input.reply.text])
      this.#connect()
    } else if (input.type !== 'opened') this.failOver()
  }

  /**
   * Processes a poll response, or the SSE events or WebSocket frames of one socket read. All transports use the same
   * field names for gaps and cursors.
   */
  #read(texts: readonly string[]): void {
    const { check, onMessage } = this.subscription
    const arrivedAt = clock()
    const onMark = (mark: Mark): void => {
      check.record(mark)
      onMessage(mark, arrivedAt)
    }
    for (const text of texts) {
      if (text.includes('gap"')) check.hasGap = true
      scanMarks(text, onMark)
    }

    // Search the last two received frames for the subscription's resume cursor. The last frame alone is not enough,
    // because it may be an error, which has no cursor.
    const text = texts.slice(-2).join('')
    // Resume from the id of the last message, since a message id is a valid cursor. If a `cursor` field follows that
    // message, use that newer cursor.
    const tail = text.slice(Math.max(0, text.lastIndexOf('"message_id"')))
    const cursorField = tail.slice(Math.max(0, tail.lastIndexOf('"cursor"')))
    const cursor = /^"(?:cursor|message_id)":"([^"]+)"/.exec(cursorField)?.[1]
    this.#cursor = cursor ?? this.#cursor

    if (tail.includes('"error":{')) {
      this.failOver()
      return
    }
    if (this.#isReady) return
    const hasCaughtUp = cursor !== undefined && !tail.includes('"more":true')
    if (hasCaughtUp) {
      this.#isReady = true
      this.subscribed.push({ server: this.#server, at: arrivedAt })
      this.#ready.settle()
    }
  }
}

/** The lifetime of the subscribers' tokens, which exceeds the maximum duration of a load step. */
const tokenSeconds = 86_400

/** The claims that say what a user may do. */
export interface Permissions {
  readonly subscribe: readonly string[]
  readonly publish?: readonly string[]
  readonly patterns?: boolean
  readonly sender?: boolean
}

/**
 * Signs a token for a new user, with the issuer and audience that the environment variables configure for the nodes.
 */
export const createToken = (permissions: Permissions, secret: string): string => {
  const { CARILLON_JWT_ISSUER: iss, CARILLON_JWT_AUDIENCE: aud } = process.env
  const iat = Math.floor(Date.now() / 1000)
  const claims = { sub: randomUUID(), tenants: '*', iss, aud, iat, exp: iat + tokenSeconds }
  return sign({ ...claims, ...permissions }, Buffer.from(secret), {})
}
