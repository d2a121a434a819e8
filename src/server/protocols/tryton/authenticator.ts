// Access control for `--auth trytond=URL`: admits a client if trytond accepts the client's session. The HTTP layer
// calls the authenticator for each request. Results are cached and checks are rate-limited, so that clients cannot
// overload trytond through the nodes.
import { hash } from 'node:crypto'
import { LRUCache } from 'lru-cache'
import type { Revocations } from '../../../core/channels/revocations.js'
import type { CounterValues } from '../../../core/metric-names.js'
import { getErrorMessage } from '../../../shared/error-message.js'
import { NodeError } from '../../../shared/errors.js'
import type { Report } from '../../../shared/report.js'
import { tokenNeeded, withOwnCookies } from '../../auth/bearer.js'
import { refuseRevokedChannel } from '../../auth/revocation-errors.js'
import type { Authenticator, AuthRequest, Identity } from '../../http/access/authenticator.js'
import { ErrorWithHeaders } from '../../http/errors.js'
import { bareAddress } from '../../runtime/address.js'
import { FairQueue, QueueFullError } from '../../runtime/fair-queue.js'
import { doctorHeader } from './doctor.js'
import { busPath } from './routes.js'
import { SessionCheck, type SessionVerdict } from './session-check.js'
import { SetupCheck } from './setup-check.js'
import { type Credentials, hasBothCarriers, readCredentials, type SessionQuery, Trytond } from './trytond-client.js'

/** The node's options for checking Tryton sessions. Times are in seconds; `src/server/config` describes each option. */
export interface TrytondOptions {
  readonly authCacheTtl: number
  readonly authTimeout: number
  readonly maxSessionChecks: number
}

/** The result of a session check, with the value of `Revocations.version` at its start. */
interface CheckedSession {
  readonly verdict: SessionVerdict
  readonly version: number
}

/** How long the node caches the result that a session is invalid. */
const invalidMs = 5000
const maxEntries = 10_000
const maxReportedProxies = 16
/**
 * The maximum number of session checks that are running or queued. One database or one client may use at most half of
 * this limit.
 */
const maxChecks = 16_384

/**
 * How long session checks must go without a failure before a success for any database ends a logged outage of trytond
 * (Tryton's server). Until then, only a success for the database that failed ends the outage.
 */
const quietMs = 60_000

const untrustedProxyAdvice = 'if this is your proxy, name it with --trust-proxy, or trytond may refuse its clients'

/** Admits clients that have a valid trytond session. Such clients may subscribe, but never publish. */
export class TrytondAuthenticator implements Authenticator {
  readonly validMs: number
  readonly #trytond: Trytond
  readonly #sessions: SessionCheck
  readonly #setup: SetupCheck
  readonly #queue: FairQueue
  readonly #verdicts = new LRUCache<string, CheckedSession>({ max: maxEntries })
  /**
   * The session checks in progress, by cache key, so that concurrent requests with the same session share one check.
   */
  readonly #running = new Map<string, Promise<CheckedSession>>()
  #revocations: Revocations | undefined
  #checks = 0
  readonly #outage: OutageReporter
  /** The addresses that have sent `X-Forwarded-For` without being trusted proxies. Each is logged only once. */
  readonly #reportedProxies = new Set<string>()
  /** The problem of the setup that was logged last. */
  #reportedProblem: string | undefined

  constructor(
    url: string,
    private readonly options: TrytondOptions,
    /** True if the port on which the node serves clients uses TLS. */
    private readonly isTls: boolean,
    private readonly report: (report: Report) => void,
  ) {
    this.validMs = options.authCacheTtl * 1000
    this.#trytond = new Trytond(url)
    this.#sessions = new SessionCheck(this.#trytond)
    this.#setup = new SetupCheck(this.#trytond, options)
    this.#queue = new FairQueue(options.maxSessionChecks, maxChecks)
    this.#outage = new OutageReporter(report)
  }

