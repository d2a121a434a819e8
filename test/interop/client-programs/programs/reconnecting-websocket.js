import ReconnectingWebSocket from 'reconnecting-websocket'
import { WebSocket } from 'ws'
import { socketUrl, subprotocol, subscribe, take } from './loops.js'

const socket = new ReconnectingWebSocket(socketUrl, subprotocol, { WebSocket })
socket.addEventListener('open', () => socket.send(subscribe()))
socket.addEventListener('message', ({ data }) => take(String(data)))
