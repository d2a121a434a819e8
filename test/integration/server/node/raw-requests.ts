// Sends arbitrary bytes to the ports of a node.
import { once } from 'node:events'
import { connect } from 'node:net'
import { WebSocket } from 'ws'
import type { NodeId } from '../../../../src/core/log/node-id.js'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { secret } from '../../../support/test-nodes.js'
import { closeOf, greet, handshakeOf, nextFrame, peerHeaderLine, peerHeaders } from '../cluster/mesh/raw.js'

/** The addresses of both ports. */
export const portsOf = (node: NodeRuntime): { readonly client: number; readonly peer: number } => ({
  client: Number(new URL(node.url).port),
  peer: Number(node.address.split(':')[1]),
})

/** Returns all bytes that a port sends until it closes the connection. */
export const talk = async (port: number, bytes: string | Uint8Array): Promise<string> => {
  const socket = connect(port, '127.0.0.1')
  let response = ''
  socket.setEncoding('latin1').on('data', (text: string) => {
    response += text
  })
  socket.on('error', () => {})
  socket.write(bytes)
  await once(socket, 'close')
  return response
}

/** Returns the status of the response. The port must close the connection. */
export const statusOf = async (port: number, bytes: string | Uint8Array): Promise<number> =>
  Number((await talk(port, bytes)).split(' ')[1])

export const get = (target: string, ...headers: string[]): string =>
  `${[`GET ${target} HTTP/1.1`, 'Host: h', ...headers].join('\r\n')}\r\n\r\n`

export const post = (target: string, body: string | Buffer, ...headers: string[]): Buffer => {
  const given = headers.map((line) => line.split(':')[0]?.toLowerCase())
  const type = given.includes('content-type') ? [] : ['Content-Type: application/json']
  const framed = given.includes('content-length') || given.includes('transfer-encoding')
  const length = framed ? [] : [`Content-Length: ${Buffer.byteLength(body)}`]
  const head = [`POST ${target} HTTP/1.1`, 'Host: h', 'Connection: close', ...type, ...length, ...headers]
  return Buffer.concat([Buffer.from(`${head.join('\r\n')}\r\n\r\n`, 'latin1'), Buffer.from(body)])
}

/** The first bytes of a WebSocket, valid or not. */
export const upgrade = (
  more: readonly string[] = ['Sec-WebSocket-Version: 13'],
  line = 'GET / HTTP/1.1',
  key = 'dGhlIHNhbXBsZSBub25jZQ==',
): string =>
  `${[line, 'Host: x', 'Connection: Upgrade', 'Upgrade: websocket', peerHeaderLine, `Sec-WebSocket-Key: ${key}`, ...more].join('\r\n')}\r\n\r\n`

/** The close code for these bytes after a valid upgrade. */
export const closeCodeOf = async (port: number, hex: string): Promise<number | string> => {
  const bytes = Buffer.from(hex.replaceAll(' ', ''), 'hex')
  const response = await talk(port, Buffer.concat([Buffer.from(upgrade(), 'latin1'), bytes]))
  const frame = Buffer.from(response.slice(response.indexOf('\r\n\r\n') + 4), 'latin1')
  return frame[0] === 0x88 ? frame.readUInt16BE(2) : frame.toString('hex')
}

type Reachable = Pick<NodeRuntime, 'address'>

const openPeerSocket = async (node: Reachable): Promise<WebSocket> => {
  const socket = new WebSocket(`ws://${node.address}/`, { headers: peerHeaders })
  socket.on('error', () => {})
  await once(socket, 'open')
  return socket
}

/** The close code for the first frame of an unauthenticated peer. */
export const refusalOf = async (node: Reachable, frame: Uint8Array | string): Promise<number> => {
  const socket = await openPeerSocket(node)
  socket.send(frame)
  return closeOf(socket)
}

const secrets = [Buffer.from(secret)]

/** The close code for a proof that `make` derives from the node's hello. */
export const closeCodeForProof = async (
  node: NodeRuntime,
  id: NodeId,
  make: (theirs: Buffer) => Uint8Array,
): Promise<number> => {
  const socket = await openPeerSocket(node)
  const handshake = handshakeOf(id, secrets)
  const response = nextFrame(socket)
  socket.send(handshake.hello)
  const theirs = await response
  handshake.readHello(theirs)
  socket.send(make(theirs))
  return closeOf(socket)
}

/** The close code for a frame from a peer that knows the secret. */
export const closeCodeAfterHandshake = async (
  node: NodeRuntime,
  id: NodeId,
  frame: Uint8Array | string,
): Promise<number> => {
  const socket = await openPeerSocket(node)
  await greet(socket, handshakeOf(id, secrets))
  socket.send(frame)
  return closeOf(socket)
}
