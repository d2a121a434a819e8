// The base class of every request to a node, over HTTP or on a WebSocket. It authenticates the client, checks its
// permissions, charges its quota and hands publishes to the engine. All protocols go through it, so no transport can
// bypass an access check.

import type { IncomingHttpHeaders } from 'node:http'
import {
  isPatternName,
  kindOf,
  namesIn,
  plainName,
  publicTenantOf,
  splitPresenceName,
} from '../../core/channels/names.js'
import { sizeOfAll } from '../../core/log/block.js'
import type { TrackedName } from '../../core/occupancy/tracker.js'
import type { Delivery, Effect, Membership, Outcome, Publish, Subscribe } from '../../core/step.js'
import type { ByteString } from '../../shared/byte-string.js'
import { NodeError } from '../../shared/errors.js'
import { refuse } from '../json/fields.js'
import type { WorkQueue } from '../runtime/work-queue.js'
import type { WriteBatch } from '../runtime/write-batch.js'
import type { AllowedHosts } from './access/allowed-hosts.js'
import {
  type Authenticator,
  type AuthRequest,
  anonymous,
  type Identity,
  type Permission,
} from './access/authenticator.js'
import { addressKey, type TrustedProxies } from './access/client-address.js'
import type { Cors } from './access/cors.js'
import { Grants } from './access/grants.js'
import type { PublishRate } from './access/publish-rate.js'
import type { PublishesInFlight } from './access/publishes-in-flight.js'
import type { ClientLogContext } from './client-events.js'
import type { InboundQuota } from './connections/body.js'
import type { Connection, Connections } from './connections/connection.js'
import type { Counters } from './counters.js'
import type { EphemeralPublishes } from './ephemeral-publishes.js'
import { createErrorResponse, type ErrorResponse, ErrorWithHeaders, hasExpired, toErrorResponse } from './errors.js'
import type { HttpOptions } from './limits.js'
import type { NodeHandle, ResultHandler } from './node-handle.js'
import type { Responses } from './response.js'

/**
 * The services that all requests on one port share. Keep them plain fields: with even one getter on this object, V8
 * would slow down access to all of its fields.
 */
export interface PortContext {
  readonly node: NodeHandle
  readonly options: HttpOptions
  /** The port's access control, or undefined if everyone may publish and subscribe. */
  readonly authenticator: Authenticator | undefined
  readonly allowedHosts: AllowedHosts
  readonly cors: Cors
  readonly trustedProxies: TrustedProxies
  readonly publishRate: PublishRate
  readonly publishesInFlight: PublishesInFlight
  readonly ephemeralPublishes: EphemeralPublishes
  readonly connections: Pick<Connections, 'isClosing' | 'socketBuffers'>
  readonly inbound: InboundQuota
  readonly responses: Responses
  readonly writeBatch: WriteBatch
  readonly workQueue: WorkQueue
  readonly counters: Counters
}

/** Formats the body of the response to a successful publish. */
export type PublishFormat = (outcome: Extract<Outcome, { ok: true }>) => ByteString

/** A publish request in the form that the core expects, plus the function that formats its response. */
export interface PublishCommand extends Omit<Publish, 'type' | 'publisher' | 'principal'> {
  readonly format: PublishFormat
  /** The permissions of the request's subscription tokens, if it has any. */
  readonly grant?: Identity | undefined
}

/**
 * True for a 401 error about credentials that a node with different keys might accept. False for an expired or revoked
 * token, which every node would refuse.
 */
const isUnrecognized = (error: unknown): error is ErrorWithHeaders =>
  error instanceof ErrorWithHeaders && error.code === 'unauthorized' && !error.identity && error.message !== hasExpired

const createWrongGrantError = (): NodeError =>
  new NodeError('forbidden', "a subscription token must be a token with the sub of the connection's user")

/** The number of channels that the log of per-user events names for one gap. */
const maxReportedChannels = 3

/** The channels and room memberships that a subscriber has been granted, and the subscription's own tokens if it has any. */
export type Authorized = Pick<Subscribe, 'channels' | 'memberships'> & { readonly grant?: Identity | undefined }

/**
 * A request over HTTP or on a WebSocket, with its client's identity and permissions. With access control, each decision
 * is logged as the event `access`.
 */
export abstract class BaseRequest implements ResultHandler {
  identity: Identity = anonymous
  /** True once the request is known to publish ephemeral messages. */
  isEphemeral = false
  #format: PublishFormat | undefined

