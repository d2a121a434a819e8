// The forwarding step of the HTTP proxies that tests write themselves.
import { type IncomingMessage, type RequestOptions, request, type ServerResponse } from 'node:http'
import { pipeline } from 'node:stream'

/**
 * Sends a request on to `url`, and streams the reply back. `options` are those of `http.request`. If the
 * server fails, the client's connection is cut. If the client leaves, the server's connection is cut once it replies.
 */
export const forward = (
  incoming: IncomingMessage,
  response: ServerResponse,
  url: string,
  options: RequestOptions = {},
): void => {
  const { method, headers } = incoming
  const upstream = request(url, { method, headers, ...options }, (reply) => {
    // A tab that reloads leaves before its reply has begun, and `pipeline` throws if its destination is destroyed.
    if (response.destroyed) return void reply.destroy()
    response.writeHead(reply.statusCode ?? 502, reply.headers)
    pipeline(reply, response, () => {})
  })
  upstream.on('error', () => response.destroy())
  incoming.pipe(upstream)
}
