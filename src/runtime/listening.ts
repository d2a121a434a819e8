import { randomInt } from 'node:crypto'
import type { LookupAddress } from 'node:dns'
import { lookup } from 'node:dns/promises'
import { once } from 'node:events'
import { createServer, isIP, isIPv4, type ListenOptions, type Server, type ServerOpts } from 'node:net'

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
export const sharedPort = hasReusePort ? { reusePort: true } : { exclusive: false }

/** Options of every port. Without `exclusive`, node:cluster and pm2 would share it between nodes without a word. */
export const ownPort = { backlog: 4096, exclusive: true }

const unavailable = new Set(['EADDRNOTAVAIL', 'EAFNOSUPPORT'])

/**
 * Listens on more addresses, and passes their connections to `server`. Ignores addresses that this machine lacks,
 * because hosts files often name ::1 although IPv6 is off.
 */
export const listenToo = async (
  server: Server,
  hosts: readonly string[],
  options: ListenOptions,
  sockets: ServerOpts = { allowHalfOpen: true, noDelay: true },
): Promise<readonly Server[]> => {
  const listenAt = (host: string): Promise<readonly Server[]> =>
    new Promise((resolve, reject) => {
      const other = createServer(sockets, (socket) => server.emit('connection', socket))
      other.on('error', (error: NodeJS.ErrnoException) =>
        unavailable.has(error.code ?? '') ? resolve([]) : reject(error),
      )
      other.listen({ ...ownPort, ...options, host }, () => resolve([other]))
    })
  return (await Promise.all(hosts.map(listenAt))).flat()
}

/** Operating systems give higher ports to outgoing connections. These could take a free port before a node listens. */
const freePorts = { first: 10_000, end: 32_768 }
let nextPort = randomInt(freePorts.first, freePorts.end)

/** Checks that nothing listens on a port and returns it. Port 0 finds a free one, and another one each time. */
export const freePort = async (port: number, address = '127.0.0.1'): Promise<number> => {
  if (port === 0) nextPort = nextPort + 1 < freePorts.end ? nextPort + 1 : freePorts.first
  const wanted = port || nextPort
  try {
    const server = createServer().listen({ ...ownPort, port: wanted, host: address })
    await once(server, 'listening')
    await new Promise((resolve) => server.close(resolve))
    return wanted
  } catch (error) {
    if (port === 0 && (error as NodeJS.ErrnoException).code === 'EADDRINUSE') return freePort(port, address)
    throw error
  }
}

/**
 * Checks a port for workers, and keeps other nodes with workers from it while this process runs. `reusePort` would let
 * them share it. The lock is a socket in the abstract namespace of Linux.
 */
export const reservePort = async (wanted: number, address: string | undefined): Promise<number> => {
  const port = await freePort(wanted, address)
  if (process.platform !== 'linux') return port
  const lock = createServer((socket) => socket.destroy()).listen(`\0carillon ${address} ${port}`)
  await once(lock.unref(), 'listening').catch((error) => {
    if (error.code === 'EADDRINUSE') throw Object.assign(error, { address, port })
  })
  return port
}
