// Decides from the replies to a survey which processes are missing, and which of those cannot be serving users.
import type { NodeId } from './log/node-id.js'
import type { ExcludedMember, Status } from './status.js'

export interface KnownNode {
  readonly id: NodeId
  readonly name: string
  /** False if the process is unlikely to reply. A survey does not wait for such a process. */
  readonly isRunning: boolean
}

/** What a process says about the cluster in each reply, so that the querying process can tell who is missing. */
export interface ClusterReport {
  readonly id: NodeId
  readonly name: string
  readonly known: readonly KnownNode[]
  /** The observers that have told the sender that they stop. Other processes may still list them in `known`. */
  readonly left?: readonly NodeId[]
  /** Present if the sender is a member that holds a lease, or is connected to NATS. */
  readonly excluded?: readonly ExcludedMember[] | undefined
}

/** Returns the report of the process with this id and name. For a worker, `status` is that of its whole node. */
export const describeCluster = ({ id, name }: Pick<KnownNode, 'id' | 'name'>, status: Status): ClusterReport => {
  const { name: node, members, observers = [], absent_observers: absent = [], workers = [] } = status
  const present = members.filter(({ state }) => state !== 'left')
  const known = [
    { id, name, isRunning: true },
    ...present.map(({ id, name, state }) => ({ id, name, isRunning: state === 'alive' || state === 'partitioned' })),
    ...observers.map(({ id, name }) => ({ id, name, isRunning: true })),
    ...absent.map(({ id, name }) => ({ id, name, isRunning: false })),
    ...workers.map(({ id, name }) => ({ id, name: `${node} ${name}`, isRunning: true })),
  ]
  const left = absent.filter(({ hasLeft }) => hasLeft).map(({ id }) => id)
  return { id, name, known, left, excluded: status.excluded_members }
}

/** Returns the processes that are listed in `replies`, but have no reply in `present`, and have not left. */
export const findMissing = (
  replies: readonly ClusterReport[],
  present: readonly ClusterReport[],
): readonly KnownNode[] => {
  const left = replies.flatMap((reply) => reply.left ?? [])
  const ids = new Set([...present.map(({ id }) => id), ...left])
  return replies.flatMap(({ known }) => known.filter(({ id }) => !ids.has(id)))
}

/**
 * Returns, by name, for how much longer each process that has not confirmed a revocation may serve users. That is
 * Infinity unless every member that has confirmed it, and knows the process, has excluded it.
 */
export const findServingMs = (
  replies: readonly ClusterReport[],
  confirmed: readonly ClusterReport[],
): Map<string, number> => {
  const servingMs = new Map<string, number>()
  for (const { id, name } of findMissing(replies, confirmed)) {
    const witnesses = confirmed.filter(({ excluded, known }) => excluded && known.some((each) => each.id === id))
    const estimates = witnesses.map(
      ({ excluded }) => excluded?.find((each) => each.id === id)?.servingMs ?? Number.POSITIVE_INFINITY,
    )
    const longestMs = estimates.length > 0 ? Math.max(...estimates) : Number.POSITIVE_INFINITY
    servingMs.set(name, Math.max(longestMs, servingMs.get(name) ?? 0))
  }
  return servingMs
}
