// The interface between the HTTP layer and the kinds of access control: tokens, API keys, sessions and trytond.
import type { IncomingHttpHeaders } from 'node:http'

/**
 * The right that a request needs. `connect` is satisfied by either `subscribe` or `publish`. `admin` concerns the node
 * itself, and no database.
 */
export type Right = 'subscribe' | 'publish' | 'connect' | 'ticket' | 'admin'

/** A request to be authenticated. Its body may not have arrived yet. */
export interface AuthRequest {
  readonly right: Right
  /** The path pattern of the route that the request matched, such as `/{database}/bus`. */
  readonly path?: string | undefined
  readonly database: string
  readonly headers: IncomingHttpHeaders
  /** Address of the socket. Behind proxies, it is that of the last proxy. */
  readonly address: string
  /** Address of the client, as reported by trusted proxies. */
  readonly clientAddress: string
  /** The request's query string. It is given only on routes that accept a ticket there. */
  readonly query?: string | undefined
  /** If an open connection is being checked again, the identity with which it was admitted before. */
  readonly known?: Identity | undefined
}

/** An authenticated client and its rights. */
export interface Identity {
  /**
   * Returns the channels that the client gets when it asks for these. Throws BusError if the client may not read one of
   * them.
   */
  reads(channels: readonly string[]): readonly string[]
  /**
   * True if the client may subscribe to patterns. `reads` is then given the patterns among the channels, in the form of
   * `patternName`.
   */
  readonly readsPatterns?: boolean
  /** What other members of a room see about this client, such as a display name. */
  readonly info?: unknown
  /** Throws BusError if the client may not publish to this channel. Undefined: it may publish to all channels. */
  checkPublish?(channel: string): void
  /** When the client's access ends, on the clock of `performance.now()`. */
  readonly untilMs?: number
  /** The `sub` claim of the client's token, which identifies the user. */
  readonly subject?: string | undefined
  /** True if subscribers see its subject as the `sender` of its messages. */
  readonly isSender?: boolean
  /**
   * The key under which this user's work and memory are counted. The same subject in different databases counts as
   * different users.
   */
  readonly payer?: string | undefined
  /** The longest time that this client's poll may wait, so that its session is checked again with the next poll. */
  readonly waitMaxMs?: number
  /** Set if the client's claims come from a session, and so may change at any time. It changes with them. */
  readonly sessionText?: string
  /** Set if the client came with a ticket: the fingerprint of the key that signed it. */
  readonly ticketKey?: string | undefined
  /** True if the client may read the whole state of the node. */
  readonly isAdmin?: boolean
  /** True for a trusted backend with an API key, to which `--publish-rate` does not apply. */
  readonly isServer?: boolean
}

/** A ticket: a credential that replaces a token for a few seconds, so that the token need not appear in a URL. */
export interface Ticket {
  readonly ticket: string
  readonly expires_in: number
}

/** Decides which clients have access. */
export interface Authenticator {
  /**
   * Returns the client's identity, or throws or rejects with a BusError. A client that is already known is admitted
   * synchronously, because a promise would cost memory for each waiting poll.
   */
  admit(caller: AuthRequest): Identity | Promise<Identity>
  /**
   * True if `admit` would return this same identity again, so that a repeated request can skip it. If this method is
   * missing, every request is admitted anew.
   */
  isUnchanged?(identity: Identity): boolean
  /**
   * Checks a connected client again after secrets, keys or revocations have changed. Throws or rejects with a BusError
   * if the client may not stay.
   */
  confirm?(identity: Identity): void | Promise<void>
  /**
   * Registers a callback for when rights may have been withdrawn. The caller then calls `confirm` for each connected
   * client.
   */
  watch?(changed: () => void): void
  /** Exchanges a token for a ticket. Rejects with a BusError. */
  ticketFor?(identity: Identity): Promise<Ticket>
  /** How often connected clients are checked again, in milliseconds. */
  readonly validMs: number
  close(): void
  counters(): { readonly [name: string]: number }
}

export const anonymous: Identity = { reads: (channels) => channels, readsPatterns: true }
