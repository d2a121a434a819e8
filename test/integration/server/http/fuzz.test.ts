// Random and mutated requests get well-formed responses, which are the same on the fast path and from node:http.
import { test } from 'tap'
import { errorTable } from '../../../../src/shared/errors.js'
import type { Prng } from '../../../../src/tools/verify/prng.js'
import { fuzz, must } from '../../../support/fuzz.js'
import { mutated, pieces } from '../../../support/mutate.js'
import { codeOf, jsonOf, RawConnection } from '../../../support/raw-connection.js'
import { startNode } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'
import { compare, good, type Pair, pair, post, smuggled } from './compare-paths.js'

const names = [
  '"a"',
  '"é"',
  '""',
  '"__proto__"',
  '"a\\u0007"',
  '"\\ud800"',
  '7',
  'null',
  '"user:1"',
  `"${'x'.repeat(257)}"`,
]
const values = [
  '1',
  '-1',
  '0',
  '1e400',
  '9007199254740993',
  'null',
  'true',
  '"now"',
  '"earliest"',
  '"1.x"',
  '[]',
  '{}',
  '""',
]
const headers = [
  ...[
    'Connection: close',
    'Connection: keep-alive',
    'Transfer-Encoding: chunked',
    'Content-Length: 5',
    'Content-Length: 0',
  ],
  ...[
    'Expect: 100-continue',
    'Host: other',
    'Content-Encoding: gzip',
    'Content-Type: text/plain',
    'Prefer: wait=1',
    'Upgrade: h2c',
  ],
  ...[
    'Idempotency-Key: k',
    'Idempotency-Key: \xff',
    'X-Forwarded-For: 1.2.3.4',
    'Origin: http://a',
    'Cookie: a=b',
    'X: a\r\n b',
  ],
]
const targets = [
  '/main/bus',
  '/main/bus/poll',
  '/main/bus/publish',
  '/main/bus/notify',
  '/livez',
  '/readyz',
  '/openapi.yaml',
  '*',
]
const more = [
  '/../bus',
  '/%00/bus',
  '/%ZZ/bus/poll',
  '/é/bus',
  'http://h/main/bus/poll',
  '/main/bus/events',
  '/main/bus/ticket',
  '/',
]
const methods = ['POST', 'POST', 'POST', 'GET', 'HEAD', 'OPTIONS', 'PUT', 'CONNECT', 'post']

/** Parts of requests, including some that confuse parsers. */
const words = [
  ...[
    '\r\n',
    '\n',
    '\r',
    '\r\n\r\n',
    ' ',
    '\t',
    ':',
    '\0',
    '0\r\n\r\n',
    '5\r\nhello\r\n',
    ';a=b',
    'HTTP/1.1',
    'HTTP/1.0',
    'HTTP/9.9',
  ],
  ...[
    '{',
    '}',
    '[[[[',
    '"',
    '\\u0000',
    '\\',
    ',',
    '1e999',
    '-0',
    'null',
    '{"channel":"a","message":{}}',
    '\ufeff',
    '\xc0\xaf',
  ],
  ...headers.map((line) => `${line}\r\n`),
  'POST /main/bus/publish HTTP/1.1\r\n',
]

const member = (prng: Prng): string => {
  const name = prng.pick([
    'channels',
    'channel',
    'message',
    'messages',
    'cursor',
    'limit',
    'timeout',
    'last_message',
    'key',
    'ack',
    'x',
  ])
  if (name === 'channels') return `"channels":[${prng.pick(names)}${prng.chance(0.3) ? `,${prng.pick(names)}` : ''}]`
  if (name === 'message') return `"message":{${prng.chance(0.5) ? `"n":${prng.pick(values)}` : ''}}`
  if (name === 'messages') return `"messages":[{"channel":${prng.pick(names)},"message":{}}]`
  return `"${name}":${prng.pick(name === 'channel' ? names : values)}`
}

const bodyOf = (prng: Prng): string => `{${Array.from({ length: prng.below(5) }, () => member(prng)).join(',')}}`

const chunkedOf = (body: string, prng: Prng): string => {
  const at = prng.below(body.length + 1)
  const chunks = [body.slice(0, at), body.slice(at)].filter((each) => each !== '')
  return `${chunks.map((each) => `${Buffer.byteLength(each).toString(16)}\r\n${each}\r\n`).join('')}0\r\n\r\n`
}

