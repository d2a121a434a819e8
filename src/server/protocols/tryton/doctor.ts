// `carillon doctor --tryton`: checks from outside that a Tryton site routes its bus to Carillon correctly.

import { type DoctorFinding, failure, ok, warning } from '../../../shared/diagnosis.js'
import { parseJson } from '../../../shared/parse-json.js'
import { bindsSessions, numProxiesAdvice } from './setup-check.js'
import { Trytond } from './trytond-client.js'

/** The header that makes a node examine its trytond, and explain in its 401 why valid sessions would be refused. */
export const doctorHeader = 'x-carillon-doctor'

/** Thrown when no server responds at the URL of the Tryton site. */
export class NoResponseError extends Error {
  override readonly name = 'NoResponseError'
}

export interface TrytonFlags {
  /** The public URL of the Tryton site, as Tryton's clients use it. */
  readonly tryton: string
  readonly database: string
  /** The timeout of each request, in seconds. */
  readonly timeout: number
}

interface ProbeResponse {
  readonly status: number
  readonly location: string | null
  /** The parsed body of the response, or undefined if the body is not JSON. */
  readonly json:
    | { readonly result?: unknown; readonly error?: { readonly code?: unknown; readonly message?: unknown } }
    | undefined
}

/** Sends a POST request with `body` to the Tryton site, or a GET request if `body` is undefined. */
type SendProbe = (path: string, body?: string, headers?: Readonly<Record<string, string>>) => Promise<ProbeResponse>

/** Returns a function that sends requests to the site. None of the requests needs a session or changes anything. */
const createSender =
  (url: string, timeoutMs: number): SendProbe =>
  async (path, body, headers) => {
    const sent = { headers: { 'Content-Type': 'application/json', ...headers }, ...(body && { method: 'POST', body }) }
    try {
      const signal = AbortSignal.timeout(timeoutMs)
      const response = await fetch(url + path, { ...sent, redirect: 'manual', signal })
      const json = parseJson(await response.text()) as ProbeResponse['json']
      return { status: response.status, location: response.headers.get('location'), json }
    } catch (error) {
      const { cause, message } = error as Error
      throw new NoResponseError(`${url} is unreachable: ${cause instanceof Error ? cause.message : message}`)
    }
  }

interface ProbedServer {
  readonly version: string
  /** The path prefix of JSON-RPC calls: empty before Tryton 8, and `/rpc` from then on. */
  readonly calls: '' | '/rpc'
}

const versionCall = JSON.stringify({ id: 0, method: 'common.server.version', params: [] })

/** Asks for trytond's version at both possible RPC paths. Returns undefined if neither gives one. */
const findServer = async (send: SendProbe): Promise<ProbedServer | undefined> => {
  for (const calls of ['', '/rpc'] as const) {
    const version = (await send(`${calls}/`, versionCall)).json?.result
    if (typeof version === 'string') return { version, calls }
  }
  return undefined
}

/**
 * Checks that the proxy routes the bus path to a node. A node refuses a GET there with a JSON error, while trytond
 * returns HTML.
 */
const checkBus = async (send: SendProbe, path: string): Promise<DoctorFinding> => {
  const { status, json } = await send(path)
  const code = json?.error?.code
  if (code === 'method_not_allowed') return ok(`The proxy routes ${path} to Carillon.`)
  if (typeof code === 'string') return failure(`Carillon returns the error ${code} at ${path}. Check its log.`)
  if (status >= 502 && status <= 504)
    return failure(
      `The proxy cannot reach a node (HTTP ${status} at ${path}). Start the nodes, or fix their addresses.`,
    )
  return failure(`${path} does not reach Carillon. Configure the proxy to route this path to the nodes.`)
}

/**
 * Checks that the node requires a login session, and can check it. The test sends invalid JSON without a session: 401
 * means that a session is required, and 400 that the node let the client in and parsed the body.
 */
const checkAccess = async (send: SendProbe, path: string): Promise<DoctorFinding> => {
  const { status, json } = await send(path, '{', { [doctorHeader]: '1' })
  const diagnosis = json?.error?.message
  if (status === 401 && typeof diagnosis === 'string') return failure(diagnosis)
  if (status === 401) return ok('The nodes require a Tryton session.')
  if (status === 400) return failure('The nodes allow anonymous access. Start them with --auth trytond=URL.')
  return failure(`A request without a session gets HTTP ${status} instead of 401. Check the logs of the nodes.`)
}

/**
 * Sixteen numbered host names to send in `X-Forwarded-Host`. With `num_proxies = N`, trytond uses the Nth name from the
 * right, so the name in its redirect reveals that setting.
 */
