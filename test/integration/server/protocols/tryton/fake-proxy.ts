// A reverse proxy before trytond and a node.
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { forward } from '../../../../support/forward.js'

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
    const { url = '', headers, socket } = from
    const isBus = /^\/[^/]+\/bus$/.test(url.replace(/\/{2,}/g, '/'))
    const forwarded = [headers['x-forwarded-for'], socket.remoteAddress].filter(Boolean).join(', ')
    const more = { 'x-forwarded-for': forwarded, 'x-forwarded-proto': headers['x-forwarded-proto'] ?? scheme }
    const options = { headers: { ...headers, ...more }, localAddress: address, agent: false }
    forward(from, to, `${isBus ? node : trytond}${url}`, options)
  })
  await new Promise<void>((resolve) => server.listen(0, address, resolve))
  t.teardown(async () => {
    server.closeAllConnections()
    await new Promise((resolve) => server.close(resolve))
  })
  return `http://${address}:${(server.address() as AddressInfo).port}`
}
