// Random and damaged commands in Centrifugo's protocol, in both encodings.
import protobuf from 'protobufjs'
import { test } from 'tap'
import type { Prng } from '../../../../../src/tools/verify/prng.js'
import { encodings, PlainClient } from '../../../../support/centrifugo.js'
import { fuzz, must } from '../../../../support/fuzz.js'
import { NodeClient } from '../../../../support/node-client.js'
import { startNode } from '../../../../support/test-nodes.js'
import { until } from '../../../../support/until.js'

type Value = string | number | boolean | Buffer

/** The number of each method, and the numbers of its fields. The last two methods are not supported. */
const methods: Record<string, readonly [number, Record<string, number>]> = {
  connect: [4, { token: 1, data: 2 }],
  subscribe: [5, { channel: 1, token: 2, recover: 3, epoch: 6, offset: 7, join_leave: 11, tf: 13, flag: 14, type: 15 }],
  unsubscribe: [6, { channel: 1 }],
  publish: [7, { channel: 1, data: 2, type: 3 }],
  presence: [8, { channel: 1 }],
  presence_stats: [9, { channel: 1 }],
  refresh: [14, { token: 1 }],
  sub_refresh: [15, { channel: 1, token: 2 }],
  history: [10, { channel: 1, limit: 7, reverse: 9 }],
  send: [12, { data: 1 }],
  rpc: [13, { data: 1 }],
}

const values: Record<string, readonly Value[]> = {
  channel: ['a', 'a', 'a', 'b', 'presence:a', 'presence:', '', '\u0003*', 'a\nb', 'é'.repeat(200)],
  data: ['{}', '{"n":\n1}', '{"idempotency_key":"k"}', '{"message_id":1}', '[]', '1'].map((text) => Buffer.from(text)),
  epoch: ['', 'earliest', 'last', 'last:3', 'last:1s', 'last:x', 'now', '_', '1.A.AAAA'],
  offset: [0, 0, 1, 2 ** 53 - 1, 2 ** 60],
  recover: [true, true, false],
  join_leave: [true, false],
  limit: [0, 1, 5, 2000],
  reverse: [true, true, false],
  flag: [0, 1, 2, 3],
}

const anyValues: readonly Value[] = ['', 'x', 0, 1, true, Buffer.from('{}')]

const drawCommand = (
  prng: Prng,
  method = prng.pick([...Object.keys(methods), 'subscribe', 'subscribe', 'publish']),
) => {
  const names = Object.keys(methods[method]?.[1] ?? {}).filter((name) => prng.chance(values[name] ? 0.9 : 0.03))
  const draw = (name: string): Value => prng.pick(prng.chance(0.02) ? anyValues : (values[name] ?? anyValues))
  return { method, params: names.map((name) => [name, draw(name)] as const) }
}

type Drawn = ReturnType<typeof drawCommand>

const encoders = {
  json: (id: number, { method, params }: Drawn): Uint8Array => {
    const toText = (value: Value): string =>
      value instanceof Buffer ? `${value}`.replace('\n', '') : JSON.stringify(value)
    return Buffer.from(`{"id":${id},"${method}":{${params.map(([name, value]) => `"${name}":${toText(value)}`)}}}\n`)
  },
  protobuf: (id: number, { method, params }: Drawn): Uint8Array => {
    const [number = 0, fields = {}] = methods[method] ?? []
    const writer = protobuf.Writer.create().fork().uint32(8).uint32(id)
    writer.uint32(8 * number + 2).fork()
    for (const [name, value] of params)
      if (typeof value === 'number' || typeof value === 'boolean')
        writer.uint32(8 * Number(fields[name])).uint64(Number(value))
      else writer.uint32(8 * Number(fields[name]) + 2).bytes(Buffer.from(value))
    return writer.ldelim().ldelim().finish()
  },
}

/** Returns the id of a reply, which is its first field. */
const idOf = (reply: Buffer | { id?: number }): number | undefined => {
  if (!(reply instanceof Uint8Array)) return reply.id
  const reader = protobuf.Reader.create(protobuf.Reader.create(reply).bytes())
  return reader.len > 0 && reader.uint32() === 8 ? reader.uint32() : undefined
}

const damage = (bytes: Buffer, prng: Prng): Buffer => {
  const at = prng.integer(0, bytes.length - 1)
  if (prng.chance(0.3)) return bytes.subarray(0, at)
  if (prng.chance(0.3)) return Buffer.concat([bytes.subarray(0, at), bytes.subarray(prng.integer(0, bytes.length))])
  return bytes.fill(prng.integer(0, 255), at, at + 1)
}

for (const encoding of encodings)
  test(`${encoding}: each command gets one reply, or the socket closes with "bad request"`, async (t) => {
    const server = new NodeClient(t, await startNode(t, { retentionCount: 20 }))
    await fuzz(t, { short: 80, long: 1500 }, async (prng) => {
      const perMessageDeflate = prng.chance(0.5) && { threshold: 0 }
      const client = new PlainClient({ teardown() {} }, server.url, [`centrifuge-${encoding}`], { perMessageDeflate })
      const drawn = Array.from({ length: prng.integer(1, 12) }, () => drawCommand(prng))
      const commands = [
        { method: 'connect', params: [] },
        ...drawn.filter(({ method }) => method !== 'connect' || prng.chance(0.2)),
      ]
      const frame = Buffer.concat(commands.map((command, i) => encoders[encoding](i + 1, command)))
      const isDamaged = prng.chance(0.4)
      await client.send(isDamaged ? damage(frame, prng) : frame)
      const lastId = 1_000_000
      await client.send(encoders[encoding](lastId, { method: 'rpc', params: [] }))
      // A publish may be confirmed after later commands.
      const isComplete = (): boolean => {
        const ids = client.replies.items.flatMap((reply) => idOf(reply) ?? [])
        must(isDamaged || new Set(ids).size === ids.length, 'a command has two replies', ids)
        return ids.includes(lastId) && (isDamaged || ids.length === commands.length + 1)
      }
      await until('all replies have come', () => client.socket.readyState === client.socket.CLOSED || isComplete())
      const closed = isComplete() ? undefined : await client.closed
      must(!closed || (closed.code === 3501 && closed.reason !== ''), 'the socket has closed', closed)
      client.socket.terminate()
    })
    const { pushRegistry } = server.node.http.server
    await until('no connection is left', () => pushRegistry.connections.size === 0)
    await until('no subscription is left', () => [...pushRegistry.addedSubscriptions].length === 0)
    t.equal(server.node.http.server.context.counters.refusals.get('internal'), undefined, 'no command has met a bug')
    t.equal(await server.count('streams'), 0)
  })
