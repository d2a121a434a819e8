// A node moves subscribers to other nodes by ending their connections, but only if they can resume.
import { test } from 'tap'
import { connect } from '../../../../src/sdk/client/index.js'
import { bearer, mint, secret } from '../../../support/auth-server.js'
import { NodeClient } from '../../../support/node-client.js'
import { RawConnection } from '../../../support/raw-connection.js'
import { askAnew, expectStatus } from '../../../support/request.js'
import { startNode } from '../../../support/test-nodes.js'
import { TestServer } from '../../../support/test-server.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

const eventSource = 'Accept: text/event-stream'

test('a poll that is moved gets an early response, and its connection closes', async (t) => {
  const server = await TestServer.set(t)
  const [older, newer] = [await server.open(), await server.open()]
  for (const connection of [older, newer]) connection.send('POST', '/main/bus/poll', '{"channels":["a"]}')
  await until('both polls wait', () => server.node.waiting.size === 2)
  server.node.waiting.delete([...server.node.waiting][1] ?? {})
  server.server.server.move({ polls: 1 })
  const { status, headers } = await older.reply()
  t.equal(status, 200)
  t.equal(headers.get('connection'), 'close')
  await older.closed
})

test('the oldest SSE connection ends with the code moved, and the others stay', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const older = server.events('channel=a', [eventSource])
  await older.events.first(1)
  const newer = server.events('channel=a', [eventSource])
  await newer.events.first(1)
  server.node.http.server.move({ pushConnections: 1 })
  t.equal(JSON.parse((await older.events.nth(1)).data).error.code, 'moved')
  await server.publish('a', { n: 1 })
  t.equal((await newer.events.nth(1)).type, 'message')
  t.match(server.node.http.counters(), { moved: 1, http_refused: 0 })
})

test('clients that could not resume are never moved', async (t) => {
  const testServer = new NodeClient(t, await startNode(t, { auth: 'jwt', jwtSecret: secret }))
  const { server } = testServer.node.http
  const token = await mint({ subscribe: ['a'] })
  const { ticket } = JSON.parse((await expectStatus(askAnew(testServer.port, '/main/bus/ticket', {}, token))).text)
  testServer.events(`channel=a&ticket=${ticket}`, [eventSource])
  testServer.socket(`?channel=a&resumes=1&ticket=${ticket}`)
  testServer.events('channel=a', [bearer(token)])
  testServer.socket('?channel=a', { headers: { authorization: `Bearer ${token}` } })
  for (const id of [null, 'an id of trytond'])
    void askAnew(testServer.port, '/main/bus', { channels: ['a'], last_message: id }, token)
  await until('all are connected', () => server.subscribers === 6)
  server.move({ pushConnections: 6, polls: 6 })
  t.equal(server.moved, 0)
})

for (const transport of ['ws', 'sse', 'poll'] as const)
  test(`the library continues after a move without a change of status: ${transport}`, async (t) => {
    const testServer = new NodeClient(t, await startNode(t, { presenceGrace: 0.5 }))
    const { server } = testServer.node.http
    const bus = connect({
      ...unhurried,
      servers: [testServer.url],
      transport,
      discover: false,
      backoff: { firstMs: 1, maxMs: 1 },
    })
    t.teardown(() => bus.close())
    const [seen, statuses]: [unknown[], string[]] = [[], []]
    const onStatus = ({ type }: { readonly type: string }): number => statuses.push(type)
    await bus.subscribe('a', ({ message }) => seen.push(message?.['n']), { onStatus }).ready
    for (let n = 1; n <= 3; n++) {
      await until('it is moved', () => {
        server.move({ pushConnections: 1, polls: 1 })
        return server.moved >= n
      })
      await testServer.publish('a', { n })
      await until('it has the message', () => seen.length === n)
    }
    t.strictSame(seen, [1, 2, 3])
    t.strictSame(statuses, ['connected'])
  })

test('a moved member stays in its room, although it takes longer than the grace to return', async (t) => {
  const server = new NodeClient(t, await startNode(t, { presenceGrace: 0.5 }))
  const lists = server.events('channel=presence:r')
  const members = ['ann', 'bo'].map((member) => server.events(`channel=presence:r&member=${member}`, [eventSource]))
  await lists.events.find(({ data }) => data.includes('"count":2'))
  server.node.http.server.move({ pushConnections: 2 })
  await Promise.all(members.map(({ closed }) => closed))
  // A later member that closes its connection does leave, so the grace of the other two has passed by then.
  const later = server.events('channel=presence:r&member=cy')
  await lists.events.find(({ data }) => data.includes('"joined":["cy"]'))
  later.close()
  const { data } = await lists.events.find((event) => /"left":\["/.test(event.data))
  t.match(JSON.parse(data).message, { count: 2, left: ['cy'] })
})

test('a move closes the idle connections of browsers, and no others', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const browser = 'User-Agent: Mozilla/5.0'
  const open = async (...headers: string[]): Promise<RawConnection> => {
    const connection = await RawConnection.open(server.port)
    t.teardown(() => connection.socket.destroy())
    t.equal((await connection.send('GET', '/livez', undefined, headers).reply()).status, 200)
    return connection
  }
  const [idle, sending] = [await open(browser), await open(browser)]
  const spared = { backend: await open(), proxy: await open(browser, 'X-Forwarded-For: 192.0.2.1') }
  server.node.http.server.move({ pushConnections: 1 })
  t.equal((await idle.send('GET', '/livez').reply()).status, 200, 'nothing closes if nobody can move')
  sending.write('GET /livez HTTP/1.1\r\n')
  await server.events('channel=a', [eventSource]).events.first(1)
  server.node.http.server.move({ pushConnections: 1 })
  await idle.closed
  t.equal((await sending.write('Host: test\r\n\r\n').reply()).status, 200, 'a request that has begun')
  for (const [name, connection] of Object.entries(spared))
    t.equal((await connection.send('GET', '/livez').reply()).status, 200, name)
})
