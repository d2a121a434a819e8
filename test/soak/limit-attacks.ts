// Attacks on a node with TLS and tokens. Each aims at one limit.
import type { Socket } from 'node:net'
import { connect, createSecureContext } from 'node:tls'
import type { Limit } from '../../src/shared/errors.js'
import { frame } from '../support/raw-socket.js'
import { type Assault, Crowd, socketUpgrade } from './assault.js'

/** A node with TLS and tokens. */
export interface SecureTarget {
  readonly port: number
  readonly ca: string
  readonly token: string
  /** The part of the connections that each attack opens, up to 1. */
  readonly scale: number
}

interface Attack {
  /** One of these counters must grow. None: the node does not read the input, so it refuses nothing. */
  readonly counters: readonly (`limit_${Limit}` | 'keys_evicted')[]
  readonly connections: number
  /** Gets each connection after its handshake, and a header with the token. Without it, no handshake begins. */
  readonly begin?: (socket: Socket, header: string) => void
}

const post = (path: string, header: string, body: object): string => {
  const text = JSON.stringify(body)
  const headers = `Host: h\r\n${header}Content-Type: application/json\r\nContent-Length: ${text.length}`
  return `POST ${path} HTTP/1.1\r\n${headers}\r\n\r\n${text}`
}

let named = 0
const newNames = (length: number): string[] => Array.from({ length }, () => String(named++).padEnd(200, 'x'))

/** Publishes one batch after the other. */
const fill =
  (fieldsOf: (name: string) => object) =>
  (socket: Socket, header: string): void => {
    const publish = (): void => {
      const messages = newNames(200).map((name) => ({ message: {}, ...fieldsOf(name) }))
      socket.write(post('/greedy/bus/publish', header, { messages }))
    }
    socket.on('data', (chunk: Buffer) => chunk.includes('HTTP/1.1 ') && publish())
    publish()
  }

const pipelined = 25
const periodMs = 4000

/** Sends many polls at a time, again and again. Those of all connections end in the same moment. */
const pollTogether = (socket: Socket, header: string): void => {
  let waiting = 0
  const poll = (): void => {
    const timeout = (2 * periodMs - (Date.now() % periodMs)) / 1000
    waiting = pipelined
    socket.write(post('/main/bus/poll', header, { channels: ['quiet'], timeout }).repeat(pipelined))
  }
  socket.on('data', (chunk: Buffer) => {
    waiting -= chunk.toString('latin1').split('HTTP/1.1 ').length - 1
    if (waiting <= 0) poll()
  })
  poll()
}

const requests = Buffer.from('GET /livez HTTP/1.1\r\nHost: h\r\n\r\n'.repeat(4000))
const fragments = Buffer.concat(Array.from({ length: 4000 }, (_, i) => frame(i === 0 ? 1 : 0, ' ', { fin: false })))

/** Subscribers use the tenant of the normal client, so only the quota of their user protects it. */
export const limitAttacks = {
  'silent TLS connections': { counters: ['limit_connections_per_address'], connections: 2400 },
  'requests behind streams': {
    counters: [],
    connections: 300,
    begin: (socket, header) => {
      socket.write(`GET /main/bus/events?channel=a HTTP/1.1\r\nHost: h\r\n${header}\r\n`)
      socket.once('data', () => socket.write(requests))
    },
  },
  'WebSockets on many channels': {
    counters: ['limit_subscriptions', 'limit_user_quota'],
    connections: 150,
    begin: (socket, header) => {
      socket.write(socketUpgrade('').replace('\r\n', `\r\n${header}`))
      const subscribe = { type: 'subscribe', subscription: 1, channels: ['normal', ...newNames(999)] }
      socket.once('data', () => socket.write(frame(1, JSON.stringify(subscribe))))
    },
  },
  'incomplete WebSocket messages': {
    counters: ['limit_request_memory'],
    connections: 1000,
    begin: (socket, header) => {
      socket.write(socketUpgrade('').replace('\r\n', `\r\n${header}`))
      socket.once('data', () => socket.write(fragments))
    },
  },
  'polls that end in the same moment': { counters: [], connections: 1800, begin: pollTogether },
  // Old channels and keys are evicted first, so these publishes need not be refused.
  'new channels and keys': {
    counters: ['keys_evicted'],
    connections: 1,
    begin: fill((name) => ({ channel: name, key: name })),
  },
} as const satisfies Record<string, Attack>

export type LimitAttack = keyof typeof limitAttacks

export const attackLimit = (name: LimitAttack, { port, ca, token, scale }: SecureTarget): Assault => {
  const { connections, begin }: Attack = limitAttacks[name]
  const secureContext = createSecureContext({ ca })
  return new Crowd(port, '127.0.0.2', Math.ceil(connections * scale), (socket) => {
    if (!begin) return void socket.resume()
    const secure = connect({ socket, host: '127.0.0.1', secureContext })
    secure.on('secureConnect', () => begin(secure, `Authorization: Bearer ${token}\r\n`))
    secure.on('error', () => {}).resume()
  })
}
