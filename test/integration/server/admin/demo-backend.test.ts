// The limits of what the example page can make `carillon cluster` do.
import { setImmediate as nextTurn } from 'node:timers/promises'
import { test } from 'tap'
import { connect } from '../../../../src/sdk/client/index.js'
import { readStream } from '../../../../src/sdk/streams/index.js'
import { DemoBackend, demoLimits } from '../../../../src/tools/cli/demo-backend.js'
import { startNode } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'

test('a second node is not stopped while the first is down', async (t) => {
  const killed: string[] = []
  const members = ['a', 'b'].map((name) => ({ name, kill: () => killed.push(name), start: () => {} }))
  const backend = new DemoBackend({ members: members as never, urls: [] })
  for (const name of ['unknown', 'a', 'b']) backend.handle({ action: 'stop', name })
  await nextTurn()
  t.strictSame(killed, ['a'])
})

test('a response beyond the limit ends the oldest one', async (t) => {
  const { url } = await startNode(t)
  const backend = new DemoBackend({ members: [], urls: [url] })
  const bus = connect({ ...unhurried, servers: [url] })
  t.teardown(() => Promise.all([backend.close(), bus.close()]))
  for (let id = 0; id <= demoLimits.maxResponses; id++) backend.handle({ action: 'respond', name: `${id}` })
  await t.rejects(readStream(bus, 'response:demo:0').getReader().read(), { code: 'stream_aborted' })
  t.match(await readStream(bus, 'response:demo:1').getReader().read(), { value: /^Nothing/ })
})