  /**
   * Admits a subscriber whose trytond session is valid. Uses a cached verdict if there is one, and otherwise joins or
   * starts a check at trytond. Throws or rejects with a NodeError.
   */
  admit(caller: AuthRequest): Identity | Promise<Identity> {
    const { permission } = caller
    if (permission === 'admin' || permission === 'revoke') throw tokenNeeded()
    const headers = withOwnCookies(caller, this.isTls)
    if (headers[doctorHeader] !== undefined) return this.#refuseWithDiagnosis(caller)
    if (!hasBothCarriers(headers)) return this.#admitSession(caller, readCredentials(headers))

    // During an outage of trytond, a cached session must still be found.
    return this.#setup
      .get()
      .catch((error) => this.#setup.lastKnown ?? Promise.reject(this.#recordUnavailable(caller, error)))
      .then(({ readsCookie }) => this.#admitSession(caller, readCredentials(headers, readsCookie)))
  }

  #admitSession(caller: AuthRequest, credentials: Credentials | undefined): Identity | Promise<Identity> {
    const { tenant: database, permission, headers } = caller
    // Refuse a database name with a slash, because it would change the path of our request to trytond.
    if (!credentials || database.includes('/')) throw this.#unauthorized(caller)
    if (permission !== 'subscribe' && permission !== 'connect')
      throw new NodeError('forbidden', 'a trytond session may only subscribe')

    const query = { database, credentials, address: caller.clientAddress, host: headers.host }
    const key = createCacheKey(query)
    const cached = this.#verdicts.get(key)
    // After a revocation, trytond is asked again about the user's sessions.
    const revokedVersion = this.#revocations?.versionOf(String(credentials.user)) ?? 0
    if (cached && cached.version >= revokedVersion) return this.#identityFor(cached, credentials, caller)
    const check = this.#running.get(key) ?? this.#check(key, query)
    return this.#awaitVerdict(check, credentials, caller)
  }

  enforce(revocations: Revocations): void {
    this.#revocations = revocations
  }

  counters(): CounterValues {
    return { auth_checks: this.#checks, auth_failures: this.#outage.failures }
  }

  close(): void {
    this.#trytond.close()
  }

  /**
   * Queues a session check. The queue limits each database and each client address to a share of the connections to
   * trytond, so that one slow database or client cannot block all checks. Results are cached, but failures to reach
   * trytond are not.
   */
  #check(key: string, query: SessionQuery): Promise<CheckedSession> {
    const groups = [`database ${query.database}`, `address ${query.address}`]
    const signal = AbortSignal.timeout(this.options.authTimeout * 1000)
    const check = this.#queue.run(groups, signal, async () => {
      const version = this.#revocations?.version ?? 0
      const verdict = await this.#sessions.check(query, signal)
      const ttl = Math.ceil(verdict === 'valid' ? this.validMs : invalidMs)
      if (ttl > 0) this.#verdicts.set(key, { verdict, version }, { ttl })
      return { verdict, version }
    })
    this.#checks++
    this.#running.set(key, check)
    return check.finally(() => this.#running.delete(key))
  }

  /**
   * Waits for a session check, and returns the client's identity. Rejects with a NodeError if the session is invalid,
   * too many checks are waiting, or trytond is unavailable.
   */
  async #awaitVerdict(check: Promise<CheckedSession>, session: Credentials, caller: AuthRequest): Promise<Identity> {
    const checked = await check.catch((error) => {
      if (error instanceof QueueFullError) {
        // Respond with 429, not 503: after a 503, a proxy would consider the node broken and stop using it for all
        // clients.
        const message = 'too many sessions of this client or database are waiting to be checked'
        throw new NodeError('too_many_requests', message, { limit: 'auth_connections' })
      }
      if (error instanceof NodeError) throw error
      throw this.#recordUnavailable(caller, error)
    })
    this.#outage.recordResponse(caller.tenant)
    if (checked.verdict === 'invalid') {
      this.#adviseOnProxy(caller)
      void this.#adviseOnSetup()
    }
    return this.#identityFor(checked, session, caller)
  }

  /** Records that trytond has failed to respond, and returns the error for the client. */
  #recordUnavailable({ tenant }: AuthRequest, error: unknown): NodeError {
    this.#outage.recordFailure(tenant, error)
    return new NodeError('auth_unavailable', 'trytond is unavailable, so this session cannot be checked')
  }

  /** Logs a hint if a refused request came through a proxy that is not configured as trusted. */
  #adviseOnProxy(caller: AuthRequest): void {
    const { address } = caller
    if (!isFromUntrustedProxy(caller)) return
    if (this.#reportedProxies.has(address) || this.#reportedProxies.size >= maxReportedProxies) return

    this.#reportedProxies.add(address)
    this.report({ event: 'proxy_not_trusted', detail: { address, advice: untrustedProxyAdvice } })
  }

  /** Logs once why trytond may have refused a valid session, if the setup is at fault. */
  async #adviseOnSetup(): Promise<void> {
    const setup = await this.#setup.get().catch(() => undefined)
    if (!setup || setup.problem === this.#reportedProblem) return
    this.#reportedProblem = setup.problem
    if (setup.problem) this.report({ event: 'trytond_misconfigured', detail: { advice: setup.problem } })
  }

  /**
   * Refuses the request of `carillon doctor`, which has no session. If valid sessions would be refused too, the 401 has
   * a body that says why. Anyone may read it, so it names no address.
   */
  async #refuseWithDiagnosis(caller: AuthRequest): Promise<never> {
    const setup = await this.#setup.get().catch(() => undefined)
    if (!setup) throw new NodeError('unauthorized', 'A node cannot reach trytond. Check the URL in --auth.')
    if (setup.problem) throw new NodeError('unauthorized', setup.problem)
    if (setup.bindsSessions && isFromUntrustedProxy(caller))
      throw new NodeError('unauthorized', 'A node does not trust the proxy. Add its address to --trust-proxy.')
    throw this.#unauthorized(caller)
  }

  #identityFor({ verdict, version }: CheckedSession, { user }: Credentials, caller: AuthRequest): Identity {
    if (verdict === 'invalid') throw this.#unauthorized(caller)
    return createIdentity(caller.tenant, user, version, this.#revocations)
  }

  /** Returns the 401 error for a missing or invalid session. On Tryton's own bus route, it has no body. */
  #unauthorized({ path, headers }: AuthRequest): NodeError {
    // Omit the `WWW-Authenticate: Basic` header if the request comes from a script in a web page. The header would make
    // the browser show a useless password dialog.
    const scripted = /^xmlhttprequest$/i.test(String(headers['x-requested-with']))
    const challenge = scripted ? [] : ['WWW-Authenticate', 'Basic realm="Tryton"']
    return new ErrorWithHeaders('unauthorized', 'a trytond session is required', challenge, path === busPath)
  }
}

