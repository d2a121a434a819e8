// A refused batch has stored nothing, and a batch that is stored in part says which part.
import { test } from 'tap'
import type { Node } from '../../../../src/index.js'
import { checkKeyConflicts, checkLibraryConflicts, conflictSecret } from '../../../support/key-conflicts.js'
import { embedCluster, secret, startNode, startNodes } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const withTokens = { secret, auth: 'jwt', jwtSecret: conflictSecret }

test('a batch with conflicting keys reports what it has stored, at members', async (t) => {
  const members = await startNodes(t, 2, withTokens)
  await checkKeyConflicts(
    t,
    members.map(({ url }) => url),
  )
})

test('a batch with conflicting keys reports what it has stored, at observers', async (t) => {
  const members = await startNodes(t, 2, withTokens)
  const observers = await Promise.all(members.map(({ address }) => startNode(t, { ...withTokens, observe: [address] })))
  await until('the observers are ready', () => observers.every(({ ready }) => ready))
  await checkKeyConflicts(
    t,
    observers.map(({ url }) => url),
  )
})

test('a batch with conflicting keys reports what it has stored, at embedded nodes', async (t) => {
  const [a, b] = (await embedCluster(t, 2)) as [Node, Node]
  await checkLibraryConflicts(t, a, b)
})
