import type { Secrets } from '../auth/secrets.js'
import type { CreateBackend } from '../backend/backend.js'
import { Mesh, type MeshOptions } from '../backend/mesh/mesh.js'
import { type LimitOverrides, type Limits, limitsFor } from '../config/limits.js'
import type { Options } from '../config/options.js'
import { readSecrets } from '../config/secrets.js'
import { addressOf, resolveOptions } from '../config/validate.js'
import { BusError } from '../core/errors.js'
import { loadPg } from '../protocols/tryton/pg-listener.js'
import type { ProcessRole } from './node.js'
import { Node } from './node.js'

export const meshOptionsFor = ({ cluster, join, observe, peerListen }: Options, limits: Limits): MeshOptions => ({
  cluster,
  join,
  observe,
  listen: addressOf(peerListen),
  limits: limits.peer,
})

/** Loads the code for JetStream only if the options ask for it. */
const backendFor = async (options: Options, limits: Limits, role?: ProcessRole): Promise<CreateBackend> => {
  const mesh = meshOptionsFor(options, limits)
  if (role?.part === 'worker') return workerBackend(mesh, role.member)
  if (options.jetstream === '') return (parts) => new Mesh(mesh, parts)
  const { loadJetStream } = await import('../backend/jetstream/jetstream-backend.js')
  return loadJetStream({ ...options, ...limits.jetStream })
}

/** Follows the member on this machine. */
const workerBackend =
  (mesh: MeshOptions, member: string): CreateBackend =>
  (parts) => {
    const tls = parts.tls && { ...parts.tls, isLocal: true }
    return new Mesh({ ...mesh, listen: undefined, join: [], observe: [member] }, { ...parts, tls })
  }

/** Starts a node, or one process of a node. Only a worker passes `secrets`: it reads no files. */
export const startNode = async (
  given: Partial<Options>,
  role?: ProcessRole,
  overrides?: LimitOverrides,
  secrets?: Secrets,
): Promise<Node> => {
  const options = resolveOptions(given)
  if (options.trytonListen.length > 0) await loadPg()
  const limits = limitsFor(options, overrides)
  const createBackend = await backendFor(options, limits, role)
  const node = new Node({ options, limits, secrets: secrets ?? (await readSecrets(options)), createBackend, role })
  await node.start()
  return node
}

/** Starts a node and returns it once it listens. It becomes ready later: after joining a cluster or founding one. */
export const createNode = async (given: Partial<Options> = {}): Promise<Node> => {
  if (given.workers) throw new BusError('bad_option', 'workers are processes: start them with carillon start')
  return await startNode(given)
}
