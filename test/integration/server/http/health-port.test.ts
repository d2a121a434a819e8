// A flood on the health port is throttled and limited like one on the client port.
import { once } from 'node:events'
import { connect } from 'node:net'
import { type Test, test } from 'tap'
import { anonymousAccount } from '../../../../src/server/http/connections/charges.js'
import { connectionCosts } from '../../../../src/server/http/connections/memory.js'
import { Authority } from '../../../support/certificates.js'
import { freePort } from '../../../support/free-port.js'
import { testDefaults } from '../../../support/limits.js'
import { startNode } from '../../../support/test-nodes.js'

const [hostile, balancer] = ['127.0.0.66', '127.0.0.7']

/** Sends a probe on a new connection, which stays open. Resolves with the response, or with '' if there is none. */
const probe = (t: Test, port: number, localAddress: string, forwardedFor = '10.0.0.1'): Promise<string> => {
  const socket = connect({ host: '127.0.0.1', port, localAddress })
  t.teardown(() => void socket.destroy())
  socket.write(`GET /livez HTTP/1.1\r\nHost: test\r\nX-Forwarded-For: ${forwardedFor}\r\n\r\n`)
  return Promise.race([once(socket, 'data').then(String), once(socket, 'close').then(() => '')]).catch(() => '')
}

test('an address that floods the health port is throttled, and probes from other addresses succeed', async (t) => {
  const port = await freePort()
  // Balances do not decay, and no input of a throttled client may wait, so that throttling closes its connections.
  const shedding = { ...testDefaults.loadShedding.http.shedding, throttleMs: 25, halfLifeMs: 1e9, maxThrottled: 0 }
  const node = await startNode(t, { healthListen: `127.0.0.1:${port}`, proxyHops: 1, limits: { http: { shedding } } })
  const { workQueue } = node.http.server.context
  const throttled = t.capture(workQueue, 'deferThrottled', workQueue.deferThrottled)

  let count = 0
  while (count < 2500 && (await probe(t, port, hostile, `10.0.${count >> 8}.${count & 255}`))) count++
  t.equal(throttled().length, 1, 'in the queue of the client port, whatever address the flood claims to forward')

  workQueue.charge(anonymousAccount(balancer), 1000)
  t.match(await probe(t, port, balancer), /^HTTP.1.1 200/, 'even from an address that the client port throttles')
})

test('both ports count against one connection limit, beyond which a probe still succeeds', async (t) => {
  const port = await freePort()
  const node = await startNode(t, { healthListen: `127.0.0.1:${port}`, maxConnectionsPerAddress: 100 })
  for (let i = 0; i < 99; i++) await probe(t, port, hostile)
  t.notMatch(await probe(t, port, hostile), 'Connection: close')
  const { memory } = node.http.server.connections
  t.strictSame([memory.bytes > 0, memory.userBytes], [true, 0], 'their memory counts as that of anonymous clients')
  for (const each of [port, node.http.port]) t.match(await probe(t, each, hostile), /^HTTP.1.1 200.*Connection: close/s)
})

test('a connection to the health port counts as plain TCP, also if the client port has TLS', async (t) => {
  const port = await freePort()
  const { cert, key } = new Authority(t.testdir(), 'ca').issue('node')
  const node = await startNode(t, { healthListen: `127.0.0.1:${port}`, tlsCert: cert, tlsKey: key })
  await probe(t, port, hostile)
  t.equal(node.http.server.connections.memory.bytes, connectionCosts.plain)
})
