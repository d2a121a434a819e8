/// <reference lib="esnext.disposable" preserve="true" />
// The public `Client` class, which wraps the I/O-free state machine `ClientMachine`. It checks the user's arguments,
// passes calls and network events to the state machine, and performs the actions that the state machine returns, using
// one timer and the functions of io.ts. Applications create a client with `connect`; a node embedded in an application
// uses the same class over an in-process transport.

import { getErrorMessage } from '../../shared/error-message.js'
import { type ConnectionStatus, StatusTracker } from './connection-status.js'
import type { ApiRequest } from './core/api-call.js'
import type { Payload } from './core/binary-frames.js'
import { copyBytes } from './core/bytes.js'
import { checkEphemeral } from './core/ephemeral.js'
import { CarillonError, ClosedError } from './core/errors.js'
import type { BusEvent, Content, Gap, Message } from './core/event.js'
import { type ClientInput, ClientMachine } from './core/machine.js'
import type { SubscriptionTarget } from './core/multiplexer-entry.js'
import type { ClientEffect } from './core/network.js'
import { type ConnectOptions, checkOptions, withDefaults } from './core/options.js'
import { checkJson, encodeMessage, PublishCall, type Published, type PublishOptions } from './core/outbox.js'
import { checkNames, parseSelection, selectionKeys } from './core/selection.js'
import type { Io, OpenIo } from './io.js'
import {
  type ChannelEvent,
  type Occupancy,
  type OccupancyQuery,
  startWatcher,
  type UserEvent,
  type Watcher,
  type WatchOptions,
} from './occupancy.js'
import { createRandomNumbers, getAbortReason, maxTimerMs, runSoon, throwIfAborted } from './portable.js'
import { Presence, type PresenceOptions, type PresenceSession } from './presence.js'
import { type Handler, type Owner, type SubscribeOptions, Subscription } from './subscription.js'

/**
 * The default map from channel names to message types, which allows any JSON object on any channel. An application can
 * declare its own map, such as `{ orders: Order; notes: Note }`, and pass it to `connect`.
 */
export type AnyChannels = { readonly [channel: string]: Content }

type NameOf<Channels> = keyof Channels & string
type Names<Name> = Name | readonly Name[]

/**
 * The type of the events that a subscription to the channels `Name` receives. In TypeScript, checking `event.channel`
 * narrows the type of `event.message`.
 */
export type EventOf<Channels, Name extends NameOf<Channels>> =
  Gap | (Name extends unknown ? Message<Channels[Name], Name> : never)

/**
 * Selects channels by name and by pattern. In a pattern, `*` matches any sequence of characters. In a channel name, `*`
 * is an ordinary character.
 */
export interface Selection<Name extends string = string> {
  readonly channels?: Names<Name> | undefined
  readonly patterns?: Names<string> | undefined
}

export interface HistoryOptions extends Pick<SubscribeOptions, 'text' | 'signal'> {
  /**
   * Where the history starts: `earliest` (the oldest retained message), `last` (the newest message of each channel),
   * `last:50` (the newest 50 messages of each channel) or a cursor. Default: `earliest`.
   */
  readonly from?: string | undefined
  /** The timeout for reaching a node, in milliseconds, including any wait behind other lookups. Default: 30 s. */
  readonly connectTimeoutMs?: number | undefined
}

/** The result of `Client.history`: the retained messages of the requested channels. */
export interface History<Events = BusEvent> {
  readonly messages: readonly Exclude<Events, Gap>[]
  /**
   * The position after the returned messages. Subscribe from this cursor to receive all later messages, without
   * duplicates.
   */
  readonly cursor: string
  /**
   * Describes the missing messages if the history is incomplete, because messages before or between the returned ones
   * are no longer available. Undefined if the history is complete.
   */
  readonly gap?: Gap
}

export interface RevokeOptions {
  /**
   * The channels to remove the users from. A name such as `doc:7` also stands for `doc:7:*`, `presence:doc:7` and
   * `presence:doc:7:*`. Without `channels` and `patterns`, all channels are revoked. An empty list is refused.
   */
  readonly channels?: string | readonly string[] | undefined
  /** Removes the users from the channels that match, and from their rooms. A pattern must end in its only `*`. */
  readonly patterns?: string | readonly string[] | undefined
  /**
   * If given, the user is also banned until this time: nodes refuse even tokens that are issued after the revocation.
   * `liftBan` ends the ban early. A ban cannot be limited to channels.
   */
  readonly ban?: Date | 'forever' | undefined
  /** How long the request is retried before it is rejected, in milliseconds. Default: 30 s. */
  readonly timeoutMs?: number | undefined
}

