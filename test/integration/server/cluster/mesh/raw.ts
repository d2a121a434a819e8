// Peers whose every frame the test controls.
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import type { Test } from 'tap'
import { type ClientOptions, WebSocket, WebSocketServer } from 'ws'
import type { NodeId } from '../../../../../src/core/log/node-id.js'
import { type Hello, nonceBytes, PeerHandshake, type Role } from '../../../../../src/server/cluster/mesh/handshake.js'
import { formatRange, protocolHeader, protocols } from '../../../../../src/server/cluster/wire/versions.js'
import { secret } from '../../../../unit/server/cluster/mesh/support.js'
import type { TestPeer } from './test-peer.js'

/** The header with which a peer announces its protocols. */
export const peerHeaders = { [protocolHeader]: formatRange(protocols) }

export const peerHeaderLine = `${protocolHeader}: ${formatRange(protocols)}`

/** Lets a server announce the protocols of a peer. */
export const announcing = (server: WebSocketServer): WebSocketServer =>
  server.on('headers', (headers) => headers.push(peerHeaderLine))

/** Opens a WebSocket to the peer port, without starting the handshake. */
export const connectAsPeer = async (t: Test, node: TestPeer, options: ClientOptions = {}): Promise<WebSocket> => {
  const socket = new WebSocket(`ws://${node.address}/`, { headers: peerHeaders, ...options })
  t.teardown(() => socket.terminate())
  await once(socket, 'open')
  return socket
}

export const closeOf = async (socket: WebSocket): Promise<number> => {
  const [code] = await once(socket, 'close')
  return Number(code)
}

export const handshakeOf = (
  id: NodeId,
  secrets: readonly Uint8Array[] = [secret],
  role: Role = 'dial',
): PeerHandshake => {
  const self: Hello = {
    cluster: 'test',
    id,
    name: 'by hand',
    address: '',
    observes: false,
    nonce: randomBytes(nonceBytes),
  }
  return new PeerHandshake({ role, self, secrets, protocol: protocols.max })
}

/** Reads the next frame. Rejects if the socket closes. */
export const nextFrame = (socket: WebSocket): Promise<Buffer> =>
  new Promise((resolve, reject) => {
    socket.once('message', (frame: Buffer) => resolve(frame))
    socket.once('close', (code) => reject(new Error(`closed with ${code}`)))
  })

/** Starts a peer that completes the handshake, and then responds to nothing, not even a ping. */
export const startSilentPeer = async (t: Test, id: NodeId): Promise<{ address: string }> => {
  const server = announcing(new WebSocketServer({ host: '127.0.0.1', port: 0, autoPong: false }))
  t.teardown(() => server.close())
  server.on('connection', (socket) => {
    const handshake = handshakeOf(id, [secret], 'accept')
    socket.once('message', (hello: Buffer) => {
      handshake.readHello(hello)
      socket.send(handshake.hello)
      socket.once('message', () => socket.send(handshake.createProof()))
    })
  })
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  return { address: `127.0.0.1:${port}` }
}

/** Performs the handshake by hand. After that the socket is a link. */
export const greet = async (socket: WebSocket, handshake: PeerHandshake): Promise<void> => {
  const answer = nextFrame(socket)
  socket.send(handshake.hello)
  handshake.readHello(await answer)
  const proof = nextFrame(socket)
  socket.send(handshake.createProof())
  const refusal = handshake.verify(await proof)
  if (refusal) throw refusal
}
