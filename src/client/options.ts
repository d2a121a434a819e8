import type { BackoffOptions } from './core/backoff.js'
import type { Token } from './http.js'

/** How messages are received: long polling, server-sent events or WebSocket. */
export type TransportName = 'poll' | 'sse' | 'ws'

/** Options of a client. Times are in milliseconds. */
export interface ConnectOptions {
  /** URLs of nodes, or of a proxy in front of them. One reachable node is enough. */
  readonly servers: readonly string[]
  /** Database whose channels are used. Default: `main`. */
  readonly database?: string
  /** Default: `poll`. */
  readonly transport?: TransportName
  /**
   * Token, sent as a bearer token. WebSockets of browsers send a ticket instead.
   * A function is called for each request. Its argument is `true` if the last token was refused.
   */
  readonly token?: Token
  /** Finds the other nodes and balances clients between them. Set it to false behind a proxy. Default: true. */
  readonly discover?: boolean
  /** Time limit for one node before another is tried. Default: 5 s. */
  readonly attemptMs?: number
  /** Time limit for a publish over all nodes. Default: 30 s. */
  readonly publishMs?: number
  /** How long a poll waits for messages. Default: 25 s. */
  readonly waitMs?: number
  /** A stream that is silent for this long is replaced. Default: 40 s. */
  readonly silenceMs?: number
  /** Approximate interval between checks of the cluster. Default: 10 s. */
  readonly checkMs?: number
  /** Ranges of the random delay after the first failure and at most. Defaults: 250 ms and 10 s. */
  readonly backoff?: BackoffOptions
  /** Maximum messages in the response to a poll. Default: 500. */
  readonly pageCount?: number
  /** Called when all nodes failed to accept a message and the client will try again. */
  readonly onPublishTrouble?: (why: string) => void
}

/** The options with their defaults. `token` and `onPublishTrouble` have none. */
export type ClientOptions = Required<Omit<ConnectOptions, 'token' | 'onPublishTrouble'>>

const defaults: ClientOptions = {
  servers: [],
  database: 'main',
  transport: 'poll',
  discover: true,
  attemptMs: 5000,
  publishMs: 30_000,
  waitMs: 25_000,
  silenceMs: 40_000,
  checkMs: 10_000,
  backoff: { firstMs: 250, maxMs: 10_000 },
  pageCount: 500,
}

/** Fills in the defaults. An option that is `undefined` counts as missing. */
export const withDefaults = (options: ConnectOptions): ClientOptions => {
  const given = Object.entries(options).filter(([, value]) => value !== undefined)
  return { ...defaults, ...Object.fromEntries(given) }
}
