// HTTP requests to a node, without the client library.
import { Agent, request } from 'node:http'
import { host } from './free-port.js'
import { waitLimitMs } from './until.js'

export interface Reply {
  readonly status: number
  readonly text: string
}

const agent = new Agent({ keepAlive: true })

/** One request to one server. Rejects if no whole answer arrives in time. */
export const ask = (
  url: string,
  method: 'GET' | 'POST' | 'DELETE',
  path: string,
  body?: unknown,
  timeoutMs = waitLimitMs,
): Promise<Reply> =>
  new Promise((resolve, reject) => {
    const text = body === undefined ? undefined : JSON.stringify(body)
    const headers =
      text === undefined ? {} : { 'content-type': 'application/json', 'content-length': Buffer.byteLength(text) }
    const asked = request(url + path, { method, agent, headers }, (response) => {
      const chunks: Buffer[] = []
      response.on('data', (chunk: Buffer) => chunks.push(chunk))
      response.on('end', () => resolve({ status: response.statusCode ?? 0, text: Buffer.concat(chunks).toString() }))
      response.on('error', reject)
    })
    const timer = setTimeout(() => asked.destroy(new Error(`no answer within ${timeoutMs} ms`)), timeoutMs)
    asked.on('close', () => clearTimeout(timer))
    asked.on('error', reject)
    asked.end(text)
  })

/** One request on a new connection, so that any worker may get it. The status is 0 if there is no response. */
export const askAnew = (port: number, path: string, body?: object, token?: string): Promise<Reply> =>
  new Promise((resolve) => {
    const headers = { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${token}` }) }
    const options = { host, port, path, method: body ? 'POST' : 'GET', headers, agent: false }
    const asked = request({ ...options, signal: AbortSignal.timeout(waitLimitMs) }, async (response) => {
      const chunks = await response.toArray().catch(() => [])
      resolve({ status: response.statusCode ?? 0, text: chunks.join('') })
    })
    asked.on('error', ({ message }) => resolve({ status: 0, text: message })).end(JSON.stringify(body))
  })

/** Resolves with the reply if it has this status, and otherwise throws with its text. */
export const expectStatus = async <Given extends Reply | Response>(
  given: Given | Promise<Given>,
  status = 200,
): Promise<Given> => {
  const reply: Reply | Response = await given
  if (reply.status === status) return reply as Given
  const text = typeof reply.text === 'string' ? reply.text : await reply.text()
  throw new Error(`expected status ${status}, but got ${reply.status}: ${text}`)
}

/** Closes the kept connections. */
export const hangUp = (): void => agent.destroy()