const requestOf = (prng: Prng): string => {
  if (prng.chance(0.4)) return prng.pick(good)
  if (prng.chance(0.1)) return prng.pick(smuggled)[1]
  const extra = Array.from({ length: prng.below(3) }, () => prng.pick(headers))
  const body = bodyOf(prng)
  const isChunked = extra.includes('Transfer-Encoding: chunked')
  const target = prng.pick(prng.chance(0.7) ? targets : more)
  return post(target, isChunked ? chunkedOf(body, prng) : body, ...extra).replace('POST', prng.pick(methods))
}

const bytesOf = (prng: Prng): Buffer => {
  const whole = Array.from({ length: prng.integer(1, 3) }, () => requestOf(prng)).join('')
  const bytes = Buffer.from(whole, prng.chance(0.8) ? 'latin1' : 'utf8')
  return prng.chance(0.8) ? mutated(bytes, prng, words) : bytes
}

const statuses = Object.values(errorTable).map(({ status }) => status)
const known = new Set<number>([100, 200, 204, ...statuses].filter((status) => status !== 500))

/** True if a response has no body, whatever its Content-Length says. */
const isBare = (status: number): boolean => status === 100 || status === 204

/** Checks that the output is a series of well-formed responses without a 500. */
const checkResponses = (text: string, bytes: Buffer): void => {
  const sent = bytes.toString('latin1')
  for (let rest = text; rest !== '';) {
    const [, code = '', head = ''] = /^HTTP\/1\.1 (\d{3}) [^\r\n]*\r\n((?:[^\r\n]+\r\n)*)\r\n/.exec(rest) ?? []
    const status = Number(code)
    must(known.has(status), 'no response, or an undocumented status', sent, rest)
    rest = rest.slice(rest.indexOf('\r\n\r\n') + 4)
    // A response to HEAD looks as if it had a body. The rest can't be split into responses.
    if (/HEAD |events/i.test(sent)) return
    const length = isBare(status) ? 0 : Number(/^Content-Length: (\d+)\r$/im.exec(head)?.[1])
    const body = rest.slice(0, length)
    must(body.length === length, 'cut short', sent, text)
    if (status >= 400 && status !== 401)
      must(codeOf({ status, body, headers: new Map() }) !== undefined, 'no code', sent, body)
    rest = rest.slice(length)
  }
}

const serves = async (port: number): Promise<boolean> => {
  const connection = await RawConnection.open(port)
  const reply = await connection.send('POST', '/main/bus/poll', '{"channels":["a"],"timeout":0}').reply()
  connection.close()
  return reply.status === 200 && jsonOf(reply).cursor !== undefined
}

/** Both servers must respond alike. Returns how many requests the fast path has recognised. */
const compareTwins = async (servers: Pair, bytes: Buffer, prng: Prng): Promise<number> => {
  const places = prng.chance(0.5) ? [] : [prng.below(bytes.length + 1), prng.below(bytes.length + 1)]
  const { responses, fastPath } = await compare(servers, bytes, places)
  checkResponses(responses, bytes)
  return fastPath
}

test('the fast path and node:http respond to any request alike', async (t) => {
  const servers = await pair(t)
  let recognised = 0
  await fuzz(t, { short: 200, long: 1300 }, async (prng, n) => {
    const bytes = bytesOf(prng)
    recognised += await compareTwins(servers, bytes, prng)
    for (const { node, server, port } of servers) {
      must(
        !node.reports.some(({ event }) => event === 'http_internal_error'),
        'an internal error',
        bytes.toString('latin1'),
        node.reports,
      )
      node.reports.length = 0
      node.inputs.length = 0
      must(node.waiting.size === 0, 'somebody still waits', bytes.toString('latin1'))
      if (n % 50 === 0) must(await serves(port), 'others are not served')
      await until('no connection is left', () => (server.counters().http_connections ?? 0) <= 1)
    }
  })
  t.ok(recognised > 0, `${recognised} were recognised`)
})

test('a node responds to any input, and frees the connection', async (t) => {
  const node = await startNode(t, { retentionCount: 10, maxChannels: 200 })
  const port = Number(new URL(node.url).port)
  await fuzz(t, { short: 200, long: 1700 }, async (prng, n) => {
    const bytes = bytesOf(prng)
    const connection = await RawConnection.open(port)
    for (const piece of pieces(bytes, prng)) {
      if (piece.length > 0 && connection.socket.writable) connection.write(piece)
      await new Promise(setImmediate)
    }
    connection.socket.end()
    await connection.closed
    checkResponses(connection.rest, bytes)
    if (n % 20 > 0) return
    must(await serves(port), 'others are not served')
    const { subscribers, streams, publishing } = node.status().gauges
    must(
      subscribers === 0 && streams === 0 && publishing === 0,
      'resources of closed connections are still held',
      node.status().gauges,
    )
  })
})
