// Which of two nodes must copy from the other.
import { test } from 'tap'
import { outranks, type Standing } from '../../../../src/core/mesh/history.js'
import type { HistoryId } from '../../../../src/core/peer-messages.js'
import { nodeId } from '../../../support/single-node.js'

const [older, younger] = [nodeId(1), nodeId(2)]

interface Fields {
  readonly history?: HistoryId
  /** The history of the last view that the node has accepted. */
  readonly accepted?: HistoryId
  readonly ballot?: number
  readonly hasQuorum?: boolean
  readonly hasMembers?: boolean
}

const standing = ({
  history = older,
  accepted = history,
  ballot = 1,
  hasQuorum = false,
  hasMembers = true,
}: Fields): Standing => {
  const view = { ballot, proposer: nodeId(0) }
  const nodes = hasMembers ? [{ id: nodeId(0), name: 'a', isNew: false, isGone: false }] : []
  return { history, view, hasQuorum, roster: { history: accepted, view, nodes, hasLoss: false } }
}

const cases: [title: string, winner: Standing, loser: Standing][] = [
  ['within a history, the later view wins', standing({ ballot: 2 }), standing({ hasQuorum: true })],
  [
    'a node belongs to a history whose first view it has accepted',
    standing({ history: younger, ballot: 2 }),
    standing({ accepted: younger, hasQuorum: true }),
  ],
  [
    'a serving majority wins over an older history',
    standing({ history: younger, hasQuorum: true }),
    standing({ ballot: 9 }),
  ],
  [
    'a history that has had members wins over an older one',
    standing({ history: younger }),
    standing({ hasMembers: false }),
  ],
  [
    'of two serving majorities, the older history wins',
    standing({ hasQuorum: true }),
    standing({ history: younger, ballot: 9, hasQuorum: true }),
  ],
  ['of two minorities, the older history wins', standing({}), standing({ history: younger, ballot: 9 })],
]

for (const [title, winner, loser] of cases)
  test(title, (t) => {
    t.strictSame([outranks(winner, loser), outranks(loser, winner)], [true, false])
    t.end()
  })

test('no node outranks another one in the same view', (t) => {
  const [serving, waiting] = [standing({ hasQuorum: true }), standing({})]
  t.strictSame([outranks(serving, waiting), outranks(waiting, serving)], [false, false])
  t.end()
})
