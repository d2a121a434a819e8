// The interface between the HTTP layer and the kinds of access control: tokens, API keys, login sessions and trytond
// (the server of the Tryton ERP system).
import type { IncomingHttpHeaders } from 'node:http'
import type { Credential, Revocations } from '../../../core/channels/revocations.js'
import type { CounterValues } from '../../../core/metric-names.js'

/**
 * The permission that a request needs. A client has `connect` if it may either subscribe or publish. `admin` applies to
 * the node as a whole, not to a tenant.
 */
export type Permission = 'subscribe' | 'publish' | 'connect' | 'ticket' | 'revoke' | 'purge' | 'occupancy' | 'admin'

/** A request to be authenticated. Its body may not have arrived yet. */
export interface AuthRequest {
  readonly permission: Permission
  /** The path pattern of the route that the request matched, such as `/{tenant}/bus`. */
  readonly path?: string | undefined
  readonly tenant: string
  readonly headers: IncomingHttpHeaders
  /** The remote address of the socket. Behind proxies, this is the address of the nearest proxy. */
  readonly address: string
  /** Address of the client, as reported by trusted proxies. */
  readonly clientAddress: string
  /** The request's query string. Set only on routes that accept a ticket (a short-lived credential) in the URL. */
  readonly query?: string | undefined
  /**
   * The identity with which the client was admitted earlier. Set only when an open connection is being checked again.
   */
  readonly known?: Identity | undefined
  /** True if the credential is a subscription token, and not that of a connection or request. */
  readonly isSubscriptionToken?: true
}

/** An authenticated client and its permissions. */
export interface Identity extends Credential {
  /**
   * Takes the channels that the client requests, and returns the channels to subscribe it to. Throws NodeError if the
   * client may not read one of them in this tenant, or has been removed from it.
   */
  authorizeChannels(channels: readonly string[], tenant: string): readonly string[]
  /**
   * True if the client may subscribe to wildcard patterns of channel names. The permission check `authorizeChannels` is
   * then given one list that holds both channel names and patterns, with each pattern encoded by `patternName`.
   */
  readonly readsPatterns?: boolean
  /** The channels that the credential's claims list. Use the methods above and below to check a permission. */
  readonly subscribe?: { matches(channel: string): boolean }
  readonly publish?: { matches(channel: string): boolean }
  /** If this identity combines several credentials, the identity of each. See `Grants`. */
  readonly parts?: readonly Identity[]
  /** The memory that this identity takes beyond that of its connection, in bytes. */
  readonly heapBytes?: number
  /** What other members of a presence room see about this client, such as a display name. */
  readonly info?: unknown
  /**
   * Throws NodeError if the client may not publish to this channel. If the method is missing, the client may publish to
   * all channels.
   */
  checkPublish?(channel: string, tenant: string): void
  /** Throws NodeError if the client may not see the occupancy of this channel, or of all channels of this pattern. */
  checkOccupancy?(channel: string, tenant: string): void
  /** When the client's access ends, on the clock of `performance.now()`. */
  readonly untilMs?: number
  /** The `sub` claim of the client's token, which identifies the user. */
  readonly user?: string | undefined
  /**
   * The name under which all nodes account for this client's stored messages and idempotency keys. It is the user id,
   * if the token has one. Tokens without a user id share a name if they may publish to the same channels. An IP address
   * would not work as the name, because a retry may come from a different address.
   */
  readonly publisher?: string
  /** True if the client's `user` is shown to subscribers as the `sender` of the messages that it publishes. */
  readonly isSender?: boolean
  /**
   * The name under which this user's CPU time and memory are charged. It combines the user with the tenants that
   * the credential is valid for.
   */
  readonly principal?: string | undefined
  /**
   * The longest time that this client's long poll may wait. Its login session is checked only when a poll begins, so
   * this limits the time between checks.
   */
  readonly maxWaitMs?: number
  /**
   * A fingerprint of the client's claims, which is compared to detect that they have changed. Only clients with a login
   * session have one, because a session's claims may change at any time.
   */
  readonly sessionText?: string
  /**
   * The fingerprint of the key that signed the client's ticket (a short-lived credential). Undefined if it used no
   * ticket.
   */
  readonly ticketKey?: string | undefined
  /**
   * True if this identity can be authenticated again without the request's headers, so that a push connection can
   * free them.
   */
  readonly isSelfContained?: boolean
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
   * Returns the client's identity, or throws or rejects with a NodeError. If the result is cached, it is returned
   * synchronously, because a promise would cost memory for each waiting poll.
   */
  admit(caller: AuthRequest): Identity | Promise<Identity>
  /**
   * True if this identity is still valid, so that a request that repeats the same credentials can skip authentication
   * (`admit`). If this method is missing, every request is authenticated.
   */
  isUnchanged?(identity: Identity): boolean
  /**
   * Checks a connected client again after secrets, keys or revocations have changed. Throws or rejects with a NodeError
   * if the client may not stay.
   */
  confirm?(identity: Identity, tenant: string): void | Promise<void>
  /**
   * Registers a callback for when permissions may have been withdrawn. The caller then calls `confirm` for each
   * connected client.
   */
  watch?(changed: () => void): void
  /**
   * Issues a ticket, a short-lived credential for use in URLs, to a client that has a token. Rejects with a NodeError
   * if it cannot.
   */
  issueTicket?(identity: Identity): Promise<Ticket>
  /** Starts to enforce these revocations, which the core keeps up to date. */
  enforce?(revocations: Revocations): void
  /** How far recent tokens were dated ahead of this node's clock, in milliseconds. See `SignerClock`. */
  readonly signerAheadMs?: number
  /** How often connected clients are checked again, in milliseconds. */
  readonly validMs: number
  close?(): void
  counters?(): CounterValues
}

export const anonymous: Identity = {
  authorizeChannels: (channels) => channels,
  readsPatterns: true,
  isSelfContained: true,
}
