import { randomInt } from 'node:crypto'
import type { LookupAddress } from 'node:dns'
import { lookup } from 'node:dns/promises'
import { once } from 'node:events'
import { createServer, isIP, isIPv4, type ListenOptions, type Server } from 'node:net'

type LookupAll = (host: string, options: { readonly all: true }) => Promise<readonly LookupAddress[]>

/**
 * Returns the IP addresses of a host to listen on, IPv4 first. `localhost` is often both 127.0.0.1 and ::1, and clients
 * may try only one of them.
 */
export const addressesOf = async (host: string, lookupAll: LookupAll = lookup): Promise<readonly string[]> => {
  if (isIP(host) !== 0) return [host]
  const found = await lookupAll(host, { all: true }).catch(() => [])
  const addresses = [...new Set(found.map(({ address }) => address))]
  const sorted = [...addresses.filter(isIPv4), ...addresses.filter((address) => !isIPv4(address))]
  // Without an address, listening fails with an error that names the host.
  return sorted.length > 0 ? sorted : [host]
}

/**
 * True if each process can have its own socket on a port, and the system spreads the connections. Node.js 20 has no
 * option for it, and other systems work differently.
 */
const hasReusePort = ((): boolean => {
  const [major = 0, minor = 0] = process.versions.node.split('.').map(Number)
  const isNew = major >= 24 || (major === 23 && minor >= 1) || (major === 22 && minor >= 12)
  return process.platform === 'linux' && isNew
})()

/**
 * Options of a worker's server. Without `reusePort`, node:cluster gives all workers the same socket. That spreads the
 * connections less evenly, until the fuller workers have moved some.
 */
export const sharedPort = hasReusePort ? { reusePort: true, exclusive: true } : {}

const unavailable = new Set(['EADDRNOTAVAIL', 'EAFNOSUPPORT'])

/**
 * Listens on more addresses, and passes their connections to `server`. Ignores addresses that this machine lacks,
 * because hosts files often name ::1 although IPv6 is off.
 */
export const listenToo = async (
  server: Server,
  hosts: readonly string[],
  options: ListenOptions,
): Promise<readonly Server[]> =>
  (await Promise.all(hosts.map((host) => listenAt(server, { ...options, host })))).filter(
    (other) => other !== undefined,
  )

const listenAt = (server: Server, options: ListenOptions): Promise<Server | undefined> =>
  new Promise((resolve, reject) => {
    const own = { allowHalfOpen: true, noDelay: true }
    const other = createServer(own, (socket) => server.emit('connection', socket))
    if (server.maxConnections) other.maxConnections = server.maxConnections
    other.on('error', (error: NodeJS.ErrnoException) =>
      unavailable.has(error.code ?? '') ? resolve(undefined) : reject(error),
    )
    other.listen({ backlog: 4096, ...options }, () => resolve(other))
  })

/** Operating systems give higher ports to outgoing connections. These could take a free port before a node listens. */
const freePorts = { first: 10_000, end: 32_768 }
let nextPort = randomInt(freePorts.first, freePorts.end)

/** Checks that nothing listens on a port and returns it. Port 0 finds a free one, and another one each time. */
export const freePort = async (port: number, address = '127.0.0.1'): Promise<number> => {
  if (port === 0) nextPort = nextPort + 1 < freePorts.end ? nextPort + 1 : freePorts.first
  const wanted = port || nextPort
  try {
    const server = createServer().listen(wanted, address)
    await once(server, 'listening')
    await new Promise((resolve) => server.close(resolve))
    return wanted
  } catch (error) {
    if (port === 0 && (error as NodeJS.ErrnoException).code === 'EADDRINUSE') return freePort(port, address)
    throw error
  }
}
