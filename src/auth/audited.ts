import type { Authenticator, AuthRequest, Identity, Ticket } from '../http/access/authenticator.js'
import { ApiKeyAuthenticator } from './api-keys.js'
import type { AuditEntry, AuditLog } from './audit-log.js'
import { refusedBy } from './bearer.js'
import type { Secrets } from './secrets.js'

type Decision = Pick<AuditEntry, 'action' | 'channels'>

const actionOf = ({ kind }: AuthRequest): AuditEntry['action'] => {
  if (kind === 'publish' || kind === 'notify') return 'publish'
  if (kind === 'ticket') return 'ticket'
  return kind === 'node' ? 'admin' : 'subscribe'
}

/** Records which channels a client reads and publishes to. */
class AuditedIdentity implements Identity {
  readonly untilMs?: number
  readonly subject: string | undefined
  readonly isAdmin: boolean
  readonly isServer: boolean
  /** Channels of the publish that is being checked. It gets one line, or a client could flood the log. */
  #published = new Set<string>()

  constructor(
    readonly identity: Identity,
    readonly record: (decision: Decision, error?: unknown) => void,
  ) {
    const { untilMs, subject, isAdmin = false, isServer = false } = identity
    if (untilMs !== undefined) this.untilMs = untilMs
    this.subject = subject
    this.isAdmin = isAdmin
    this.isServer = isServer
  }

  reads(channels: readonly string[]): readonly string[] {
    return this.#recorded({ action: 'subscribe', channels }, () => this.identity.reads(channels))
  }

  checkPublish(channel: string): void {
    if (this.#published.has(channel)) return
    try {
      this.identity.checkPublish?.(channel)
    } catch (error) {
      // One refused message refuses the whole publish.
      this.#published.clear()
      this.record({ action: 'publish', channels: [channel] }, error)
      throw error
    }
    if (this.#published.size === 0) queueMicrotask(() => this.#recordPublish())
    this.#published.add(channel)
  }

  #recordPublish(): void {
    const channels = [...this.#published]
    this.#published.clear()
    if (channels.length > 0) this.record({ action: 'publish', channels })
  }

  #recorded<Result>(decision: Decision, check: () => Result): Result {
    try {
      const result = check()
      this.record(decision)
      return result
    } catch (error) {
      this.record(decision, error)
      throw error
    }
  }
}

const plain = (identity: Identity): Identity => (identity instanceof AuditedIdentity ? identity.identity : identity)

/** Writes each decision to the audit log. */
export class AuditedAuthenticator extends ApiKeyAuthenticator {
  constructor(
    tokens: readonly string[],
    users: Authenticator,
    private readonly log: AuditLog,
  ) {
    super(tokens, users)
  }

  override admit(caller: AuthRequest): Identity | Promise<Identity> {
    const { known, ...request } = caller
    const refuse = (error: unknown): never => {
      this.#add(caller, refusedBy(error), { action: actionOf(caller) }, error)
      throw error
    }
    try {
      const admitted = super.admit(known ? { ...request, known: plain(known) } : request)
      if (!(admitted instanceof Promise)) return this.#admitted(caller, admitted)
      return admitted.then((identity) => this.#admitted(caller, identity), refuse)
    } catch (error) {
      return refuse(error)
    }
  }

  override async confirm(identity: Identity): Promise<void> {
    try {
      await super.confirm(plain(identity))
    } catch (error) {
      if (identity instanceof AuditedIdentity) identity.record({ action: 'connected' }, error)
      throw error
    }
  }

  override ticketFor(identity: Identity): Promise<Ticket> {
    return super.ticketFor(plain(identity))
  }

  recordAdminPort(address: string, error?: Error): void {
    this.log.add({ subject: undefined, address, action: 'admin', allowed: !error, reason: error?.message })
  }

  override renew(secrets: Secrets): void {
    this.log.reopen()
    super.renew(secrets)
  }

  override close(): void {
    super.close()
    this.log.close()
  }

  #admitted(caller: AuthRequest, identity: Identity): Identity {
    const action = actionOf(caller)
    if (action === 'admin' || action === 'ticket') this.#add(caller, identity, { action })
    return new AuditedIdentity(identity, (decision, error) => this.#add(caller, identity, decision, error))
  }

  #add(caller: AuthRequest, identity: Identity | undefined, decision: Decision, error?: unknown): void {
    const isRefusedAdmin = decision.action === 'admin' && identity?.isAdmin !== true
    const adminReason = isRefusedAdmin ? 'the client is no admin' : undefined
    this.log.add({
      subject: identity?.subject ?? (identity?.isServer ? 'api-key' : undefined),
      address: caller.clientAddress,
      database: caller.database === '' ? undefined : caller.database,
      ...decision,
      allowed: error === undefined && !isRefusedAdmin,
      reason: error instanceof Error ? error.message : adminReason,
    })
  }
}
