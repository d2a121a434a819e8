// A client port listens at every address of its host, and a free port is chosen only once.
import { once } from 'node:events'
import { createServer } from 'node:net'
import { test } from 'tap'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { ClientPort } from '../../../../src/server/node/client-port.js'
import { freePort } from '../../../../src/server/runtime/listening.js'
import { FakeNode } from '../../../support/fake-node.js'
import { testDefaults } from '../../../support/limits.js'
import { RawConnection } from '../../../support/raw-connection.js'

for (const fastPath of [true, false]) {
  test(`clients are served at each address: ${fastPath ? 'fast path' : 'node:http'}`, async (t) => {
    const server = new ClientPort({
      node: new FakeNode(),
      options: { ...httpDefaults, ...testDefaults.loadShedding.http, fastPath },
    })
    // An address that no machine has (RFC 5737) is left out.
    const { port } = await server.listen(['127.0.0.1', '192.0.2.1', '127.0.0.2'], 0)
    for (const host of ['127.0.0.1', '127.0.0.2']) {
      const response = await fetch(`http://${host}:${port}/livez`)
      t.equal(response.status, 200, host)
      const body = '{"channels":["a"],"timeout":0}'
      const headers = { 'content-type': 'application/json' }
      const polled = await fetch(`http://${host}:${port}/main/bus/poll`, { method: 'POST', headers, body })
      t.equal(polled.status, 200, host)
    }
    await server.close(0)
    await t.rejects(fetch(`http://127.0.0.2:${port}/livez`))
    await t.rejects(RawConnection.open(port))
  })
}

test('a chosen port is not chosen by another process, even while nothing listens on it', async (t) => {
  const lockAsAnotherProcess = (port: number): Promise<unknown> => {
    const lock = createServer().listen(`\0carillon chosen ${port}`)
    t.teardown(() => lock.close())
    return once(lock, 'listening')
  }
  const first = await freePort(0)
  const port = await freePort(0)
  t.not(port, first)
  if (process.platform !== 'linux') return
  await t.rejects(lockAsAnotherProcess(port), { code: 'EADDRINUSE' })
  // A real process may have chosen the next port already, which has the same effect.
  await lockAsAnotherProcess(port + 1).catch(() => {})
  t.not(await freePort(0), port + 1)
})
