// Workers pass on which messages of a batch have conflicting keys, and which are stored.
import { test } from 'tap'
import { checkKeyConflicts, conflictSecret } from '../support/key-conflicts.js'
import { ProcessCluster } from '../support/node-processes.js'

test('workers report which keys of a batch conflict', async (t) => {
  const cluster = await ProcessCluster.launch(2, ['--workers', '1', '--auth', 'jwt'], [], {
    CARILLON_JWT_SECRET: conflictSecret,
  })
  t.teardown(() => cluster.stop())
  await checkKeyConflicts(t, cluster.urls)
})
