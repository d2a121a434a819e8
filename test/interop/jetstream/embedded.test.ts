import { test } from 'tap'
import { checkTwoNodes, nodeOptions } from '../../integration/sdk/socket-io/two-nodes.js'
import { production } from '../../support/limits.js'
import { embed } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { startNats, urlsOf } from './nats.js'

test('the Socket.IO adapter and attach outlast a restart of NATS', async (t) => {
  const servers = await startNats(t)
  const start = (name: string) =>
    embed(t, { ...nodeOptions, name, jetstream: urlsOf(servers), suspectTimeout: production.suspectTimeout })
  const nodes = [await start('a'), await start('b')] as const
  await until('both nodes', () => nodes.every(({ ready, peers }) => ready && peers.length === 2))
  await checkTwoNodes(t, nodes, async () => {
    await servers[0]?.end()
    await until('the nodes suspect each other', () => nodes.every(({ peers }) => peers.length === 1))
    return () => servers[0]?.start()
  })
})
