import { test } from 'tap'
import { formatStreamName } from '../../../src/backend/jetstream/streams.js'
import { until } from '../../support/until.js'
import { conforms } from '../../unit/backend/conformance/suite.js'
import { onJetStream } from './conformance.js'
import { startNatsCluster } from './elections.js'

test('three servers, each stream on all of them', async (t) => {
  const { servers, manager } = await startNatsCluster(t)
  /** The leader of the stream that is in use while the seventh story runs. */
  const lose = async (): Promise<void> => {
    const { cluster } = await manager.streams.info(formatStreamName('carillon', 'story-7'))
    const leader = servers.find(({ place }) => place.name === cluster?.leader)
    await leader?.end('SIGKILL')
    await until('there is another one', async () => {
      const info = await manager.streams.info(formatStreamName('carillon', 'story-7')).catch(() => undefined)
      return info?.cluster?.leader !== undefined && info.cluster.leader !== cluster?.leader
    })
    await leader?.start()
  }
  await conforms(t, await onJetStream(t, servers, { jetstreamReplicas: 3 }, lose))
})
