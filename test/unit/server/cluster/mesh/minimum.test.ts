import { test } from 'tap'
import { computeMinimum } from '../../../../../src/server/cluster/mesh/minimum.js'

test('the minimum is --quorum, or a majority of --join with this node, and at least two', (t) => {
  // Each letter is an address, and a is the node's own.
  const minimumOf = (join: string, quorum = 0): number =>
    computeMinimum({ join: [...join], quorum }, (address) => address === 'a')
  const lists = ['', 'a', 'b', 'bc', 'abc', 'bbcc', 'bcd', 'abcde', 'bcdef']
  t.strictSame(
    lists.map((join) => minimumOf(join)),
    [1, 2, 2, 2, 2, 2, 3, 3, 4],
  )
  t.strictSame([minimumOf('', 2), minimumOf('bcd', 1), minimumOf('b', 5)], [2, 1, 5])
  t.end()
})
