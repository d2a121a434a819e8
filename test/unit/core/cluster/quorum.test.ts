// Which nodes may form a view, and which may join it (rules R10 to R12 of src/core/mesh/README.md), case by case.
import { test } from 'tap'
import { admit, assessQuorum, type Voter, type Voters } from '../../../../src/core/cluster/quorum.js'
import type { NodeId } from '../../../../src/core/log/node-id.js'
import type { Roster } from '../../../../src/core/peer-messages.js'
import { nodeId } from '../../../support/single-node.js'

/** Each letter is a node. A capital letter is the same node after a restart, and a `*` marks it as new. */
const nodeOf = (word: string) => ({
  id: nodeId(word.charCodeAt(0)),
  name: word.charAt(0).toLowerCase(),
  isNew: word.endsWith('*'),
  isGone: false,
})

const viewOf = (ballot: number) => ({ ballot, proposer: nodeId(0) })

const voter = (letter: string, listed = '', ballot = listed === '' ? 0 : 1, more: Partial<Roster> = {}): Voter => {
  const nodes = (listed.match(/\w\*?/g) ?? []).map(nodeOf)
  const roster = { history: nodeId(0), view: viewOf(ballot), nodes, hasLoss: false, ...more }
  return { ...nodeOf(letter), view: viewOf(ballot), roster, minimum: 2 }
}

const needing = (minimum: number, voters: Voters): Voters => [
  { ...voters[0], minimum },
  ...voters.slice(1).map((each) => ({ ...each, minimum })),
]

const among = (letters: string) => (id: NodeId) => [...letters].some((letter) => nodeOf(letter).id === id)

const assess = (voters: Voters, departed = '', isHandedOver = false): string => {
  const { awaited, hasLoss } = assessQuorum(voters, {
    isHandedOver,
    hasDeparted: among(departed),
    hasLeft: () => false,
  })
  if (awaited.length > 0) return `waits for ${awaited.map(({ name }) => name)}`
  return hasLoss ? 'gap' : 'safe'
}

test('only nodes that remember the roster, or were admitted by it, have a vote', (t) => {
  t.equal(assess([voter('a'), voter('b')]), 'safe')
  t.equal(assess([voter('a', 'abc'), voter('b', 'abc')]), 'safe')
  t.equal(assess([voter('b'), voter('a', 'abc')]), 'safe')
  t.equal(assess([voter('a', 'abc'), voter('B')]), 'waits for c')
  t.equal(assess([voter('a', 'abc'), voter('B'), voter('C')]), 'gap')
  t.end()
})

test('a view needs a majority of the previous members, and new nodes replace no absent ones', (t) => {
  t.equal(assess([voter('a', 'abcd'), voter('b', 'abcd')]), 'waits for c,d')
  t.equal(assess([voter('a', 'abcde'), voter('b', 'abcde'), voter('c', 'abcde')]), 'safe')
  t.equal(assess([voter('c', 'abc'), voter('d'), voter('e')]), 'waits for a,b')
  t.equal(assess([voter('a', 'abc'), voter('B'), voter('d')]), 'waits for c')
  t.equal(assess([voter('a', 'ab'), voter('c')]), 'waits for b')
  t.equal(assess([voter('a', 'abc'), voter('d')], 'b', true), 'waits for c', 'also after a handover')
  t.end()
})

test('removed nodes are not awaited, but may have held the latest messages', (t) => {
  t.equal(assess([voter('a', 'abc'), voter('d')], 'bc'), 'gap')
  t.equal(assess([voter('a', 'abcd'), voter('b', 'abcd'), voter('c', 'abcd')], 'd'), 'safe')
  t.end()
})

test('half of the votes suffice, unless the other half could found a cluster', (t) => {
  t.equal(assess([voter('a', 'ab'), voter('B')]), 'safe')
  t.equal(assess([voter('a', 'ab'), voter('B'), voter('c')]), 'safe')
  const half: Voters = [voter('a', 'abcd'), voter('b', 'abcd'), voter('C')]
  t.equal(assess(needing(3, half)), 'safe')
  t.equal(assess(half), 'waits for d')
  t.end()
})

