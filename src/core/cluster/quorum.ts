// Decides whether a set of nodes may form a view, and which new nodes it may admit (rules R10 to R12 in
// core/mesh/README.md).
//
// Two majorities always share a node, and that node carries the acknowledged messages from one view into the next. A
// restarted node has lost its in-memory state, so it cannot carry those messages. As in the recovery protocol of
// Viewstamped Replication (Liskov and Cowling, 2012, section 4.3), it therefore gets a vote only after a quorum has
// admitted it to a view. All voters belong to one history. `ViewChange` checks the quorum twice: before it proposes a
// view, using the states from gossip, and again when all members have responded.
import type { NodeId } from '../log/node-id.js'
import { compareViews, type NamedNode, type Roster, type RosterNode, type ViewId } from '../peer-messages.js'

export const computeMajority = (nodes: number): number => Math.floor(nodes / 2) + 1

/** Returns the largest size of a cluster whose nodes serve with as few as `minimum` members. See `admit`. */
export const computeMaxMembers = (minimum: number): number => (minimum === 1 ? 1 : 2 * minimum)

/** A node that would be a member of the proposed view. */
export interface Voter extends NamedNode {
  /** The view that the voter installed last. Its ballot is 0 if the voter has never installed a view. */
  readonly view: ViewId
  readonly roster: Roster
  /** The fewest members with which the voter serves. */
  readonly minimum: number
}

/** The voters of a view, beginning with its proposer. */
export type Voters = readonly [Voter, ...Voter[]]

/** Returns true if the node with this id has left, or was removed. Silence never counts, however long it lasts. */
type HasDeparted = (id: NodeId) => boolean

export interface QuorumRules {
  /**
   * True if every member of the proposer's current view is either in the proposed view or has announced that it is
   * leaving. No newer view can then exist elsewhere.
   */
  readonly isHandedOver: boolean
  readonly hasDeparted: HasDeparted
  /** Returns true if the node has announced that it stops. Unlike a removed node, it is sure to enter no further view. */
  readonly hasLeft: HasDeparted
}

export interface Quorum {
  /** The absent nodes, if the voters are too few without them. The view must wait until they return or are removed. */
  readonly awaited: readonly NamedNode[]
  /** The roster of the new view. */
  readonly nodes: readonly RosterNode[]
  /** True if the voters may lack acknowledged messages, so that their view begins a new history. */
  readonly isFork: boolean
  /** See `Roster.hasLoss`. */
  readonly hasLoss: boolean
}

/** Decides whether these nodes are a majority of the previous members, and returns the roster of their view. */
export const assessQuorum = (voters: Voters, { isHandedOver, hasDeparted, hasLeft }: QuorumRules): Quorum => {
  const previous = listPreviousMembers(voters)
  const isPresent = (node: NamedNode): boolean => hasName(voters, node)
  const isAbsent = (node: RosterNode): boolean => !isPresent(node) && !node.isGone && !hasDeparted(node.id)

  // The view change that has added or dropped nodes may have failed, and the others may then count differently. So the
  // voters need a majority both with and without those nodes, as in the joint consensus of Raft.
  const withAndWithoutNew = [previous, previous.filter(({ isNew }) => !isNew)]
  const electorates = withAndWithoutNew.flatMap((nodes) => [nodes, nodes.filter(({ isGone }) => !isGone)])
  const isMajority = electorates.every((nodes) => nodes.filter(isPresent).length > nodes.filter(isAbsent).length)
  const hasLatestMessages = isHandedOver || electorates.every((nodes) => overlapsEveryView(voters, nodes, hasLeft))

  const isNew = ({ name }: NamedNode): boolean =>
    previous.length > 0 && !previous.some((node) => node.name === name && !node.isNew && !node.isGone)
  const unaccounted = previous.filter((node) => !isPresent(node) && !hasLeft(node.id))
  const others = unaccounted.map((node) => ({ ...node, isGone: !isAbsent(node) }))
  const nodes = [
    ...others,
    ...voters.map((node) => ({ id: node.id, name: node.name, isNew: isNew(node), isGone: false })),
  ]
  return {
    awaited: isMajority && hasLatestMessages ? [] : previous.filter(isAbsent),
    nodes,
    isFork: !hasLatestMessages,
    hasLoss: !hasLatestMessages || voters.some(({ roster }) => roster.hasLoss),
  }
}

const hasName = (voters: Voters, { name }: NamedNode): boolean => voters.some((voter) => voter.name === name)

