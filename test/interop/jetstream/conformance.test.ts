import { test } from 'tap'
import { conforms } from '../../unit/backend/conformance/suite.js'
import { onJetStream } from './conformance.js'
import { startNats } from './nats.js'

test('one server', async (t) => {
  const servers = await startNats(t)
  const [server] = servers
  const world = await onJetStream(t, servers, {}, async () => {
    await server?.end()
    await server?.start()
  })
  await conforms(t, world)
})
