import type { CallPath, SessionQuery, Trytond, TrytondResponse } from './trytond-client.js'

export type SessionVerdict = 'valid' | 'invalid'

/**
 * Matches the HTML error page that trytond sends when it refuses an RPC method. The error pages of nginx, Apache and
 * HAProxy do not match, because they have a `<body>` tag before the heading.
 */
const refusalPage = /<title>403 [^<]*<\/title>\s*<h1>[^<]*<\/h1>\s*<p>/i

/**
 * True if trytond's response shows that the session is valid. The session check calls a nonexistent RPC method. trytond
 * checks the session first, so an "unknown method" error (403) proves that the session is valid.
 * The body must be empty or come from trytond, so that a proxy's error page is not mistaken for that error.
 */
const provesSession = ({ status, body }: TrytondResponse): boolean => {
  if (status !== 403) return false
  const isEmpty = body === '' || body === '{}'
  return isEmpty || refusalPage.test(body)
}

const entities = new Map([
  ['&#34;', '"'],
  ['&quot;', '"'],
  ['&#39;', "'"],
  ['&amp;', '&'],
])

/**
 * Extracts the error message from a response of trytond. trytond sends errors as JSON up to version 7.4, and as HTML in
 * later versions.
 */
const extractError = (body: string): string => {
  try {
    return String(JSON.parse(body).error)
  } catch {
    return body.replace(/&(?:#34|quot|#39|amp);/g, (entity) => entities.get(entity) ?? '')
  }
}

/**
 * The maximum length of a database name in PostgreSQL, in bytes. PostgreSQL truncates longer names in its error
 * messages.
 */
const maxNameBytes = 63

/** True if PostgreSQL reports that the database is missing, accepts no connections, or has no Tryton tables. */
const lacksDatabase = ({ body }: TrytondResponse, database: string): boolean => {
  const error = extractError(body)
  const [, named = ''] = /database "(.*?)" (?:does not exist|is not currently accepting)/i.exec(error) ?? []
  // A character takes up to 4 bytes, so a truncated name may be a little shorter than the maximum.
  const isTruncated = Buffer.byteLength(named) > maxNameBytes - 4 && database.startsWith(named)
  return named === database || isTruncated || /relation "ir_\w+" does not exist/.test(error)
}

const isWrongPath = ({ status }: TrytondResponse): boolean => status === 404 || status === 405

/**
 * Asks trytond (Tryton's server) whether a session is valid. trytond has no API for this, so the check calls a
 * nonexistent RPC method with the session.
 * 1. The session is valid if trytond reports an unknown method, and a second call with a fake session gets 401. The
 *    second call rules out a proxy that gives every request the same error.
 * 2. The session is invalid if trytond responds with 401, or if the database does not exist. trytond's list of
 *    databases cannot tell that, because it is filtered by host name.
 * 3. Any other response proves nothing, and the promise rejects.
 */
export class SessionCheck {
  /** The path prefix for RPC calls that last worked with this trytond. It depends on trytond's version. */
  #path: CallPath = ''
  /** The databases that are known to exist, because a session check has succeeded for them. The most recent is last. */
  readonly #databases = new Set<string>()

  constructor(private readonly trytond: Trytond) {}

  /** Resolves with whether the session is valid, by the rules above. Rejects if trytond's responses prove nothing. */
  async check(query: SessionQuery, signal: AbortSignal): Promise<SessionVerdict> {
    const { database } = query
    if (!this.#databases.has(database) && !(await this.#mayExist(query, signal))) return 'invalid'

    const response = await this.#call((path) => this.trytond.checkSession(query, path, signal))
    if (response.status === 401) return 'invalid'
    if (provesSession(response)) {
      if (!(await this.#refusesFakeSession(query, signal))) {
        throw new Error('the server at this URL accepts any session, so it is not trytond')
      }
      this.#databases.delete(database)
      this.#databases.add(database)
      return 'valid'
    }

    if (lacksDatabase(response, database) || (await this.#isMissing(database, signal))) return 'invalid'
    throw new Error(`trytond responded with ${response.status}, which says nothing about a session`)
  }

  /**
   * False if trytond 8 does not serve this database, which its REST route says. Earlier versions have no such route,
   * and say so in their response to the session check.
   */
  async #mayExist(query: SessionQuery, signal: AbortSignal): Promise<boolean> {
    // The path of its calls tells trytond 8 from earlier versions.
    await this.#call((path) => this.trytond.getVersion(path, signal))
    if (this.#path === '') return true
    const { status } = await this.trytond.probeDatabase(query, signal)
    if (status !== 401 && status !== 404) throw new Error(`trytond responded with ${status} for this database`)
    return status === 401
  }

  /**
   * Makes a call with the path prefix that worked last, and tries the other prefix if trytond does not know that path.
   */
  async #call(call: (path: CallPath) => Promise<TrytondResponse>): Promise<TrytondResponse> {
    const first = await call(this.#path)
    if (!isWrongPath(first)) return first
    const other = this.#path === '' ? 'rpc/' : ''
    const second = await call(other)
    if (!isWrongPath(second)) this.#path = other
    return second
  }

  /** True if trytond refuses an invented session with 401, which shows that it really checks sessions. */
  async #refusesFakeSession(query: Pick<SessionQuery, 'database' | 'host'>, signal: AbortSignal): Promise<boolean> {
    return (await this.trytond.checkFakeSession(query, this.#path, signal)).status === 401
  }

  /**
   * Guesses whether a database does not exist: true if trytond (Tryton's server) fails for this database while it works
   * for another. The guess is needed when PostgreSQL's error message is not in English and so cannot be recognized.
   */
  async #isMissing(database: string, signal: AbortSignal): Promise<boolean> {
    const other = [...this.#databases].at(-1)
    if (other === undefined || this.#databases.has(database)) return false
    return (await this.#refusesFakeSession({ database: other }, signal)) && (await this.trytond.canUse(other, signal))
  }
}
