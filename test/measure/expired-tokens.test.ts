// Measures what refusing an expired token costs, relative to serving a valid one. A ratio below 1 means that clients
// with expired tokens cannot add to an overload.
import { connect as connectTcp } from 'node:net'
import { test } from 'tap'
import { median } from '../../bench/histogram.js'
import { bearer, mint, secret } from '../support/auth-server.js'
import { host } from '../support/free-port.js'
import { ProcessCluster, type TestProcess } from '../support/node-processes.js'
import { poll } from '../unit/server/http/in-memory.js'

test('a node responds to every pipelined poll, with an expired token and with a valid one', async (t) => {
  const cluster = await ProcessCluster.launch(1, ['--auth', 'jwt'], [], { CARILLON_JWT_SECRET: secret })
  t.teardown(() => cluster.stop())
  const [node] = cluster.nodes as [TestProcess]
  let unfinished = 0
  /** Returns how long the node needs for 200 connections that pipeline 250 polls each. */
  const measure = async (expires: number): Promise<number> => {
    const token = await mint({ sub: 'ann', subscribe: ['a'] }, { expires })
    const request = poll(bearer(token), 'Prefer: wait=0').replace('Host: test', `Host: ${host}`)
    const startMs = performance.now()
    const pipeline = async (): Promise<void> => {
      const socket = connectTcp(node.port, host).setEncoding('latin1')
      socket.write(request.repeat(250))
      let responses = 0
      for await (const text of socket) {
        responses += text.split('HTTP/1.1 ').length - 1
        if (responses === 250) return
      }
      unfinished++
    }
    await Promise.all(Array.from({ length: 200 }, pipeline))
    return performance.now() - startMs
  }
  const ratios: number[] = []
  // A single ratio varies by a fifth, which is more than a refusal saves.
  for (let run = 0; run < 41; run++) ratios.push((await measure(-3600)) / (await measure(3600)))
  t.comment(`expired by valid: ${median(ratios).toFixed(2)} (${ratios.map((ratio) => ratio.toFixed(2))})`)
  t.equal(unfinished, 0, 'no connection has closed early')
})
