import { createHash } from 'node:crypto'
import { LRUCache } from 'lru-cache'
import { tokenNeeded, withOwnCookies } from '../../auth/bearer.js'
import { BusError } from '../../core/errors.js'
import type { Report } from '../../core/protocol.js'
import type { Authenticator, AuthRequest, Identity } from '../../http/access/authenticator.js'
import { ErrorWithHeaders } from '../../http/errors.js'
import { bareAddress } from '../../runtime/address.js'
import { messageOf } from '../../runtime/error-message.js'
import { FairQueue } from './fair-queue.js'
import { busPath } from './routes.js'
import { SessionCheck, type Verdict } from './session-check.js'
import { type Credentials, type Question, readCredentials, Trytond } from './trytond-client.js'

/** Returns the URL from `--auth trytond=URL`. Undefined for other kinds of access control. */
export const trytondOf = (auth: string): string | undefined => /^trytond=(.*)$/.exec(auth)?.[1]

/** `src/config` documents these options. Times are in seconds. */
export interface TrytondOptions {
  readonly authCache: number
  readonly authTimeout: number
  readonly maxSessionChecks: number
}

/** How long a refused session is remembered. */
const invalidMs = 5000
const entriesMax = 10_000
const reportedProxiesMax = 16
/** Maximum running and waiting checks. One database or client uses at most half. */
const checksMax = 16_384

/** Returns a short cache key that contains no secret. */
const keyOf = ({ database, credentials, address }: Question): string => {
  const { login, user, key, carrier } = credentials
  return createHash('sha256')
    .update(JSON.stringify([database, login, user, key, carrier, address]))
    .digest('base64')
}

/** Removes channels of other users without an error, and always adds the user's own, like trytond. */
const identityOf = (database: string, user: number): Identity => {
  const own = `user:${user}`
  const reads: Identity['reads'] = (channels) => [...channels.filter((channel) => !channel.startsWith('user:')), own]
  return { reads, payer: `${database}\0${user}` }
}

/** After this time without a failure, a response about any database ends the outage. */
const quietMs = 60_000

/** Reports the start and the end of an outage of trytond once each, however many clients are affected. */
class Outage {
  failures = 0
  /** The database of the first failure, and the time of the last one. */
  #since: { readonly database: string; lastMs: number } | undefined

  constructor(private readonly report: (report: Report) => void) {}

  failed(database: string, error: unknown): void {
    this.failures++
    const lastMs = performance.now()
    if (this.#since) {
      this.#since.lastMs = lastMs
      return
    }
    this.#since = { database, lastMs }
    const why = messageOf(error)
    this.report({ event: 'trytond_unavailable', detail: { why, database } })
  }

