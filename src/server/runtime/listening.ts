// Opens a server's port on all addresses of a host name.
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
export const resolveAddresses = async (host: string, lookupAll: LookupAll = lookup): Promise<readonly string[]> => {
  if (isIP(host) !== 0) return [host]
  const found = await lookupAll(host, { all: true }).catch(() => [])
  const addresses = [...new Set(found.map(({ address }) => address))]
  const sorted = [...addresses.filter(isIPv4), ...addresses.filter((address) => !isIPv4(address))]
  // If the lookup found nothing, return the host name, so that `listen` fails with an error that names the host.
  return sorted.length > 0 ? sorted : [host]
}

/**
 * True if each worker can open its own socket on a shared port (SO_REUSEPORT), so that the kernel spreads connections
 * over the workers. Only Linux does that.
 */
const hasReusePort = process.platform === 'linux'

/**
 * The `listen` options for the client port that all worker processes share. Where `reusePort` is unavailable,
 * node:cluster gives all workers the same socket, which spreads connections less evenly.
 */
export const sharedPort = hasReusePort ? { reusePort: true } : { exclusive: false }

/**
 * The `listen` options for a port that is not shared between workers. Without `exclusive`, node:cluster and pm2 would
 * silently let two nodes share the port.
 */
export const ownPort = { backlog: 4096, exclusive: true }

const unavailable = new Set(['EADDRNOTAVAIL', 'EAFNOSUPPORT'])

/**
 * Listens on further IP addresses of the same host name, and passes their connections to `server`. Addresses that this
 * machine lacks are ignored, because hosts files often list ::1 although IPv6 is turned off.
 */
export const listenOnOtherAddresses = async (
  server: Server,
  hosts: readonly string[],
  options: ListenOptions,
  sockets: ServerOpts = { allowHalfOpen: true, noDelay: true },
): Promise<readonly Server[]> => {
  const listenAt = (host: string): Promise<readonly Server[]> =>
    new Promise((resolve, reject) => {
      const other = createServer(sockets, (socket) => server.emit('connection', socket))
      other.on('error', (error: NodeJS.ErrnoException) => {
        if (unavailable.has(error.code ?? '')) resolve([])
        else reject(error)
      })
      other.listen({ ...ownPort, ...options, host }, () => resolve([other]))
    })
  return (await Promise.all(hosts.map(listenAt))).flat()
}

/**
 * The range in which free ports are sought. It begins above 10080, the highest port to which `fetch` and browsers
 * refuse to connect (https://fetch.spec.whatwg.org/#port-blocking). It ends below the ephemeral range, where an
 * outgoing connection could take the port before the node listens on it.
 */
export const freePorts = { first: 10_081, end: 32_768 }
let nextPort = randomInt(freePorts.first, freePorts.end)

/**
 * Locks a name for as long as this process runs. Throws EADDRINUSE if it is locked already. The lock is a Unix socket
 * in the abstract namespace of Linux. On other systems, this does nothing.
 */
const lock = async (name: string): Promise<void> => {
  if (process.platform !== 'linux') return
  const server = createServer((socket) => socket.destroy()).listen(`\0carillon ${name}`)
  await once(server.unref(), 'listening').catch((error) => {
    if (error.code === 'EADDRINUSE') throw error
  })
}

/**
 * Checks that nothing listens on the port, and returns the port. For port 0, returns a free port that no call has
 * returned before. On Linux, that includes the calls of other running processes.
 */
export const freePort = async (port: number, address = '127.0.0.1'): Promise<number> => {
  // If the caller accepts any port (0), try the next port of the range `freePorts`. After its last port comes its
  // first.
  if (port === 0) nextPort = nextPort + 1 < freePorts.end ? nextPort + 1 : freePorts.first
  const candidate = port || nextPort
  try {
    if (port === 0) await lock(`chosen ${candidate}`)
    const server = createServer().listen({ ...ownPort, port: candidate, host: address })
    await once(server, 'listening')
    await new Promise((resolve) => server.close(resolve))
    return candidate
  } catch (error) {
    if (port === 0 && (error as NodeJS.ErrnoException).code === 'EADDRINUSE') return freePort(port, address)
    throw error
  }
}

/**
 * Checks that the port that the worker processes will share is free, and locks it for as long as this process runs.
 * Without the lock, `reusePort` would let the workers of a second node bind the same port.
 */
export const reservePort = async (candidate: number, address: string | undefined): Promise<number> => {
  const port = await freePort(candidate, address)
  await lock(`${address} ${port}`).catch((error) => Promise.reject(Object.assign(error, { address, port })))
  return port
}
