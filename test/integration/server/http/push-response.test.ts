// The smallest front end with a push connection. ARCHITECTURE.md names it as the example.
import { test } from 'tap'
import type { PushRegistry } from '../../../../src/server/http/push/registry.js'
import { PushResponse, type ResponseFormat } from '../../../../src/server/http/push/response.js'
import type { Route } from '../../../../src/server/http/request.js'
import { authorize } from '../../../../src/server/protocols/subscribing.js'
import { bearer, mint, secret } from '../../../support/auth-server.js'
import { advanceClocks } from '../../../support/clock.js'
import { NodeClient } from '../../../support/node-client.js'
import { RawConnection } from '../../../support/raw-connection.js'
import { startNode } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const lines: ResponseFormat = {
  headers: ['Content-Type', 'text/plain', 'Connection', 'close'],
  encodeStart: () => 'started\n',
  encodeDelivery: ({ gap, messages }) => (gap ? 'gap\n' : '') + messages.map(({ id }) => `message ${id}\n`).join(''),
  encodeCaughtUp: () => '',
  encodeHeartbeat: () => '\n',
  encodeEnd: ({ code }) => `end ${code}\n`,
}

const linesRoute = (pushRegistry: PushRegistry): Route => ({
  path: '/{tenant}/lines',
  methods: ['GET'],
  permission: 'subscribe',
  parameters: ['channel'],
  handle(request) {
    const wanted = authorize(request, { channels: new URLSearchParams(request.query).getAll('channel') })
    const response = new PushResponse(request, pushRegistry, lines, pushRegistry.getOrCreateCounts('lines'))
    response.pushConnection.startPrimary(response, wanted)
  },
})

test('a route and a format make a front end, with access control', async (t) => {
  const server = new NodeClient(t, await startNode(t, { auth: 'jwt', jwtSecret: secret, jwtLeeway: 0 }))
  const { context, pushRegistry } = server.node.http.server
  context.router.add([linesRoute(pushRegistry)])
  const token = await mint({ subscribe: ['a'], publish: ['a'] }, { expires: 10 })
  const connection = await RawConnection.open(server.port)
  t.teardown(() => connection.close())
  t.equal((await connection.send('GET', '/main/lines?channel=b', undefined, [bearer(token)]).reply()).status, 403)
  connection.send('GET', '/main/lines?channel=a', undefined, [bearer(token)])
  await until('it has started', () => connection.rest.endsWith('started\n'))
  const response = await fetch(`${server.url}/main/bus/publish`, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json', Authorization: `Bearer ${token}` },
    body: '{"channel":"a","message":{}}',
  })
  t.equal(response.status, 200)
  const { message_id: id } = (await response.json()) as { message_id: string }
  await until('the message has arrived', () => connection.rest.includes(id))
  advanceClocks(10_000)
  await connection.closed
  t.equal(connection.rest.split('\r\n\r\n')[1], `started\nmessage ${id}\nend unauthorized\n`)
})
