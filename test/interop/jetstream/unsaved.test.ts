// A revocation counts as saved only if NATS keeps it on disk.
import { test } from 'tap'
import { apiKey, jwtSecret } from '../../support/kinds-of-nodes.js'
import { askAnew, expectStatus } from '../../support/request.js'
import { startNode, type TestOptions } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { startNats, urlsOf } from './nats.js'

test('a ban is unsaved if its stream is in memory, whatever the option of the node says', async (t) => {
  const jetstream = urlsOf(await startNats(t))
  const findUnsaved = async (options: TestOptions) => {
    const node = await startNode(t, { name: 'a', jetstream, auth: 'jwt', jwtSecret, apiKey, ...options })
    await until('the node is ready', () => node.ready)
    const ban = { user: 'ann', ban: 'forever' }
    const { text } = await expectStatus(askAnew(node.http.port, '/main/bus/revoke', ban, apiKey))
    await node.close()
    return JSON.parse(text).unsaved
  }
  t.strictSame(await findUnsaved({ jetstreamStorage: 'memory' }), ['a'])
  t.strictSame(await findUnsaved({}), ['a'], 'the stream exists already')
  t.equal(await findUnsaved({ jetstreamPrefix: 'other' }), undefined)
})
