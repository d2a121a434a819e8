import type { Answer, CallPath, Question, Trytond } from './trytond-client.js'

export type Verdict = 'valid' | 'invalid'

/**
 * Matches the page with which trytond refuses a method. Pages of nginx, Apache and HAProxy have a `<body>` before the
 * heading.
 */
const refusalPage = /<title>40[03] [^<]*<\/title>\s*<h1>[^<]*<\/h1>\s*<p>/i

/**
 * True if trytond refused the method but not the session, which it checks first. The status is 403, since version 8
 * also 400.
 * A proxy may remove the page of trytond, but a page of the proxy proves nothing.
 */
const provesSession = ({ status, body }: Answer): boolean =>
  (status === 403 || status === 400) && (body === '' || body === '{}' || refusalPage.test(body))

const entities = new Map([
  ['&#34;', '"'],
  ['&quot;', '"'],
  ['&#39;', "'"],
  ['&amp;', '&'],
])

/** Returns the text of an error. trytond sends JSON until version 7.4, and HTML since. */
const errorIn = (body: string): string => {
  try {
    return String(JSON.parse(body).error)
  } catch {
    return body.replace(/&(?:#34|quot|#39|amp);/g, (entity) => entities.get(entity) ?? '')
  }
}

/** PostgreSQL truncates longer names, at the end of a character. */
const nameBytes = 63

/** True if PostgreSQL reports that the database is missing, accepts no connections, or has no tables of Tryton. */
const lacksDatabase = ({ body }: Answer, database: string): boolean => {
  const error = errorIn(body)
  const [, named = ''] = /database "(.*?)" (?:does not exist|is not currently accepting)/i.exec(error) ?? []
  const isCut = Buffer.byteLength(named) > nameBytes - 4 && database.startsWith(named)
  return named === database || isCut || /relation "ir_\w+" does not exist/.test(error)
}

/** True if trytond lists databases, and this is none of them. An empty list proves nothing. */
const listsOthers = ({ status, body }: Answer, database: string): boolean => {
  if (status !== 200) return false
  try {
    const { result } = JSON.parse(body)
    return Array.isArray(result) && result.length > 0 && !result.includes(database)
  } catch {
    return false
  }
}

const isWrongPath = ({ status }: Answer): boolean => status === 404 || status === 405

/**
 * Checks whether a session is valid.
 * 1. A session is valid only if trytond refuses the called method, but refuses an invented session differently. This
 * detects proxies that refuse everything.
 * 2. If the database does not exist, the session is invalid. trytond lists its databases unless `[database] list`
 * forbids it; then the response about the session may tell.
 * 3. Any other response proves nothing, and the check rejects.
 */
export class SessionCheck {
  /** The path that trytond accepted last. */
  #path: CallPath = ''
  /** Databases in which a valid session was found, the latest at the end. */
  readonly #databases = new Set<string>()

  constructor(private readonly trytond: Trytond) {}

  async check(question: Question, signal: AbortSignal): Promise<Verdict> {
    const { database, host } = question
    // Version 8 tries for 30 s to open a missing database, so do not ask about a session in one.
    if (!this.#databases.has(database)) {
      const listed = await this.#ask((path) => this.trytond.askDatabases(host, path, signal))
      if (listsOthers(listed, database)) return 'invalid'
    }
    const answer = await this.#ask((path) => this.trytond.ask(question, path, signal))
    if (answer.status === 401) return 'invalid'
    if (provesSession(answer)) {
      if (!(await this.#refusesMadeUp(database, signal))) {
        throw new Error('the server at this URL refuses nobody, so it is not trytond')
      }
      this.#databases.delete(database)
      this.#databases.add(database)
      return 'valid'
    }
    if (lacksDatabase(answer, database) || (await this.#isMissing(database, signal))) return 'invalid'
    throw new Error(`trytond answered ${answer.status}, which says nothing about a session`)
  }

  async #ask(call: (path: CallPath) => Promise<Answer>): Promise<Answer> {
    const first = await call(this.#path)
    if (!isWrongPath(first)) return first
    const other = this.#path === '' ? 'rpc/' : ''
    const second = await call(other)
    if (!isWrongPath(second)) this.#path = other
    return second
  }

  async #refusesMadeUp(database: string, signal: AbortSignal): Promise<boolean> {
    return (await this.trytond.askMadeUp(database, this.#path, signal)).status === 401
  }

  /**
   * True if trytond can use another database but not this one. The error text of PostgreSQL depends on its language.
   */
  async #isMissing(database: string, signal: AbortSignal): Promise<boolean> {
    const other = [...this.#databases].at(-1)
    if (other === undefined || this.#databases.has(database)) return false
    return (await this.#refusesMadeUp(other, signal)) && (await this.trytond.canUse(other, signal))
  }
}
