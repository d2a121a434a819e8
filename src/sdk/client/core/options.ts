// The options of `connect`, with their defaults and their validation.
import type { CarillonError } from './errors.js'

/** The transport on which the client receives messages: WebSocket, server-sent events (SSE) or long polling. */
export type TransportName = 'ws' | 'sse' | 'poll'

/** The argument of a token function. */
export interface TokenRequest {
  /** The channels and patterns that the client uses now. A room is listed as its channel, such as `presence:lobby`. */
  readonly channels: readonly string[]
  /** True if the previous token was refused or lacks a channel, so that a cached token will not do. */
  readonly isRefused: boolean
}

/**
 * The result of a token function: a token, or the response of a route from `createTokenRoute`. `grants` has a
 * subscription token for each permitted channel or document.
 */
export type TokenResponse = string | { readonly token: string; readonly grants?: readonly string[] | undefined }

/** An access token, or a function that fetches one. */
export type Token = string | ((request: TokenRequest) => TokenResponse | PromiseLike<TokenResponse>)

/** Exponential back-off for retries. Each delay is random, and its upper bound doubles from `firstMs` up to `maxMs`. */
export interface BackoffOptions {
  readonly firstMs: number
  readonly maxMs: number
}

/** The options of `connect`. All durations are in milliseconds. An unknown option throws TypeError. */
export interface ConnectOptions {
  /**
   * The URLs of nodes, or of a proxy in front of the nodes. One reachable node is enough. In a browser, an entry may
   * also be a path on the page's own host, such as `/push`.
   */
  readonly servers: readonly string[]
  /** The tenant in which the client publishes and subscribes. Each tenant has its own channels. Default: `main`. */
  readonly tenant?: string | undefined
  /**
   * The transport for receiving messages. `auto` tries WebSocket, then server-sent events (SSE), then long polling.
   * `ws` and `sse` fall back to long polling. With `sse` and `poll`, publishes use no WebSocket either. Default: `auto`.
   *
   * **Fallback.** If a transport opens but messages do not get through, the client does without compression after three
   * connections in a row without progress. After three more, it tries the next transport. A WebSocket that falls silent
   * is given up at its second timeout in a row. `onError` gets `transport_failed` for each step. The client tries its
   * preferred transport again after 30 seconds, and doubles that delay up to ten minutes. A WebSocket that opens but
   * brings no frame at all is given up immediately, and is reported if that try fails too.
   *
   * **Size limits.** After status 413, or a proxy's status 403 for more than 1 KiB, the client halves a request that it
   * has merged. Publishes go in smaller batches. Subscriptions without a WebSocket take turns in short polls, which
   * delays a message by up to 2 seconds. A single message or subscription is never split.
   *
   * **Publishes** use the WebSocket of the subscriptions. Without one, a browser, or Node.js without an outbound proxy,
   * opens a socket after ten requests, and closes it after 30 seconds without one. That socket keeps no process alive,
   * and does not make its user count as online, but it counts in `carillon_subscribers`. If it closes before a
   * response, the client repeats the request over HTTP, and fails with `UnknownOutcomeError` if that is refused. These
   * publishes always go over HTTP:
   * - those made while no socket is open, retries, and batches above 16,384 characters;
   * - all with a replaced `fetch` in Node.js;
   * - all of a browser client without `token`, because a cookie may name another user by then. Subscriptions and
   *   ephemeral messages keep the cookies with which their socket opened, so create a new client for each user.
   *
   * Without subscriptions, ephemeral messages get such a socket too. The client asks for a response after 32 of them or
   * ten seconds, so a dead connection loses no more than those.
   */
  readonly transport?: 'auto' | TransportName | undefined
  /**
   * The access token, or a function that fetches a token. The client calls the function to get the first token, shortly
   * before a token expires, when it needs a channel that its tokens do not permit, and after a node has refused a
   * token. If the function fails or times out, the client calls it again. If it returns a token of another user than
   * before, the client reports `other_user`, disconnects, and sends nothing until it gets a token of its own user.
   *
   * The client's user is the `sub` of its first token that has one. So a visitor's client without `sub` becomes the
   * first user who signs in. While the client waits for its own user, its calls wait until their timeout. A request
   * that was already sent still completes.
   */
  readonly token?: Token | undefined
  /**
   * Whether the client discovers the cluster's other nodes, for failover and load balancing. A client behind a proxy
   * discovers no nodes. Default: true.
   */
  readonly discover?: boolean | undefined
  /**
   * How long the client waits for an unresponsive node before it tries another node. A large request gets additional
   * time for its upload. The same timeout applies to each call of the token function. Default: 5 s.
   */
  readonly attemptTimeoutMs?: number | undefined
  /**
   * The total time for which a publish is retried, across all nodes, before it is rejected. Default: 30 s.
   *
   * Under overload, messages queue up in the client, and the excess fails with `UnreachableError`. Lower the timeout if
   * an old message is worthless, and raise it for large messages on slow links. A publish can fail up to 250 ms early,
   * because no retry starts that late.
   */
  readonly publishTimeoutMs?: number | undefined
  /**
   * How long a publish may wait for further messages to fill its batch, like `linger.ms` in Kafka. An isolated message
   * is still sent immediately. Publishers with the same value send at the same moments of the wall clock, which saves
   * the nodes CPU time. Default: 0.
   */
  readonly lingerMs?: number | undefined
  /** How long a long poll waits for messages. Default: 25 s. */
  readonly pollTimeoutMs?: number | undefined
  /**
   * The client reconnects if it receives nothing on a WebSocket or SSE connection for this long. Keep it above the
   * nodes' `--heartbeat-interval`. Default: 40 s.
   */
  readonly idleTimeoutMs?: number | undefined
  /**
   * The interval at which a node pings the client's WebSocket or SSE connection. A client that has no such connection,
   * but is polling or publishing, refreshes its list of nodes at about the same interval. Default: 10 s.
   */
  readonly pingIntervalMs?: number | undefined
  /**
   * The exponential back-off between retries. Each delay is random, and its upper bound doubles from `firstMs` to
   * `maxMs`. Default: from 250 ms to 10 s.
   */
  readonly backoff?: BackoffOptions | undefined
  /**
   * Receives background errors, which cannot be thrown to any caller. A subscription's own `onError` takes precedence.
   * Default: the errors are logged to the console.
   */
  readonly onError?: ((error: CarillonError) => void) | undefined
  /**
   * Called when a publish has failed at every known node and the client keeps retrying. Called once per outage, not for
   * each retry.
   */
  readonly onPublishRetry?: ((reason: string) => void) | undefined
  /** The client is closed when this signal aborts. */
  readonly signal?: AbortSignal | undefined
}

