// Plans and starts nodes on this machine, for the commands `cluster`, `bench` and `verify`.
import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { computeMaxMembers } from '../../core/cluster/quorum.js'
import type { Status } from '../../core/status.js'
import { adminSettings } from '../../server/auth/api-key-lines.js'
import { hasStateFile, type Options } from '../../server/config/options.js'
import { asArguments, asVariables, clusterOptions } from '../../server/config/sources.js'
import { toVariableName } from '../../server/config/variables.js'
import { LocalCluster, type NodePlan } from '../../server/node/local-cluster.js'
import { localNodesVariable } from '../../server/node/process-memory.js'
import { freePort } from '../../server/runtime/listening.js'
import { resolveInDist } from '../../server/runtime/package-files.js'
import { execArgvOfNode } from '../../server/runtime/supervised-process.js'
import { missing } from '../../shared/missing.js'
import { readUserToken, requestCluster } from './client.js'
import { CommandError, printMessage } from './terminal.js'

export const host = '127.0.0.1'

export interface Layout {
  /** The number of cluster members, not counting observers. */
  readonly nodes: number
  readonly observers?: number
  /**
   * The client port of the first node; further nodes count up from it. If it is 0 or missing, free ports are picked.
   */
  readonly port?: number
  readonly peerPort?: number
}

/** Name and ports of a node on this machine. */
interface LocalPlacement {
  readonly name: string
  readonly port: number
  readonly peerPort: number
  readonly observes: boolean
  /** True if the client port was picked for this run. A default state file would never be found again. */
  readonly isTemporary?: boolean
}

/** Returns `port` if it is free, or any free port if `port` is 0. Otherwise ends the command with advice. */
const findFreePort = (port: number): Promise<number> =>
  freePort(port).catch(({ code }: NodeJS.ErrnoException) => {
    const problem = code === 'EADDRINUSE' ? 'is in use' : `cannot be used (${code})`
    throw new CommandError(1, `${host}:${port} ${problem}. Choose other ports: --port 7410 --peer-port 7510`)
  })

/** Chooses the name and ports of each member, and then of each observer. Fails if one of the ports is in use. */
export const choosePlacements = async ({
  nodes,
  observers = 0,
  port = 0,
  peerPort = 0,
}: Layout): Promise<LocalPlacement[]> => {
  const count = nodes + observers
  const countFrom = (first: number): number[] => Array.from({ length: count }, (_, i) => (first === 0 ? 0 : first + i))
  const ports = [...countFrom(port), ...countFrom(peerPort)]
  const fixed = ports.filter((each) => each !== 0)
  if (new Set(fixed).size < fixed.length) throw new CommandError(2, 'the ranges of --port and --peer-port overlap')
  if (fixed.some((each) => each > 65_535))
    throw new CommandError(2, 'ports must not exceed 65535: lower --port or --peer-port')

  const free = await Promise.all(ports.map(findFreePort))
  return Array.from({ length: count }, (_, i) => ({
    name: i < nodes ? `node-${i + 1}` : `observer-${i + 1 - nodes}`,
    port: free[i] ?? missing(),
    peerPort: free[count + i] ?? missing(),
    observes: i >= nodes,
    isTemporary: port === 0,
  }))
}

/**
 * Returns the environment variables for the nodes, including a new cluster secret and all options that are secret.
 * Secrets are not passed as flags, because every user of the machine can read a process's arguments.
 */
const createEnvironment = (nodeOptions: Partial<Options>, inherited: NodeJS.ProcessEnv): NodeJS.ProcessEnv => {
  const env: NodeJS.ProcessEnv = { ...inherited }
  for (const name of clusterOptions) delete env[toVariableName(name)]
  delete env.CARILLON_CONFIG
  return { ...env, [toVariableName('secret')]: randomBytes(32).toString('base64url'), ...asVariables(nodeOptions) }
}

/** Returns the `stateFile` of one node, which is '' for the default. */
const chooseStateFile = ({ name, observes, isTemporary }: LocalPlacement, options: Partial<Options>): string => {
  if (hasStateFile(options) && !observes) return `${options.stateFile}.${name}`
  return observes || isTemporary || options.stateFile ? 'off' : ''
}

const startProgram = [...execArgvOfNode, resolveInDist('bin/carillon.js'), 'start']

interface PlanOptions {
  /** The environment variables that the started node processes inherit. */
  readonly env?: NodeJS.ProcessEnv
  /** The Node.js arguments that start a node. Tests replace them to start nodes with deliberate bugs. */
  readonly program?: readonly string[] | undefined
  /**
   * Returns the port of a proxy through which other members must reach the named member, so that `verify` can cut
   * links.
   */
  readonly getProxyPort?: ((name: string) => number) | undefined
}

