import { WebSocket } from 'ws'
import { socketUrl, subprotocol, subscribe, take } from './loops.js'

const connect = () => {
  const socket = new WebSocket(socketUrl, subprotocol)
  socket.on('open', () => socket.send(subscribe()))
  socket.on('message', (data) => take(String(data)))
  socket.on('error', () => {})
  socket.on('close', () => setTimeout(connect, 200))
}
connect()
