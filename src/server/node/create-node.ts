// Assembles a node from its options: chooses the backend (mesh, worker or JetStream), reads the secrets and starts the
// node.

import { refuseOption } from '../../shared/errors.js'
import { Mesh, type MeshOptions } from '../cluster/mesh/mesh.js'
import type { CreateBackend } from '../cluster/transport.js'
import { type LimitOverrides, type Limits, limitsFor, limitsVariable } from '../config/limits.js'
import type { Options } from '../config/options.js'
import { readSecrets } from '../config/secrets.js'
import { resolveOptions } from '../config/validate.js'
import { loadPg } from '../protocols/tryton/index.js'
import { parseAddress } from '../runtime/address.js'
import { type NodeParts, NodeRuntime, type ProcessRole } from './node.js'

/**
 * The parts that a caller may give to a node. `secrets` is given only to a worker process, which gets them from the
 * main process instead of reading files.
 */
interface GivenParts extends Partial<Omit<NodeParts, 'options' | 'limits' | 'createBackend'>> {
  readonly overrides?: LimitOverrides | undefined
}

export const meshOptionsFor = ({ cluster, join, observe, peerListen }: Options, limits: Limits): MeshOptions => ({
  cluster,
  join,
  observe,
  listen: parseAddress(peerListen),
  limits: limits.peer,
})

/** Returns the factory of the backend that the options choose. The JetStream code is loaded only if it is needed. */
const backendFor = async (options: Options, limits: Limits, role?: ProcessRole): Promise<CreateBackend> => {
  const mesh = meshOptionsFor(options, limits)
  if (role?.part === 'worker') return workerBackend(mesh, role.member)
  if (options.jetstream === '') return (parts) => new Mesh(mesh, parts)
  const { loadJetStream } = await import('../cluster/jetstream/jetstream-transport.js')
  return loadJetStream({ ...options, ...limits.jetStream })
}

/**
 * Returns the backend of a worker process. The worker copies messages from its node's main process, without being a
 * cluster member itself.
 */
const workerBackend =
  (mesh: MeshOptions, member: string): CreateBackend =>
  (parts) => {
    const tls = parts.tls && { ...parts.tls, isLocal: true }
    return new Mesh({ ...mesh, listen: undefined, join: [], observe: [member] }, { ...parts, tls })
  }

/** Starts a node with options that have already been validated. An empty `listen` or `peerListen` opens no port. */
export const startWith = async (options: Options, { overrides, ...parts }: GivenParts): Promise<NodeRuntime> => {
  // Bun replaces the `ws` package by an implementation that reorders the frames between nodes.
  if (process.versions['bun'])
    refuseOption('a node cannot run on Bun: start it with Node.js, and connect with carillon/client')
  if (options.trytonListen.length > 0) await loadPg()
  const limits = limitsFor(options, overrides ?? JSON.parse(process.env[limitsVariable] || '{}'))
  const createBackend = await backendFor(options, limits, parts.role)
  const secrets = parts.secrets ?? (await readSecrets(options))
  const node = new NodeRuntime({ ...parts, options, limits, secrets, createBackend })
  await node.start()
  return node
}

/** Validates the options and starts a node, or one process of a node. */
export const startNode = async (given: Partial<Options>, parts: GivenParts = {}): Promise<NodeRuntime> =>
  await startWith(resolveOptions(given), parts)
