// API keys: long-lived secrets with which trusted backends publish and subscribe. `api-key-lines.ts` parses them.
import { hash, timingSafeEqual } from 'node:crypto'
import { allTenants, type Revocations } from '../../core/channels/revocations.js'
import type { CounterValues } from '../../core/metric-names.js'
import type { Authenticator, AuthRequest, Identity, Ticket } from '../http/access/authenticator.js'
import { ErrorWithHeaders, hasExpired } from '../http/errors.js'
import { parseApiKeyLine } from './api-key-lines.js'
import { attachIdentity, insufficientScope, invalidToken, readBearer } from './bearer.js'
import { Permissions } from './permissions.js'
import { createBanError, createRevocationError } from './revocation-errors.js'
import type { Secrets } from './secrets.js'

const hashKey = (text: string): Buffer => Buffer.from(hash('sha256', text, 'base64'))

/** The API key of a trusted backend, with the permissions that its line in the key file grants. */
export class ApiKey extends Permissions {
  override readonly isServer = true
  readonly digest: Buffer

  /** `line` is the key's line in the key file. A reload compares it, so that an unchanged key's clients stay connected. */
  constructor(readonly line: string) {
    const { key, claims } = parseApiKeyLine(line)
    super({ tenants: '*', ...claims })
    this.digest = hashKey(key)
  }
}

/**
 * An authenticator that admits trusted backends by their API key. Requests without an API key are delegated to a second
 * authenticator (for tokens or login sessions), and are also refused if their user is revoked or banned.
 */
export class ApiKeyAuthenticator implements Authenticator {
  #keys: readonly ApiKey[]
  #revocations: Revocations | undefined
  #onChange = (): void => {}

  constructor(
    tokens: readonly string[],
    private readonly next: Authenticator & { applyConfig?(secrets: Secrets): void },
  ) {
    this.#keys = tokens.map((line) => new ApiKey(line))
  }

  /** Admits a client by its API key if it has one, and otherwise as a user. */
  admit(caller: AuthRequest): Identity | Promise<Identity> {
    // Skip the comparison with the API keys if the client's credentials are already known. This saves time on
    // WebSockets, which are authenticated again for each publish.
    const { known } = caller
    if (known && !(known instanceof ApiKey)) return this.#admitUser(caller)
    if (known && this.#keys.includes(known)) return known.admit(caller)
    const token = readBearer(caller.headers)
    const key = token === undefined ? undefined : this.#findKey(token)
    return key ? key.admit(caller) : this.#admitUser(caller)
  }

  /** Starts enforcing this list of revoked and banned users, which the core keeps up to date. */
  enforce(revocations: Revocations): void {
    this.#revocations = revocations
    this.next.enforce?.(revocations)
  }

  /** Authenticates a user with the second authenticator, and then checks the revocations. */
  #admitUser(caller: AuthRequest): Identity | Promise<Identity> {
    try {
      const admitted = this.next.admit(caller)
      if (!(admitted instanceof Promise)) return this.#checkRevocations(admitted, caller)
      return admitted.then(
        (identity) => this.#checkRevocations(identity, caller),
        (error) => this.#refuseUser(error, caller),
      )
    } catch (error) {
      return this.#refuseUser(error, caller)
    }
  }

