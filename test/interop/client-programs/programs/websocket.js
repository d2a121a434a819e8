import websocket from 'websocket'
import { socketUrl, subprotocol, subscribe, take } from './loops.js'

const connect = () => {
  const client = new websocket.client()
  const again = () => setTimeout(connect, 200)
  client.on('connectFailed', again)
  client.on('connect', (connection) => {
    connection.on('message', ({ utf8Data }) => take(utf8Data))
    connection.on('error', () => {})
    connection.on('close', again)
    connection.sendUTF(subscribe())
  })
  client.connect(socketUrl, subprotocol)
}
connect()