/**
 * True if the node has ignored the request's `X-Forwarded-For`. It then gives trytond the proxy's address instead of
 * the client's, so trytond may refuse a valid session.
 */
const isFromUntrustedProxy = ({ address, clientAddress, headers }: AuthRequest): boolean => {
  const lastHop = String(headers['x-forwarded-for'] ?? address).replace(/.*,/, '')
  // The header was believed if the client's address was taken from it, or equals what it says anyway.
  return clientAddress === bareAddress(address) && bareAddress(lastHop) !== clientAddress
}

/** Returns a short key under which the result of a session check is cached. The key contains no secret. */
const createCacheKey = ({ database, credentials, address }: SessionQuery): string => {
  const { login, user, key, carrier } = credentials
  return hash('sha256', JSON.stringify([database, login, user, key, carrier, address]), 'base64')
}

/**
 * Returns the identity of a Tryton user. As in trytond, subscriptions to other users' channels are silently dropped,
 * and the user's own channel is always added.
 */
const createIdentity = (
  database: string,
  user: number,
  checkedVersion: number,
  revocations: Revocations | undefined,
): Identity => {
  const ownChannel = `user:${user}`
  const authorizeChannels: Identity['authorizeChannels'] = (requested) => {
    const channels = [...requested.filter((channel) => !channel.startsWith('user:')), ownChannel]
    for (const channel of channels) refuseRevokedChannel(revocations, identity, database, channel)
    return channels
  }
  const identity = { authorizeChannels, publisher: String(user), principal: `${database}\0${user}`, checkedVersion }
  return identity
}

/** Logs one event when an outage of trytond starts and one when it ends, however many clients are affected. */
class OutageReporter {
  failures = 0
  /**
   * The current outage of trytond (Tryton's server), if any: the database whose session check failed first, and the
   * time of the latest failed check.
   */
  #since: { readonly database: string; readonly lastMs: number } | undefined

  constructor(private readonly report: (report: Report) => void) {}

  /** Records a failed session check, and logs it if it starts an outage. */
  recordFailure(database: string, error: unknown): void {
    this.failures++
    if (!this.#since)
      this.report({ event: 'trytond_unavailable', detail: { reason: getErrorMessage(error), database } })
    this.#since = { database: this.#since?.database ?? database, lastMs: performance.now() }
  }

  /**
   * Records that trytond (Tryton's server) has responded to a session check for this database. If an outage of trytond
   * was logged for this database, the outage is now over. An outage logged for another database is over only if no
   * check has failed for `quietMs`.
   */
  recordResponse(database: string): void {
    if (!this.#since) return
    if (database !== this.#since.database && performance.now() - this.#since.lastMs < quietMs) return
    this.#since = undefined
    this.report({ event: 'trytond_available' })
  }
}
