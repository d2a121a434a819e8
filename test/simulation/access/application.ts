// The application of the simulation of access: its table of members, its token route, and the backend that publishes
// to documents, shares them and removes users. It keeps the record by which the checks judge.
import type { Client } from '../../../src/sdk/client/client.js'
import type { ConnectOptions, TokenResponse } from '../../../src/sdk/client/public.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { apiKey, jwtSecret } from '../../support/kinds-of-nodes.js'
import { Process } from '../clock.js'
import { type Cluster, hostNames, maxSkewMs } from './cluster.js'
import { connectTo } from './connections.js'

export const users = ['ann', 'bob'] as const
/** One name is the start of another, which a removal must not confuse. */
export const documents = ['doc:1', 'doc:10', 'doc:2'] as const

export const documentOf = (channel: string): string => /doc:\d+/.exec(channel)?.[0] ?? ''

/** A time in which a user was no member of a document. */
interface Absence {
  readonly fromMs: number
  /** When `revoke` returned with nobody missing. */
  confirmedMs: number
  untilMs: number
}

/** A message of the backend. */
export interface Post {
  readonly channel: string
  readonly startedMs: number
  isAcknowledged: boolean
}

export class Application {
  readonly process = new Process('application')
  readonly posts: Post[] = []
  readonly bus: Client
  /** How the token route behaves now. */
  route: 'works' | 'slow' | 'fails' | 'hangs' = 'works'
  confirmations = 0
  /** The id of the first message, from which a subscriber can read all later ones. */
  firstId: string | undefined
  /** The latest grant that the route has signed for each user and document, including those that no tab has received. */
  readonly latestGrants = new Map<string, string>()
  readonly longTokens = new Map<string, string>()
  readonly #absences = new Map<string, Absence[]>()
  readonly #handle: (request: Request) => Promise<Response>

