// Random frames and requests on a WebSocket.

import { test } from 'tap'
import type { Prng } from '../../../../../src/tools/verify/prng.js'
import { fuzz, must } from '../../../../support/fuzz.js'
import { compressedRsv, deflated } from '../../../../support/inflater.js'
import { logUniform } from '../../../../support/log-uniform.js'
import { mutated, pieces } from '../../../../support/mutate.js'
import { NodeClient } from '../../../../support/node-client.js'
import type { JsonFrame, SocketReader } from '../../../../support/push-clients.js'
import { closing, type Frame, frame, RawSocket } from '../../../../support/raw-socket.js'
import { startNode } from '../../../../support/test-nodes.js'
import { until } from '../../../../support/until.js'

const opcode = { text: 1, close: 8, ping: 9, pong: 10 } as const

/** The documented close codes, and those of the protocol itself. */
const codes = new Set([1000, 1001, 1002, 1003, 1005, 1007, 1008, 1009, 1013, 4400, 4401, 4403, 4408, 4429])
const types = new Set(['subscribed', 'unsubscribed', 'published', 'message', 'gap', 'caught_up', 'heartbeat', 'error'])

const ids = ['1', '"a"', '0', '-1', '1.5', 'null', '"\\u0000"', `"${'x'.repeat(300)}"`, '9007199254740993', '{}']
const channels = ['"a"', '"b"', '"é"', '""', '"\\u0007"', '7', '"__proto__"', `"${'x'.repeat(300)}"`]
const froms = ['"now"', '"earliest"', '"1.x"', '""', '7', 'null']
const words = [
  ...[
    '{',
    '}',
    '[',
    ']',
    '"',
    ',',
    ':',
    '\\u0000',
    '\xc0\xaf',
    '{"type":"publish"',
    '"type":"subscribe"',
    '"id":1',
    '[[[[',
    '1e999',
  ],
  ...[
    '8100',
    '8180',
    '817e0000',
    '817f7fffffffffffffff',
    '0180',
    '0080',
    '8080',
    '880203e8',
    '8882000000000fa0',
    'c180',
    '8b80',
    '89ff',
  ].map((text) => Buffer.from(text, 'hex')),
]

/** Requests, valid or not. `id` is the one that the response must repeat, if it can be read. */
const oddRequest = (prng: Prng): string => {
  const type = prng.pick(['publish', 'subscribe', 'unsubscribe', 'nonsense', ''])
  const members = [
    `"type":"${type}"`,
    `"id":${prng.pick(ids)}`,
    `"subscription":${prng.pick(ids)}`,
    `"channel":${prng.pick(channels)}`,
    `"channels":[${prng.pick(channels)},${prng.pick(channels)}]`,
    `"message":${prng.pick(['{}', '{"n":1}', '7', '{"message_id":7}', 'null'])}`,
    `"from":${prng.pick(froms)}`,
    `"key":${prng.pick(channels)}`,
  ]
  return `{${prng.sample(members, 1, members.length).join(',')}}`
}

/** A text, compressed or not, as one frame or in fragments with control frames between them. */
const framed = (text: string, prng: Prng): Buffer => {
  const rsv = prng.pick([0, compressedRsv])
  const bytes = rsv === 0 ? Buffer.from(text) : deflated(text, prng.below(10))
  if (prng.chance(0.7)) return frame(opcode.text, bytes, { rsv })
  const parts = pieces(bytes, prng)
  const frames = parts.flatMap((part, i) => {
    const own = frame(i === 0 ? opcode.text : 0, part, { fin: i === parts.length - 1, rsv: i === 0 ? rsv : 0 })
    return prng.chance(0.2) ? [frame(opcode.ping, 'between'), own] : [own]
  })
  return Buffer.concat(frames)
}

const oddFrame = (prng: Prng): Buffer => {
  const kind = prng.below(11)
  if (kind === 10) return frame(opcode.text, deflated(' '.repeat(prng.below(200_000))), { rsv: compressedRsv })
  if (kind < 5) return framed(oddRequest(prng), prng)
  if (kind === 5) return frame(prng.below(16), 'x'.repeat(prng.below(200)), { fin: prng.chance(0.7) })
  if (kind === 6) return frame(opcode.text, 'x', { length: BigInt(Math.floor(logUniform(prng, 1, 2 ** 62))) })
  if (kind === 7)
    return closing(prng.pick([999, 1000, 1005, 3000, 4400, 65_535]), prng.chance(0.3) ? Buffer.from([0xc0]) : '')
  if (kind === 8) return frame(opcode.text, '{}', { rsv: prng.below(8), masked: prng.chance(0.5) })
  return Buffer.concat(Array.from({ length: prng.below(300) }, () => frame(prng.below(2), 'x', { fin: false })))
}

const jsonIn = ({ data }: Frame): JsonFrame => JSON.parse(data.toString())

/** Checks that the node sends only well-formed, documented frames. */
const checkFrames = (frames: readonly Frame[], bytes: Buffer): void => {
  const sent = bytes.toString('hex')
  frames.forEach(({ opcode: kind, data }, i) => {
    if (kind === opcode.text)
      must(types.has(jsonIn({ opcode: kind, data }).type), 'an undocumented type', sent, data.toString())
    else if (kind === opcode.close) {
      const code = data.length >= 2 ? data.readUInt16BE(0) : 1005
      // The node responds to a close with the same code.
      const isEcho = sent.includes('88') && ((code >= 1000 && code < 1015) || (code >= 3000 && code < 5000))
      must(codes.has(code) || isEcho, 'an undocumented close code', sent, data.toString('hex'))
      must(i === frames.length - 1, 'something behind the close', sent, frames.length)
    } else must(kind === opcode.ping || kind === opcode.pong, 'an unexpected opcode', sent, kind)
    must(!data.includes('internal'), 'an internal error', sent, data.toString())
  })
}

