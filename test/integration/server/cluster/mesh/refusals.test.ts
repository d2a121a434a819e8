// A node that cannot link with a peer reports the reason and the remedy.
import { createServer as createHttpServer } from 'node:http'
import { type AddressInfo, createServer, type Server } from 'node:net'
import { type Test, test } from 'tap'
import { closeCodes, isResponse } from '../../../../../src/server/cluster/wire/peer-error.js'
import { joinList, startNode } from '../../../../support/test-nodes.js'
import { until } from '../../../../support/until.js'
import { idOf } from '../../../../unit/server/cluster/mesh/support.js'
import { startPeer, TestPeer, type TestPeerOptions } from './test-peer.js'

const soon = { minDialMs: 5, maxDialMs: 10 }

const serving = async (t: Test, server: Server): Promise<string> => {
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  t.teardown(() => server.close())
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

test('a refused node reports the reason and the remedy', async (t) => {
  const others: readonly (readonly [what: string, given: TestPeerOptions, reason: RegExp])[] = [
    ['another secret', { secrets: [Buffer.from('a secret of other nodes')] }, /secrets differ.*--secret-file/],
    ['another cluster', { cluster: 'other' }, /--cluster/],
    ['another protocol', { protocols: { min: 90, max: 91 } }, /speaks protocols 90 to 91/],
  ]
  for (const [what, given, reason] of others) {
    const other = await startPeer(t, { id: idOf(1), ...given })
    const node = await startPeer(t, { id: idOf(2), options: soon })
    node.links.setSeeds([other.address])
    await node.waitFor('refusal')
    t.match(node.eventsOf('refusal')[0]?.refusals, [{ address: other.address, reason }], what)
    await other.links.close()
    const correct = await startPeer(t, { id: idOf(3), port: other.port })
    await node.linkedTo(correct)
    t.strictSame(node.eventsOf('dialled').at(-1)?.refusals, [], `${what}: the refusal is cleared`)
  }
})

test('a refusal is cleared when the other node dials and is accepted', async (t) => {
  const other = await startPeer(t, { id: idOf(1), secrets: [Buffer.from('a secret of other nodes')] })
  const options = { redialAgainMs: 60_000, minDialMs: 60_000, maxDialMs: 60_000 }
  const node = await startPeer(t, { id: idOf(2), options })
  node.links.setSeeds([other.address])
  await node.waitFor('refusal')
  await other.links.close()
  const correct = await startPeer(t, { id: idOf(3), port: other.port })
  correct.links.setSeeds([node.address])
  await node.linkedTo(correct)
  t.strictSame(node.eventsOf('dialled').at(-1)?.refusals, [])
})

test('another kind of server at the address of a peer is reported as a refusal', async (t) => {
  const web = createHttpServer((_request, response) => response.end('hello'))
  const text = createServer((socket) => socket.on('error', () => {}).end('-ERR unknown command\r\n'))
  for (const server of [web, text]) {
    const address = await serving(t, server)
    const node = await startPeer(t, { id: idOf(2), options: soon })
    node.links.setSeeds([address])
    await node.waitFor('refusal')
    t.match(node.eventsOf('refusal')[0]?.refusals, [{ address, reason: /--join/ }])
  }
})

test('a node that dials a client port is told to use the peer port', async (t) => {
  const member = await startNode(t)
  const node = await startPeer(t, { id: idOf(2), options: soon })
  node.links.setSeeds([new URL(member.url).host])
  await node.waitFor('refusal')
  const reason = 'that address is a client port or a web server; --join needs the peer port, usually 7500'
  t.match(node.eventsOf('refusal')[0]?.refusals, [{ reason }])
})

test('a node that reaches only an observer is told so', async (t) => {
  const member = await startNode(t)
  const observer = await startNode(t, { observe: [member.address] })
  const wrong = await startNode(t, { join: [observer.address, '127.0.0.1:1'] })
  t.match(await until('a refusal', () => wrong.status().refusals), [{ reason: /an observer: --join/ }])
  const correct = await startNode(t, { join: [observer.address, ...joinList(member)] })
  await until('the other node has joined', () => correct.ready)
  t.equal(wrong.ready, false)
  t.equal(correct.status().refusals, undefined)
})

test('an address without a server does not count as a refusal', async (t) => {
  const gone = await new TestPeer({ id: idOf(1) }).listen()
  await gone.links.close()
  const proxy = await serving(
    t,
    createServer((socket) => socket.destroy()),
  )
  const node = await startPeer(t, { id: idOf(2), options: soon })
  node.links.setSeeds([gone.address, proxy])
  await node.waitFor('dialled', undefined, 2)
  t.strictSame(
    node.eventsOf('dialled').flatMap(({ refusals }) => refusals),
    [],
  )
  for (const code of ['ECONNREFUSED', 'ENOTFOUND', 'EAI_AGAIN', 'ETIMEDOUT', 'socket hang up', 1006])
    t.notOk(isResponse(code), String(code))
})

/** Links two nodes, and lets the first one close the link with a protocol error. */
const breakLink = async (t: Test, options: TestPeerOptions['options']) => {
  const node = await startPeer(t, { id: idOf(1), options: { ...soon, blockedMs: 20, ...options } })
  const other = await startPeer(t, { id: idOf(2), options: { ...soon, ...options } })
  node.links.setSeeds([other.address])
  await Promise.all([node.linkedTo(other), other.linkedTo(node)])
  node.links.hangup(other.id, closeCodes.badFrame, 'expected a list')
  await Promise.all([node.waitFor('refusal'), other.waitFor('refusal')])
  return { node, other }
}

const refusalsAt = (node: TestPeer) => node.eventsOf('dialled').at(-1)?.refusals ?? []

test('a protocol error is a refusal at both ends, also on the next link, until the other process ends', async (t) => {
  const { node, other } = await breakLink(t, { incompatibleMs: 600_000 })
  await Promise.all([node.waitFor('linked', other.id, 2), other.waitFor('linked', node.id, 2)])
  t.match(refusalsAt(node), [{ address: other.address, reason: /expected a list.*versions/ }])
  t.match(refusalsAt(other), [{ address: node.address, reason: /cannot read.*versions/ }])
  await other.links.close()
  await node.waitFor('refused', other.id)
  t.strictSame(refusalsAt(node), [])
})

test('a protocol error that does not recur is forgotten after incompatibleMs', async (t) => {
  const { node } = await breakLink(t, { incompatibleMs: 100 })
  await node.until(() => refusalsAt(node).length === 0)
  t.strictSame(refusalsAt(node), [])
})
