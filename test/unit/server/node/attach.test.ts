// The kinds of servers to which a node cannot be attached.
import { createServer as createHttp2Server } from 'node:http2'
import { test } from 'tap'
import { embed } from '../../../support/test-nodes.js'

test('attach refuses a server of node:http2, and says so', async (t) => {
  const node = await embed(t, { insecure: true })
  t.throws(() => node.attach(createHttp2Server() as never), /node:http2/)
})