  constructor(
    readonly context: PortContext,
    readonly connection: Connection,
    public headers: IncomingHttpHeaders,
    public tenant = '',
  ) {}

  /** Sends the body of a successful response. */
  protected abstract succeed(body: ByteString): void
  abstract refuse(response: ErrorResponse): void

  get clientAddress(): string {
    return this.context.trustedProxies.clientOf({ headers: this.headers, address: this.connection.address })
  }

  /** The user, IP address and tenant under which this client's errors and gaps are logged. */
  get logContext(): ClientLogContext {
    return { user: this.identity.publisher, address: this.clientAddress, tenant: this.tenant }
  }

  /** Records in the log of per-user events that this client was sent a gap for these channels. */
  reportGap({ reason }: NonNullable<Delivery['gap']>, channels: readonly string[]): void {
    const names = channels.slice(0, maxReportedChannels).map(plainName).join(', ')
    const others = channels.length > maxReportedChannels ? ' or others' : ''
    this.context.counters.events.add('gap', `${reason}: ${names}${others}`, this.logContext)
  }

  /** Who is charged for this request's CPU time: the user that its token names, or else the client's address. */
  get principal(): string {
    return this.identity.principal ?? addressKey(this.clientAddress)
  }

  /**
   * The user or IP address whose memory quota this request counts against. Undefined, which means no quota, for API
   * keys, because they are trusted. Also undefined without access control, because many users may then share one
   * address.
   */
  get memoryPrincipal(): string | undefined {
    return isUnnamed(this.identity) ? undefined : this.principal
  }

  /** Charges the connection's further input to this client. */
  assignConnection(): void {
    const isAuthenticated = this.identity !== anonymous
    this.connection.charges.assign(this.principal, isAuthenticated)
    if (!this.connection.charges.isAnonymous) this.connection.assignMemory(this.memoryPrincipal)
  }

  /** Runs `work` immediately and returns true, or returns false if the node is busy and the work must be queued. */
  tryNow(work: () => void): boolean {
    this.assignConnection()
    return this.connection.charges.tryNow(work)
  }

  /**
   * Authenticates the client and sets `identity`. Throws or rejects with a NodeError if the client lacks this
   * permission.
   */
  authenticate(
    permission: Permission,
    more?: Pick<AuthRequest, 'path' | 'query' | 'known'>,
  ): Promise<void> | undefined {
    const { authenticator } = this.context
    if (!authenticator) return undefined
    const { tenant, headers, clientAddress } = this
    const { address } = this.connection
    const { path, query, known } = more ?? {}
    try {
      const identity = authenticator.admit({ permission, tenant, headers, address, clientAddress, path, query, known })
      if (identity instanceof Promise)
        return identity.then(
          (admitted) => {
            this.identity = admitted
          },
          (error) => this.deny(permission, error),
        )
      this.identity = identity
      return undefined
    } catch (error) {
      return this.deny(permission, error)
    }
  }

  /**
   * Authenticates an open connection again, with a new token or else with its original credentials. Rejects with a
   * NodeError and changes nothing if the user has changed, if a room member's `info` has changed, or if the client may
   * no longer read the channels of its primary subscription.
   */
  async readmit(
    permission: Permission,
    token: string | undefined,
    pushConnection: { readonly primary: Authorized | undefined; readonly hasMember: boolean },
  ): Promise<void> {
    const { authenticator } = this.context
    if (!authenticator) return
    const { tenant, clientAddress } = this
    const { address } = this.connection
    const headers = token === undefined ? this.headers : { ...this.headers, authorization: `Bearer ${token}` }
    try {
      const identity = await authenticator.admit({ permission, tenant, headers, address, clientAddress })
      if (identity.user !== this.identity.user)
        throw new NodeError('forbidden', 'this token is for another user: open a new connection with it')
      // Refuse a renewed token that changes the client's `info`, the profile that other members of a presence room see.
      // Member lists keep the `info` from the time of subscribing, so the client must reconnect to change it.
      if (pushConnection.hasMember && JSON.stringify(identity.info) !== JSON.stringify(this.identity.info))
        throw new NodeError('forbidden', 'this token has a different info claim: open a new connection with it')
      checkAccess(identity, pushConnection.primary ?? { channels: [] }, tenant)

      this.identity = identity
      if (!identity.isSelfContained) this.headers = headers
      this.reportAccess(permission)
    } catch (error) {
      this.deny(permission, error)
    }
  }

