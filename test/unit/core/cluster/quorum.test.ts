// Which nodes may form a view under `--quorum` (rule R11 of src/core/mesh/README.md), case by case.
import { test } from 'tap'
import { assessQuorum, type Voter } from '../../../../src/core/cluster/quorum.js'
import type { Roster } from '../../../../src/core/peer-messages.js'
import { nodeId } from '../../../support/single-node.js'

/** Each letter is a node. A capital letter is the same node after a restart. */
const nodeOf = (letter: string) => ({ id: nodeId(letter.charCodeAt(0)), name: letter.toLowerCase(), silentMs: 0 })

const voter = (letter: string, roster = '', ballot = roster.length, more: Partial<Roster> = {}): Voter => ({
  ...nodeOf(letter),
  view: { ballot, proposer: nodeId(0) },
  roster: { founder: nodeOf(roster[0] ?? letter).id, nodes: [...roster].map(nodeOf), hasLoss: false, ...more },
})

const assess = (quorum: number, ...voters: [Voter, ...Voter[]]): string => {
  const { awaited, roster } = assessQuorum(voters, {
    quorum,
    isHandedOver: false,
    isDead: () => false,
    silentMs: () => 0,
  })
  if (awaited.length > 0) return `waits for ${awaited.map(({ name }) => name)}`
  return roster.hasLoss ? 'gap' : 'safe'
}

test('only nodes that remember the roster, or were admitted by it, have a vote', (t) => {
  t.equal(assess(2, voter('a'), voter('b')), 'safe')
  t.equal(assess(2, voter('a', 'abc'), voter('b', 'abc')), 'safe')
  t.equal(assess(2, voter('b'), voter('a', 'abc')), 'safe')
  t.equal(assess(2, voter('a', 'abc'), voter('B')), 'waits for c')
  t.equal(assess(2, voter('a', 'abc'), voter('b', 'bc')), 'waits for c')
  t.equal(assess(2, voter('a', 'abc'), voter('B'), voter('d')), 'gap')
  t.end()
})

test('a large quorum needs fewer votes, unless a new node would replace an absent one', (t) => {
  t.equal(assess(2, voter('a', 'ab'), voter('B')), 'safe')
  t.equal(assess(2, voter('a', 'ab'), voter('B'), voter('c')), 'safe')
  t.equal(assess(3, voter('a', 'abcd'), voter('b', 'abcd'), voter('C')), 'safe')
  t.equal(assess(2, voter('a', 'ab'), voter('c')), 'waits for b')
  t.equal(assess(2, voter('a', 'abc'), voter('b', 'abc'), voter('d')), 'safe')
  t.end()
})

test('a gap is due if a voter has served in another cluster, or has accepted a view with a loss', (t) => {
  const withThird = (third: Voter): string => assess(2, voter('a', 'ab'), voter('b', 'ab'), third)
  t.equal(withThird(voter('c', 'cd')), 'gap')
  t.equal(withThird(voter('c', 'cd', 0)), 'safe')
  t.equal(withThird(voter('c', '', 1)), 'safe')
  t.equal(withThird(voter('c', 'ab', 0, { hasLoss: true })), 'gap')
  t.end()
})

test('while quorums differ, a view needs a majority of all nodes, and new nodes replace no absent ones', (t) => {
  const rules = { quorum: 2, isResizing: true, isHandedOver: false, isDead: () => false, silentMs: () => 0 }
  const countAwaited = (...voters: [Voter, ...Voter[]]): number => assessQuorum(voters, rules).awaited.length
  t.equal(countAwaited(voter('a', 'abc'), voter('b', 'abc')), 0)
  t.equal(countAwaited(voter('a', 'abcd'), voter('b', 'abcd')), 2)
  t.equal(countAwaited(voter('a', 'abcde'), voter('b', 'abcde'), voter('c', 'abcde')), 0)
  t.equal(countAwaited(voter('c', 'abc'), voter('d'), voter('e')), 2)
  t.end()
})
