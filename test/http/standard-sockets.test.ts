import { test } from 'tap'
import { startNode } from '../../src/node/create-node.js'
import { TestServer } from '../support/test-server.js'

// The same tests as for other nodes, but without undocumented functions of Node.js.
TestServer.options = { standardSockets: true }
await import('../protocols/native/publish.test.js')
await import('../protocols/native/poll.test.js')
await import('./bus.test.js')

test('/cluster says whether undocumented functions of Node.js are in use', async (t) => {
  for (const standardSockets of [false, true]) {
    const node = await startNode({
      listen: '127.0.0.1:0',
      peerListen: '127.0.0.1:0',
      logLevel: 'silent',
      standardSockets,
    })
    t.teardown(() => node.close())
    t.equal(node.status().node_internals, !standardSockets)
  }
})
