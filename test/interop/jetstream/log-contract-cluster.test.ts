// Runs the contract of the log on a NATS cluster.
import { test } from 'tap'
import { formatStreamName } from '../../../src/server/cluster/jetstream/streams.js'
import { until } from '../../support/until.js'
import { checkLog } from '../../unit/server/cluster/log-contract/contract.js'
import { startNatsCluster } from './elections.js'
import { onJetStream } from './log-contract.js'

test('JetStream with three replicas meets the contract of the log', async (t) => {
  const { servers, manager } = await startNatsCluster(t)
  /** Kills the leader of the tenant's stream, and restarts it after the election. */
  const lose = async (tenant: string): Promise<void> => {
    const { cluster } = await manager.streams.info(formatStreamName('carillon', tenant))
    const leader = servers.find(({ place }) => place.name === cluster?.leader)
    await leader?.end('SIGKILL')
    await until('the stream has a new leader', async () => {
      const info = await manager.streams.info(formatStreamName('carillon', tenant)).catch(() => undefined)
      return info?.cluster?.leader !== undefined && info.cluster.leader !== cluster?.leader
    })
    await leader?.start()
  }
  await checkLog(t, await onJetStream(t, servers, { jetstreamReplicas: 3 }, lose))
})
