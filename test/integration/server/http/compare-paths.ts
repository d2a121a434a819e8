// A response must not depend on the parser of its request. So each text goes, in the same chunks, to two servers, of
// which one has only node:http. Their responses must be equal to the byte, and so must be what reaches the node.

import { setImmediate as nextTurn } from 'node:timers/promises'
import type { HttpOptions } from '../../../../src/server/http/limits.js'
import { empty } from '../../../support/fake-node.js'
import type { RawConnection } from '../../../support/raw-connection.js'
import { TestServer } from '../../../support/test-server.js'
import { until } from '../../../support/until.js'

const poll = '{"channels":["a"],"timeout":0}'
export const message = '{"channel":"a","message":{"n":1}}'
export const waits = '{"channels":["a"]}'

export const post = (target: string, body: string, ...headers: string[]): string => {
  const length = headers.some((line) => /^(content-length|transfer)/i.test(line))
    ? []
    : [`Content-Length: ${Buffer.byteLength(body)}`]
  return `${[`POST ${target} HTTP/1.1`, 'Host: h', 'Content-Type: application/json', ...length, ...headers].join('\r\n')}\r\n\r\n${body}`
}

/** Both ends live in this process. After two turns of the event loop, the other end has read what was written. */
const writeChunks = async (connection: RawConnection, pieces: readonly Buffer[]): Promise<void> => {
  for (const piece of pieces) {
    if (piece.length > 0 && connection.socket.writable)
      await new Promise((resolve) => connection.socket.write(piece, resolve))
    await nextTurn()
    await nextTurn()
  }
}

export interface Outcome {
  readonly responses: string
  readonly inputs: string
}

/** All bytes that a server writes until the connection closes, and all calls of the node. */
export const outcomeOf = async (server: TestServer, pieces: readonly Buffer[]): Promise<Outcome> => {
  const connection = await server.open()
  const from = server.node.inputs.length
  await writeChunks(connection, pieces)
  connection.socket.end()
  // The server stops reading behind a waiting poll, so it can't notice that the client closes.
  // Counting ticks, unlike one long timer, lets the server run in between, even if the process is paused.
  let ticks = 0
  const timer = setInterval(() => ++ticks % 100 === 0 && server.node.answer(empty), 5)
  await connection.closed.finally(() => clearInterval(timer))
  await until('nobody waits', () => server.node.waiting.size === 0)
  const inputs = server.node.inputs.slice(from).flatMap((input) => {
    if (input.type === 'subscribe') return { ...input, subscriber: 'subscriber' }
    return input.type === 'publish' ? { ...input, publisher: 'publisher' } : []
  })
  return { responses: connection.rest.replace(/^Date: .*\r\n/gm, ''), inputs: JSON.stringify(inputs) }
}

const answerImmediately = ({ node }: TestServer): void => {
  node.onStep = (input) => {
    if (input.type === 'subscribe' && input.lenientMs !== undefined) node.answer(empty)
  }
}

export const fastPathCount = (server: TestServer): number => server.server.counters().http_fast_path ?? 0

const assertSame = (outcome: Outcome, expected: Outcome, bytes: Buffer): void => {
  const isSame = outcome.responses === expected.responses && outcome.inputs === expected.inputs
  if (!isSame) throw new Error(JSON.stringify({ bytes: bytes.toString('latin1'), outcome, expected }, null, 1))
}

/** Sends the same bytes to both servers, and throws if they differ. */
export const compare = async (
  servers: Pair,
  bytes: Buffer,
  places: readonly number[],
): Promise<Outcome & { fastPath: number }> => {
  const [fastPath, slow] = servers
  const before = fastPathCount(fastPath)
  const outcome = await outcomeOf(fastPath, cut(bytes, places))
  const count = fastPathCount(fastPath) - before
  const expected = await outcomeOf(slow, cut(bytes, places))
  assertSame(outcome, expected, bytes)
  return { ...outcome, fastPath: count }
}

/** Each chunk is processed in the turn in which it arrives, because the result of node:http depends on that. */
const evenTurns = { reportMs: 0, turnMs: 10_000 }

export type Pair = readonly [fastPath: TestServer, slow: TestServer]

export const pair = async (
  t: Parameters<typeof TestServer.set>[0],
  options: Partial<HttpOptions> = {},
): Promise<Pair> => {
  const servers = [
    await TestServer.set(t, { ...evenTurns, ...options, fastPath: true }),
    await TestServer.set(t, { ...evenTurns, ...options, fastPath: false }),
  ] as const
  for (const server of servers) answerImmediately(server)
  return servers
}

export const cut = (bytes: Buffer, places: readonly number[]): Buffer[] => {
  const ends = [...new Set(places.map((place) => place % (bytes.length + 1)))].sort((a, b) => a - b)
  return [...ends, bytes.length].map((end, i) => bytes.subarray(ends[i - 1] ?? 0, end))
}

