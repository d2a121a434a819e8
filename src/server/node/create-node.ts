// Assembles a node from its options: chooses the transport (mesh, worker or JetStream), reads the secrets and starts
// the node.

import { refuseOption } from '../../shared/errors.js'
import { Mesh, type MeshOptions } from '../cluster/mesh/mesh.js'
import type { CreateClusterTransport } from '../cluster/transport.js'
import { type LimitOverrides, type Limits, limitsFor, limitsVariable } from '../config/limits.js'
import type { Options } from '../config/options.js'
import { withholdsPeerPort } from '../config/peer-port.js'
import { readSecrets } from '../config/secrets.js'
import { resolveOptions } from '../config/validate.js'
import { parseAddress } from '../runtime/address.js'
import { loadPg } from '../runtime/postgres.js'
import { type NodeParts, NodeRuntime } from './node.js'

/**
 * The parts that a caller may give to a node. `secrets` is given only to a worker process, which gets them from the
 * main process instead of reading files.
 */
interface OptionalParts extends Partial<Omit<NodeParts, 'options' | 'limits' | 'createTransport'>> {
  readonly overrides?: LimitOverrides | undefined
  readonly localSecret?: Uint8Array
}

export const meshOptionsFor = (
  { cluster, join, quorum, observe, peerListen }: Options,
  limits: Limits,
): MeshOptions => ({
  cluster,
  join,
  quorum,
  observe,
  listen: parseAddress(peerListen),
  limits: limits.peer,
})

/** Returns the factory of the transport that the options choose. The JetStream code is loaded only if it is needed. */
const loadTransport = async (
  options: Options,
  limits: Limits,
  { role, authenticate }: OptionalParts,
): Promise<CreateClusterTransport> => {
  const mesh = meshOptionsFor(options, limits)
  if (role?.part === 'worker') return createWorkerTransport(mesh, role.member)
  if (withholdsPeerPort(options, authenticate !== undefined)) {
    // Workers still need a port. Only they know its secret: see `LiveConfig.peerSecrets`.
    const listen = role && { host: '127.0.0.1', port: 0 }
    return (parts) => new Mesh({ ...mesh, listen }, parts)
  }
  if (options.jetstream === '') return (parts) => new Mesh(mesh, parts)
  const { loadJetStream } = await import('../cluster/jetstream/jetstream-transport.js')
  return loadJetStream({ ...options, ...limits.jetStream })
}

/**
 * Returns the transport of a worker process. The worker copies messages from its node's main process, without being a
 * cluster member itself.
 */
const createWorkerTransport =
  (mesh: MeshOptions, member: string): CreateClusterTransport =>
  (parts) => {
    const tls = parts.tls && { ...parts.tls, isLocal: true }
    return new Mesh({ ...mesh, listen: undefined, observe: [member] }, { ...parts, tls })
  }

/** Starts a node with options that have already been validated. An empty `listen` or `peerListen` opens no port. */
export const startWith = async (
  options: Options,
  { overrides, localSecret, ...parts }: OptionalParts,
): Promise<NodeRuntime> => {
  // Bun replaces the `ws` package by an implementation that reorders the frames between nodes.
  if (process.versions['bun'])
    refuseOption('a node cannot run on Bun: start it with Node.js, and connect with carillon/client')
  if (options.outbox !== '' || options.trytonListen.length > 0) await loadPg()
  const limits = limitsFor(options, overrides ?? JSON.parse(process.env[limitsVariable] || '{}'))
  const createTransport = await loadTransport(options, limits, parts)
  const secrets = parts.secrets ?? { ...(await readSecrets(options)), ...(localSecret && { localSecret }) }
  const node = new NodeRuntime({ ...parts, options, limits, secrets, createTransport })
  await node.start()
  return node
}

/** Validates the options and starts a node, or one process of a node. */
export const startNode = async (given: Partial<Options>, parts: OptionalParts = {}): Promise<NodeRuntime> =>
  await startWith(resolveOptions(given), parts)