  /**
   * Returns the permissions of a token for one subscription, or undefined without access control. Rejects with a
   * NodeError unless the token is valid for the client's user and tenant.
   */
  async admitSubscription(token: string): Promise<Identity | undefined> {
    try {
      const grant = await this.#admitToken(token)
      return grant && this.#checkGrant(grant)
    } catch (error) {
      return this.deny('subscribe', error)
    }
  }

  /**
   * Returns the permissions that subscription tokens add to the client's own, or undefined if there are no tokens or no
   * access control. Throws NodeError unless each token is valid for the client's user and tenant.
   *
   * This never waits, so that requests keep their order. A token whose signing key must be fetched first is refused as
   * `auth_unavailable`, and passes when the client retries.
   */
  admitGrants(action: 'subscribe' | 'publish', tokens: readonly string[] | undefined): Identity | undefined {
    if (!tokens?.length || !this.context.authenticator) return undefined
    try {
      if (!this.identity.isSelfContained) throw createWrongGrantError()
      const grants = tokens.map((token) => {
        const grant = this.#admitToken(token)
        if (grant && !(grant instanceof Promise)) return this.#checkGrant(grant)
        grant?.catch(() => {})
        throw new NodeError('auth_unavailable', 'the key that has signed a subscription token is not known yet')
      })
      const tokenBytes = tokens.reduce((sum, { length }) => sum + length, 0)
      return new Grants(grants, tokenBytes, this)
    } catch (error) {
      return this.deny(action, error)
    }
  }

