import type { CarillonError } from './errors.js'

/** How messages arrive: by WebSocket, server-sent events or long polls. */
export type TransportName = 'ws' | 'sse' | 'poll'

/** A token, or a function that gets one. `isRefused` is true if a node has refused the last one. */
export type Token = string | ((isRefused: boolean) => string | PromiseLike<string>)

/** Limits of the random delay after a failure. It doubles from `firstMs` up to `maxMs`. */
export interface BackoffOptions {
  readonly firstMs: number
  readonly maxMs: number
}

/** Options of a client. Times are in milliseconds. */
export interface ConnectOptions {
  /** URLs of nodes, or of a proxy in front of them. One reachable node is enough. A page may give a path: `/push`. */
  readonly servers: readonly string[]
  /** The database whose channels are used. Default: `main`. */
  readonly database?: string | undefined
  /** `auto` (default) takes WebSocket, else an event stream, else long polls. `ws` and `sse` fall back to long polls. */
  readonly transport?: 'auto' | TransportName | undefined
  /**
   * A function is called when the client needs its first token, shortly before that expires, and after a refusal. If
   * it fails or hangs, it is called again.
   */
  readonly token?: Token | undefined
  /** Finds the other nodes, to fail over to them and to move to them for an even load. Nodes behind a proxy name none. Default: true. */
  readonly discover?: boolean | undefined
  /**
   * How long a node may be silent before another is tried, and the time limit of the token function. A large request
   * gets additional time for its upload. Default: 5 s.
   */
  readonly attemptMs?: number | undefined
  /** Time limit for a publish over all nodes. Default: 30 s. */
  readonly publishMs?: number | undefined
  /** How long a poll waits for messages. Default: 25 s. */
  readonly waitMs?: number | undefined
  /** A stream that is silent for this long is replaced. Default: 40 s. */
  readonly silenceMs?: number | undefined
  /** Approximate interval between checks of the cluster. Default: 10 s. */
  readonly checkMs?: number | undefined
  /** Default: 250 ms to 10 s. */
  readonly backoff?: BackoffOptions | undefined
  /** Gets errors that no call returns, unless a subscription has its own `onError`. Default: the console. */
  readonly onError?: ((error: CarillonError) => void) | undefined
  /** Called once when all nodes have failed to accept a message, and the client will try again. */
  readonly onPublishTrouble?: ((why: string) => void) | undefined
  /** Closes the client when it aborts. */
  readonly signal?: AbortSignal | undefined
}

const defaults = {
  database: 'main',
  transport: 'auto' as 'auto' | TransportName,
  discover: true,
  attemptMs: 5000,
  publishMs: 30_000,
  waitMs: 25_000,
  silenceMs: 40_000,
  checkMs: 10_000,
  backoff: { firstMs: 250, maxMs: 10_000 } as BackoffOptions,
}

export type ClientOptions = Readonly<typeof defaults> & Pick<ConnectOptions, 'servers' | 'token'>

/** The transports that each choice tries, in this order. */
export const transportsFor: { readonly [choice in ClientOptions['transport']]: readonly TransportName[] } = {
  auto: ['ws', 'sse', 'poll'],
  ws: ['ws', 'poll'],
  sse: ['sse', 'poll'],
  poll: ['poll'],
}

/**
 * Throws TypeError for an option that the function `what` does not have, which would otherwise be ignored without a word.
 * An option whose name ends with `Ms` must be a time, because `NaN` would switch a time limit off.
 */
export const checkOptions = (what: string, given: object, known: readonly string[]): void => {
  if (typeof given !== 'object') throw new TypeError(`the options of ${what} must be an object`)
  for (const name in given) {
    const value: unknown = given[name as keyof object]
    if (value === undefined) continue
    if (!known.includes(name)) throw new TypeError(`${what} has no option ${name}: it has ${known.join(', ')}`)
    if (name.endsWith('Ms') && !(typeof value === 'number' && value >= 0))
      throw new TypeError(`${name} must be a number of milliseconds`)
  }
}

const connectOptions = ['servers', 'token', ...Object.keys(defaults), 'onError', 'onPublishTrouble', 'signal']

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
