import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { Server } from 'socket.io'
import { createNode } from '../../src/index.js'
import { createAdapter } from '../../src/sdk/socket-io/index.js'

// A server of Socket.IO with a node inside. It sends numbered events to two rooms, and obeys its parent process.

const node = await createNode({ ...JSON.parse(process.argv[2] ?? ''), channelRetention: ['socket.io=100000'] })
const http = createServer()
const io = new Server(http, { adapter: createAdapter(node), connectionStateRecovery: { skipMiddlewares: false } })
io.use((_socket, next) => setTimeout(next, 30))
io.on('connection', (socket) => socket.recovered || socket.join(socket.handshake.auth['room']))

let count = 0
let timer: NodeJS.Timeout | undefined
const emit = (): void => {
  count++
  for (const room of ['x', 'y']) io.to(room).emit('e', node.name, count)
}

const commands = {
  start() {
    timer = setInterval(emit, 20)
  },
  stop() {
    clearInterval(timer)
    return count
  },
  async close() {
    clearInterval(timer)
    await io.close()
    await node.close()
    return count
  },
  members: () => (node.ready ? node.peers.length : 0),
  sockets: async () => (await io.fetchSockets()).length,
}

export type Command = keyof typeof commands

process.on('message', async (command: Command) => process.send?.({ result: await commands[command]() }))
process.on('disconnect', () => process.exit())
http.listen(0, '127.0.0.1', () => process.send?.({ result: (http.address() as AddressInfo).port }))