/** True if no view can have been formed without one of the voters, and these nodes are the previous members. */
const overlapsEveryView = (voters: Voters, nodes: readonly RosterNode[], hasLeft: HasDeparted): boolean => {
  const votes = countVotes(voters, nodes)
  const others = nodes.length - votes
  // Half of the votes suffice, as with one of two, if a node of the other half has restarted or left. Otherwise that
  // half may only be out of reach, and have removed this one. It must also be too small to found a cluster.
  const hasRestarted = nodes.filter((node) => hasName(voters, node)).length > votes
  const hasStopped = hasRestarted || nodes.some(({ id }) => hasLeft(id))
  const isHalfEnough = others === 0 || (hasStopped && others < findLowestMinimum(voters))
  return votes > others || (votes === others && isHalfEnough)
}

const findLowestMinimum = (voters: readonly Voter[]): number => Math.min(...voters.map(({ minimum }) => minimum))

/** Counts the members in `nodes` that are among the `voters`, and have neither restarted nor discarded their records. */
const countVotes = (voters: Voters, nodes: readonly RosterNode[]): number => {
  const hasVote = ({ id, roster }: Voter): boolean => {
    const hasDiscarded = roster.nodes.length === 0 && roster.hasLoss
    return !hasDiscarded && nodes.some((node) => node.id === id)
  }
  return voters.filter(hasVote).length
}

/** Returns the voters' rosters, except those that an installed view has replaced. */
const listCurrentRosters = (voters: Voters): Roster[] => {
  const isReplaced = ({ view }: Roster): boolean =>
    voters.some((voter) => compareViews(voter.view, view) > 0 && voter.view.ballot > 0)
  return voters.map(({ roster }) => roster).filter((roster) => !isReplaced(roster))
}

/** Returns the nodes that any current roster lists, one for each name. */
const listPreviousMembers = (voters: Voters): RosterNode[] => {
  // The roster with the most votes comes last, so that its entry wins if a name occurs twice.
  const rosters = listCurrentRosters(voters).sort((a, b) => countVotes(voters, a.nodes) - countVotes(voters, b.nodes))
  const listed = rosters.flatMap(({ nodes }) => nodes)
  const established = new Set(listed.filter(({ isNew }) => !isNew).map(({ name }) => name))
  const gone = new Set(listed.filter(({ isGone }) => isGone).map(({ name }) => name))
  const byName = new Map(listed.map(({ id, name }) => [name, id]))
  return [...byName].map(([name, id]) => ({ id, name, isNew: !established.has(name), isGone: gone.has(name) }))
}

export interface Admissions {
  /** The candidates that may be in the next view. */
  readonly admitted: readonly Voter[]
  /** The number of nodes in the cluster with them, including the absent ones. */
  readonly size: number
  /** The candidates for which the cluster is too large. */
  readonly excess: readonly Voter[]
}

/**
 * Decides which of these nodes may be in the next view: the previous members, and new nodes from oldest to youngest. A
 * cluster has at most twice the minimum of any of its members. Otherwise enough of them could restart to found a second
 * cluster, while the rest still had a majority.
 */
export const admit = (candidates: Voters, hasDeparted: HasDeparted): Admissions => {
  const listed = listCurrentRosters(candidates).flatMap(({ nodes }) => nodes)
  const admitted = candidates.filter(({ name }) => listed.some((node) => node.name === name))
  const remaining = listed.filter(({ id, isGone }) => !isGone && !hasDeparted(id))
  const names = new Set([...remaining, ...admitted].map(({ name }) => name))

  // One enlargement must be installed before the next begins, because a quorum counts all new nodes or none. But nodes
  // that are too few for any view cannot finish it.
  const previous = listPreviousMembers(candidates)
  const isGrowing = previous.some(({ name, isNew }) => isNew && names.has(name))
  const mustWait = isGrowing && names.size >= findLowestMinimum(candidates)
  const newcomers = mustWait ? [] : candidates.filter((candidate) => !admitted.includes(candidate))

  const excess: Voter[] = []
  for (const newcomer of newcomers.sort((a, b) => (a.id < b.id ? -1 : 1))) {
    if (names.size < computeMaxMembers(findLowestMinimum([...admitted, newcomer]))) {
      admitted.push(newcomer)
      names.add(newcomer.name)
    } else {
      excess.push(newcomer)
    }
  }
  return { admitted, size: names.size, excess }
}
