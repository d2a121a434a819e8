// The client explains a wrong scheme, certificate or port, and a missing token.
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { createServer as createSecureServer } from 'node:https'
import type { AddressInfo, Server } from 'node:net'
import { type Test, test } from 'tap'
import { connect } from '../../../../src/sdk/client/index.js'
import { Authority } from '../../../support/certificates.js'
import { startNode } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'

const listen = async (t: Test, server: Server): Promise<number> => {
  t.teardown(() => server.close())
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  return (server.address() as AddressInfo).port
}

const publishTo = async (t: Test, server: string, name: string, words: RegExp): Promise<void> => {
  // The first failure of all servers ends the wait.
  const failed = new AbortController()
  const bus = connect({ ...unhurried, servers: [server], onPublishRetry: (reason) => failed.abort(new Error(reason)) })
  const asked = bus.publish('a', {}, { signal: failed.signal })
  await t.rejects(asked, { name, message: words })
  await bus.close()
}

test('a wrong scheme or certificate is explained, and nothing counts as perhaps published', async (t) => {
  const plain = await listen(t, createServer())
  await publishTo(t, `https://127.0.0.1:${plain}`, 'Error', /this port speaks http, not https$/)

  const authority = new Authority(t.testdir({}), 'unknown')
  const { cert, key } = authority.issue('node')
  const secure = await listen(t, createSecureServer({ cert: readFileSync(cert), key: readFileSync(key) }))
  await publishTo(t, `https://127.0.0.1:${secure}`, 'Error', /set NODE_EXTRA_CA_CERTS to the certificate file/)
  // The same happens if a node crashes while it publishes.
  await publishTo(t, `http://127.0.0.1:${secure}`, 'UnknownOutcomeError', /perhaps this port speaks https/)
})

test('a wrong scheme is also explained for a WebSocket', async (t) => {
  const plain = await listen(t, createServer())
  const bus = connect({ ...unhurried, servers: [`https://127.0.0.1:${plain}`], discover: false, transport: 'ws' })
  const reason = await new Promise((resolve) =>
    bus.subscribe('a', { onStatus: (status) => status.type === 'waiting' && resolve(status.reason) }),
  )
  t.equal(reason, 'this port speaks http, not https')
  await bus.close()
})

test('a client that connects to the peer port is told to use the client port', async (t) => {
  const node = await startNode(t)
  await publishTo(t, `http://${node.address}`, 'RefusedError', /use the client port, by default 7400$/)
})

test('a missing token is explained in the words of the library', async (t) => {
  const node = await startNode(t, { auth: 'jwt', jwtSecret: 'k'.repeat(32) })
  await publishTo(t, node.url, 'RefusedError', /a token is needed: pass `token` to connect\(\)$/)
})
