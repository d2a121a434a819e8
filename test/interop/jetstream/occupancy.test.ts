import { test } from 'tap'
import { production } from '../../support/limits.js'
import { backendClaims, clientOf, connectUser, jwtSecret, untilUserIs, watchAll } from '../../support/occupancy.js'
import { startNode } from '../../support/test-nodes.js'
import { startNats, urlsOf } from './nats.js'

test('occupancy outlasts a restart of NATS and of a node', async (t) => {
  const servers = await startNats(t)
  const tracking = { trackUsers: true, trackChannels: ['feed:*'], presenceTimeout: 10, presenceGrace: 3 }
  // Node b stops while NATS is down, so node a notices only its silence.
  const { suspectTimeout } = production
  const start = (name: string) =>
    startNode(t, { ...tracking, name, auth: 'jwt', jwtSecret, jetstream: urlsOf(servers), suspectTimeout })
  const [a, b] = [await start('a'), await start('b')]
  await connectUser(t, [a.url], 'ann')
  await connectUser(t, [b.url], 'bo')
  const { shows, events } = watchAll(t, clientOf(t, [a.url], backendClaims))
  await shows(['ann', 'bo'])
  await servers[0]?.end()
  await b.close()
  await servers[0]?.start()
  await shows(['ann'])
  const backend = clientOf(t, [(await start('b')).url], backendClaims)
  const late = watchAll(t, backend)
  await late.shows(['ann'])
  await untilUserIs(backend, 'bo', 'offline')
  t.strictSame(events.slice(4).sort(), ['-bo', '-feed:bo'])
  t.strictSame(late.events.sort(), ['+ann', '+feed:ann'], 'old leases in the stream do not count')
})