/**
 * The result of `revoke` or `liftBan`. `answered` names the nodes and workers that have confirmed the change. `missing`
 * names those that have not, and may still be serving clients. They receive the change when they are reachable again.
 */
export interface Revoked {
  readonly answered: readonly string[]
  readonly missing: readonly string[]
  /**
   * The nodes that have synced the change to their `--state-file`. Absent if no node has to save the change.
   */
  readonly saved?: readonly string[]
  /**
   * The nodes that would forget the change if all nodes stopped, because they have no `--state-file` or could not write
   * it in time. Present together with `saved`.
   */
  readonly unsaved?: readonly string[]
}

/**
 * The result of `purge`, with the same fields as that of `revoke`. The nodes and workers in `missing` may still serve
 * the messages, and apply the purge when they are reachable again.
 */
export type Purged = Revoked

const historyConnectTimeoutMs = 30_000
/**
 * The most `history` calls that run at once. Each takes one of the connection's 1,000 subscriptions, so a burst of
 * calls would otherwise make the node refuse the application's own subscriptions.
 */
const maxLookups = 100
const callTimeoutMs = 30_000
/** How long a node may wait for the other nodes to confirm a revocation or purge before it responds. */
const confirmationMs = 8000
/** How long a poll of a watcher waits for a change. A hung node goes unnoticed for at least as long. */
const watchPollMs = 5000

/** The options that `presence` passes on to its subscription. */
const sharedOptions = ['signal', 'connectTimeoutMs', 'onStatus', 'onError']

const knownOptions = {
  publish: ['key', 'traceparent', 'ack', 'minReplicas', 'ttlMs', 'ephemeral', 'onError', 'timeoutMs', 'signal'],
  subscribe: ['from', 'store', 'backlog', 'text', 'onCaughtUp', 'onExpired', 'onRemoved', ...sharedOptions],
  history: ['from', 'text', 'connectTimeoutMs', 'signal'],
  presence: ['member', 'info', 'onJoin', 'onLeave', 'onUpdate', 'onChange', ...sharedOptions],
}

/**
 * A placeholder base URL for resolving a server that is given as a path (`/push`) outside a browser page. A client with
 * this URL throws as soon as it is used.
 */
const placeholderBaseUrl = 'http://no-page.invalid'

/**
 * A client of one Carillon cluster. It publishes and subscribes through any node, and fails over between nodes
 * automatically. All subscriptions share one connection. An idle client (no subscriptions, no pending publishes) does
 * not keep the process alive.
 *
 * A client supports 1,000 subscriptions with 10,000 channels in total. For more, create further clients or embed a
 * node.
 */