export const publishing = post('/main/bus/publish', message, 'Connection: keep-alive')

export const good: readonly string[] = [
  post('/main/bus/poll', poll),
  post('/main/bus/poll', poll, 'Prefer: wait=1', 'User-Agent: x/1 (a; b)', 'Accept: */*'),
  post('/main/bus', '{"channels":["a","b"],"last_message":"1.x"}', 'Origin: http://a'),
  post('/main//bus', '{"channels":["a"],"last_message":null}', 'User-Agent: Python-urllib/3.11'),
  publishing,
  `\r\n${publishing}`,
  `\n${publishing}`,
  post('/ma-in.2~/bus/publish', message, 'Idempotency-Key: k1'),
  post('/main/bus/publish', '{"channel":"a","message":{"x":"\\r\\n\\r\\nPOST /main/bus HTTP/1.1"}}'),
  post('/main/bus/publish', '{"messages":[{"channel":"é","message":{}},{"channel":"b","message":{}}]}'),
]

/** Requests whose end two parsers could see in different places. */
export const smuggled: readonly (readonly [name: string, text: string])[] = [
  ['length and chunks', post('/main/bus/poll', `0\r\n\r\n`, 'Content-Length: 5', 'Transfer-Encoding: chunked')],
  ['chunks and length', post('/main/bus/poll', `0\r\n\r\n`, 'Transfer-Encoding: chunked', 'Content-Length: 5')],
  ['two lengths', post('/main/bus/poll', poll, 'Content-Length: 30', 'Content-Length: 3')],
  ['the assertSame length twice', post('/main/bus/poll', poll, 'Content-Length: 30', 'Content-Length: 30')],
  ['a list of lengths', post('/main/bus/poll', poll, 'Content-Length: 30, 30')],
  ['a signed length', post('/main/bus/poll', poll, 'Content-Length: +30')],
  ['a length in hexadecimal', post('/main/bus/poll', poll, 'Content-Length: 0x1e')],
  ['a length with zeros', post('/main/bus/poll', poll, 'Content-Length: 0030')],
  ['a length with a blank', post('/main/bus/poll', poll, 'Content-Length: 3 0')],
  ['a length above 2^64', post('/main/bus/poll', poll, 'Content-Length: 18446744073709551646')],
  ['a length with a space before the colon', post('/main/bus/poll', poll, 'Content-Length : 30')],
  ['a length behind a tab', post('/main/bus/poll', poll, 'Content-Length:\t30')],
  ['a length under another name', post('/main/bus/poll', poll, 'Content_Length: 3')],
  ['a folded length', post('/main/bus/poll', poll, 'X: a\r\n Content-Length: 3', 'Content-Length: 30')],
  ['a length behind a bare LF', post('/main/bus/poll', poll, 'X: a\nContent-Length: 3', 'Content-Length: 30')],
  ['a length behind a bare CR', post('/main/bus/poll', poll, 'X: a\rContent-Length: 3', 'Content-Length: 30')],
  ['chunks in disguise', post('/main/bus/poll', poll, 'Transfer-Encoding: xchunked', 'Content-Length: 30')],
  ['chunks behind a NUL', post('/main/bus/poll', poll, 'X: a\0Transfer-Encoding: chunked', 'Content-Length: 30')],
  ['chunks that the connection names', post('/main/bus/poll', poll, 'Connection: Transfer-Encoding')],
  ['a length that the connection names', post('/main/bus/poll', poll, 'Connection: Content-Length')],
  ['HTTP/1.0 with chunks', post('/main/bus/poll', '0\r\n\r\n', 'Transfer-Encoding: chunked').replace('1.1', '1.0')],
  ['HTTP/1.0', post('/main/bus/poll', poll).replace('1.1', '1.0')],
  ['two hosts', post('/main/bus/poll', poll, 'Host: other')],
  ['an absolute target', post('http://other/main/bus/poll', poll)],
  ['an upgrade', post('/main/bus/poll', poll, 'Connection: Upgrade', 'Upgrade: h2c')],
  ['an expectation', post('/main/bus/poll', poll, 'Expect: 100-continue')],
  ['lines that end in LF', post('/main/bus/poll', poll).replaceAll('\r\n', '\n')],
  ['a head that ends in LF', post('/main/bus/poll', poll).replace('\r\n\r\n', '\r\n\n')],
  ['two blanks in the request line', post('/main/bus/poll', poll).replace('POST ', 'POST  ')],
  ['Connection: close', post('/main/bus/poll', poll, 'Connection: close')],
  ['a value of blanks', post('/main/bus/poll', poll, 'Accept:   ')],
  ['a value between blanks', post('/main/bus/poll', poll, 'Accept:  a  ')],
  ['a name with a bracket', post('/main/bus/poll', poll, 'Accept[]: a')],
  ['__proto__', post('/main/bus/poll', poll, '__proto__: a')],
]
