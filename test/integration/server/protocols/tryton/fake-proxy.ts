// A reverse proxy before trytond and a node.
import { createServer, request } from 'node:http'
import type { AddressInfo } from 'node:net'

interface Teardown {
  teardown(end: () => Promise<void>): void
}

interface Behind {
  /** The target of all other requests. */
  readonly trytond: string
  readonly node: string
  /** The protocol that clients use. */
  readonly scheme?: 'http' | 'https'
}

/** Each proxy has an address of its own, which the next one and the node see. */
let last = 100

/**
 * A proxy as the documents configure it. It recognises the bus by the path without doubled slashes, and passes the
 * path on unchanged. It adds its client's address to X-Forwarded-For. Returns its URL.
 */
export const startProxy = async (t: Teardown, { trytond, node, scheme = 'http' }: Behind): Promise<string> => {
  const address = `127.0.0.${++last}`
  const server = createServer((from, to) => {
    const { method = '', url = '', headers, socket } = from
    const isBus = /^\/[^/]+\/bus$/.test(url.replace(/\/{2,}/g, '/'))
    const forwarded = [headers['x-forwarded-for'], socket.remoteAddress].filter(Boolean).join(', ')
    const more = { 'x-forwarded-for': forwarded, 'x-forwarded-proto': headers['x-forwarded-proto'] ?? scheme }
    const passed = request(
      `${isBus ? node : trytond}${url}`,
      { method, headers: { ...headers, ...more }, localAddress: address, agent: false },
      (response) => {
        to.writeHead(response.statusCode ?? 0, response.headers)
        response.pipe(to)
      },
    )
    passed.on('error', () => to.destroy())
    from.pipe(passed)
  })
  await new Promise<void>((resolve) => server.listen(0, address, resolve))
  t.teardown(async () => {
    server.closeAllConnections()
    await new Promise((resolve) => server.close(resolve))
  })
  return `http://${address}:${(server.address() as AddressInfo).port}`
}