  /**
   * Throws `error`, but reports a ban in preference to the expiry of a token. A client that was offline during its ban
   * may never get a new token, and could not learn of the ban otherwise.
   */
  #refuseUser(error: unknown, { tenant }: AuthRequest): never {
    const isExpired = error instanceof ErrorWithHeaders && error.message === hasExpired
    if (!isExpired) throw error
    const { user = '', tenants } = error
    const found = this.#revocations?.find(user, (name) => name === tenant, {}, Date.now())
    // In a tenant that the token does not cover, the same user id may belong to someone else.
    const isBanned = found?.kind === 'ban' && new Permissions({ tenants }).tenants.matches(tenant)
    throw isBanned ? Object.assign(createBanError(), { user }) : error
  }

  /**
   * Returns an authenticated identity, or throws NodeError if its user is revoked or banned. From now on, the identity
   * refuses the channels from which its user is removed.
   */
  #checkRevocations(identity: Identity, caller: AuthRequest): Identity {
    if (identity instanceof Permissions) identity.revocations = this.#revocations
    return this.#refuseRevoked(identity, caller)
  }

  /** True if there is any revocation or ban of this client's user, whether or not it applies to the client. */
  #hasRevocations({ publisher = '' }: Identity): boolean {
    return this.#revocations?.hasUser(publisher) === true
  }

  /**
   * Returns the client's identity, or throws NodeError if its user is revoked or banned. A revocation affects only
   * credentials that it `covers`. So it disconnects the user of a login session, who can reconnect if the application
   * still accepts the session; only a ban prevents that.
   */
  #refuseRevoked(identity: Identity, { tenant, permission }: Pick<AuthRequest, 'tenant' | 'permission'>): Identity {
    if (!this.#hasRevocations(identity)) return identity

    // An admin request is refused if the user is revoked in any tenant that the token covers, because the `admin`
    // permission is not limited to one tenant. The same holds for `revoke`, so that no user can lift their own ban. A
    // revocation by one tenant's backend (`isConfined`) normally does not count here, because that backend must not be
    // able to lock the operators out of the whole cluster.
    const isPrivileged = permission === 'revoke' || (permission === 'admin' && identity.isAdmin === true)
    const mayLiftOwnBan = tenant === allTenants && !identity.isAdmin
    const isAdminIn = (name: string, isConfined?: boolean): boolean => {
      if (!isPrivileged) return false
      if (isConfined && !mayLiftOwnBan) return false
      return identity instanceof Permissions && identity.tenants.matches(name)
    }

    const found = this.#revocations?.find(
      identity.publisher ?? '',
      (name, isConfined) => name === tenant || isAdminIn(name, isConfined),
      identity,
      Date.now(),
    )
    if (found) throw attachIdentity(identity, createRevocationError(found, identity))
    return identity
  }

  isUnchanged(identity: Identity): boolean {
    if (identity instanceof ApiKey) return this.#keys.includes(identity)
    return !this.#hasRevocations(identity) && this.next.isUnchanged?.(identity) === true
  }

  /**
   * Throws or rejects with a NodeError if a connected client has lost access: its user is revoked, its token is no
   * longer valid, or its API key has been removed or changed.
   */
  confirm(identity: Identity, tenant: string): void | Promise<void> {
    if (!(identity instanceof ApiKey)) {
      this.#refuseRevoked(identity, { tenant, permission: 'connect' })
      return this.next.confirm?.(identity, tenant)
    }
    if (!this.#keys.includes(identity)) throw invalidToken('the API key or its permissions have changed')
  }

  watch(changed: () => void): void {
    this.#onChange = changed
    this.next.watch?.(changed)
  }

  /**
   * Issues a ticket (a short-lived credential for URLs), but only for user tokens. A backend can send its API key in a
   * header, and so needs no ticket.
   */
  issueTicket(identity: Identity): Promise<Ticket> {
    const ticket = identity instanceof ApiKey ? undefined : this.next.issueTicket?.(identity)
    return (
      ticket ??
      Promise.reject(insufficientScope('tickets are for user tokens; send an API key in the Authorization header'))
    )
  }

  /**
   * Applies a reloaded key file. A key whose line is unchanged keeps its `ApiKey` object, so that its clients stay
   * connected.
   */
  applyConfig(secrets: Secrets): void {
    const before = this.#keys
    this.#keys = secrets.apiKeys.map((line) => before.find((key) => key.line === line) ?? new ApiKey(line))
    this.next.applyConfig?.(secrets)
    this.#onChange()
  }

  get validMs(): number {
    return this.next.validMs
  }

  get signerAheadMs(): number {
    return this.next.signerAheadMs ?? 0
  }

  close(): void {
    this.next.close?.()
  }

  counters(): CounterValues {
    return this.next.counters?.() ?? {}
  }

  /**
   * Finds the API key that equals `token`. All digests are compared in constant time, so that the duration reveals
   * nothing about a key.
   */
  #findKey(token: string): ApiKey | undefined {
    const tokenDigest = hashKey(token)
    // Use `filter`, because `find` would stop at the first match.
    const [key] = this.#keys.filter(({ digest }) => timingSafeEqual(digest, tokenDigest))
    return key
  }
}
