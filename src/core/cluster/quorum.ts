// Decides whether a set of nodes may form a view under `--quorum` (rule R11 in core/mesh/README.md).
//
// Two majorities always share a node, and that node carries the acknowledged messages from one view into the next. A
// restarted node has lost its in-memory state, so it cannot carry those messages. As in the recovery protocol of
// Viewstamped Replication (Liskov and Cowling, 2012, section 4.3), it therefore gets a vote only after a quorum has
// admitted it to a view. `ViewChange` checks the quorum twice: before it proposes a view, using the states from gossip,
// and again when all members have responded.
import type { NodeId } from '../log/node-id.js'
import type { NamedNode, Roster, ViewId } from '../peer-messages.js'

/** A node that would be a member of the proposed view. */
export interface Voter extends NamedNode {
  /** The view that the voter installed last. Its ballot is 0 if the voter has never installed a view. */
  readonly view: ViewId
  readonly roster: Roster
}

export interface QuorumRules {
  readonly quorum: number
  /**
   * True if every member of the proposer's current view is either in the proposed view or has announced that it is
   * leaving. No newer view can then exist elsewhere.
   */
  readonly isHandedOver: boolean
  /** True if the nodes disagree about `--quorum`, as during the rolling restart that resizes a cluster. */
  readonly isResizing?: boolean
  /** True if the node with this id has left, was removed, or has been silent for `--dead-node-timeout`. */
  isDead(id: NodeId): boolean
  silentMs(id: NodeId): number
}

export interface Quorum {
  /** Absent nodes that may hold acknowledged messages. The view must wait until they return or are removed. */
  readonly awaited: readonly NamedNode[]
  /** The nodes that have a vote once the new view is installed. */
  readonly roster: Roster
}

/**
 * Counts how many of `voters` are listed in this roster of voting nodes. A voter from a separately founded cluster does
 * not count.
 */
const countVotes = ({ founder, nodes }: Roster, voters: readonly Voter[]): number => {
  const hasVote = ({ id, roster }: Voter): boolean => {
    const isSameCluster = roster.founder === founder || roster.nodes.length === 0
    return isSameCluster && nodes.some((node) => node.id === id)
  }
  return voters.filter(hasVote).length
}

/**
 * True if the voting node comes from a different cluster than `roster`, that is, from a cluster that was founded
 * separately.
 */
export const isForeignTo = ({ founder }: Roster, { view, roster }: Pick<Voter, 'view' | 'roster'>): boolean =>
  view.ballot > 0 && roster.nodes.length > 0 && roster.founder !== founder

/**
 * Decides whether these nodes may form a view, and returns that view's roster. The first of `voters` must be the
 * proposer, which is recorded as the cluster's founder if no voter has a roster yet.
 */
export const assessQuorum = (voters: readonly [Voter, ...Voter[]], rules: QuorumRules): Quorum => {
  const { quorum, isHandedOver, isResizing, isDead, silentMs } = rules
  const rosters = voters.map(({ roster }) => roster)
  // Check whether some voting node knows of a data loss that has not been reported to subscribers yet.
  const owesGap = rosters.some(({ hasLoss }) => hasLoss)
  if (quorum === 1) return { awaited: [], roster: { ...voters[0].roster, nodes: [], hasLoss: owesGap } }

  // Use the roster that gives these voters the most votes.
  const bestRoster = rosters.reduce((a, b) => (countVotes(b, voters) > countVotes(a, voters) ? b : a))
  const votes = countVotes(bestRoster, voters)
  // List the nodes of all rosters by name. `bestRoster` comes last, so that its entry wins if a name occurs twice.
  const listed = [...rosters, bestRoster].flatMap(({ nodes }) => nodes)
  const nodesByName = new Map(listed.map((node) => [node.name, node]))
  const isVoter = (name: string): boolean => voters.some((voter) => voter.name === name)
  const absent = [...nodesByName.values()].filter(({ id, name }) => !isDead(id) && !isVoter(name))

  // Check that these voters overlap with every earlier quorum. Having `quorum` votes guarantees an overlap. Fewer votes
  // also do if the quorum is large for the cluster, such as 2 of 2 or 3 of 4. But with fewer votes, no new node may be
  // added while another node is absent, because the absent node would keep computing quorums with the old cluster size.
  const keepsSize = absent.length === 0 || voters.every(({ name }) => nodesByName.has(name))
  const overlapsEarlierQuorums =
    nodesByName.size === 0 || votes >= quorum || (votes + quorum > nodesByName.size && keepsSize)
  const isSafe = overlapsEarlierQuorums || isHandedOver

  // Check whether the whole cluster is present, in which case there is nobody to wait for. `quorum` is meant to be
  // a majority, so the cluster has at most `2 * quorum - 1` nodes.
  const isComplete = voters.length >= 2 * quorum - 1
  const hasLoss = !isSafe || owesGap || voters.some((voter) => isForeignTo(bestRoster, voter))
  const nodes = [...absent, ...voters].map(({ id, name }) => ({ id, name, silentMs: silentMs(id) }))
  const awaited = isSafe || isComplete ? [] : absent

  // While the cluster is resized, `quorum` may be the majority of a smaller cluster. Two views could then each reach
  // their own quorum, so a view also needs a majority of all nodes.
  const lacksMajority = isResizing && !(isSafe && voters.length > absent.length)
  return { awaited: lacksMajority ? absent : awaited, roster: { founder: bestRoster.founder, nodes, hasLoss } }
}
