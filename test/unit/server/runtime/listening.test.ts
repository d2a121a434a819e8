// The addresses and ports at which a node listens.
import { test } from 'tap'
import { freePorts, resolveAddresses } from '../../../../src/server/runtime/listening.js'

test('a name resolves to all its addresses, IPv4 first', async (t) => {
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
