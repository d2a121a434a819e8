// The HTTP server of an application that embeds a node.
import { once } from 'node:events'
import { createServer, type RequestListener, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Teardown } from './test-nodes.js'

/** Starts the HTTP server of a program on a free port. */
export const serve = async (
  t: Teardown,
  given: RequestListener | Server = (_request, response) => response.end('the program'),
): Promise<{ readonly server: Server; readonly host: string }> => {
  const server = typeof given === 'function' ? createServer(given) : given
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => server.close().closeAllConnections())
  return { server, host: `127.0.0.1:${(server.address() as AddressInfo).port}` }
}
