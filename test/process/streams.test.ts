import { test } from 'tap'
import { ProcessCluster } from '../support/node-processes.js'
import { checkStreams, streamFlags } from '../support/stream-faults.js'

test('no reader ends normally with a wrong or partial text, through breaks, kills and evictions', async (t) => {
  const cluster = await ProcessCluster.launch(3, streamFlags)
  t.teardown(() => cluster.stop())
  await checkStreams(t, cluster.nodes, 3)
})