const hosts = Array.from({ length: 16 }, (_, i) => `proxies-${16 - i}.invalid`)

/**
 * Checks how trytond (Tryton's server) interprets the forwarding headers of its reverse proxy. The test requests a path
 * without a trailing slash. trytond responds with a redirect, whose URL reveals the public address that trytond has
 * derived from the headers.
 */
const checkProxies = async (send: SendProbe, url: string, path: string): Promise<readonly DoctorFinding[]> => {
  const markedLocation = (await send(path, '{}', { 'X-Forwarded-Host': hosts.join(', ') })).location
  const { location } = await send(path, '{}')
  if (markedLocation === null || location === null)
    return [warning('Cannot detect num_proxies. Set it to the number of proxies, under [web] in trytond.conf.')]

  const count = Number(/\/\/proxies-(\d+)\.invalid/.exec(markedLocation)?.[1] ?? 0)
  if (count === 0) return [failure(numProxiesAdvice)]

  const seenUrl = new URL(location, url)
  const givenUrl = new URL(url)
  const scheme = new Array(count).fill(givenUrl.protocol.slice(0, -1)).join(', ')
  const found = [ok(`trytond.conf has num_proxies = ${count}. It must equal the actual number of proxies.`)]
  if (seenUrl.protocol !== givenUrl.protocol)
    found.push(failure(`trytond sees its URL as ${seenUrl.origin}. Set X-Forwarded-Proto to "${scheme}".`))
  else if (seenUrl.host !== givenUrl.host)
    found.push(failure(`trytond sees its URL as ${seenUrl.origin}. The proxy must forward the Host header.`))
  return found
}

const listCall = JSON.stringify({ id: 0, method: 'common.db.list', params: [] })

/**
 * Checks that the database exists and that trytond can open it. trytond's list of databases is filtered by host name,
 * so it is used only for Tryton 7.8, which offers no other way to tell.
 */
const checkDatabase = async (
  send: SendProbe,
  { version, calls }: ProbedServer,
  { tryton, database, timeout }: TrytonFlags,
): Promise<DoctorFinding> => {
  const unusable = failure(`trytond cannot open the database ${database}. Check the name, and that PostgreSQL is up.`)
  const trytond = new Trytond(tryton)
  try {
    const signal = AbortSignal.timeout(timeout * 1000)
    const isVersion8 = calls === '/rpc'
    if (bindsSessions(version) && !isVersion8) {
      const listed = (await send('/', listCall)).json?.result
      if (Array.isArray(listed) && !listed.includes(database)) return unusable
    }
    const canUse = isVersion8
      ? (await trytond.probeDatabase({ database }, signal)).status === 401
      : await trytond.canUse(database, signal)
    return canUse ? ok(`trytond can open the database ${database}.`) : unusable
  } catch {
    // A timeout also means that trytond cannot open the database.
    return unusable
  } finally {
    trytond.close()
  }
}

/** Explains why no trytond has responded at this URL: a redirect, or another server. */
const explainNoTrytond = async (send: SendProbe, url: string): Promise<DoctorFinding> => {
  const { status, location } = await send('/', versionCall)
  if (location !== null) return failure(`${url} redirects to ${location}. Use that URL here and in your clients.`)
  return failure(`${url} does not reach trytond (HTTP ${status}). Route all paths except the bus to trytond.`)
}

/** Checks a Tryton site from outside, without a session. */
export const examineTryton = async (flags: TrytonFlags): Promise<readonly DoctorFinding[]> => {
  const send = createSender(flags.tryton, flags.timeout * 1000)
  const server = await findServer(send)
  if (!server) return [await explainNoTrytond(send, flags.tryton)]

  const database = `/${encodeURIComponent(flags.database)}`
  const bus = await checkBus(send, `${database}/bus`)
  const found = [ok(`trytond ${server.version} is reachable.`), await checkDatabase(send, server, flags), bus]
  if (bus.state === 'ok') found.push(await checkAccess(send, `${database}/bus`))

  // The desktop clients of older versions request the bus with a double slash.
  if (!bindsSessions(server.version)) return [...found, await checkBus(send, `${database}//bus`)]
  const proxies = await checkProxies(send, flags.tryton, database + server.calls)
  // The node may have reported the same problem.
  found.push(...proxies.filter(({ text }) => !found.some((each) => each.text === text)))
  const login = 'This version needs allow_subscribe = True under [bus] in trytond.conf, which cannot be checked.'
  return [...found, warning(`${login} After you change it, users must log in again.`)]
}