export class Client<Channels extends object = AnyChannels> implements AsyncDisposable {
  readonly #machine: ClientMachine
  readonly #options: ConnectOptions
  readonly #openIo: OpenIo
  readonly #lacksPage: boolean
  readonly #owner: Owner
  readonly #open = new Map<number, Io>()
  readonly #subscriptions = new Set<Pick<Subscription, 'close'>>()
  /** The presence sessions that this client has open, by channel and member id. */
  readonly #presenceSessions = new Map<string, PresenceSession>()
  readonly #closed = new AbortController()
  /** The functions that start the `history` calls that wait for their turn, oldest first. */
  readonly #waitingLookups = new Set<() => void>()
  readonly #statusListeners = new Set<(status: ConnectionStatus) => void>()
  readonly #status = new StatusTracker((status) => {
    for (const listener of this.#statusListeners) listener(status)
  })
  #runningLookups = 0
  #isUsed = false
  #timer: ReturnType<typeof setTimeout> | undefined
  #timerAt = Number.POSITIVE_INFINITY
  #isTickQueued = false
  #state: 'open' | 'closing' | 'closed' = 'open'
  readonly #abort = (): void => {
    void this.close()
  }

  /**
   * Use `connect` to create a client. Throws TypeError for invalid options. `firstServer` is the entry of `servers`
   * that the client tries first. By default, the client picks a server at random.
   *
   * @internal
   */
  constructor(connectOptions: ConnectOptions, open: OpenIo, firstServer?: string) {
    const options = withDefaults(connectOptions)
    // Resolve a server that is given as a path, such as `/push`, against the URL of the browser page. There is no page
    // during server-side rendering; creating the client must still succeed there, and only using it fails.
    const page = (globalThis as { readonly location?: { readonly href: string } }).location?.href
    const isInPage = page !== undefined
    const baseUrl = page ?? placeholderBaseUrl
    const servers = options.servers.map((server) => (isPath(server) ? new URL(server, baseUrl).href : server))
    this.#lacksPage = !isInPage && options.servers.some(isPath)

    const { mayPublishFrames, hasBinaryFrames } = open
    const resolved = { ...options, servers, firstServer, isInPage, mayPublishFrames, hasBinaryFrames }
    this.#machine = new ClientMachine(
      resolved,
      Math.random,
      createRandomId,
      connectOptions.onPublishRetry,
      (error, onError) => this.#report(error, onError),
    )
    this.#options = connectOptions
    this.#openIo = open
    this.#owner = {
      step: (input) => this.#step(input),
      report: (error, onError, isHandled) => this.#report(error, onError, isHandled),
      call: async (name, listener, onError) => {
        try {
          await listener()
        } catch (cause) {
          this.#report(
            new CarillonError('handler_failed', `${name} failed: ${getErrorMessage(cause)}`, { cause }),
            onError,
          )
        }
      },
      trackStatus: () => this.#status.add(),
      closeMs: Math.min(maxTimerMs, options.attemptTimeoutMs),
    }

    connectOptions.signal?.addEventListener('abort', this.#abort)
    if (connectOptions.signal?.aborted) this.#abort()
  }

  /**
   * Runs `work`, which starts something that outlives the current call or is shared with other calls: a connection, a
   * timer or a handler's loop. opentelemetry.ts replaces this function, so that such long-lived work does not inherit
   * the caller's trace context.
   *
   * @internal
   */
  static detach = <Result>(work: () => Result): Result => work()

  /** Keeps Vue from wrapping the client in a proxy, through which private fields cannot be read. @internal */
  get [Symbol.toStringTag](): string {
    return 'CarillonClient'
  }

  /** URLs of the nodes that the client may use. */
  get servers(): readonly string[] {
    return this.#machine.servers
  }

  /** The status of the connection that the subscriptions share. It is the same object until the status changes. */
  get status(): ConnectionStatus {
    return this.#status.current
  }

  /** Calls the listener after each change of `status`. Returns a function that removes the listener. */
  onStatus(listener: (status: ConnectionStatus) => unknown): () => void {
    if (typeof listener !== 'function') throw new TypeError('the listener must be a function')
    const listeners = this.#statusListeners
    // The listener runs in a microtask, so that it cannot interrupt `subscribe` or `close`.
    const callSoon = (status: ConnectionStatus): void =>
      queueMicrotask(() => listeners.has(callSoon) && this.#owner.call('onStatus', () => listener(status), undefined))
    listeners.add(callSoon)
    return () => void listeners.delete(callSoon)
  }

  /**
   * Publishes a JSON object, or the bytes of a `Uint8Array` or `ArrayBuffer`, to one or more channels. The message is
   * delivered once, even if the client has to retry at another node. A message published to several channels has one
   * id, and reaches each subscription once. Values that JSON cannot represent, such as buffers, `Map` or `NaN`, are
   * refused instead of being changed silently.
   *
   * Rejects with `UnknownOutcomeError` if the message may or may not have been stored. To retry safely, publish the
   * message again with that error's `key`. After `RefusedError`, `UnreachableError` or `ClosedError`, the message was
   * not stored. For values that are worthless a second later, see {@link PublishOptions.ephemeral}.
   *
   * Messages published in the same tick are batched into one request, and all messages of a client keep their order. If
   * a node refuses one message of a batch, only that publish fails:
   * - A token may be outdated, so the client tries a new one before it reports `forbidden`. Later messages wait for
   *   that retry. If it was in vain, further forbidden messages fail without a retry for a while.
   * - An authentication error is retried too, because nodes may disagree while a secret is rotated.
   * - While the token function fails, a channel that awaits its grant lets other channels pass.
   * - Once a node has refused a message above 1 MiB for its size, the client applies that limit itself for ten seconds.
   *
   * @example
   * ```ts
   * const { id } = await bus.publish('orders', { id: 4711, status: 'shipped' })
   * console.log('stored as', id)
   * ```
   */
  publish<Name extends NameOf<Channels>>(
    channel: Names<Name>,
    message: AnyChannels extends Channels ? object : Channels[Name],
    options: PublishOptions = {},
  ): Promise<Published> {
    return this.#publish(channel, () => copyBytes(message) ?? encodeMessage(message), options)
  }

  /**
   * Like {@link Client.publish}, but takes a JSON object that is already serialized. Subscribers receive the text
   * unchanged, apart from the added `message_id`.
   */
  publishText(channel: Names<NameOf<Channels>>, json: string, options: PublishOptions = {}): Promise<Published> {
    return this.#publish(channel, () => checkJson(json), options)
  }

  #publish(
    channel: Names<string>,
    encode: () => Payload,
    options: PublishOptions,
    presence?: PublishCall['presence'],
  ): Promise<Published> {
    const { signal } = options
    let cancel = (): void => {}
    const published = new Promise<Published>((resolve, reject) => {
      if (this.#state === 'closed') throw new ClosedError()
      this.#beginUse()
      throwIfAborted(signal)
      checkOptions('publish', options, knownOptions.publish)
      checkEphemeral(options)
      const publish = new PublishCall(channel, encode(), options, resolve, reject, presence)
      cancel = () => this.#step({ type: 'cancel', publish, reason: signal && getAbortReason(signal) })
      signal?.addEventListener('abort', cancel)
      this.#step({ type: 'publish', publish })
    })
    return signal ? published.finally(() => signal.removeEventListener('abort', cancel)) : published
  }

  /**
   * Subscribes to a channel, a list of channels, or `{ channels, patterns }`. By default, the subscription receives
   * only new messages; set `options.from` to start earlier. Iterate over the result with `for await`, or pass a
   * handler. If the handler throws, the error goes to `onError`, and the subscription continues. To declare the message
   * type, pass a type argument: `subscribe<Order>('orders')`.
   *
   * @example
   * ```ts
   * for await (const event of bus.subscribe('orders', { from: 'last:10' })) {
   *   if (event.type === 'message') console.log(event.message)
   *   else console.warn('Some messages are missing:', event.reason)
   * }
   * ```
   *
   * @example
   * ```ts
   * const subscription = bus.subscribe('orders', (event) => {
   *   if (event.type === 'message') console.log(event.message)
   *   else console.warn('Some messages are missing:', event.reason)
   * })
   * // Later, when the messages are no longer needed:
   * await subscription.close()
   * ```
   */
  subscribe<Name extends NameOf<Channels>>(
    channels: Names<Name>,
    options?: SubscribeOptions,
  ): Subscription<EventOf<Channels, Name>>
  subscribe<Name extends NameOf<Channels>>(
    channels: Names<Name>,
    handler: Handler<EventOf<Channels, Name>>,
    options?: SubscribeOptions,
  ): Subscription<EventOf<Channels, Name>>
  subscribe<Body extends object = Content>(
    channels: Names<NameOf<Channels>> | Selection<NameOf<Channels>>,
    options?: SubscribeOptions,
  ): Subscription<BusEvent<Body>>
  subscribe<Body extends object = Content>(
    channels: Names<NameOf<Channels>> | Selection<NameOf<Channels>>,
    handler: Handler<BusEvent<Body>>,
    options?: SubscribeOptions,
  ): Subscription<BusEvent<Body>>
  subscribe(
    channels: Names<string> | Selection,
    first?: Handler<never> | SubscribeOptions,
    second?: SubscribeOptions,
  ): Subscription<unknown> {
    const hasHandler = typeof first === 'function'
    const handler = hasHandler ? (first as Handler<unknown>) : undefined
    const lastArgument = hasHandler ? second : first
    const options = lastArgument === undefined ? {} : lastArgument
    checkOptions('subscribe', options, knownOptions.subscribe)
    return this.#subscribe(parseSelection(channels), handler, options)
  }

  /**
   * Returns the retained messages of the given channels, up to the newest message. Rejects with `RefusedError` if the
   * request is invalid or forbidden, with `UnreachableError` if no node is reached within `connectTimeoutMs`, with
   * `ClosedError` if the client is closed, or with the signal's reason if the signal aborts. Up to 100 calls run at
   * once, and further calls wait for their turn. To receive the later messages, pass the result's `cursor` as `from` to
   * {@link Client.subscribe}.
   *
   * @example
   * ```ts
   * const { messages, gap } = await bus.history('orders', { from: 'last:50' })
   * if (gap) console.warn('Some messages are missing:', gap.reason)
   * for (const { message } of messages) console.log(message)
   * ```
   */
  history<Name extends NameOf<Channels>>(
    channels: Names<Name>,
    options?: HistoryOptions,
  ): Promise<History<EventOf<Channels, Name>>>
  history<Body extends object = Content>(
    channels: Names<NameOf<Channels>> | Selection<NameOf<Channels>>,
    options?: HistoryOptions,
  ): Promise<History<BusEvent<Body>>>
  async history(channels: Names<string> | Selection, options: HistoryOptions = {}): Promise<History<unknown>> {
    checkOptions('history', options, knownOptions.history)
    const target = parseSelection(channels)
    let { connectTimeoutMs = historyConnectTimeoutMs } = options
    if (this.#runningLookups < maxLookups) this.#runningLookups++
    else connectTimeoutMs -= await this.#waitForLookup(options.signal)

    try {
      return await this.#lookUp(target, { ...options, connectTimeoutMs })
    } finally {
      // Pass the turn on. This also empties the queue of a closed client, where each lookup fails immediately.
      const [startNext] = this.#waitingLookups
      if (startNext) startNext()
      else this.#runningLookups--
    }
  }

  /** Waits until a running lookup passes its turn on, and returns how many milliseconds that took. */
  #waitForLookup(signal: AbortSignal | undefined): Promise<number> {
    const startMs = performance.now()
    return new Promise((resolve, reject) => {
      throwIfAborted(signal)
      const start = (): void => {
        this.#waitingLookups.delete(start)
        signal?.removeEventListener('abort', abort)
        resolve(performance.now() - startMs)
      }
      const abort = (): void => {
        this.#waitingLookups.delete(start)
        reject(signal && getAbortReason(signal))
      }
      this.#waitingLookups.add(start)
      signal?.addEventListener('abort', abort)
    })
  }

  /** Subscribes, and closes the subscription as soon as it has replayed the retained messages. */
  async #lookUp(target: SubscriptionTarget, options: HistoryOptions): Promise<History<unknown>> {
    const { from = 'earliest', connectTimeoutMs, text, signal } = options
    let cursor: string | undefined
    const onCaughtUp = (): void => {
      cursor = subscription.cursor
      void subscription.close()
    }
    const subscription = this.#subscribe<BusEvent>(target, undefined, {
      from,
      connectTimeoutMs,
      text,
      signal,
      onCaughtUp,
      onError: () => {},
    })

    const messages: Message[] = []
    let gap: Gap | undefined
    for await (const event of subscription) {
      if (event.type === 'gap') gap ??= event
      else if (!event.ephemeral) messages.push(event)
    }

    // Without a cursor, the subscription was closed before it had caught up.
    if (cursor === undefined) throw signal?.aborted ? getAbortReason(signal) : new ClosedError()
    return { messages, cursor, ...(gap && { gap }) }
  }

  /**
   * Watches who is in a presence room. The room's member lists arrive on the channel `presence:<room>`. If the option
   * `member` is set, this client also joins the room, and stays until the returned {@link Presence} is closed. Throws
   * TypeError for invalid arguments.
   *
   * @example
   * ```ts
   * const room = bus.presence('lobby', {
   *   member: 'alice',
   *   onChange: ({ members }) => console.log(members.map(({ id }) => id)),
   * })
   * await room.ready
   * // Later, to leave the room:
   * await room.close()
   * ```
   */
  presence<Info extends object = Content>(room: string, options: PresenceOptions<Info> = {}): Presence<Info> {
    checkOptions('presence', options, knownOptions.presence)
    const { member } = options
    if (typeof room !== 'string') throw new TypeError('room must be a name')
    if (member !== undefined && typeof member !== 'string') throw new TypeError('member must be a string')
    if (member === undefined && options.info !== undefined) throw new TypeError('info needs a member')
    const info = copyInfo(options.info)

    const channel = `presence:${room}`
    const presenceSession = member === undefined ? undefined : this.#getPresenceSession(channel, member)
    const target = { channels: [channel], member, presenceSession: presenceSession?.id, info, isState: true } as const
    const subscribe = (handler: Handler, subscribeOptions: SubscribeOptions) =>
      this.#subscribe(target, handler, subscribeOptions)
    return this.#track(() => new Presence(this.#owner, subscribe, options, presenceSession))
  }

  /**
   * Removes users from channels, on all nodes, in the client's tenant. `users` is the `sub` claim of one user's tokens,
   * or a list of them. Their tokens that were issued so far no longer permit these channels, and their other
   * subscriptions go on. Without channels, the tokens are revoked entirely, and the users' connections close.
   *
   * One call takes at most 1,000 users, counting a user once for each channel and pattern. Requires the `revoke`
   * permission. Rejects with the same errors as `publish`, and is safe to retry after any error.
   */
  async revoke(users: string | number | readonly (string | number)[], options: RevokeOptions = {}): Promise<Revoked> {
    checkOptions('revoke', options, ['channels', 'patterns', 'ban', 'timeoutMs'])
    const { channels, patterns, ban, timeoutMs } = options
    const fields = {
      ...(Array.isArray(users) ? { users: [...users] } : { user: users }),
      channels: channels === undefined ? undefined : checkNames('channel', channels),
      patterns: patterns === undefined ? undefined : checkNames('pattern', patterns),
      ban,
    }
    return await this.#revoke(fields, timeoutMs)
  }

  /** Lifts a user's ban in the client's tenant. Tokens that were revoked stay revoked. */
  async liftBan(user: string | number, options: Pick<RevokeOptions, 'timeoutMs'> = {}): Promise<Revoked> {
    checkOptions('revoke', options, ['timeoutMs'])
    return await this.#revoke({ user, ban: 'lift' }, options.timeoutMs)
  }

  #revoke(fields: ApiRequest['fields'], timeoutMs: number | undefined): Promise<Revoked> {
    return this.#call({ route: '/revoke', fields, expects: 'answered', waitMs: confirmationMs }, timeoutMs)
  }

  /**
   * Removes the retained messages and last values of up to 100 channels and patterns from all nodes. A pattern must end
   * in its only `*`. Subscribers that had not received a removed message get a gap with the reason `purged`. Requires
   * the `purge` permission, and `publish` for all these channels. Rejects with the same errors as `publish`, and is
   * safe to retry after any error. `timeoutMs` is how long the request is retried (default: 30 s).
   */
  async purge(selection: Selection, options: { readonly timeoutMs?: number | undefined } = {}): Promise<Purged> {
    checkOptions('purge', selection, selectionKeys)
    checkOptions('purge', options, ['timeoutMs'])
    const { channels = [], patterns = [] } = selection
    const fields = { channels: checkNames('channel', channels), patterns: checkNames('pattern', patterns) }
    return await this.#call({ route: '/purge', fields, expects: 'answered', waitMs: confirmationMs }, options.timeoutMs)
  }

  /**
   * Returns the number of subscribers of each channel, and whether each user is online, over the whole cluster. The
   * result may lag by a second. Requires the `occupancy` permission, and nodes with `--track-channels` or
   * `--track-users`. Rejects with `RefusedError`, or with `UnreachableError` after `timeoutMs` (default: 30 s).
   */
  async occupancy(
    query: OccupancyQuery,
    options: { readonly timeoutMs?: number | undefined } = {},
  ): Promise<Occupancy> {
    checkOptions('occupancy', query, ['channels', 'users'])
    checkOptions('occupancy', options, ['timeoutMs'])
    return await this.#call(
      { route: '/occupancy', fields: { ...query }, expects: 'users', waitMs: 0 },
      options.timeoutMs,
    )
  }

  /**
   * Calls the handler with `occupied` for each channel of the pattern that has subscribers, and then with each change.
   * Events alternate for each channel, also across outages. The watcher awaits the handler, and passes its errors to
   * `onError`. Requires the `occupancy` permission, and nodes whose `--track-channels` covers the pattern.
   */
  watchChannels(pattern: string, handler: Handler<ChannelEvent>, options: WatchOptions = {}): Watcher {
    const toEvent = (channel: string, isIn: boolean): ChannelEvent => ({ type: isIn ? 'occupied' : 'vacated', channel })
    return this.#watch({ kind: 'channels', pattern }, toEvent, handler, options)
  }

  /**
   * Like {@link Client.watchChannels}, with `online` and `offline` for the tenant's users. The nodes need
   * `--track-users`.
   */
  watchUsers(handler: Handler<UserEvent>, options: WatchOptions = {}): Watcher {
    const toEvent = (user: string, isIn: boolean): UserEvent => ({ type: isIn ? 'online' : 'offline', user })
    return this.#watch({ kind: 'users' }, toEvent, handler, options)
  }

  #watch<Event>(
    what: object,
    toEvent: (name: string, isPresent: boolean) => Event,
    handler: Handler<Event>,
    options: WatchOptions,
  ): Watcher {
    if (typeof handler !== 'function') throw new TypeError('the handler must be a function')
    checkOptions('a watcher', options, ['signal', 'onError'])
    if (this.#state !== 'open') throw new ClosedError()
    const request = { route: '/occupancy/watch', expects: 'buckets', waitMs: watchPollMs }
    const poll = (cursor: string, signal: AbortSignal): Promise<never> => {
      const fields = { ...what, cursor, timeout: watchPollMs / 1000 }
      return this.#call({ ...request, fields, signal }, Number.POSITIVE_INFINITY)
    }
    const emit = (name: string, isPresent: boolean): unknown => handler(toEvent(name, isPresent))
    return this.#track(() => startWatcher(this.#owner, poll, emit, options))
  }

  #call<Result>(
    request: Omit<ApiRequest, 'timeoutMs' | 'resolve' | 'reject'>,
    timeoutMs = callTimeoutMs,
  ): Promise<Result> {
    return new Promise((resolve, reject) => {
      if (this.#state === 'closed') throw new ClosedError()
      this.#beginUse()
      this.#step({ type: 'call', request: { ...request, timeoutMs, resolve, reject } })
    })
  }

  /**
   * Ends any back-off, and replaces the subscriptions' connection if it has gone silent. Call it when the app returns
   * to the foreground or the network changes. In browsers, the client does that itself. The call also requests a new
   * token, which shows whether the client's user is still signed in.
   *
   * A browser's client also checks its connection after its tab was frozen, or restored with the back button. Such a
   * tab leaves its presence rooms, and rejoins them when the user returns.
   */
  checkConnection(): void {
    this.#step({ type: 'check', renewsToken: true })
  }

  /** Returns this client's open presence session for a member of a room, or starts a new session. */
  #getPresenceSession(channel: string, member: string): PresenceSession {
    const key = `${channel}\0${member}`
    const presenceSession: PresenceSession = this.#presenceSessions.get(key) ?? {
      id: createRandomId(),
      users: 0,
      send: (field, json, options, version) =>
        this.#publish(channel, () => json, options, {
          field,
          member,
          presence_session: presenceSession.id,
          state_version: version,
        }),
      forget: () => this.#presenceSessions.delete(key),
    }
    this.#presenceSessions.set(key, presenceSession)
    return presenceSession
  }

  #subscribe<Events>(
    target: SubscriptionTarget,
    handler: Handler<Events> | undefined,
    options: SubscribeOptions,
  ): Subscription<Events> {
    if (this.#state !== 'open') throw new ClosedError()
    this.#beginUse()
    if (typeof (options.from ?? '') !== 'string')
      throw new TypeError("from must be 'now', 'earliest', 'last', 'last:N' or a cursor")
    return this.#track(() => new Subscription(this.#owner, target, options, handler))
  }

  /** Starts a subscription, `Presence` or watcher, and remembers it, so that closing the client also closes it. */
  #track<Open extends Pick<Subscription, 'close' | 'done'>>(start: () => Open): Open {
    const subscription = Client.detach(start)
    const forget = (): void => {
      this.#subscriptions.delete(subscription)
    }
    this.#subscriptions.add(subscription)
    subscription.done.then(forget, forget)
    return subscription
  }

  /**
   * Closes all subscriptions and leaves all presence rooms. Resolves when the subscriptions have saved their cursors;
   * until then, handlers that are still running may publish. Any publish that is still pending afterwards is rejected:
   * with `UnknownOutcomeError` if it was already sent, and otherwise with `ClosedError`.
   */
  async close(): Promise<void> {
    this.#options.signal?.removeEventListener('abort', this.#abort)
    if (this.#state === 'open') this.#state = 'closing'
    this.#status.set({ type: 'closed' })
    await Promise.all([...this.#subscriptions].map((subscription) => subscription.close()))
    this.#closed.abort()
    this.#state = 'closed'
    this.#step({ type: 'close' })
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /**
   * Checks that the client can be used here, and starts to watch the page. An unused client has no listeners, so it
   * needs no `close`: React discards the clients of renderings that it abandons, and of server rendering.
   */
  #beginUse(): void {
    if (this.#lacksPage)
      throw new TypeError('only in a browser can a server be a path: use a URL like http://127.0.0.1:7400')
    if (!this.#isUsed) watchPage(this.#closed.signal, (input) => this.#step(input))
    this.#isUsed = true
  }

  /** Passes an input to the state machine, performs the resulting effects, and sets the timer for the next step. */
  #step(input: ClientInput): void {
    const ms = performance.now()
    Client.detach(() => {
      for (const effect of this.#machine.step(input, { ms, wall: Date.now() })) this.#performEffect(effect)
      this.#scheduleTick(this.#machine.wakeAt, ms)
      // The timer keeps the process alive for a publish on a socket that does not. In browsers, it is a number.
      if (this.#machine.isIdle) this.#timer?.unref?.()
      else this.#timer?.ref?.()
    })
  }

  /**
   * Sets the timer that wakes the client's state machine at the time `at`. One timer serves all deadlines. Waking too
   * early is harmless, so a running timer is changed only if the next deadline has moved earlier, or if no deadline is
   * left.
   */
  #scheduleTick(at: number, nowMs: number): void {
    if (at <= nowMs) {
      if (!this.#isTickQueued) runSoon(this.#tick)
      this.#isTickQueued = true
      return
    }

    const hasDeadline = at !== Number.POSITIVE_INFINITY
    const isEarlier = at < this.#timerAt
    if (hasDeadline && !isEarlier) return
    clearTimeout(this.#timer)
    this.#timerAt = at
    if (!hasDeadline) return

    const onTimer = (): void => {
      this.#timerAt = Number.POSITIVE_INFINITY
      this.#tick()
    }
    const delayMs = Math.min(maxTimerMs, Math.ceil(at - nowMs))
    this.#timer = setTimeout(onTimer, delayMs)
  }

  readonly #tick = (): void => {
    this.#isTickQueued = false
    this.#step({ type: 'tick' })
  }

  #performEffect(effect: ClientEffect): void {
    switch (effect.type) {
      case 'fetch':
      case 'connect': {
        const io = this.#openIo(effect, (input) => this.#step(input))
        this.#open.set(effect.io, io)
        break
      }
      case 'send':
        this.#open.get(effect.io)?.send?.(effect)
        break
      case 'abort':
        this.#open.get(effect.io)?.abort()
        this.#open.delete(effect.io)
        break
      case 'getToken':
        this.#fetchToken(effect)
        break
      case 'report':
        this.#report(effect.error)
        break
      default:
        runSoon(effect.notify)
    }
  }

  /** Calls the application's token function in a microtask, and passes the result to the state machine. */
  #fetchToken({ call, channels, isRefused }: Extract<ClientEffect, { type: 'getToken' }>): void {
    const { token: source } = this.#options
    Promise.resolve()
      .then(() => (typeof source === 'function' ? source({ channels, isRefused }) : source))
      .then(
        (token) => this.#step({ type: 'token', call, token }),
        (error) => this.#step({ type: 'tokenFailed', call, error }),
      )
  }

  #report(error: CarillonError, onError: SubscribeOptions['onError'] = this.#options.onError, isHandled = false): void {
    const log = (what: unknown): void => console.error('carillon:', what)
    if (onError) Promise.resolve(error).then(onError).catch(log)
    else if (!isHandled) log(error)
  }
}

/** The API that a network client and an embedded node have in common. Code that accepts a `Bus` works with both. */
export type Bus<Channels extends object = AnyChannels> = Omit<Client<Channels>, 'servers'>

/**
 * Returns a deep copy of a room member's `info`. The info is sent again on every reconnect, so later changes to the
 * caller's object must not affect it. Throws TypeError if the info is not a JSON object.
 */
const copyInfo = (value: unknown): unknown => {
  if (value === undefined) return undefined
  const info: unknown = JSON.parse(JSON.stringify(value))
  const isObject = typeof info === 'object' && info !== null && !Array.isArray(info)
  if (!isObject) throw new TypeError('info must be an object')
  return info
}

const toHex = (number: number): string => number.toString(16).padStart(8, '0')

/** Returns a random id. `crypto.randomUUID` is not used, because browsers omit it on pages loaded over plain HTTP. */
const createRandomId = (): string => createRandomNumbers(3).map(toHex).join('')

const isPath = (server: string): boolean => /^\.{0,2}\//.test(server)

/**
 * Tells the state machine when the user leaves the page or returns to it, when the browser freezes or restores the
 * page, and when the network is back. Stops when the signal aborts.
 */
const watchPage = (signal: AbortSignal, step: (input: ClientInput) => void): void => {
  let isLeft = false
  const listener = ({ type, target }: Event): void => {
    const isNavigation = type === 'pagehide' || type === 'pageshow'
    if (isNavigation) isLeft = type === 'pagehide'
    else if (!(target as { hidden?: boolean }).hidden) step({ type: 'check' })

    if (isLeft) step({ type: 'page', state: 'left' })
    else step({ type: 'page', state: type === 'freeze' ? 'frozen' : 'active' })
  }
  // Listen in the capture phase, because `freeze` and `resume` are fired at the document and do not bubble to the
  // window.
  for (const type of ['pagehide', 'pageshow', 'freeze', 'resume', 'visibilitychange', 'online'])
    (globalThis as Partial<EventTarget>).addEventListener?.(type, listener, { capture: true, signal })
}
