// Runs the tests of `bus.test.ts` again, without the undocumented functions of Node.js.
import { test } from 'tap'
import { startNode } from '../../../support/test-nodes.js'
import { TestServer } from '../../../support/test-server.js'

TestServer.options = { standardSockets: true }
await import('./bus.test.js')

test('/cluster says whether undocumented functions of Node.js are in use', async (t) => {
  for (const standardSockets of [false, true]) {
    const node = await startNode(t, { standardSockets })
    t.equal(node.status().node_internals, !standardSockets)
  }
})
