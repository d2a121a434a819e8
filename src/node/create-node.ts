import type { CreateBackend } from '../backend/backend.js'
import { Mesh } from '../backend/mesh/mesh.js'
import { meshOptionsFor, type Options, resolveOptions } from '../config/options.js'
import { readSecrets } from '../config/secrets.js'
import { BusError } from '../core/errors.js'
import { loadPg } from '../protocols/tryton/pg-listener.js'
import { Node } from './node.js'
import type { ProcessRole } from './process-role.js'

/** Loads the code for JetStream only if the options ask for it. */
const backendFor = async (options: Options, role?: ProcessRole): Promise<CreateBackend> => {
  if (role?.part === 'worker') return workerBackend(options, role.member)
  if (options.jetstream === '') return (parts) => new Mesh(meshOptionsFor(options), parts)
  const { loadJetStream } = await import('../backend/jetstream/jetstream-backend.js')
  return loadJetStream(options)
}

/** Follows the member on this machine. */
const workerBackend =
  (options: Options, member: string): CreateBackend =>
  (parts) => {
    const tls = parts.tls && { ...parts.tls, isLocal: true }
    return new Mesh({ ...meshOptionsFor(options), listen: undefined, join: [], observe: [member] }, { ...parts, tls })
  }

/** The member alone has these ports and connections. */
export const workerOverrides: Partial<Options> = { adminListen: '', trytonListen: [] }

/** Starts a node, or one process of a node. */
export const startNode = async (given: Partial<Options>, role?: ProcessRole): Promise<Node> => {
  const all = resolveOptions(given)
  const options = role?.part === 'worker' ? { ...all, ...workerOverrides } : all
  if (options.trytonListen.length > 0) await loadPg()
  const node = new Node(options, await readSecrets(options), await backendFor(options, role), role)
  await node.start()
  return node
}

/** Starts a node and returns it once it listens. It becomes ready later: after joining a cluster or founding one. */
export const createNode = async (given: Partial<Options> = {}): Promise<Node> => {
  if (given.workers) throw new BusError('bad_option', 'workers are processes: start them with carillon start')
  return await startNode(given)
}
