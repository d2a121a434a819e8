import { test } from 'tap'
import { startProcess } from '../../support/node-processes.js'
import { checkStreams, streamFlags } from '../../support/stream-faults.js'
import { startNats, urlsOf } from './nats.js'

test('no reader ends normally with a wrong or partial text, through breaks, kills and evictions', async (t) => {
  const flags = ['--jetstream', urlsOf(await startNats(t)), ...streamFlags]
  const nodes = await Promise.all(['one', 'two'].map((name) => startProcess(t, ['--name', name, ...flags])))
  for (const node of nodes) await node.answers('/readyz', 200)
  await checkStreams(t, nodes, 2)
})
