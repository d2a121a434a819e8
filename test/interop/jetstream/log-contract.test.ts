// Runs the contract of the log on one NATS server.
import { test } from 'tap'
import { checkLog } from '../../unit/server/cluster/log-contract/contract.js'
import { onJetStream } from './log-contract.js'
import { startNats } from './nats.js'

test('JetStream on one server meets the contract of the log', async (t) => {
  const servers = await startNats(t)
  const [server] = servers
  const world = await onJetStream(t, servers, {}, async () => {
    await server?.end()
    await server?.start()
  })
  await checkLog(t, world)
})