  constructor(
    private readonly cluster: Cluster,
    private readonly prng: Prng,
    private readonly trace: (text: string) => void,
  ) {
    const { subject, clock } = cluster
    this.process.aheadMs = prng.pick([0, maxSkewMs, maxSkewMs, prng.integer(0, maxSkewMs)])
    this.bus = this.connect(this.process, { token: apiKey })
    this.#handle = subject.createTokenRoute({
      secret: jwtSecret,
      expiresIn: cluster.maxLifetimeSeconds,
      user: ({ headers }) => headers.get('user'),
      authorize: async ({ user, channels }) => {
        const permitted = documents.filter(
          (name) => channels.map(documentOf).includes(name) && this.isMember(user, name),
        )
        // The response of the database is on its way, while the table may change.
        await clock.sleep(this.route === 'slow' ? prng.integer(500, 4000) : prng.integer(1, 20))
        return permitted.map((channel) => ({ channel, publish: [`${channel}:typing`] }))
      },
    })
  }

  /** Returns a real client that runs in this process. */
  connect(process: Process, options: Partial<ConnectOptions>): Client {
    const servers = hostNames.map((name) => `http://${name}`)
    const all = { servers, discover: false, backoff: { firstMs: 250, maxMs: 2000 }, onError: () => {}, ...options }
    return new this.cluster.subject.Client(all, connectTo(this.cluster, process))
  }

  #listAbsences(user: string, document: string): readonly Absence[] {
    return this.#absences.get(user + document) ?? []
  }

  isMember(user: string, document: string): boolean {
    return !this.wasAbsent(user, document, this.cluster.clock.ms)
  }

  /** True if the user was no member of the document at some time since `sinceMs`. */
  wasAbsent(user: string, document: string, sinceMs: number): boolean {
    return this.#listAbsences(user, document).some(({ untilMs }) => untilMs > sinceMs)
  }

  /** True if the user's removal was confirmed by `sinceMs`, and the user has not been granted the document again. */
  isRemovedSince(user: string, document: string, sinceMs: number): boolean {
    const { clock } = this.cluster
    return this.#listAbsences(user, document).some(
      ({ confirmedMs, untilMs }) => confirmedMs <= sinceMs && untilMs > clock.ms,
    )
  }

  /** Calls the token route from a tab's process. */
  requestTokens(user: string, channels: readonly string[]): Promise<TokenResponse> {
    const { clock } = this.cluster
    const tab = clock.current
    return new Promise((resolve, reject) => {
      clock.after(this.prng.integer(1, 30), this.process, async () => {
        if (this.route === 'hangs') return
        if (this.route === 'fails') return void clock.after(5, tab, () => reject(new Error('status 502')))
        const request = { method: 'POST', headers: { user }, body: JSON.stringify({ channels }) }
        const response = await this.#handle(new Request('http://app', request))
        const tokens = (await response.json()) as { token: string; grants: string[] }
        this.latestGrants.set(user, tokens.token)
        for (const grant of tokens.grants)
          this.latestGrants.set(
            user + documentOf(atob(grant.split('.')[1]?.replace(/-/g, '+').replace(/_/g, '/') ?? '')),
            grant,
          )
        clock.after(this.prng.integer(1, 30), tab, () => resolve(tokens))
      })
    })
  }

  /** Publishes a message. An ephemeral one is never acknowledged, because it may be lost. */
  async post(channel: string, ephemeral = false): Promise<void> {
    const post = { channel, startedMs: this.cluster.clock.ms, isAcknowledged: false }
    const number = this.posts.push(post) - 1
    post.isAcknowledged = await this.bus.publish(channel, { number }, { ephemeral }).then(
      ({ id }) => {
        if (!ephemeral) this.firstId ??= id
        return !ephemeral
      },
      () => false,
    )
  }

  /** Signs a token for all documents that lasts longer than the nodes allow, as a misconfigured backend would. */
  async signLongToken(user: string): Promise<void> {
    const claims = { sub: user, subscribe: '*', publish: '*' }
    this.longTokens.set(user, await this.cluster.subject.signToken(claims, jwtSecret, { expiresIn: 3600 }))
  }

  /** Resolves with true if the document's room lists the user. */
  async isListed(user: string, document: string): Promise<boolean> {
    const bus = this.connect(this.process, { token: apiKey })
    const { messages } = await bus.history(`presence:${document}`, { from: 'last' }).finally(() => bus.close())
    return JSON.stringify(messages).includes(`{"id":"${user}"`)
  }

  share(user: string, document: string): void {
    this.trace(`${user} is granted ${document}`)
    const absence = this.#listAbsences(user, document).at(-1)
    if (absence) absence.untilMs = Math.min(absence.untilMs, this.cluster.clock.ms)
  }

  /** Changes the table, and then repeats `revoke` until it is confirmed. Resolves with the time of the confirmation. */
  async unshare(user: string, document: string): Promise<void> {
    const { clock } = this.cluster
    if (!this.isMember(user, document)) return
    const absence = { fromMs: clock.ms, confirmedMs: Number.POSITIVE_INFINITY, untilMs: Number.POSITIVE_INFINITY }
    this.#absences.set(user + document, [...this.#listAbsences(user, document), absence])
    this.trace(`${user} loses ${document}`)

    while (!(await this.revoke(user, document))) await clock.sleep(300)
    this.trace(`the removal of ${user} from ${document} is confirmed`)
    absence.confirmedMs = clock.ms
    this.confirmations++
  }

  /** Removes a user in one of the ways that cover this document. Resolves with true if nobody is missing. */
  async revoke(user: string, document: string): Promise<boolean> {
    const byName = { channels: document }
    const options = this.prng.pick([byName, byName, byName, byName, { patterns: `${document}*` }, {}])
    const result = await this.bus.revoke(user, options).catch(() => undefined)
    this.trace(`revoke(${user}, ${JSON.stringify(options)}) returns ${JSON.stringify(result)}`)
    return result?.missing.length === 0
  }
}
