import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { type AddressInfo, connect, type Socket } from 'node:net'
import type { Test } from 'tap'
import { type ClientOptions, WebSocket, WebSocketServer } from 'ws'
import { type Hello, nonceBytes, PeerHandshake, type Role } from '../../../../src/backend/mesh/handshake.js'
import { announce, protocolHeader, protocols } from '../../../../src/backend/wire/versions.js'
import type { NodeId } from '../../../../src/core/log/node-id.js'
import { type Side, secret } from '../../../unit/backend/mesh/support.js'

/** The header with which a peer announces its protocols. */
export const peerHeaders = { [protocolHeader]: announce(protocols) }

export const peerHeaderLine = `${protocolHeader}: ${announce(protocols)}`

/** Lets a server announce the protocols of a peer. */
export const announcing = (server: WebSocketServer): WebSocketServer =>
  server.on('headers', (headers) => headers.push(peerHeaderLine))

/** A peer that sends what the test says. */
export const knock = async (t: Test, side: Side, options: ClientOptions = {}): Promise<WebSocket> => {
  const socket = new WebSocket(`ws://${side.address}/`, { headers: peerHeaders, ...options })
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

/** A peer that accepts, and then answers nothing, not even a ping. */
export const acceptByHand = async (t: Test, id: NodeId): Promise<{ address: string }> => {
  const server = announcing(new WebSocketServer({ host: '127.0.0.1', port: 0, autoPong: false }))
  t.teardown(() => server.close())
  server.on('connection', (socket) => {
    const handshake = handshakeOf(id, [secret], 'accept')
    socket.once('message', (hello: Buffer) => {
      handshake.readHello(hello)
      socket.send(handshake.hello)
      socket.once('message', () => socket.send(handshake.proof()))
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
  socket.send(handshake.proof())
  const refusal = handshake.verify(await proof)
  if (refusal) throw refusal
}

/** Sends bytes over TCP and returns the answer until the connection closes. */
export const talk = async (t: Test, side: Side, bytes: string | Uint8Array): Promise<string> => {
  const socket: Socket = connect(side.port, '127.0.0.1')
  t.teardown(() => socket.destroy())
  let answer = ''
  socket.setEncoding('latin1').on('data', (text: string) => {
    answer += text
  })
  socket.on('error', () => {})
  socket.write(bytes)
  await once(socket, 'close')
  return answer
}
