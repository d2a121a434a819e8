import faye from 'faye-websocket'
import { socketUrl, subprotocol, subscribe, take } from './loops.js'

const connect = () => {
  const socket = new faye.Client(socketUrl, [subprotocol])
  socket.on('open', () => socket.send(subscribe()))
  socket.on('message', ({ data }) => take(data))
  socket.on('close', () => setTimeout(connect, 200))
}
connect()
