// Dialling an address at which no working peer listens.
import { once } from 'node:events'
import { createServer as createHttp } from 'node:http'
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net'
import { setImmediate } from 'node:timers/promises'
import { pack } from 'msgpackr'
import { type Test, test } from 'tap'
import { type WebSocket, WebSocketServer } from 'ws'
import { closeCodes } from '../../../../../src/server/cluster/wire/peer-error.js'
import { protocols } from '../../../../../src/server/cluster/wire/versions.js'
import { holdTimeouts } from '../../../../support/clock.js'
import { idOf, secret } from '../../../../unit/server/cluster/mesh/support.js'
import { announcing, closeOf, handshakeOf, nextFrame } from './raw.js'
import { startPeer, type TestPeer } from './test-peer.js'

/** Starts a server, and returns its address. */
const serve = async (server: Server): Promise<string> => {
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

const silent = (t: Test): Promise<string> => {
  const sockets: Socket[] = []
  const server = createServer((socket) => sockets.push(socket.on('error', () => {})))
  t.teardown(() => {
    for (const socket of sockets) socket.destroy()
    server.close()
  })
  return serve(server)
}

/** A node without TLS that is too busy for the first connection, or closes it. It responds to the next one. */
const busy = (t: Test, first: (socket: Socket) => void): Promise<string> => {
  let connections = 0
  const server = createServer((socket) => {
    t.teardown(() => socket.destroy())
    socket.on('error', () => {})
    if (connections++ === 0) first(socket)
    else socket.once('data', () => socket.end('HTTP/1.1 400 Bad Request\r\n\r\n'))
  })
  t.teardown(() => server.close())
  return serve(server)
}

const web = (t: Test): Promise<string> => {
  const server = createHttp((_request, response) => response.end('hello'))
  t.teardown(() => server.close())
  return serve(server)
}

const speaking = (t: Test, speak: (socket: WebSocket) => void): Promise<string> => {
  const server = createHttp()
  const sockets = announcing(new WebSocketServer({ server }))
  sockets.on('connection', (socket) => {
    socket.on('error', () => {})
    t.teardown(() => socket.terminate())
    speak(socket)
  })
  t.teardown(() => server.close())
  return serve(server)
}

const codeFor = async (
  node: TestPeer,
  address: string,
  event: 'peer_rejected' | 'peer_unreachable',
): Promise<unknown> => {
  const found = (): unknown =>
    node.reports(event).find(({ detail }) => detail?.['address'] === address)?.detail?.['code']
  node.links.setSeeds([address])
  await node.until(() => found() !== undefined)
  return found()
}

test('dialling a server that is not a peer takes limited time and bytes', async (t) => {
  const preauthMs = 77_000
  const expireHandshake = holdTimeouts(t, (ms) => ms === preauthMs)
  // The node dials earlier addresses again, which must not expire the handshakes of later cases.
  let current: unknown
  const expireIfSilent = () => current === closeCodes.tooSlow && expireHandshake()
  const node = await startPeer(t, { id: idOf(1), options: { closeMs: 10, minDialMs: 1000, maxDialMs: 1000 } })
  const fields = [idOf(2), 'name', '127.0.0.1:1', Buffer.alloc(32), false]
  const hello = (version: number, cluster: string) => (socket: WebSocket) =>
    socket.send(pack(['carillon', version, cluster, ...fields]))
  const forged = (socket: WebSocket): void => {
    const handshake = handshakeOf(idOf(2), undefined, 'accept')
    socket.send(handshake.hello)
    socket.send(pack([Buffer.alloc(32)]))
  }
  const cases: readonly (readonly [what: string, address: string, code: unknown])[] = [
    ['TCP and silence', await silent(t), 'ETIMEDOUT'],
    ['a busy node', await busy(t, () => {}), 'ETIMEDOUT'],
    ['a node that closes the first connection', await busy(t, (socket) => socket.destroy()), 'ECONNRESET'],
    [
      'WebSocket and silence',
      await speaking(t, (socket) => socket.once('message', expireIfSilent)),
      closeCodes.tooSlow,
    ],
    ['a web server', await web(t), 'Unexpected server response: 200'],
    ['text', await speaking(t, (socket) => socket.send('hello')), closeCodes.badFrame],
    ['a flood', await speaking(t, (socket) => socket.send(Buffer.alloc(3_000_000))), closeCodes.badFrame],
    ['another version', await speaking(t, hello(protocols.max + 1, 'test')), closeCodes.wrongVersion],
    ['another cluster', await speaking(t, hello(protocols.max, 'other')), closeCodes.wrongCluster],
    ['a forged proof', await speaking(t, forged), closeCodes.wrongSecret],
    ['an immediate disconnect', await speaking(t, (socket) => socket.terminate()), 1006],
  ]
  for (const [what, address, code] of cases) {
    current = code
    node.options.preauthMs = code === 'ETIMEDOUT' ? 300 : preauthMs
    const isSilent = code === 'ETIMEDOUT' || code === 'ECONNRESET' || code === 1006
    t.equal(await codeFor(node, address, isSilent ? 'peer_unreachable' : 'peer_rejected'), code, what)
  }
  t.equal(node.eventsOf('linked').length, 0)
})

test('closing ends an attempt to connect, and logs no warning for it', async (t) => {
  const node = await startPeer(t, { id: idOf(1) })
  await new Promise((resolve) => busy(t, resolve).then((address) => node.links.setSeeds([address])))
  await node.links.close()
  await setImmediate()
  t.strictSame(node.reports('peer_rejected'), [])
})

test('closing does not wait for an attempt to connect', async (t) => {
  const node = await startPeer(t, { id: idOf(1) })
  node.links.setSeeds([await silent(t), await speaking(t, () => {})])
  await node.links.close()
  t.strictSame(node.links.status().addresses, [])
})

test('an attempt to connect that began before a secret was removed gives no lasting link', async (t) => {
  const secrets = [secret, Buffer.from('another secret')]
  const node = await startPeer(t, { secrets, options: { preauthMs: 60_000, proveAgainMs: 0 } })
  const socket = await new Promise<WebSocket>((resolve) => {
    void speaking(t, resolve).then((address) => node.links.setSeeds([address]))
  })
  const handshake = handshakeOf(idOf(2), [secret], 'accept')
  handshake.readHello(await nextFrame(socket))
  socket.send(handshake.hello)
  await nextFrame(socket)
  secrets.pop()
  node.links.applyConfig(undefined)
  socket.send(handshake.createProof())
  t.equal(await Promise.race([closeOf(socket), node.waitFor('linked')]), closeCodes.tryLater)
})
