import { createServer as createHttpServer } from 'node:http'
import { type AddressInfo, createServer, type Server } from 'node:net'
import { type Test, test } from 'tap'
import { closeCodes, describeCloseCode, isAnswer } from '../../../../src/backend/wire/peer-error.js'
import { startNode } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'
import { type Given, idOf, open, Side } from '../../../unit/backend/mesh/support.js'

const soon = { dialMinMs: 5, dialMaxMs: 10 }

const serving = async (t: Test, server: Server): Promise<string> => {
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  t.teardown(() => server.close())
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

test('a refused node reports the reason and the remedy', async (t) => {
  const others: readonly (readonly [what: string, given: Given, reason: RegExp])[] = [
    ['another secret', { secrets: [Buffer.from('a secret of other nodes')] }, /secrets differ.*--secret-file/],
    ['another cluster', { cluster: 'other' }, /--cluster/],
    ['another protocol', { protocols: { min: 90, max: 91 } }, /speaks protocols 90 to 91/],
  ]
  for (const [what, given, reason] of others) {
    const other = await open(t, { id: idOf(1), ...given })
    const side = await open(t, { id: idOf(2), options: soon })
    side.links.seeds([other.address])
    await side.had('refusal')
    t.match(side.all('refusal')[0]?.refusals, [{ address: other.address, reason }], what)
    await other.links.close()
    const right = await open(t, { id: idOf(3), port: other.port })
    await side.linkedTo(right)
    t.strictSame(side.all('dialled').at(-1)?.refusals, [], `${what}: set right`)
  }
})

test('a refusal is over when the other node dials and is let in', async (t) => {
  const other = await open(t, { id: idOf(1), secrets: [Buffer.from('a secret of other nodes')] })
  const options = { redialAgainMs: 60_000, dialMinMs: 60_000, dialMaxMs: 60_000 }
  const side = await open(t, { id: idOf(2), options })
  side.links.seeds([other.address])
  await side.had('refusal')
  await other.links.close()
  const right = await open(t, { id: idOf(3), port: other.port })
  right.links.seeds([side.address])
  await side.linkedTo(right)
  t.strictSame(side.all('dialled').at(-1)?.refusals, [])
})

test('another server at a peer’s address is reported, too', async (t) => {
  const web = createHttpServer((_request, response) => response.end('hello'))
  const text = createServer((socket) => socket.on('error', () => {}).end('-ERR unknown command\r\n'))
  for (const server of [web, text]) {
    const address = await serving(t, server)
    const side = await open(t, { id: idOf(2), options: soon })
    side.links.seeds([address])
    await side.had('refusal')
    t.match(side.all('refusal')[0]?.refusals, [{ address, reason: /--join/ }])
  }
})

test('the client port of a node is named as such', async (t) => {
  const node = await startNode(t)
  const side = await open(t, { id: idOf(2), options: soon })
  side.links.seeds([new URL(node.url).host])
  await side.had('refusal')
  const reason = 'that address is a client port or a web server; --join needs the peer port, usually 7500'
  t.match(side.all('refusal')[0]?.refusals, [{ reason }])
})

test('a node that reaches only an observer is told so', async (t) => {
  const member = await startNode(t)
  const observer = await startNode(t, { observe: [member.address] })
  const wrong = await startNode(t, { join: [observer.address, '127.0.0.1:1'] })
  t.match(await until('a refusal', () => wrong.status().refusals), [{ reason: /an observer: --join/ }])
  const right = await startNode(t, { join: [observer.address, member.address] })
  await until('the other node has joined', () => right.ready)
  t.equal(wrong.ready, false)
  t.equal(right.status().refusals, undefined)
})

test('an address without a server counts as no refusal', async (t) => {
  const gone = await new Side({ id: idOf(1) }).listen()
  await gone.links.close()
  const proxy = await serving(
    t,
    createServer((socket) => socket.destroy()),
  )
  const side = await open(t, { id: idOf(2), options: soon })
  side.links.seeds([gone.address, proxy])
  await side.had('dialled', undefined, 2)
  t.strictSame(
    side.all('dialled').flatMap(({ refusals }) => refusals),
    [],
  )
  for (const code of ['ECONNREFUSED', 'ENOTFOUND', 'EAI_AGAIN', 'ETIMEDOUT', 'socket hang up', 1006])
    t.notOk(isAnswer(code), String(code))
})

test('an untrusted certificate is reported with the options to check', (t) => {
  for (const code of [
    'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
    'SELF_SIGNED_CERT_IN_CHAIN',
    'ERR_TLS_CERT_ALTNAME_INVALID',
    'ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED',
  ]) {
    t.ok(isAnswer(code))
    t.match(describeCloseCode(code), /--peer-ca/)
  }
  t.end()
})

/** Links two sides, and lets the first one close the link with a protocol error. */
const breakLink = async (t: Test, options: Given['options']) => {
  const side = await open(t, { id: idOf(1), options: { ...soon, blockedMs: 20, ...options } })
  const other = await open(t, { id: idOf(2), options: { ...soon, ...options } })
  side.links.seeds([other.address])
  await Promise.all([side.linkedTo(other), other.linkedTo(side)])
  side.links.hangup(other.id, closeCodes.badFrame, 'expected a list')
  await Promise.all([side.had('refusal'), other.had('refusal')])
  return { side, other }
}

const refusalsAt = (side: Side) => side.all('dialled').at(-1)?.refusals ?? []

test('a protocol error is a refusal at both ends, also on the next link, until the other process ends', async (t) => {
  const { side, other } = await breakLink(t, { incompatibleMs: 600_000 })
  await Promise.all([side.had('linked', other.id, 2), other.had('linked', side.id, 2)])
  t.match(refusalsAt(side), [{ address: other.address, reason: /expected a list.*versions/, incompatible: other.id }])
  t.match(refusalsAt(other), [{ address: side.address, reason: /cannot read.*versions/, incompatible: side.id }])
  await other.links.close()
  await side.had('refused', other.id)
  t.strictSame(refusalsAt(side), [])
})

test('incompatibleMs: a protocol error that does not recur is forgotten', async (t) => {
  const { side } = await breakLink(t, { incompatibleMs: 100 })
  await side.until(() => refusalsAt(side).length === 0)
  t.strictSame(refusalsAt(side), [])
})
