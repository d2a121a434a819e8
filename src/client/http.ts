import { RefusedError } from './errors.js'
import { type FetchReply, type FetchRequest, Limit, type Ports } from './ports.js'
import { errorFor, foreignResponse, parseJson, RetryableError, toClientError } from './retryable-error.js'

export type Token = string | ((refused: boolean) => string | Promise<string>)

export interface Request {
  readonly method: 'GET' | 'POST'
  readonly path: string
  readonly body?: string
  readonly headers?: { readonly [name: string]: string }
  /** Checks the JSON of a 2xx response, which may be a page of a proxy. If false, another server is tried. */
  readonly isAnswer?: (json: unknown) => boolean
}

export interface Reply {
  readonly server: string
  readonly text: string
  /** The parsed `text`, if the request has `isAnswer`. */
  readonly json?: unknown
}

const isOk = ({ status }: FetchReply): boolean => status >= 200 && status < 300

/**
 * True for a redirect from HTTP to HTTPS on the same host and path. The request is then repeated there.
 * Redirects themselves turn POST into GET and drop the token.
 */
const isMoveToHttps = (from: string, { redirected, url = '' }: FetchReply): boolean => {
  if (!redirected || !from.startsWith('http:') || !url.startsWith('https:')) return false
  const [before, after] = [new URL(from), new URL(url)]
  return before.hostname === after.hostname && before.pathname + before.search === after.pathname + after.search
}

/** Sends one request to one node. Throws `RetryableError`, `RefusedError` or the reason of the signal. */
export class Http {
  readonly #ports: Ports
  readonly #token: Token | undefined
  /** True if the last response refused the token. */
  #refused = false

  constructor(ports: Ports, token: Token | undefined) {
    this.#ports = ports
    this.#token = token
  }

  async headers(): Promise<{ readonly [name: string]: string }> {
    const token = typeof this.#token === 'function' ? await this.#token(this.#refused) : this.#token
    return token ? { authorization: `Bearer ${token}` } : {}
  }

  /** Sends a request and reads its response. `ms` is the time limit for both. */
  async send(server: string, request: Request, ms: number, signal: AbortSignal): Promise<Reply> {
    const limit = new Limit(this.#ports, signal)
    limit.set(ms, `no answer within ${Math.ceil(ms) / 1000} s`)
    try {
      const reply = await this.open(server, request, limit.signal)
      const text = await reply.text().catch((error) => this.#throwRetryable(server, error))
      if (!request.isAnswer) return { server, text }
      const json = parseJson(text)
      if (!request.isAnswer(json)) throw foreignResponse(server, request.path, reply)
      return { server, text, json }
    } catch (error) {
      signal.throwIfAborted()
      throw error
    } finally {
      limit.clear()
    }
  }

  /** Sends a request and returns its response with an unread body. */
  async open(server: string, { method, path, body, headers }: Request, signal: AbortSignal): Promise<FetchReply> {
    const type = body === undefined ? {} : { 'content-type': 'application/json' }
    const all = { ...(await this.headers()), ...type, ...headers }
    const request = { method, headers: all, signal, ...(body === undefined ? {} : { body }) }
    const reply = await this.#fetch(server + path, request).catch((error) => this.#throwRetryable(server, error))
    if (isOk(reply)) {
      this.#refused = false
      return reply
    }
    throw this.#allowNewToken(errorFor(server, path, reply, await reply.text().catch(() => '')))
  }

  /** Call it if a WebSocket refused the token. Returns true if the token function may provide another. */
  expired(): boolean {
    const isFirst = typeof this.#token === 'function' && !this.#refused
    this.#refused = true
    return isFirst
  }

  async #fetch(url: string, request: FetchRequest): Promise<FetchReply> {
    const reply = await this.#ports.fetch(url, request)
    if (isOk(reply) || !isMoveToHttps(url, reply)) return reply
    await reply.text()
    return this.#ports.fetch(reply.url ?? url, request)
  }

  /** Makes a 401 retryable if the token function may provide another token. */
  #allowNewToken(error: RetryableError | RefusedError): Error {
    if (error instanceof RefusedError && error.status === 401 && this.#token === undefined)
      return new RefusedError(error.code, 'a token is needed: pass `token` to connect()', 401, error.server)
    if (error.status !== 401 || !this.expired()) return error
    return new RetryableError(error.server, error.message)
  }

  #throwRetryable(server: string, error: unknown): never {
    throw toClientError(server, error)
  }
}
