// The transitions between the roles of a member.
import { test } from 'tap'
import type { PeerState } from '../../../../src/core/cluster/failure-detector.js'
import type { Proposal } from '../../../../src/core/mesh/proposal.js'
import {
  baseOf,
  isChanging,
  type Role,
  toCopying,
  toLeaving,
  toNormal,
  toPromised,
  toSynced,
  toSyncing,
  toWaiting,
  withoutProposal,
} from '../../../../src/core/mesh/role.js'
import type { Sync } from '../../../../src/core/peer-messages.js'
import { nodeId } from '../../../support/single-node.js'

// Roles only carry these values, and never read them.
const source = { id: nodeId(1) } as PeerState
const sync = { type: 'sync' } as Sync
const proposal = { sentMs: 1 } as Proposal

const normal = { name: 'normal' } as const
const waiting = { name: 'waiting' } as const
const copying = { name: 'copying', source } as const
const promised = { name: 'promised', from: normal, sinceMs: 5, proposal } as const
const syncing = { ...promised, name: 'syncing', sync } as const
const synced = { ...syncing, name: 'synced' } as const
const leaving = { name: 'leaving', isReplicating: true } as const

const changing: Role[] = [promised, syncing, synced]
const staying: Role[] = [normal, waiting, copying, ...changing]
const all = [...staying, leaving]

const transitions: [name: string, transition: (role: Role) => Role, from: Role[], to: (role: Role) => object][] = [
  ['toWaiting', toWaiting, staying, () => waiting],
  ['toCopying', (role) => toCopying(role, source), staying, () => copying],
  ['toPromised', (role) => toPromised(role, 5, proposal), staying, (role) => ({ ...promised, from: baseOf(role) })],
  ['toSyncing', (role) => toSyncing(role, sync, false), [promised], () => syncing],
  ['toSynced', toSynced, [syncing], () => synced],
  ['toNormal', toNormal, [synced], () => normal],
  ['withoutProposal', withoutProposal, changing, (role) => ({ ...role, proposal: undefined })],
  ['toLeaving', toLeaving, staying, (role) => ({ ...leaving, isReplicating: role === normal })],
]

for (const [name, transition, from, to] of transitions)
  test(`${name} leads on from its roles, and throws in any other`, (t) => {
    for (const role of all) {
      if (from.includes(role)) t.strictSame(transition(role), to(role), role.name)
      else t.throws(() => transition(role), { message: `a member is ${role.name}, but must be` }, role.name)
    }
    t.end()
  })

test('a view change keeps the role from which it began', (t) => {
  t.strictSame(all.filter(isChanging), changing)
  t.strictSame(all.map(baseOf), [normal, waiting, copying, normal, normal, normal, leaving])
  t.end()
})

test('a new promise drops the proposal and the sync of an earlier one', (t) => {
  t.strictSame(toPromised(synced, 9), { name: 'promised', from: normal, sinceMs: 9, proposal: undefined })
  t.end()
})

test('a member that must copy commits in a view change stops serving, and one that copies keeps its source', (t) => {
  const whenBehind = (role: Role): Role => baseOf(toSyncing(toPromised(role, 5), sync, true))
  t.strictSame([normal, waiting, copying].map(whenBehind), [waiting, waiting, copying])
  t.end()
})