const defaults = {
  tenant: 'main',
  transport: 'auto' as 'auto' | TransportName,
  discover: true,
  attemptTimeoutMs: 5000,
  publishTimeoutMs: 30_000,
  lingerMs: 0,
  pollTimeoutMs: 25_000,
  idleTimeoutMs: 40_000,
  pingIntervalMs: 10_000,
  backoff: { firstMs: 250, maxMs: 10_000 } as BackoffOptions,
}

export type ClientOptions = Readonly<typeof defaults> &
  Pick<ConnectOptions, 'servers' | 'token'> & {
    readonly isInPage?: boolean
    readonly firstServer?: string | undefined
    /** See `OpenIo.mayPublishFrames`. */
    readonly mayPublishFrames?: (() => boolean) | undefined
    /** See `OpenIo.hasBinaryFrames`. */
    readonly hasBinaryFrames?: boolean | undefined
  }

/** For each value of the `transport` option, the transports that the client tries, in order. */
export const transportsByOption: { readonly [choice in ClientOptions['transport']]: readonly TransportName[] } = {
  auto: ['ws', 'sse', 'poll'],
  ws: ['ws', 'poll'],
  sse: ['sse', 'poll'],
  poll: ['poll'],
}

/**
 * Throws TypeError if `options` has an option that is not in `allowed`, so that a typo is not silently ignored. `what`
 * names the calling function in the error message. Options ending in `Ms` must be non-negative numbers, because `NaN`
 * would disable a timeout.
 */
export const checkOptions = (what: string, options: object, allowed: readonly string[]): void => {
  if (typeof options !== 'object') throw new TypeError(`the options of ${what} must be an object`)
  for (const name in options) {
    const value: unknown = options[name as keyof object]
    if (value === undefined) continue
    if (!allowed.includes(name)) throw new TypeError(`${what} has no option ${name}: it has ${allowed.join(', ')}`)
    const isDuration = typeof value === 'number' && value >= 0
    if (name.endsWith('Ms') && !isDuration) throw new TypeError(`${name} must be a number of milliseconds`)
  }
}

const connectOptions = ['servers', 'token', ...Object.keys(defaults), 'onError', 'onPublishRetry', 'signal']

/**
 * Returns the options with the defaults filled in. An option that is `undefined` counts as missing. Throws TypeError
 * for invalid options.
 */
export const withDefaults = (userOptions: ConnectOptions): ClientOptions => {
  if (!Array.isArray(userOptions?.servers))
    throw new TypeError("servers must be a list of URLs: connect({ servers: ['http://127.0.0.1:7400'] })")
  checkOptions('connect', userOptions, connectOptions)
  checkOptions('backoff', userOptions.backoff ?? {}, Object.keys(defaults.backoff))
  const entries = Object.entries(userOptions).filter(([, value]) => value !== undefined)
  const backoff = { ...defaults.backoff, ...userOptions.backoff }
  const options = { ...defaults, ...Object.fromEntries(entries), backoff } as ClientOptions
  if (!Object.hasOwn(transportsByOption, options.transport))
    throw new TypeError('transport must be auto, ws, sse or poll')
  return options
}
