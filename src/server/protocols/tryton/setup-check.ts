// Finds out what the trytond at the URL of `--auth` expects of a session check, and whether a node can meet that.
import { parseJson } from '../../../shared/parse-json.js'
import type { CallPath, Trytond } from './trytond-client.js'

export interface TrytondSetup {
  /** True from Tryton 8. Earlier versions ignore the session cookie. */
  readonly readsCookie: boolean
  /** True from Tryton 7.8, where a session is valid only from the address that created it. */
  readonly bindsSessions: boolean
  /** Why trytond does not get the address of a client from the node, and what to do about it. */
  readonly problem: string | undefined
}

/** How long the result is cached. It changes only if trytond is upgraded or configured anew. */
const cacheMs = 10_000

/** How long a failure is cached. Otherwise any client could make the node flood a trytond that is failing. */
const failureCacheMs = 1000

export const numProxiesAdvice =
  'Set num_proxies = 1 under [web] in trytond.conf, so that trytond sees client addresses.'

const rewritingProxyAdvice =
  'The URL in --auth leads to a proxy that rewrites the X-Forwarded headers, so trytond may see the address of the ' +
  'node and refuse valid sessions. Use the address of trytond itself, or of a proxy that leaves these headers unchanged.'

/** True if this version of trytond binds sessions to the client's address. */
export const bindsSessions = (version: string): boolean => {
  const [major = 0, minor = 0] = version.split('.').map(Number)
  return major > 7 || (major === 7 && minor >= 8)
}

/** Examines trytond on demand. Clients trigger this, so they share one examination and its cached result. */
export class SetupCheck {
  #result: Promise<TrytondSetup> | undefined
  #expiresMs = 0
  /** The result of the latest examination that has succeeded, however old it is. */
  lastKnown: TrytondSetup | undefined

  constructor(
    private readonly trytond: Trytond,
    private readonly options: { readonly authTimeout: number },
  ) {}

  /** Rejects if trytond does not respond. */
  get(): Promise<TrytondSetup> {
    if (this.#result && performance.now() < this.#expiresMs) return this.#result
    this.#expiresMs = performance.now() + cacheMs
    this.#result = this.#examine(AbortSignal.timeout(this.options.authTimeout * 1000))
    this.#result.then(
      (setup) => {
        this.lastKnown = setup
      },
      () => {
        this.#expiresMs = performance.now() + failureCacheMs
      },
    )
    return this.#result
  }

  async #examine(signal: AbortSignal): Promise<TrytondSetup> {
    for (const path of ['', 'rpc/'] as const) {
      const { body } = await this.trytond.getVersion(path, signal)
      const { result: version } = (parseJson(body) ?? {}) as { readonly result?: unknown }
      if (typeof version !== 'string') continue

      const isBinding = bindsSessions(version)
      const problem = isBinding ? await this.#findProblem(path, signal) : undefined
      return { readsCookie: Number.parseInt(version, 10) >= 8, bindsSessions: isBinding, problem }
    }
    throw new Error('the server at this URL reports no version, so it is not trytond')
  }

  /**
   * trytond does not reveal which client address it sees, but its redirects reveal the host and the scheme. A proxy
   * that is set up for Tryton's clients replaces the scheme, and also appends to the addresses.
   */
  async #findProblem(path: CallPath, signal: AbortSignal): Promise<string | undefined> {
    const { location } = await this.trytond.requestRedirect(path, { scheme: 'probe', host: 'probe.invalid' }, signal)
    if (location === undefined || location.startsWith('probe:')) return undefined
    return location.includes('//probe.invalid') ? rewritingProxyAdvice : numProxiesAdvice
  }
}
