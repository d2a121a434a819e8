// The one state that a member is in, and the transitions between states. The README beside this file has a diagram.
//
// Each function `to…` returns the next state, and throws if the current state does not allow that change.
// `ViewChange` holds the current role, and is the only caller of these functions.

import type { PeerState } from '../cluster/failure-detector.js'
import type { Sync } from '../peer-messages.js'
import type { Proposal } from './proposal.js'

export type Role = Settled | Changing | Leaving

/** The roles outside a view change. */
export type Settled =
  /** The node appends, acknowledges and commits records in its view. */
  | { readonly name: 'normal' }
  /** The node has no view that it could serve in, and no node to copy from. Every node starts like this. */
  | { readonly name: 'waiting' }
  /** The node copies the commits of `source`, in order to join that node's view, like a learner in etcd. */
  | { readonly name: 'copying'; readonly source: PeerState }

/** The roles in a view change. */
export type Changing = Change &
  /** The node has reported its state, and waits for `sync`. */
  (
    | { readonly name: 'promised' }
    /** The node fetches the records that `sync` requires. */
    | { readonly name: 'syncing'; readonly sync: Sync }
    /** The node holds those records, and waits for `install`. */
    | { readonly name: 'synced'; readonly sync: Sync }
  )

interface Change {
  /** The role from which the node has entered the view change. If it is `normal`, the node still serves clients. */
  readonly from: Settled
  readonly sinceMs: number
  /** Set while this node is the proposer. */
  readonly proposal: Proposal | undefined
}

/** The node is stopping, and joins no further view. It keeps acknowledging records if it was `normal`. */
interface Leaving {
  readonly name: 'leaving'
  readonly isReplicating: boolean
}

export const isChanging = (role: Role): role is Changing => 'from' in role

/** Returns the role that decides whether the node serves or copies, which a view change does not alter. */
export const baseOf = (role: Role): Settled | Leaving => (isChanging(role) ? role.from : role)

function assertRole<Name extends Role['name']>(
  role: Role,
  names: readonly Name[],
): asserts role is Role & { readonly name: Name } {
  const isExpected = names.some((name) => name === role.name)
  if (!isExpected) throw new Error(`a member is ${role.name}, but must be ${names.join(' or ')}`)
}

const changing = ['promised', 'syncing', 'synced'] as const
const staying = ['normal', 'waiting', 'copying', ...changing] as const

/** The node has lost its quorum or its source, or was paused for too long. Any view change is abandoned. */
export const toWaiting = (role: Role): Role => {
  assertRole(role, staying)
  return { name: 'waiting' }
}

/** The node has found a node that is ahead of it. Any view change is abandoned. */
export const toCopying = (role: Role, source: PeerState): Role => {
  assertRole(role, staying)
  return { name: 'copying', source }
}

/** The node promises to join a proposed view. Any earlier view change is abandoned. */
export const toPromised = (role: Role, sinceMs: number, proposal?: Proposal): Role => {
  assertRole(role, staying)
  return { name: 'promised', from: isChanging(role) ? role.from : role, sinceMs, proposal }
}

/** The proposer has announced the records of the view. `isBehind` is true if the node must copy commits for it. */
export const toSyncing = (role: Role, sync: Sync, isBehind: boolean): Role => {
  assertRole(role, ['promised'])
  const mustStopServing = isBehind && role.from.name === 'normal'
  return { ...role, name: 'syncing', sync, from: mustStopServing ? { name: 'waiting' } : role.from }
}

export const toSynced = (role: Role): Role => {
  assertRole(role, ['syncing'])
  return { ...role, name: 'synced' }
}

export const toNormal = (role: Role): Role => {
  assertRole(role, ['synced'])
  return { name: 'normal' }
}

/** The node gives up its own proposal. It stays in the view change until it makes or accepts the next one. */
export const withoutProposal = (role: Role): Role => {
  assertRole(role, changing)
  return { ...role, proposal: undefined }
}

export const toLeaving = (role: Role): Role => {
  assertRole(role, staying)
  return { name: 'leaving', isReplicating: role.name === 'normal' }
}
