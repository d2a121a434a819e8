// Derives a node's minimum, the fewest members with which it serves, from `--quorum` and `--join`.
import { computeMajority, computeMaxMembers } from '../../../core/cluster/quorum.js'
import { refuseOption } from '../../../shared/errors.js'

export interface PeerSettings {
  /** The peer addresses of `--join`, through which this node finds its cluster. */
  readonly join: readonly string[]
  /** The value of `--quorum`, or 0 if it is not set. */
  readonly quorum: number
}

/** True if the node neither joins nor admits other members. */
export const isClusterOfOne = ({ join, quorum }: PeerSettings): boolean =>
  quorum === 1 || (quorum === 0 && join.length === 0)

/**
 * Returns `--quorum`, or else a majority of the nodes in `--join` together with this node, and at least two. An address
 * counts as one node, even if it stands for several. `isOwn` says whether an address leads to this node.
 */
export const computeMinimum = (settings: PeerSettings, isOwn: (address: string) => boolean): number => {
  if (isClusterOfOne(settings)) return 1
  if (settings.quorum > 0) return settings.quorum
  const others = new Set(settings.join.filter((address) => !isOwn(address)))
  return Math.max(2, computeMajority(others.size + 1))
}

/** Throws if a cluster of this node and `others` is too large for this minimum, so that two parts of it could serve. */
export const checkRoom = (minimum: number, others: readonly string[]): void => {
  const room = computeMaxMembers(minimum)
  if (others.length < room) return
  const size = room === 1 ? 'one' : `at most ${room}`
  refuseOption(
    `--join and --quorum are for a cluster of ${size}, but this node has ${others.join(', ')}: stop or remove nodes first`,
  )
}
