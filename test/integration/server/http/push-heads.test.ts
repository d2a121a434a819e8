// An open push connection does not keep the head of its request in memory.
import { test } from 'tap'
import { PushRegistry } from '../../../../src/server/http/push/registry.js'
import { bearer, mint, secret } from '../../../support/auth-server.js'
import { NodeClient } from '../../../support/node-client.js'
import { RawConnection } from '../../../support/raw-connection.js'
import { startNode } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'
import { upgrade } from '../node/raw-requests.js'

const token = await mint({ subscribe: ['a'], publish: ['a'] })
const lines = [bearer(token), 'User-Agent: Mozilla/5.0', 'X-Forwarded-For: 203.0.113.200']
const head = `HTTP/1.1\r\nHost: localhost\r\n${lines.join('\r\n')}\r\n`
const body = '{"subscriptions":[{"subscription":1,"channels":["a"]}]}'
const requests = {
  'a WebSocket': upgrade(['Sec-WebSocket-Version: 13', ...lines], 'GET /main/bus/socket?channel=a HTTP/1.1'),
  'an SSE connection by GET': `GET /main/bus/events?channel=a ${head}\r\n`,
  'an SSE connection by POST': `POST /main/bus/events?_=1 ${head}Content-Type: application/json\r\nContent-Length: ${body.length}\r\n\r\n${body}`,
}

for (const [name, bytes] of Object.entries(requests))
  test(`${name} keeps only the client's address from its request`, async (t) => {
    const added = t.capture(PushRegistry.prototype, 'add', PushRegistry.prototype.add)
    const server = new NodeClient(t, await startNode(t, { auth: 'jwt', jwtSecret: secret, trustProxy: ['127.0.0.1'] }))
    const connection = (await RawConnection.open(server.port)).write(bytes)
    try {
      await until('the push connection has begun', () => connection.rest.includes('cursor'))
      const request = added()[0]?.args[0].request
      t.strictSame(request?.head.headers, { 'x-forwarded-for': '203.0.113.200' })
      t.equal(request?.clientAddress, '203.0.113.200')
      t.equal(request?.head.url, '')
      t.equal(request?.query, '')
      t.equal(request?.reader, undefined)
      await request?.readmit('connect', token, { primary: { channels: ['a'] }, hasMember: false })
      t.equal(request?.headers.authorization, undefined, 'a renewed token is not kept either')
      Object.assign(request?.identity ?? {}, { untilMs: 0 })
      t.throws(() => request?.authenticateAgain(), { message: 'the token has expired' })
    } finally {
      connection.close()
    }
  })