  /** Ends the outage, unless only another database answered. */
  answered(database: string): void {
    if (!this.#since) return
    if (database !== this.#since.database && performance.now() - this.#since.lastMs < quietMs) return
    this.#since = undefined
    this.report({ event: 'trytond_available' })
  }
}

/** Accepts clients with a session of trytond. They may only subscribe. */
export class TrytondAuthenticator implements Authenticator {
  readonly validMs: number
  readonly #trytond: Trytond
  readonly #sessions: SessionCheck
  readonly #queue: FairQueue
  readonly #verdicts = new LRUCache<string, Verdict>({ max: entriesMax })
  /** Requests with the same session share one check. */
  readonly #running = new Map<string, Promise<Verdict>>()
  #checks = 0
  readonly #outage: Outage
  /** Addresses that sent X-Forwarded-For but are no trusted proxies. Each is reported once. */
  readonly #reportedProxies = new Set<string>()

  constructor(
    url: string,
    private readonly options: TrytondOptions,
    /** True if the client port uses TLS. */
    private readonly isTls: boolean,
    private readonly report: (report: Report) => void,
  ) {
    this.validMs = options.authCache * 1000
    this.#trytond = new Trytond(url)
    this.#sessions = new SessionCheck(this.#trytond)
    this.#queue = new FairQueue(options.maxSessionChecks, checksMax)
    this.#outage = new Outage(report)
  }

  admit(caller: AuthRequest): Identity | Promise<Identity> {
    const { database, right } = caller
    const headers = withOwnCookies(caller, this.isTls)
    if (right === 'admin') throw tokenNeeded()
    const credentials = readCredentials(headers)
    // A slash in the name would change the path of the request to trytond.
    if (!credentials || database.includes('/')) throw this.#unauthorized(caller)
    if (right !== 'subscribe' && right !== 'connect')
      throw new BusError('forbidden', 'a session of trytond may only read')
    const question = { database, credentials, address: caller.clientAddress, host: headers.host }
    const key = keyOf(question)
    const known = this.#verdicts.get(key)
    if (known) return this.#identityFor(known, credentials, caller)
    const check = this.#running.get(key) ?? this.#check(key, question)
    return this.#awaitVerdict(check, question, caller)
  }

  counters(): { readonly [name: string]: number } {
    return { auth_checks: this.#checks, auth_failures: this.#outage.failures }
  }

  close(): void {
    this.#trytond.close()
  }

  /** Queues a check by database and client, so that slow ones leave connections for others. A failure is not cached. */
  #check(key: string, question: Question): Promise<Verdict> {
    const groups = [`database ${question.database}`, `address ${question.address}`]
    const signal = AbortSignal.timeout(this.options.authTimeout * 1000)
    const check = this.#queue.run(groups, signal, async () => {
      const verdict = await this.#sessions.check(question, signal)
      const ttl = Math.ceil(verdict === 'valid' ? this.validMs : invalidMs)
      if (ttl > 0) this.#verdicts.set(key, verdict, { ttl })
      return verdict
    })
    this.#checks++
    this.#running.set(key, check)
    return check.finally(() => this.#running.delete(key))
  }

  async #awaitVerdict(
    check: Promise<Verdict>,
    { database, credentials }: Question,
    caller: AuthRequest,
  ): Promise<Identity> {
    let verdict: Verdict
    try {
      verdict = await check
    } catch (error) {
      if (error instanceof BusError) throw error
      this.#outage.failed(database, error)
      throw new BusError('auth_unavailable', 'trytond cannot be asked about this session')
    }
    this.#outage.answered(database)
    if (verdict === 'invalid') this.#adviseOnProxy(caller)
    return this.#identityFor(verdict, credentials, caller)
  }

  /** Reports an untrusted proxy: trytond refuses valid sessions if it gets the proxy's address. */
  #adviseOnProxy({ address, clientAddress, headers }: AuthRequest): void {
    const named = bareAddress(String(headers['x-forwarded-for'] ?? address).replace(/.*,/, ''))
    const isBelieved = clientAddress !== bareAddress(address) || named === clientAddress
    if (isBelieved || this.#reportedProxies.has(address) || this.#reportedProxies.size >= reportedProxiesMax) return
    this.#reportedProxies.add(address)
    const advice = 'if this is your proxy, name it with --trust-proxy, or trytond may refuse its clients'
    this.report({ event: 'proxy_not_trusted', detail: { address, advice } })
  }

  #identityFor(verdict: Verdict, { user }: Credentials, caller: AuthRequest): Identity {
    if (verdict === 'invalid') throw this.#unauthorized(caller)
    return identityOf(caller.database, user)
  }

  #unauthorized({ path, headers }: AuthRequest): BusError {
    // Without this exception, a browser would ask its user for a password, which does not help here.
    const scripted = /^xmlhttprequest$/i.test(String(headers['x-requested-with']))
    const own = scripted ? [] : ['WWW-Authenticate', 'Basic realm="Tryton"']
    return new ErrorWithHeaders('unauthorized', 'a session of trytond is needed', own, path === busPath)
  }
}
