// Input that is expensive to process is limited or deferred, so that it does not delay other clients.
import { type Test, test } from 'tap'
import { type Authenticator, anonymous, type Identity } from '../../../../src/server/http/access/authenticator.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { NodeError } from '../../../../src/shared/errors.js'
import { compare } from '../../../support/compare.js'
import { SocketReader } from '../../../support/push-clients.js'
import { RawConnection } from '../../../support/raw-connection.js'
import { TestServer } from '../../../support/test-server.js'
import { until } from '../../../support/until.js'

const authenticatorOf = (admit: Authenticator['admit']): Authenticator => ({
  validMs: Number.POSITIVE_INFINITY,
  admit,
  close: () => {},
  counters: () => ({}),
})

const socketTo = async (t: Test, { port }: TestServer, query = ''): Promise<SocketReader> => {
  const client = new SocketReader(port, `/main/bus/socket${query}`)
  t.teardown(() => client.close())
  await client.opened
  return client
}

test('members, elements and escapes count towards maxJsonValues', async (t) => {
  const server = await TestServer.set(t, { maxJsonValues: 100 })
  const values = (count: number) => [
    `[${Array(count).fill(1)}]`,
    `{${Array(count).fill('"":1')}}`,
    `"${'\\n'.repeat(count)}"`,
  ]
  const publish = (value: string) => server.post('/main/bus/publish', `{"channel":"a","message":{"v":${value}}}`)
  for (const value of values(97)) t.equal((await publish(value)).status, 200)
  for (const value of values(98)) t.match(await publish(value), { status: 413, body: /send fewer messages/ })
  compare(
    t,
    httpDefaults.maxJsonValues,
    '>',
    httpDefaults.maxMessageBytes / 2 + 10,
    'by default, every single message fits',
  )
})

test('an incomplete WebSocket message ends with the body timeout', async (t) => {
  const client = await socketTo(t, await TestServer.set(t, { bodyTimeoutMs: 200, checkMs: 10 }))
  client.ws.send('{"type":', { fin: false })
  t.match(await client.frames.nth(0), { type: 'error', error: { code: 'timeout' } })
  t.equal((await client.closed).code, 4408)
})

/** With a budget of 0, large work is always deferred. Records the channel of each publish, and whether it waited. */
const recordPublishes = async (t: Test, fastPath = true, authenticator?: Authenticator) => {
  const server = await TestServer.set(t, { turnMs: 0, fastPath }, authenticator)
  const seen: string[] = []
  const { outcome } = server.node
  server.node.outcome = (publish) => {
    const hasWaited = /work-queue/.test(String(new Error().stack))
    seen.push(`${publish.messages[0]?.channel}${hasWaited ? ' waited' : ''}`)
    return outcome(publish)
  }
  return { server, seen }
}

const large = { channel: 'large', message: { text: 'x'.repeat(40_000) } }
const small = { channel: 'small', message: {} }
Error.stackTraceLimit = 50

for (const fastPath of [true, false])
  test(`large bodies wait for their turn, and keep their order (fast path: ${fastPath})`, async (t) => {
    const { server, seen } = await recordPublishes(t, fastPath)
    const connection = await server.open()
    for (const body of [large, small]) connection.send('POST', '/main/bus/publish', JSON.stringify(body))
    t.equal((await connection.reply()).status, 200)
    t.equal((await connection.reply()).status, 200)
    t.match(seen, ['large waited', /^small/])
  })

const headOf = (length: number, more = ''): string =>
  `POST /main/bus/publish HTTP/1.1\r\nHost: h\r\n${more}Content-Type: application/json\r\nContent-Length: ${length}\r\n\r\n`

test('a body that becomes complete does not pass one that waits after its authentication', async (t) => {
  let admit: ((identity: Identity) => void) | undefined
  const first = () =>
    new Promise<Identity>((resolve) => {
      admit = resolve
    })
  const { server, seen } = await recordPublishes(
    t,
    true,
    authenticatorOf(() => (admit ? anonymous : first())),
  )
  const connection = await server.open()
  const text = [large, small]
    .map((body) => JSON.stringify(body))
    .map((body) => headOf(body.length) + body)
    .join('')
  connection.write(text.slice(0, -10))
  await until('the token is checked', () => admit !== undefined)
  await server.roundTrip()
  await new Promise(setImmediate)
  connection.write(text.slice(-10))
  admit?.(anonymous)
  await until('both are published', () => seen.length === 2)
  t.match(seen, [/^large/, /^small/])
})

test('incomplete bodies without a token leave inbound bytes to clients with one', async (t) => {
  const authenticator = authenticatorOf(({ headers }) => {
    if (!headers.authorization) throw new NodeError('unauthorized', 'no token')
    return Promise.resolve(anonymous)
  })
  const server = await TestServer.set(
    t,
    { maxInboundBytes: 100_000, maxBatchBytes: 10_000, maxHeaderBytes: 1024 },
    authenticator,
  )
  for (let i = 0; i < 60; i++) {
    const connection = await RawConnection.open(server.port, `127.0.0.${1 + (i % 4)}`)
    t.teardown(() => connection.close())
    connection.write(headOf(9000) + ' '.repeat(2000))
  }
  await server.roundTrip()
  const body = JSON.stringify({ channel: 'a', message: { text: 'x'.repeat(4000) } })
  t.equal((await server.post('/main/bus/publish', body, ['Authorization: Bearer new'])).status, 200)
})

test('large WebSocket messages keep their order, also if the client closes immediately', async (t) => {
  const { server, seen } = await recordPublishes(t)
  const client = await socketTo(t, server)
  for (const [id, body] of [large, small, large].entries())
    client.ws.send(JSON.stringify({ type: 'publish', id, ...body }))
  client.ws.close()
  await until('all are published', () => seen.length === 3)
  t.match(seen, ['large waited', /^small/, 'large waited'])
})

test('the reason of a close frame fits, whatever the error says', async (t) => {
  const reads = (): never => {
    throw new NodeError('forbidden', 'é'.repeat(100))
  }
  const authenticator = authenticatorOf(() => ({ ...anonymous, authorizeChannels: reads }))
  const client = await socketTo(t, await TestServer.set(t, {}, authenticator), '?channel=a')
  t.equal((await client.closed).code, 4403)
})
