// The options of `connect`, with their defaults and their validation.
import type { CarillonError } from './errors.js'

/** How messages arrive: by WebSocket, server-sent events or long polls. */
export type TransportName = 'ws' | 'sse' | 'poll'

/** An access token, or a function that fetches one. `isRefused` is true if a node has refused the previous token. */
export type Token = string | ((isRefused: boolean) => string | PromiseLike<string>)

/** Limits of the random delay after a failure. It doubles from `firstMs` up to `maxMs`. */
export interface BackoffOptions {
  readonly firstMs: number
  readonly maxMs: number
}

/** Options of a client. Times are in milliseconds. */
export interface ConnectOptions {
  /**
   * URLs of nodes, or of a proxy in front of them. One reachable node is enough. In a browser, an entry may also be a
   * path on the page's own host, such as `/push`.
   */
  readonly servers: readonly string[]
  /** The tenant whose channels are used. Default: `main`. */
  readonly tenant?: string | undefined
  /**
   * How messages are received. `auto` (the default) tries a WebSocket, then an event stream, then long polls. `ws` and
   * `sse` fall back to long polls.
   */
  readonly transport?: 'auto' | TransportName | undefined
  /**
   * The token, or a function that fetches one. The function is called for the first token, shortly before a token
   * expires, and after a refusal. If it fails or hangs, it is called again.
   */
  readonly token?: Token | undefined
  /**
   * Whether the client discovers the cluster's other nodes, for failover and balancing. Nodes behind a proxy reveal
   * none. Default: true.
   */
  readonly discover?: boolean | undefined
  /**
   * How long the client waits for a silent node before it tries another node. A large request gets additional time for
   * its upload. The same limit applies to each call of the token function. Default: 5 s.
   */
  readonly attemptTimeoutMs?: number | undefined
  /** How long a publish is retried, over all nodes, before it is rejected. Default: 30 s. */
  readonly publishTimeoutMs?: number | undefined
  /** How long a poll waits for messages. Default: 25 s. */
  readonly pollTimeoutMs?: number | undefined
  /** The client reconnects if a WebSocket or event stream is silent for this long. Default: 40 s. */
  readonly idleTimeoutMs?: number | undefined
  /**
   * The interval at which a node pings the client's WebSocket or event stream. A client without such a stream refreshes
   * its list of nodes about as often, while it polls or publishes. Default: 10 s.
   */
  readonly pingIntervalMs?: number | undefined
  /** The range of the random delay between retries. Default: from 250 ms up to 10 s. */
  readonly backoff?: BackoffOptions | undefined
  /**
   * Receives background errors, which cannot be thrown to any caller. A subscription's own `onError` takes precedence.
   * Default: the errors are logged to the console.
   */
  readonly onError?: ((error: CarillonError) => void) | undefined
  /** Called once when all nodes have failed to accept a message, and the client will try again. */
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
  pollTimeoutMs: 25_000,
  idleTimeoutMs: 40_000,
  pingIntervalMs: 10_000,
  backoff: { firstMs: 250, maxMs: 10_000 } as BackoffOptions,
}

export type ClientOptions = Readonly<typeof defaults> &
  Pick<ConnectOptions, 'servers' | 'token'> & { readonly isInPage?: boolean; readonly firstServer?: string | undefined }

/** For each value of the `transport` option, the transports that the client tries, in order. */
export const transportsFor: { readonly [choice in ClientOptions['transport']]: readonly TransportName[] } = {
  auto: ['ws', 'sse', 'poll'],
  ws: ['ws', 'poll'],
  sse: ['sse', 'poll'],
  poll: ['poll'],
}

/** The former names of options, each with its new name. */
// biome-ignore format: a table
const renamed: { readonly [old: string]: string } = {
  database: 'tenant', minCopies: 'minReplicas', onPublishTrouble: 'onPublishRetry', publishMs: 'publishTimeoutMs',
  connectMs: 'connectTimeoutMs', attemptMs: 'attemptTimeoutMs', silenceMs: 'idleTimeoutMs', waitMs: 'pollTimeoutMs',
  checkMs: 'pingIntervalMs',
}

/**
 * Throws TypeError if `given` has an option that is not in `known`, so that a typo is not silently ignored. `what`
 * names the calling function in the error message. Options ending in `Ms` must be non-negative numbers, because `NaN`
 * would disable a timeout.
 */
export const checkOptions = (what: string, given: object, known: readonly string[]): void => {
  if (typeof given !== 'object') throw new TypeError(`the options of ${what} must be an object`)
  for (const name in given) {
    const value: unknown = given[name as keyof object]
    if (value === undefined) continue
    if (known.includes(renamed[name] ?? '')) throw new TypeError(`${name} was renamed to ${renamed[name]}`)
    if (!known.includes(name)) throw new TypeError(`${what} has no option ${name}: it has ${known.join(', ')}`)
    if (name.endsWith('Ms') && !(typeof value === 'number' && value >= 0))
      throw new TypeError(`${name} must be a number of milliseconds`)
  }
}

const connectOptions = ['servers', 'token', ...Object.keys(defaults), 'onError', 'onPublishRetry', 'signal']

/** Fills in the defaults. An option that is `undefined` counts as missing. Throws TypeError for invalid ones. */
export const withDefaults = (given: ConnectOptions): ClientOptions => {
  if (!Array.isArray(given?.servers))
    throw new TypeError("servers must be a list of URLs: connect({ servers: ['http://127.0.0.1:7400'] })")
  checkOptions('connect', given, connectOptions)
  checkOptions('backoff', given.backoff ?? {}, Object.keys(defaults.backoff))
  const entries = Object.entries(given).filter(([, value]) => value !== undefined)
  const backoff = { ...defaults.backoff, ...given.backoff }
  const options = { ...defaults, ...Object.fromEntries(entries), backoff } as ClientOptions
  if (!Object.hasOwn(transportsFor, options.transport)) throw new TypeError('transport must be auto, ws, sse or poll')
  return options
}