  /** Verifies a subscription token. Throws or rejects with a NodeError if it is too long or invalid. */
  #admitToken(token: string): Identity | Promise<Identity> | undefined {
    const { tenant, clientAddress, context } = this
    const { maxSubscriptionTokenBytes } = context.options
    if (Buffer.byteLength(token) > maxSubscriptionTokenBytes)
      refuse(`a subscription token is at most ${maxSubscriptionTokenBytes} bytes: grant only its own channel`)
    const { address } = this.connection
    const headers = { authorization: `Bearer ${token}` }
    return context.authenticator?.admit({
      permission: 'connect',
      tenant,
      headers,
      address,
      clientAddress,
      isSubscriptionToken: true,
    })
  }

  /**
   * Refuses the token of another user. It also refuses a login session, which is not self-contained: its permissions can
   * change at any time, but the node checks only the session of a whole connection again.
   */
  #checkGrant(grant: Identity): Identity {
    if (grant.user !== this.identity.user || !grant.isSelfContained) throw createWrongGrantError()
    return grant
  }

  /**
   * Checks that the client may subscribe to the `requested` channels, and returns the channels to subscribe it to.
   * Throws NodeError if it may not.
   */
  authorizeChannels(
    requested: readonly string[],
    memberships?: readonly Membership[],
    identity = this.identity,
  ): readonly string[] {
    let channels = requested
    try {
      channels = checkAccess(identity, { channels, memberships }, this.tenant)
    } catch (error) {
      this.deny('subscribe', error, requested)
    }
    if (channels.length === 0) refuse('channels must name at least one channel')

    // Joining a presence room causes a publish, so each join counts towards the publish rate limit.
    const { options, node, publishRate } = this.context
    const joins = memberships && options.publishRate > 0 ? node.countJoins(this.tenant, memberships) : 0
    if (joins > 0) publishRate.charge(joins, this)
    if (this.context.authenticator) this.reportAccess('subscribe', channels)
    return channels
  }

  /**
   * Checks an open subscription against the revocations of its user. Returns the refusal if it must end. `identity` has
   * the permissions with which it was opened.
   */
  findRevoked(authorized: Authorized, identity: Identity): ErrorResponse | undefined {
    if (!this.context.node.revocations?.hasUser(this.identity.publisher ?? '')) return undefined
    try {
      checkAccess(identity, authorized, this.tenant)
      return undefined
    } catch (error) {
      this.reportAccess('connected', authorized.channels, error)
      return this.toRefusal(error)
    }
  }

  /**
   * Counts this client as a subscriber of these channels. If `isConnection` is true, its user also counts as online.
   * Returns the counted names, which the caller must later pass to `OccupancyTracker.leave`. Throws NodeError if a
   * limit is reached.
   */
  occupy(channels: readonly string[], isConnection: boolean): readonly TrackedName[] | undefined {
    const { identity, context } = this
    const isUser = isConnection && identity.principal !== undefined && !identity.isServer
    return context.node.occupancy?.enter(
      this.tenant,
      channels,
      isUser ? identity.publisher : undefined,
      this.memoryPrincipal,
    )
  }

  /** Hands messages to the core. Throws NodeError if the client may not publish them, or publishes too fast. */
  publish({ messages, minReplicas, format, grant }: PublishCommand): void {
    const { authenticator, publishRate, node, options, ephemeralPublishes } = this.context
    const ephemeral = ephemeralPublishes.convert(messages, minReplicas, this)
    const isEphemeral = ephemeral !== undefined
    this.isEphemeral = isEphemeral
    if (authenticator) this.#authorizePublish(messages, grant ?? this.identity)
    if (isEphemeral && this.context.workQueue.shedsEphemeral)
      throw new NodeError('overloaded', 'this node is too busy for ephemeral messages: send fewer', {
        limit: 'queue_delay',
      })
    if (options.publishRate > 0) publishRate.charge(countNames(messages), this, sizeOfAll(messages), isEphemeral)
    this.#format = format
    if (!isUnnamed(this.identity)) this.context.publishesInFlight.add(this)
    const principal = this.memoryPrincipal
    if (ephemeral) node.step({ type: 'publishEphemeral', publisher: this, messages: ephemeral, principal })
    else node.step({ type: 'publish', publisher: this, messages, minReplicas, principal })
  }

  /**
   * Throws NodeError unless the client may publish these messages. A message that updates the client's state in a
   * presence room needs the same permissions as joining the room.
   */
  #authorizePublish(messages: Publish['messages'], identity: Identity): void {
    // Handle a publish with a single message separately. It is the usual case, and collecting its channels with
    // `flatMap` and a Set would cost several times as much as the permission check itself.
    const onlyMessage = messages.length === 1 ? messages[0] : undefined
    const names = onlyMessage ? namesIn(onlyMessage.channel) : messages.flatMap(({ channel }) => namesIn(channel))

    // The channel name of a presence update combines the room with the member. The permission applies to the room.
    const isPresence = kindOf(messages[0]?.tenant ?? '') === 'leases'
    const targets = isPresence ? names.map((name) => splitPresenceName(name)[0]) : names
    const channels = onlyMessage && !isPresence ? targets : [...new Set(targets)]

    try {
      if (isPresence) for (const message of messages) checkMayPublish(identity, message)
      else for (const channel of channels) identity.checkPublish?.(channel, this.tenant)
    } catch (error) {
      this.deny('publish', error, channels)
    }
    this.reportAccess('publish', channels)
  }

  /**
   * Logs that access was denied, and throws the error. If this node's auth configuration differs from that of most
   * nodes, another node might accept credentials that this one does not recognize. The client then gets a retryable
   * error, because clients and proxies do not retry a 401.
   */
  deny(action: Permission, error: unknown, channels?: readonly string[]): never {
    this.reportAccess(action, channels, error)
    const mayPassElsewhere = this.context.node.health?.hasAuthMismatch && action !== 'admin' && isUnrecognized(error)
    if (!mayPassElsewhere) throw error

    // If a publish has the header `X-Carillon-Redirect`, which the shipped nginx.conf sets, the error response tells
    // nginx to redirect it internally to another node. nginx needs this help, because it has no active health checks
    // and cannot tell from a status code that a publish is safe to retry.
    const redirects = action === 'publish' && this.headers['x-carillon-redirect'] !== undefined
    const headers = redirects ? ['X-Accel-Redirect', '@carillon_next'] : ['Retry-After', '1']
    const advice = "this node's auth configuration differs from that of the other nodes: retry at another node"
    throw new ErrorWithHeaders('auth_unavailable', `${error.message}; ${advice}`, headers)
  }

  /**
   * Logs one access decision. The action `connected` means that a client lost its permissions while it was connected.
   */
  reportAccess(action: Permission | 'connected', channels?: readonly string[], error?: unknown): void {
    const refusedIdentity = error instanceof ErrorWithHeaders ? error.identity : undefined
    const identity = refusedIdentity ?? this.identity
    const detail = {
      allowed: error === undefined,
      action,
      user: identity.user,
      address: this.clientAddress,
      tenant: this.tenant || undefined,
      channels: channels?.map(plainName),
      reason: error instanceof Error ? error.message : undefined,
    }
    this.context.node.report({ event: 'access', detail })
  }

  /** Responds to a publish once the core has reported its outcome: refused, stored only in part, or fully stored. */
  settle(effect: Effect): void {
    if (effect.type !== 'published' || !this.#format) return
    this.context.publishesInFlight.remove(this)
    const { outcome } = effect
    if (!outcome.ok) this.refuse(createErrorResponse(outcome.code, outcome.reason, outcome))
    else if (outcome.errors) {
      const why = `all messages are stored except those in errors (${outcome.errors[0]?.message})`
      this.refuse(createErrorResponse('key_conflict', why, { errors: outcome.errors, stored: this.#format(outcome) }))
    } else this.succeed(this.#format(outcome))
  }

  /** Returns the response for an error. Anything but a NodeError is a bug, which is logged. */
  toRefusal(error: unknown): ErrorResponse {
    if (!(error instanceof NodeError)) this.context.counters.reportInternalError(error)
    return toErrorResponse(error)
  }

  /**
   * Refuses an invalid or forbidden publish request, and charges its size in bytes to the client's publish rate limit,
   * because parsing it was as much work as for a valid one.
   */
  failPublish(error: unknown, bytes: number): void {
    if (error instanceof NodeError && !error.limit)
      this.context.publishRate.chargeRefused(this, bytes, this.isEphemeral)
    this.fail(error)
  }

  fail(error: unknown): void {
    this.refuse(this.toRefusal(error))
  }
}

/**
 * True if the client may join a presence room under any member id, which holds for anonymous clients and API keys. A
 * user must join under the `sub` claim of its token.
 */
export const isUnnamed = (identity: Identity): boolean => identity === anonymous || identity.isServer === true

/** Throws NodeError if a client with a user token acts as a room member other than its own user. */
const checkUser = (identity: Identity, member: string): void => {
  if (!isUnnamed(identity) && member !== identity.user)
    throw new NodeError('forbidden', 'member must be the user of the token: its claim sub')
}

/**
 * Throws NodeError unless a client may publish this message, or this update of a presence room's member. A user needs no
 * permission to leave a room, because the page that had the permission may be gone.
 */
export const checkMayPublish = (identity: Identity, { tenant, channel }: Publish['messages'][number]): void => {
  if (kindOf(tenant) === 'leases') {
    const [room, member, , kind] = splitPresenceName(channel)
    checkUser(identity, member)
    const isOwnLeave = kind === 'left' && !isUnnamed(identity)
    if (!isOwnLeave) identity.checkPublish?.(room, publicTenantOf(tenant))
  } else {
    for (const name of namesIn(channel)) identity.checkPublish?.(name, tenant)
  }
}

/**
 * Checks that a client may read these channels and join these rooms, and returns the channels to subscribe it to.
 * Throws NodeError if it may not. The error `forbidden` lists all refused channels, so that the client can go on with
 * the others.
 */
export const checkAccess = (identity: Identity, authorized: Authorized, tenant: string): readonly string[] => {
  try {
    return checkAll(identity, authorized, tenant)
  } catch (error) {
    if (isForbidden(error)) describeRefused(error, identity, authorized, tenant)
    throw error
  }
}

const isForbidden = (error: unknown): error is NodeError => error instanceof NodeError && error.code === 'forbidden'

/** Like `checkAccess`, but stops at the first channel that is refused. */
const checkAll = (identity: Identity, { channels, memberships }: Authorized, tenant: string): readonly string[] => {
  if (!identity.readsPatterns && channels.some(isPatternName))
    throw new NodeError(
      'forbidden',
      'patterns need a token with the claim "patterns": true, or an API key with patterns',
    )
  for (const { channel, id } of memberships ?? []) {
    checkUser(identity, id)
    identity.checkPublish?.(channel, tenant)
  }
  return identity.authorizeChannels(channels, tenant)
}

/** Adds all refused channels to the error, and the longest time that any of their revocations asks the client to wait. */
const describeRefused = (error: NodeError, identity: Identity, authorized: Authorized, tenant: string): void => {
  const memberships = new Map(authorized.memberships?.map((each) => [each.channel, [each]]))
  const refused = new Set<string>()
  for (const channel of authorized.channels) {
    try {
      checkAll(identity, { channels: [channel], memberships: memberships.get(channel) }, tenant)
    } catch (reason) {
      if (!isForbidden(reason)) throw reason
      refused.add(plainName(channel))
      const seconds = reason.retryAfterSeconds ?? 0
      if (seconds > (error.retryAfterSeconds ?? 0)) error.retryAfterSeconds = seconds
    }
  }
  error.channels = [...refused]
}

/** Counts messages for the publish rate limit. A message counts once for each of its channels. */
export const countNames = (messages: Publish['messages']): number =>
  messages.reduce((count, { channel }) => count + namesIn(channel).length, 0)