test('a view that may not have been installed needs a majority with and without its new nodes', (t) => {
  const accepted = (letter: string): Voter => voter(letter, 'abcd*e*', 1, { view: viewOf(2) })
  t.equal(assess([accepted('a'), accepted('d'), accepted('e')]), 'waits for b,c')
  t.equal(assess([accepted('a'), voter('b', 'abc')]), 'waits for c,d,e')
  t.equal(assess([accepted('a'), voter('b', 'abc'), accepted('d')]), 'safe')
  t.equal(assess([accepted('a'), accepted('d'), voter('e', 'abcde', 2)]), 'safe', 'e knows that it was installed')
  t.end()
})

test('the roster of a node that has missed a view brings no former member back', (t) => {
  const { nodes } = assessQuorum([voter('c', 'abcx'), voter('a', 'abc', 2)], {
    isHandedOver: false,
    hasDeparted: () => false,
    hasLeft: () => false,
  })
  t.strictSame(nodes.map(({ name }) => name).sort(), ['a', 'b', 'c'])
  t.end()
})

test('a gap is due if a voter has discarded a history, or has accepted a view with a loss', (t) => {
  const withThird = (third: Voter): string => assess([voter('a', 'ab'), voter('b', 'ab'), third])
  t.equal(withThird(voter('c', '', 0, { hasLoss: true })), 'gap')
  t.equal(withThird(voter('c')), 'safe')
  t.equal(withThird(voter('c', '', 1)), 'safe')
  t.equal(withThird(voter('c', 'ab', 1, { hasLoss: true })), 'gap')
  t.end()
})

test('a member that has discarded its records has no vote', (t) => {
  t.equal(assess([voter('a', 'abc'), voter('b', '', 0, { hasLoss: true })]), 'waits for c')
  t.end()
})

test('a view begins a new history only if it may lack acknowledged messages', (t) => {
  const isFork = (voters: Voters): boolean =>
    assessQuorum(voters, { isHandedOver: false, hasDeparted: () => false, hasLeft: () => false }).isFork
  t.equal(isFork([voter('a', 'abc'), voter('B'), voter('C')]), true)
  t.equal(isFork([voter('a', 'abc'), voter('b', 'abc'), voter('C', '', 0, { hasLoss: true })]), false)
  t.end()
})

test('a cluster admits at most twice the lowest minimum of its members', (t) => {
  const admitted = (voters: Voters, departed = ''): string =>
    admit(voters, among(departed))
      .admitted.map(({ name }) => name)
      .join('')
  const growing: Voters = [voter('a', 'abc'), voter('b', 'abc'), voter('e'), voter('d')]
  t.equal(admitted(growing), 'abd', 'the absent node c keeps its place')
  t.match(admit(growing, among('')), { size: 4, excess: [{ name: 'e' }] })
  t.equal(admitted(growing, 'c'), 'abde')
  t.equal(admitted(needing(3, growing)), 'abde')
  t.equal(admitted([voter('a', 'abc'), ...needing(3, growing).slice(1)]), 'abd', 'one member has a lower minimum')
  t.equal(admitted([...needing(3, [voter('a', 'abcd')]), voter('e')]), 'a', 'the new node has a lower minimum')
  t.equal(admitted([voter('a', 'abcde'), voter('B')]), 'ab', 'a restarted member always has a place')
  t.equal(admitted([voter('a'), voter('b'), voter('c'), voter('d'), voter('e')]), 'abcd', 'a new cluster')
  t.equal(admitted(needing(3, [voter('a', 'abc*'), voter('d')])), 'a', 'one enlargement at a time')
  t.equal(admitted(needing(3, [voter('a', 'abc*'), voter('d')]), 'c'), 'ad')
  t.end()
})
