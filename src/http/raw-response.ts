import { type IncomingHttpHeaders, STATUS_CODES } from 'node:http'
import type { Socket } from 'node:net'
import type { ServerContext } from './context.js'
import type { ErrorResponse } from './errors.js'
import { json } from './response.js'

/** Returns a response as bytes, for where node:http has no response object. The connection closes after it. */
export const rawResponse = (status: number, headers: readonly string[], body: string): Buffer => {
  const lines = [`HTTP/1.1 ${status} ${STATUS_CODES[status]}`, `Date: ${new Date().toUTCString()}`]
  for (let i = 0; i < headers.length; i += 2) lines.push(`${headers[i]}: ${headers[i + 1]}`)
  return Buffer.from(`${lines.join('\r\n')}\r\n\r\n${body}`, 'latin1')
}

const closed = ['Connection', 'close', ...json]

export const rawRefusal = ({ status, headers, body }: ErrorResponse, more: readonly string[] = []): Buffer =>
  rawResponse(status, [...headers, ...more, ...closed, 'Content-Length', `${body.length}`], body)

/**
 * Sends an error where no request object exists, and closes the connection. While other requests wait for a response,
 * the client would take the error for that response, so the connection closes without it.
 */
export const endWithError = (
  { connections, counters, trustedProxies, cors }: ServerContext,
  socket: Socket,
  refusal: ErrorResponse,
  headers: IncomingHttpHeaders = {},
): void => {
  const connection = connections.of(socket)
  if (!connection) return void socket.destroy()
  if (connection.ended) return
  counters.refuse(refusal, trustedProxies.clientOf({ headers, address: connection.address }))
  if (connection.canEnd) connection.end(rawRefusal(refusal, cors.headers(headers)))
  else {
    connection.stopReading()
    connection.finish()
  }
}