/**
 * Returns the command lines that start a local cluster: members that join each other, and observers that follow them.
 * The nodes exit when this process does.
 */
export const planNodes = (
  placements: readonly LocalPlacement[],
  nodeOptions: Partial<Options>,
  { env: inherited = process.env, program = startProgram, getProxyPort }: PlanOptions = {},
): readonly NodePlan[] => {
  const env = { ...createEnvironment(nodeOptions, inherited), [localNodesVariable]: `${placements.length}` }
  const members = placements.filter(({ observes }) => !observes)
  const { quorum, jetstream } = nodeOptions
  if (quorum && !jetstream && members.length > computeMaxMembers(quorum))
    throw new CommandError(2, `--quorum ${quorum} is too low for ${members.length} nodes: leave it out`)

  const directAddress = ({ peerPort }: LocalPlacement): string => `${host}:${peerPort}`
  const address = (placement: LocalPlacement): string =>
    getProxyPort ? `${host}:${getProxyPort(placement.name)}` : directAddress(placement)
  const listPeers = (placement: LocalPlacement): Partial<Options> => {
    const peerListen = directAddress(placement)
    if (placement.observes) return { peerListen, observe: members.map(directAddress) }
    if (jetstream) return {}
    const join = members.filter((other) => other !== placement).map(address)
    return { peerListen, join, ...(getProxyPort && { advertise: address(placement) }) }
  }

  return placements.map((placement) => {
    const { name, observes } = placement
    const listen = `${host}:${placement.port}`
    const own = { name, listen, stateFile: chooseStateFile(placement, nodeOptions) }
    const options = { drainTimeout: 3, logFormat: 'text', ...nodeOptions, ...own, ...listPeers(placement) } as const
    const args = [...program, '--tethered', ...asArguments(options)]
    return { name, command: process.execPath, args, env, url: `http://${listen}`, observes }
  })
}

/** Starts the nodes and prints their output. The promise `failed` rejects if a node cannot be started. */
export const runNodes = (plans: readonly NodePlan[], onMessage: (message: unknown) => void = () => {}) => {
  let fail: (failure: CommandError) => void = () => {}
  const failed = new Promise<never>((_, reject) => {
    fail = reject
  })
  // Avoid an unhandled rejection, because the caller may be awaiting something else when a node fails.
  failed.catch(() => {})
  const cluster = new LocalCluster(plans, ({ name }) => ({
    onLine: (line) => printMessage(`${name} | ${line}`),
    onMessage,
    onCrash: (how, restartMs) => {
      if (restartMs === undefined) fail(new CommandError(1, `${name} exited ${how} before it was ready`))
      else printMessage(`carillon: ${name} exited ${how}; restarting it in ${restartMs / 1000} s`)
    },
  }))
  cluster.start()
  return { cluster, failed }
}

/**
 * Returns the names of the cluster's current members as this node sees them, or an empty list if the node does not
 * respond or is not ready.
 */
export const fetchView = async (url: string): Promise<readonly string[]> => {
  try {
    const { ready, view }: Status = JSON.parse((await requestCluster([url], 1000)).text)
    return ready ? view.members.toSorted() : []
  } catch {
    return []
  }
}

const formationTimeoutMs = 60_000
const checkMs = 100

/** Starts nodes on free ports, and resolves when they have formed one cluster. CARILLON_TOKEN is their admin key. */
export const startCluster = async (layout: Layout, options: Partial<Options> = {}): Promise<LocalCluster> => {
  const { auth = 'none' } = options
  const access = auth === 'none' ? {} : { apiKey: `${readUserToken()} ${adminSettings}` }
  const plans = planNodes(await choosePlacements(layout), { logLevel: 'warn', ...access, ...options })
  const { cluster, failed } = runNodes(plans)
  const deadline = performance.now() + formationTimeoutMs
  const isFormed = async (): Promise<boolean> => {
    const views = await Promise.all(cluster.urls.map(fetchView))
    return views.every(({ length }) => length === layout.nodes)
  }
  try {
    while (!(await isFormed())) {
      if (performance.now() > deadline)
        throw new CommandError(1, 'the nodes did not form a cluster: check their output')
      await Promise.race([sleep(checkMs), failed])
    }
    return cluster
  } catch (error) {
    await cluster.stop()
    throw error
  }
}
