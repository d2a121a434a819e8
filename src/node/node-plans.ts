import { randomBytes, randomInt } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { fileURLToPath } from 'node:url'
import { Failure } from '../cli/failure.js'
import { asArguments, asVariables, clusterOptions, variableOf } from '../cli/flags.js'
import type { Options } from '../config/options.js'
import type { ProcessPlan } from '../runtime/supervised-process.js'

export interface Ports {
  readonly nodes: number
  /** Port of the first node. 0 picks free ports. */
  readonly port: number
  readonly peerPort: number
}

/** Name and ports of a node on this machine. */
export interface Place {
  readonly name: string
  readonly port: number
  readonly peerPort: number
}

export const host = '127.0.0.1'

/** Operating systems give higher ports to outgoing connections. These could take a free port before a node listens. */
const freePorts = { first: 10_000, end: 32_768 }
let nextPort = randomInt(freePorts.first, freePorts.end)

/** Checks that nothing listens on a port and returns it. Port 0 finds a free one, and another one each time. */
export const freePort = async (port: number, address = host): Promise<number> => {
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

const failureFor = (port: number, { code }: NodeJS.ErrnoException): Failure => {
  const words = code === 'EADDRINUSE' ? 'is in use: end what listens there, or choose' : `(${code}): choose`
  return new Failure(1, `port ${port} of ${host} ${words} other ports: npm start -- --port 7410 --peer-port 7510`)
}

export const placesFor = async ({ nodes, port, peerPort }: Ports): Promise<readonly Place[]> => {
  const ports = Array.from({ length: 2 * nodes }, (_, i) => {
    const first = i < nodes ? port : peerPort
    return first === 0 ? 0 : first + (i % nodes)
  })
  const fixed = ports.filter((each) => each !== 0)
  if (new Set(fixed).size < fixed.length)
    throw new Failure(2, 'the ports from --port on and those from --peer-port on overlap')
  if (fixed.some((each) => each > 65_535)) throw new Failure(2, 'there are no ports above 65535')
  const free = await Promise.all(
    ports.map((port) => freePort(port).catch((error) => Promise.reject(failureFor(port, error)))),
  )
  return Array.from({ length: nodes }, (_, i) => ({
    name: `node-${i + 1}`,
    port: free[i] ?? 0,
    peerPort: free[nodes + i] ?? 0,
  }))
}

export const urlOf = ({ port }: Place): string => `http://${host}:${port}`

/**
 * Passes a new secret of the cluster and the private options in the environment, because every user can read the
 * arguments of a process.
 */
export const environmentFor = (given: Partial<Options>): NodeJS.ProcessEnv => {
  const env: NodeJS.ProcessEnv = { ...process.env }
  for (const name of clusterOptions) delete env[variableOf(name)]
  delete env.CARILLON_CONFIG
  return { ...env, [variableOf('secret')]: randomBytes(32).toString('base64url'), ...asVariables(given) }
}

/**
 * Keeps the young generation of the heap small. A waiting client then takes a third less memory. The systemd unit and
 * the Dockerfile set the same option. A size in `NODE_OPTIONS` replaces it.
 */
export const heapOption = '--max-semi-space-size=2'

/** Arguments with which Node.js runs this command line as a node. */
export const nodeProgram: readonly string[] = [
  ...(/--max.semi.space.size/.test(process.env['NODE_OPTIONS'] ?? '') ? [] : [heapOption]),
  ...process.execArgv,
  fileURLToPath(new URL('../../bin/carillon.js', import.meta.url)),
]

/** Plans a node that joins the others and ends with this process. `program` replaces this command line in tests. */
export const nodePlanFor = (
  place: Place,
  places: readonly Place[],
  given: Partial<Options>,
  env: NodeJS.ProcessEnv,
  program: readonly string[] = [...nodeProgram, 'start'],
): ProcessPlan => {
  const peers = {
    peerListen: `${host}:${place.peerPort}`,
    join: places.filter(({ name }) => name !== place.name).map((other) => `${host}:${other.peerPort}`),
  }
  const own: Partial<Options> = { listen: `${host}:${place.port}`, name: place.name, ...(given.jetstream ? {} : peers) }
  const all = { drainTimeout: 3, logFormat: 'text' as const, ...given, ...own }
  const args = [...program, '--tethered', ...asArguments(all)]
  return { name: place.name, command: process.execPath, args, env }
}

/** Plans observers that follow any of these members. */
export const observerPlansFor = (
  places: readonly Place[],
  members: readonly Place[],
  given: Partial<Options>,
  env: NodeJS.ProcessEnv,
  program?: readonly string[],
): readonly (ProcessPlan & { readonly url: string })[] => {
  const options = { ...given, observe: members.map(({ peerPort }) => `${host}:${peerPort}`) }
  return places.map((place, i) => ({
    ...nodePlanFor({ ...place, name: `observer-${i + 1}` }, [], options, env, program),
    url: urlOf(place),
  }))
}
