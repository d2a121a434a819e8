// A minimal server to compare Carillon with. It serves the same WebSocket clients by using the `ws` package, checks
// their tokens, and retains the last message of each channel.
import { createServer } from 'node:http'
import { createVerifier } from 'fast-jwt'
import { type WebSocket, WebSocketServer } from 'ws'

const [port, secret = '', apiKey] = process.argv.slice(2)
const verify = createVerifier({ key: secret })
const subscribers = new Map<string, Set<WebSocket>>()
const last = new Map<string, Buffer>()

const server = createServer((request, response) => {
  if (request.headers.authorization !== `Bearer ${apiKey}`) {
    response.writeHead(401).end()
    return
  }

  const chunks: Buffer[] = []
  request.on('data', (chunk) => chunks.push(chunk))
  request.on('end', () => {
    const frame = Buffer.concat(chunks)
    const { channel } = JSON.parse(frame.toString())
    last.set(channel, frame)
    for (const socket of subscribers.get(channel) ?? []) socket.send(frame, { binary: false })
    response.end('{}')
  })
})

new WebSocketServer({ server }).on('connection', (socket, { headers }) => {
  const [channel] = verify(headers.authorization?.slice('Bearer '.length) ?? '').subscribe
  const sockets = subscribers.get(channel) ?? new Set()
  sockets.add(socket)
  subscribers.set(channel, sockets)
  socket.on('error', () => {}).on('close', () => sockets.delete(socket))
  if (last.has(channel)) socket.send(last.get(channel) ?? '', { binary: false })
})
server.listen({ port: Number(port), host: '127.0.0.1', backlog: 4096 })
