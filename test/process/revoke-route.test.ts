// Revoking many users at once. test/process/cli/revoke.test.ts covers what a revocation does.
import { test } from 'tap'
import { surveyLimits } from '../../src/admin/inspect/surveys.js'
import { signToken } from '../../src/index.js'
import type { NodeRuntime } from '../../src/node/node.js'
import { startNodes } from '../support/test-nodes.js'

test('more revocations than a node has places for questions all succeed', async (t) => {
  const jwtSecret = 'k'.repeat(32)
  const [node] = (await startNodes(t, 2, { auth: 'jwt', jwtSecret })) as [NodeRuntime, NodeRuntime]
  const authorization = `Bearer ${await signToken({ admin: true }, jwtSecret)}`
  const headers = { authorization, 'content-type': 'application/json' }
  const revoke = async (_: unknown, i: number): Promise<number> => {
    const response = await fetch(`${node.url}/main/bus/revoke`, { method: 'POST', headers, body: `{"user":"${i}"}` })
    await response.text()
    return response.status
  }
  const revokeAll = () => Promise.all(Array.from({ length: 5 * surveyLimits.open }, revoke))
  // The first round opens the connections, so that the requests of the second arrive together.
  await revokeAll()
  t.strictSame(new Set(await revokeAll()), new Set([200]))
})
