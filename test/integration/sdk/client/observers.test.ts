// A client discovers the observers of its cluster.
import { test } from 'tap'
import { connect } from '../../../../src/sdk/client/index.js'
import { startNode } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

test('a client at one observer learns of another one', async (t) => {
  const member = await startNode(t)
  const first = await startNode(t, { observe: [member.address] })
  const second = await startNode(t, { observe: [member.address] })
  await until('both are ready', () => first.ready && second.ready)
  const client = connect({ servers: [first.url], pingIntervalMs: 100 })
  t.teardown(() => client.close())
  await client.subscribe(['a'], () => {}).ready
  t.ok(await until('it knows the second', () => client.servers.includes(second.url)))
})
