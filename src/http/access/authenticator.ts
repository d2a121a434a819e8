import type { IncomingHttpHeaders } from 'node:http'

/** What a request needs. `connect` is either of the first two. `admin` is for the state of the node, without a database. */
export type Right = 'subscribe' | 'publish' | 'connect' | 'ticket' | 'admin'

/** A request to be authenticated. Its body may not have arrived yet. */
export interface AuthRequest {
  readonly right: Right
  /** The path of its route. */
  readonly path?: string | undefined
  readonly database: string
  readonly headers: IncomingHttpHeaders
  /** Address of the socket. Behind proxies, it is that of the last proxy. */
  readonly address: string
  /** Address of the client, as reported by trusted proxies. */
  readonly clientAddress: string
  /** The text after the question mark, if it may contain a ticket. */
  readonly query?: string | undefined
  /** The client that opened this stream. */
  readonly known?: Identity | undefined
}

/** An authenticated client and its rights. */
export interface Identity {
  /** Returns the channels that the client subscribes to when it requests these. */
  reads(channels: readonly string[]): readonly string[]
  /** True if it may subscribe to patterns. `reads` then gets them among the channels: see `patternName`. */
  readonly readsPatterns?: boolean
  /** What lists of members show about it. */
  readonly info?: unknown
  /** Throws BusError if the client may not publish to this channel. Undefined: it may publish to all channels. */
  checkPublish?(channel: string): void
  /** When its access ends, in the time of `performance.now()`. */
  readonly untilMs?: number
  /** The subject of its token. */
  readonly subject?: string | undefined
  /** True if subscribers see its subject as the `sender` of its messages. */
  readonly isSender?: boolean
  /** Names the user for its budgets. Equal subjects of different databases are different users. */
  readonly payer?: string | undefined
  /** A poll waits no longer, so that the next one is checked again. */
  readonly waitMaxMs?: number
  /** Set if the client came with a ticket: the fingerprint of the key that signed it. */
  readonly ticketKey?: string | undefined
  /** May read the whole state of the node. */
  readonly isAdmin?: boolean
  /** A trusted backend: `--publish-rate` does not apply. */
  readonly isServer?: boolean
}

/** Replaces a token for some seconds, for URLs that must not contain one. */
export interface Ticket {
  readonly ticket: string
  readonly expires_in: number
}

/** Decides which clients have access. */
export interface Authenticator {
  /**
   * Returns the identity of the client. Throws, or rejects with, a BusError if it has no access. Known clients get
   * no promise, because that would cost memory for each waiting poll.
   */
  admit(caller: AuthRequest): Identity | Promise<Identity>
  /** True if `admit` would return this identity again for the same request. Without it, each request is admitted. */
  isUnchanged?(identity: Identity): boolean
  /**
   * Checks a client that stays connected after secrets, keys or revocations have changed. Throws, or rejects with, an
   * BusError if the client may not stay.
   */
  confirm?(identity: Identity): void | Promise<void>
  /** Calls back when rights may have been taken away. Then `confirm` is asked about each connected client. */
  watch?(changed: () => void): void
  /** Exchanges a token for a ticket. Rejects with a BusError. */
  ticketFor?(identity: Identity): Promise<Ticket>
  /** How often connected clients are checked again, in milliseconds. */
  readonly validMs: number
  close(): void
  counters(): { readonly [name: string]: number }
}

export const anonymous: Identity = { reads: (channels) => channels, readsPatterns: true }
