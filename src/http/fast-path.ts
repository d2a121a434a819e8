import type { IncomingHttpHeaders } from 'node:http'
import { tracingHeaders } from './access/cors.js'
import type { RequestHead } from './parser.js'
import { isJson, type PollCommand, type RequestContext, type Route } from './request.js'
import type { Target } from './router.js'

/** A head that has passed all checks which do not depend on its client. */
export interface KnownHead extends RequestHead {
  readonly target: Target<Route>
  /** The head itself. Empty if it must not be cached. */
  readonly text: string
  /** False after a reload, which may have changed the allowed hosts. */
  isValid: boolean
}

/** The end of a head. */
export const headEnd = '\r\n\r\n'

/** Common heads are shorter. node:http parses longer ones. */
const textMax = 2048
const cachedMax = 1024
/** Maximum length of a head, including the empty line at its end. */
export const maxHeadLength = textMax + headEnd.length

const requestLine = /^POST (\/(\w[\w.~-]*)\/[\w/]+) HTTP\/1\.1$/
const headerLine = /^([\w-]+): ([!-~](?:[ -~]*[!-~])?)$/
const hosts = /^[\w.:[\]-]+$/
const lengths = /^(?:0|[1-9]\d{0,8})$/

/** Headers that affect neither the length of the request nor the connection. */
// biome-ignore format: a list of words reads better than a column
const harmless: ReadonlySet<string> = new Set([
  'accept', 'accept-encoding', 'accept-language', 'authorization', 'cache-control', 'cookie', 'dnt', 'forwarded',
  'idempotency-key', 'origin', 'pragma', 'prefer', 'priority', 'referer', 'sec-ch-ua', 'sec-ch-ua-mobile',
  'sec-ch-ua-platform', 'sec-fetch-dest', 'sec-fetch-mode', 'sec-fetch-site', 'user-agent', 'via',
  'x-forwarded-for', 'x-forwarded-host', 'x-forwarded-proto', 'x-real-ip', 'x-requested-with',
  ...tracingHeaders,
])

const isFit = (name: string, value: string): boolean => {
  if (name === 'host') return hosts.test(value)
  if (name === 'content-length') return lengths.test(value)
  if (name === 'content-type') return isJson(value)
  if (name === 'connection') return value.toLowerCase() === 'keep-alive'
  return harmless.has(name)
}

/** Returns undefined if a header is unknown, repeated or written in an unusual way. */
const headersOf = (lines: readonly string[]): IncomingHttpHeaders | undefined => {
  const headers: IncomingHttpHeaders = {}
  for (const line of lines) {
    const [, given = '', value = ''] = headerLine.exec(line) ?? []
    const name = given.toLowerCase()
    if (!isFit(name, value) || headers[name] !== undefined) return undefined
    headers[name] = value
  }
  return headers
}

const unkept = ['authorization', 'cookie', 'idempotency-key', ...tracingHeaders]

/** False for heads with secrets, and for heads that differ with each request. */
const isKept = (headers: IncomingHttpHeaders): boolean => !unkept.some((name) => headers[name] !== undefined)

type Context = Pick<RequestContext, 'options' | 'router' | 'allowedHosts' | 'authenticator'>

const parseHead = (text: string, { options, router, allowedHosts }: Context): KnownHead | undefined => {
  const [first = '', ...lines] = text.slice(0, -headEnd.length).split('\r\n')
  const [, url = '', database = ''] = requestLine.exec(first) ?? []
  if (url === '' || url.length > options.urlBytes || database.length > options.channelBytes) return undefined
  const headers = lines.length > options.headersMax ? undefined : headersOf(lines)
  if (headers?.host === undefined || headers['content-type'] === undefined) return undefined
  if (headers['content-length'] === undefined || !allowedHosts.isAllowed(headers.host)) return undefined
  const length = Number(headers['content-length'])
  const target = router.find(url)
  if (!target?.route.bodyLimit || length > options[target.route.bodyLimit]) return undefined
  // Copy the string, because a substring keeps the whole input in memory.
  const kept = isKept(headers) ? Buffer.from(text, 'latin1').toString('latin1') : ''
  const size = text.length
  return {
    method: 'POST',
    url,
    headers,
    isHttp10: false,
    isLast: false,
    length,
    size,
    target,
    text: kept,
    isValid: true,
  }
}

interface RepeatedPoll {
  /** The whole request. */
  readonly text: string
  readonly head: KnownHead
  readonly command: PollCommand
}

/**
 * Recognises the most frequent requests without node:http. It takes only heads that are written exactly as most clients
 * write them, so no input has two meanings. Clients repeat their heads, so known ones are cached.
 */
export class FastPath {
  readonly #lengthMax: number
  readonly #known = new Map<string, KnownHead>()
  /**
   * The last two polls. After each message, all its subscribers send the same next poll, so it is parsed only once. A
   * late subscriber still sends the one before.
   */
  #lastPoll: RepeatedPoll | undefined
  #pollBefore: RepeatedPoll | undefined

  constructor(private readonly context: Context) {
    const { fastPath, headerBytes } = context.options
    this.#lengthMax = fastPath ? Math.min(textMax, headerBytes - 1) + headEnd.length : 0
  }

  /** Looks up a head with the empty line at its end. `text` is latin1. */
  headOf(text: string): KnownHead | undefined {
    if (text.length > this.#lengthMax) return undefined
    const known = this.#known.get(text)
    if (known) return known
    const head = parseHead(text, this.context)
    if (!head || head.text === '') return head
    if (this.#known.size >= cachedMax) this.forget()
    this.#known.set(head.text, head)
    return head
  }

  repeatedPoll(text: string): RepeatedPoll | undefined {
    if (this.#lastPoll?.text === text) return this.#lastPoll
    return this.#pollBefore?.text === text ? this.#pollBefore : undefined
  }

  rememberPoll(text: string, head: KnownHead, command: PollCommand): void {
    // With access control, the meaning of a request depends on its client.
    if (this.context.authenticator || head.text === '') return
    this.#pollBefore = this.#lastPoll
    this.#lastPoll = { text, head, command }
  }

  /** Call it when the options change. */
  forget(): void {
    for (const head of this.#known.values()) head.isValid = false
    this.#known.clear()
    this.#lastPoll = undefined
    this.#pollBefore = undefined
  }
}
