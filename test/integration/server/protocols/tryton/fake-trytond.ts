// A fake Tryton server (trytond) in each supported version.
import { randomBytes } from 'node:crypto'
import { type Answered, type Asked, FakeServer } from '../../../../support/fake-server.js'

interface Teardown {
  teardown(end: () => Promise<void>): void
}

const page = (status: number, title: string, words: string): Answered => ({
  status,
  headers: { 'Content-Type': 'text/html; charset=utf-8' },
  body: `<!doctype html>\n<html lang=en>\n<title>${status} ${title}</title>\n<h1>${title}</h1>\n<p>${words}</p>\n`,
})

/** Until 7.4 a database error is a normal response. */
const inJson = (error: string): Answered => ({ body: JSON.stringify({ id: 1, error: [error, ''] }) })

const inPage = (error: string): Answered =>
  page(503, 'Service Unavailable', error.replaceAll('"', '&#34;').replaceAll('\n', '<br>'))

const forbidden = page(403, 'Forbidden', 'You don&#39;t have the permission to access the requested resource.')
const notFound = page(404, 'Not Found', 'The requested URL was not found on the server.')
const notAllowed = page(405, 'Method Not Allowed', 'The method is not allowed for the requested URL.')

/**
 * Differences between versions: the URL of calls, the response for database errors, whether sessions are bound to an
 * address, and whether the login names the bus.
 */
const versions = {
  6: { calls: /^\/([^/]+)\/$/, failed: inJson, bound: false },
  7: { calls: /^\/([^/]+)\/$/, failed: inJson, bound: false },
  7.6: { calls: /^\/([^/]+)\/$/, failed: inPage, bound: false },
  7.8: { calls: /^\/([^/]+)\/$/, failed: inPage, bound: true },
  8: { calls: /^\/([^/]+)\/rpc\/$/, failed: inPage, bound: true },
} as const

export type Version = keyof typeof versions
export const allVersions = [6, 7, 7.6, 7.8, 8] as const satisfies readonly Version[]

/** The credentials of a client, with its login. */
export const tokenIn = ({ headers }: Asked): string => {
  const cookie = /tryton_session="?(.*?)"?$/.exec(headers.cookie ?? '')?.[1]
  const token = /^Session (.*)$/.exec(headers.authorization ?? '')?.[1] ?? ''
  return cookie ?? Buffer.from(token, 'base64').toString()
}

/** The credentials of a client: `user id:key`. */
export const keyIn = (asked: Asked): string => tokenIn(asked).split(':').slice(-2).join(':')

type More = (asked: Asked, sessions: Set<string>) => Answered | undefined

/** Responds like one version of trytond. It can also fail like trytond, or like a proxy before it. */
export class FakeTrytond {
  /** Sessions (`user id:key`) that are valid from any address. */
  readonly sessions = new Set<string>()
  /** Sessions made by a login, with the address that they are bound to. */
  readonly #addresses = new Map<string, string>()
  /** Its log lines for failed sessions. Programs that ban addresses read them. */
  readonly log: string[] = []
  /** Sends this response, or none, to every request. */
  failure: 'hang' | 'cut' | number | Answered | undefined
  /** These requests get no response. */
  isSlow: (asked: Asked) => boolean = () => false
  /** Responses of a proxy to some of the requests. */
  refuses: (asked: Asked) => Answered | undefined = () => undefined
  /** True while PostgreSQL is stopped. */
  isDatabaseDown = false
  /** The existing databases; undefined for any name. */
  databases: ReadonlySet<string> | undefined
  /** The databases that it lists only for one host. */
  readonly hostnames = new Map<string, string>()
  /** The response for an unknown database, if not the usual one. */
  unknown: Answered | undefined
  /** Its option `[web] num_proxies`. */
  numProxies = 1
  /** Its option `[bus] allow_subscribe`. */
  allowsSubscribing = true
  #server: FakeServer | undefined
  readonly #version: Version
  readonly #more: More

  private constructor(version: Version, more: More) {
    this.#version = version
    this.#more = more
  }

  /** `more` holds responses to other calls. */
  static async start(t: Teardown, version: Version = 6, more: More = () => undefined): Promise<FakeTrytond> {
    const fake = new FakeTrytond(version, more)
    fake.#server = await FakeServer.listen((asked) => fake.#answer(asked))
    t.teardown(() => fake.stop())
    return fake
  }

  get url(): string {
    return this.#server?.url ?? ''
  }

  get asked(): readonly Asked[] {
    return this.#server?.asked ?? []
  }

  /** The sessions that it was asked about. Nodes also ask about made-up ones, to see whether it refuses any. */
  get checks(): readonly Asked[] {
    const { calls } = versions[this.#version]
    return this.asked.filter((asked) => calls.test(asked.path) && !/^1:0{64}$/.test(keyIn(asked)))
  }

  async stop(): Promise<void> {
    await this.#server?.close()
  }

  #answer(asked: Asked): Answered | 'hang' | 'cut' {
    const { failure } = this
    if (failure === 'hang' || this.isSlow(asked)) return 'hang'
    if (failure !== undefined) return typeof failure === 'number' ? { status: failure, body: '' } : failure
    return this.refuses(asked) ?? this.#more(asked, this.sessions) ?? this.#route(asked)
  }

