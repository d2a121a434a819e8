import { test } from 'tap'
import { httpDefaults } from '../../../src/http/limits.js'
import { ClientPort } from '../../../src/node/client-port.js'
import { freePorts, resolveAddresses } from '../../../src/runtime/listening.js'
import { FakeBus } from '../../support/fake-bus.js'
import { RawConnection } from '../../support/raw-connection.js'

test('a name stands for all its addresses, IPv4 first', async (t) => {
  const both = [
    { address: '::1', family: 6 },
    { address: '127.0.0.1', family: 4 },
    { address: '127.0.0.1', family: 4 },
  ]
  t.strictSame(await resolveAddresses('localhost', async () => both), ['127.0.0.1', '::1'])
  t.strictSame(await resolveAddresses('127.0.0.1', async () => both), ['127.0.0.1'])
  t.strictSame(await resolveAddresses('::1', async () => both), ['::1'])
  t.strictSame(await resolveAddresses('nowhere', () => Promise.reject(new Error('not found'))), ['nowhere'])
})

test('the search for a free port begins above the ports that fetch blocks', async (t) => {
  // fetch checks the port before it calls the dispatcher, so this one tells the outcome without opening a connection.
  const dispatcher = {
    dispatch: (): never => {
      throw new Error('allowed')
    },
  }
  const isAllowed = (port: number): Promise<unknown> =>
    fetch(`http://127.0.0.1:${port}`, { dispatcher } as unknown as RequestInit).catch(
      ({ cause }) => cause.message === 'allowed',
    )
  t.equal(await isAllowed(10_080), false)
  const blocked: number[] = []
  for (let port = freePorts.first; port < 11_000; port++) if (!(await isAllowed(port))) blocked.push(port)
  t.strictSame(blocked, [])
})

for (const fastPath of [true, false]) {
  test(`clients are served at each address: ${fastPath ? 'fast path' : 'node:http'}`, async (t) => {
    const server = new ClientPort({ bus: new FakeBus(), options: { ...httpDefaults, fastPath } })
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
