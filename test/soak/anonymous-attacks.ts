// What one address without a token can send to a node. `anonymous-attacker.ts` runs these at full speed.
import { randomBytes } from 'node:crypto'
import { frame } from '../support/raw-socket.js'

export interface Attack {
  /** How many connections are open at a time. Each one that closes is replaced. */
  readonly connections: number
  /** What a new connection sends first. */
  readonly first: () => string | Buffer
  /**
   * What it does then:
   * - `repeat`: it sends `first` again after each response.
   * - `flood`: it sends `more` as fast as the socket takes it.
   * - `close`, `reset`: it disconnects immediately.
   * - `wait`: nothing.
   */
  readonly next: 'repeat' | 'flood' | 'close' | 'reset' | 'wait'
  readonly more?: string | Buffer
}

const request = (line: string, headers: readonly string[] = [], body?: string): string => {
  const payload = body === undefined ? [] : ['Content-Type: application/json', `Content-Length: ${body.length}`]
  return [`${line} HTTP/1.1`, 'Host: localhost', ...headers, ...payload, '', body ?? ''].join('\r\n')
}

export const upgrade = (path: string, ...headers: readonly string[]): string =>
  request(`GET ${path}`, [
    ...['Connection: Upgrade', 'Upgrade: websocket', 'Sec-WebSocket-Version: 13'],
    'Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==',
    ...headers,
  ])

const part = (json: object): string => Buffer.from(JSON.stringify(json)).toString('base64url')

/** A new token with a wrong signature, which the node must check in full. */
const forge = (): string => `${part({ alg: 'ES256' })}.${part({ sub: 'x' })}.${randomBytes(64).toString('base64url')}`

const kilobyte = JSON.stringify({ channel: 'a', message: { text: 'x'.repeat(1000) } })
const publish = request('POST /main/bus/publish', [], kilobyte)
const poll = (...headers: string[]): string => request('POST /main/bus/poll', headers, '{"channels":["a"]}')
const centrifugo = upgrade('/main/connection/websocket')
const cookies = (): string => `Cookie: ${Array.from({ length: 8 }, () => `carillon=${forge()}`).join('; ')}`
const command = (json: object): Buffer => frame(1, JSON.stringify(json))
const repeated = (bytes: Buffer, count: number): Buffer => Buffer.concat(Array.from({ length: count }, () => bytes))
const withFrames = (head: string, ...frames: Buffer[]): Buffer => Buffer.concat([Buffer.from(head), ...frames])

/** Returns the items in turn. */
const cycle = (items: readonly (() => string)[]): (() => string) => {
  let count = 0
  return () => items[count++ % items.length]?.() ?? ''
}

const everyRoute = cycle([
  ...['publish', 'poll', 'events', 'ticket', 'revoke', 'purge', 'occupancy', 'occupancy/watch', 'notify'].map(
    (name) => () => request(`POST /main/bus/${name}`, [`Authorization: Bearer ${forge()}`], '{}'),
  ),
  () => request('POST /main/bus', [], '{"channels":["a"],"last_message":null}'),
  () => request('OPTIONS /main/bus/poll', ['Origin: https://example.org']),
  ...['/livez', '/readyz', '/cluster', '/metrics', '/', '/nowhere'].map((path) => () => request(`GET ${path}`)),
])

const everySubscriber = cycle([
  () => poll('Connection: close'),
  () => request('POST /main/bus', ['Connection: close'], '{"channels":["a"],"last_message":null}'),
  () => request(`GET /main/bus/events?channel=a&ticket=${forge()}`, ['Accept: text/event-stream']),
  () => upgrade('/main/bus/socket'),
])

const manyHeaders = Array.from({ length: 80 }, (_, i) => `X-${i}: ${'x'.repeat(150)}`)

export const attacks: { readonly [title: string]: Attack } = {
  'publishes of 1 kB': { connections: 150, first: () => publish, next: 'repeat' },
  'requests to every route': { connections: 500, first: everyRoute, next: 'repeat' },
  'eight forged cookies in each request': { connections: 500, first: () => poll(cookies()), next: 'repeat' },
  'pipelined requests': { connections: 150, first: () => publish, next: 'flood', more: publish.repeat(50) },
  'large heads': { connections: 2000, first: () => poll(...manyHeaders), next: 'repeat' },
  'too many headers': {
    connections: 2000,
    first: () => poll(...manyHeaders.map((each) => `${each}\r\nY: 1`)),
    next: 'repeat',
  },
  'large bodies': {
    connections: 100,
    first: () => request('POST /main/bus/publish', [], 'x'.repeat(1_000_000)),
    next: 'repeat',
  },
  'endless chunked bodies': {
    connections: 150,
    first: () => request('POST /main/bus/poll', ['Transfer-Encoding: chunked', 'Content-Type: application/json']),
    next: 'flood',
    more: '1\r\nx\r\n'.repeat(5000),
  },
  'heads in single bytes': { connections: 1000, first: () => 'GET /livez HTTP/1.1\r\nX: ', next: 'flood', more: 'x' },
  'bytes that are not HTTP': { connections: 500, first: () => 'hello\r\n\r\n', next: 'wait' },
  'subscribers of every transport, each on a new connection': {
    connections: 4000,
    first: everySubscriber,
    next: 'wait',
  },
  'subscribers that disconnect immediately': { connections: 200, first: everySubscriber, next: 'close' },
  'connections that are reset immediately': { connections: 200, first: () => '', next: 'reset' },
  'silent Centrifugo sockets': { connections: 4000, first: () => centrifugo, next: 'wait' },
  'Centrifugo sockets with a forged token': {
    connections: 500,
    first: () => withFrames(centrifugo, command({ id: 1, connect: { token: forge() } })),
    next: 'flood',
    more: repeated(command({ id: 2, subscribe: { channel: 'a' } }), 100),
  },
  'Centrifugo sockets with invalid Protobuf': {
    connections: 2000,
    first: () =>
      withFrames(upgrade('/main/connection/websocket', 'Sec-WebSocket-Protocol: centrifuge-protobuf'), frame(2, 'x')),
    next: 'close',
  },
  pings: { connections: 500, first: () => centrifugo, next: 'flood', more: repeated(frame(9), 100) },
  'single pongs': { connections: 500, first: () => centrifugo, next: 'flood', more: frame(10) },
  'messages of empty fragments': {
    connections: 500,
    first: () => withFrames(centrifugo, frame(1, '', { fin: false }), repeated(frame(0, '', { fin: false }), 2800)),
    next: 'wait',
  },
}