  #route(asked: Asked): Answered {
    const { path, headers } = asked
    // All versions redirect to the path with one slash, and desktop clients follow.
    if (/^\/[^/]+\/\/bus$/.test(path)) {
      return { status: 308, headers: { Location: `http://${headers.host}${path.replace('//', '/')}` }, body: '' }
    }
    const isHere = path === (this.#version === 8 ? '/rpc/' : '/')
    if (isHere && asked.body.includes('common.db.list')) return this.#list(asked)
    if (asked.body.includes('common.server.version')) {
      // From 7.6, it reports only the series.
      const result = this.#version.toFixed(1) + (this.#version < 7.6 ? '.5' : '')
      return isHere ? { body: JSON.stringify({ id: 0, result }) } : notAllowed
    }
    if (versions[this.#version].calls.test(`${path}/`)) {
      return { status: 308, headers: { Location: `${this.#ownAddress(asked)}${path}/` }, body: '' }
    }
    const [, probed] = /^\/([^/]+)\/rest\//.exec(path) ?? []
    if (probed !== undefined && this.#version === 8) return this.#callRest(decodeURIComponent(probed))
    const [, picture] = /^\/avatar\/([^/]+)\/[^/]+$/.exec(path) ?? []
    if (picture !== undefined) return this.#findPicture(Buffer.from(picture, 'base64url').toString())
    const [, database] = versions[this.#version].calls.exec(path) ?? []
    if (database === undefined) return notAllowed
    return asked.body.includes('common.db.login')
      ? this.#login(asked)
      : this.#check(asked, decodeURIComponent(database))
  }

  #list({ headers }: Asked): Answered {
    const isListed = (name: string): boolean => (this.hostnames.get(name) ?? headers.host) === headers.host
    if (this.databases === undefined) return forbidden
    return this.isDatabaseDown
      ? inPage('connection failed')
      : { body: JSON.stringify({ id: 1, result: [...this.databases].filter(isListed) }) }
  }

  #callRest(database: string): Answered {
    if (this.isDatabaseDown) return inPage('connection failed')
    return (this.databases?.has(database) ?? true) ? { status: 401, body: '' } : notFound
  }

  /** New versions give the same response for a database that they don't list. */
  #findPicture(database: string): Answered {
    const isListed = this.databases?.has(database) ?? true
    return !isListed && versions[this.#version].bound ? notFound : (this.#troubleWith(database) ?? notFound)
  }

  /** Undefined if the database can be used. */
  #troubleWith(database: string): Answered | undefined {
    const { failed } = versions[this.#version]
    const server = 'connection to server at "127.0.0.1", port 5432 failed:'
    if (this.isDatabaseDown) return failed(`${server} Connection refused\n\tIs the server running on that host?\n`)
    if (this.databases?.has(database) ?? true) return undefined
    return this.unknown ?? failed(`${server} FATAL:  database "${database.slice(0, 63)}" does not exist\n`)
  }

  #check(asked: Asked, database: string): Answered {
    const { bound } = versions[this.#version]
    const refused = { status: 401, headers: { 'WWW-Authenticate': 'Basic realm="Tryton"' }, body: '' }
    // Only version 8 reads the cookie.
    if (this.#version < 8 && asked.headers.authorization === undefined) return refused
    const key = keyIn(asked)
    const isKnown = this.sessions.has(key)
    // Python reads no base64 without its padding.
    if ((asked.headers.authorization ?? '').replace(/^Session /, '').length % 4 !== 0) return refused
    const trouble = this.#troubleWith(database)
    if (trouble) return trouble
    const from = this.#addressOf(asked)
    if (isKnown && (!bound || (this.#addresses.get(key) ?? from) === from)) return forbidden
    this.log.push(`session failed for '${key.split(':')[0]}' from '${from}' on database '${database}'`)
    return refused
  }

  /** As Werkzeug's ProxyFix: the n-th entry from the right, or the socket if there are fewer. */
  #addressOf({ headers, address }: Asked): string {
    const entries = String(headers['x-forwarded-for'] ?? '')
      .split(',')
      .map((entry) => entry.trim())
    if (this.numProxies === 0 || entries.length < this.numProxies) return address
    return entries.at(-this.numProxies) || address
  }

  #ownAddress({ headers }: Asked): string {
    const forwarded = (name: string): string | undefined => {
      const entries = String(headers[name] ?? '').split(/, */)
      return this.numProxies === 0 ? undefined : entries.at(-this.numProxies) || undefined
    }
    return `${forwarded('x-forwarded-proto') ?? 'http'}://${forwarded('x-forwarded-host') ?? headers.host}`
  }

  /** Since 7.8 the response contains the URL of the bus, made from the proxy's headers. */
  #login(asked: Asked): Answered {
    const key = randomBytes(32).toString('hex')
    this.sessions.add(`5:${key}`)
    this.#addresses.set(`5:${key}`, this.#addressOf(asked))
    const scheme = this.numProxies > 0 ? (asked.headers['x-forwarded-proto'] ?? 'http') : 'http'
    const bus = this.allowsSubscribing ? `${scheme}://${asked.headers.host}/` : null
    const result = versions[this.#version].bound ? [5, key, bus] : [5, key]
    return { body: JSON.stringify({ id: 1, result }) }
  }
}