const writeChunks = async (socket: RawSocket, bytes: Buffer, prng: Prng): Promise<void> => {
  for (const piece of pieces(bytes, prng)) {
    socket.write(piece)
    await new Promise(setImmediate)
  }
}

/** Another client, which publishes and reads on the same node. */
class Bystander {
  #count = 0

  constructor(
    readonly server: NodeClient,
    readonly reader: SocketReader,
  ) {}

  async checkServed(): Promise<void> {
    await this.server.publish('quiet', { n: this.#count++ })
    const last = await this.reader.frames.nth(this.#count)
    must((last.message as { n: number }).n === this.#count - 1, 'others are not served as they should', last)
  }

  async waitUntilAlone(): Promise<void> {
    await until('all others are gone', () => this.server.node.status().gauges.streams === 1)
  }
}

const startBystander = async (server: NodeClient): Promise<Bystander> => {
  const reader = server.socket('?channel=quiet&from=now')
  await reader.frames.first(1)
  return new Bystander(server, reader)
}

test('any input on a WebSocket gets valid responses, or closes it with a documented code', async (t) => {
  const server = new NodeClient(
    t,
    await startNode(t, {
      retentionCount: 20,
      limits: { http: { maxClientFrameBytes: 65_536, maxFragments: 100, reportMs: 0 }, peer: { reportMs: 0 } },
    }),
  )
  const bystander = await startBystander(server)
  let closed = 0
  await fuzz(t, { short: 200, long: 1700 }, async (prng, n) => {
    const frames = Buffer.concat(Array.from({ length: prng.integer(1, 6) }, () => oddFrame(prng)))
    const bytes = prng.chance(0.6) ? mutated(frames, prng, words) : frames
    const socket = new RawSocket(server.port)
    await writeChunks(socket, bytes, prng)
    await writeChunks(socket, closing(1000), prng)
    const isOver = socket.closed.then(() => true)
    // The node may wait for the rest of a frame.
    await Promise.race([isOver, new Promise((resolve) => setTimeout(resolve, 20))])
    socket.close()
    await socket.closed
    checkFrames(socket.frames, bytes)
    if (socket.frames.at(-1)?.opcode === opcode.close) closed++
    if (n % 25 > 0) return
    await bystander.checkServed()
    await bystander.waitUntilAlone()
  })
  t.ok(closed > 0, `${closed} were closed with a close frame`)
})

interface Plan {
  readonly texts: readonly string[]
  /** The published texts, in order. */
  readonly published: readonly number[]
  /** The ids of all requests. */
  readonly ids: readonly number[]
}

/** Valid requests, which must all get a response, and a subscription to the published messages. */
const planOf = (prng: Prng, name: string): Plan => {
  const published: number[] = []
  const texts = [`{"type":"subscribe","subscription":0,"channels":["a ${name}"],"from":"now"}`]
  const all = [0]
  for (let id = 1; id <= prng.integer(1, 8); id++) {
    all.push(id)
    const kind = prng.below(4)
    if (kind === 0) texts.push(`{"type":"subscribe","subscription":${id},"channels":["b","c"]}`)
    else if (kind === 1) texts.push(`{"subscription":${id},"type":"unsubscribe"}`)
    else {
      const message = JSON.stringify({ n: id, text: name.repeat(prng.below(400)) })
      texts.push(`{"type":"publish","id":${id},"channel":"a ${name}","message":${message},"key":"${name} ${id}"}`)
      published.push(id)
    }
  }
  return { texts, published, ids: all }
}

/** Sends the requests in pieces and checks the responses. */
const exchange = async (server: NodeClient, prng: Prng, name: string): Promise<void> => {
  const { texts, published, ids } = planOf(prng, name)
  const bytes = Buffer.concat(texts.map((text) => framed(text, prng)))
  const socket = new RawSocket(server.port)
  await writeChunks(socket, bytes, prng)
  const all = (): JsonFrame[] => socket.frames.filter((each) => each.opcode === opcode.text).map(jsonIn)
  const messages = (): JsonFrame[] => all().filter(({ type }) => type === 'message')
  const responses = (): JsonFrame[] => all().filter(({ type }) => type !== 'message')
  await until('all is answered', () => responses().length >= ids.length && messages().length >= published.length)
  socket.close()
  await socket.closed
  checkFrames(socket.frames, bytes)
  must(!responses().some(({ type }) => type === 'error'), 'refused', responses())
  const answered = responses().map(({ id, subscription }) => Number(id ?? subscription))
  must(answered.sort((a, b) => a - b).join() === ids.join(), 'not each once', answered, ids)
  const read = messages().map(({ message }) => (message as { n: number }).n)
  must(read.join() === published.join(), 'not what was published', read, published)
}

test('valid requests in any chunks each get one response, and their messages arrive once', async (t) => {
  const server = new NodeClient(t, await startNode(t, { retentionCount: 20, maxChannels: 1_000_000 }))
  const bystander = await startBystander(server)
  await fuzz(t, { short: 15, long: 100 }, async (prng, n) => {
    const many = Array.from({ length: 12 }, (_, i) => exchange(server, prng.fork(i), `${n} ${i}`))
    await Promise.all(many)
    if (n % 5 === 0) await bystander.checkServed()
  })
  await bystander.waitUntilAlone()
})
