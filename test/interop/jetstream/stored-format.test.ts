// Every release must read what earlier releases have stored in NATS. Each file in `stored/` holds the JetStream streams
// that one format has written, and what a client got from them. Never change such a file: add a name to `formats`, and
// run `npm run record`.
import type { StreamConfig } from '@nats-io/jetstream'
import { type Test, test } from 'tap'
import type { Client } from '../../../src/sdk/client/index.js'
import { clientAt, jwtSecret } from '../../support/kinds-of-nodes.js'
import { readSample } from '../../support/recorded.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { manage, type NatsServer, startNats, urlsOf } from './nats.js'

/** Each format is named after the first release that wrote it. */
const formats = ['1.0.0']
/** Last values and the markers of purges expire at a fixed time, which these ages put far ahead. */
const channelRetention = ['value:*=newest:30000d', 'chat:*=100:30000d']
const claims = { sub: 'backend', publish: '*', subscribe: '*', patterns: true, revoke: true, purge: true }
const channels = ['chat:a', 'chat:ü', `chat:${'long'.repeat(40)}`, 'chat:purged', 'chat:old:1']

interface Sample {
  readonly streams: { config: StreamConfig; messages: { subject: string; base64: string }[] }[]
  readonly cursor: string
  readonly seen: Awaited<ReturnType<typeof observe>>
}

const start = async (t: Test, servers: readonly NatsServer[]) => {
  const node = await startNode(t, { jetstream: urlsOf(servers), auth: 'jwt', jwtSecret, channelRetention })
  await until('it is ready', () => node.ready)
  return { node, bus: clientAt(t, { name: 'node', url: node.url, transport: 'ws' }, claims) }
}

/** An id loses the part after `..`, which says how far the read had got. */
const read = async (bus: Client, ...given: Parameters<Client['history']>) => {
  const { messages, gap } = await bus.history(...given)
  return [
    ...(gap ? [gap.reason] : []),
    ...messages.map(({ id, channel, message }) => [id.split('..')[0], channel, message['n']]),
  ]
}

const observe = async ({ node, bus }: Awaited<ReturnType<typeof start>>, cursor: string) => ({
  messages: await read(bus, channels, { from: cursor }),
  values: await read(bus, { patterns: 'value:*' }, { from: 'last' }),
  revoked: [...new Set(node.revocations?.all().map(({ user }) => user))].sort(),
})

const createSample = async (t: Test): Promise<string> => {
  const servers = await startNats(t)
  const { node, bus } = await start(t, servers)
  const { id: cursor } = await bus.publish('chat:a', { n: 'first' })
  for (const channel of [...channels, 'value:1', 'value:1', 'value:purged']) await bus.publish(channel, { n: channel })
  await Promise.all([...channels, 'value:2'].map((channel) => bus.publish(channel, { n: 'in a batch' })))
  await bus.publish(['chat:a', 'chat:ü'], { n: 'to two channels' })
  await bus.publish('chat:a', { n: 'with a key' }, { key: 'key' })
  await bus.purge({ channels: ['chat:purged', 'value:purged'], patterns: 'chat:old:*' })
  await bus.publish('chat:purged', { n: 'after the purge' })
  await bus.revoke('eve', { ban: 'forever' })
  const seen = await observe({ node, bus }, cursor)
  const manager = await manage(t, servers)
  const streams: Sample['streams'] = []
  for await (const { config, state } of manager.streams.list()) {
    const messages: Sample['streams'][0]['messages'] = []
    for (let seq = 1; seq <= state.last_seq; seq++) {
      const found = await manager.streams.getMessage(config.name, { seq })
      if (found) messages.push({ subject: found.subject, base64: Buffer.from(found.data).toString('base64') })
    }
    streams.push({ config, messages })
  }
  return `${JSON.stringify({ streams, cursor, seen }, null, 2)}\n`
}

for (const format of formats)
  test(`a node reads the messages, last values, purges and bans of the format ${format}`, async (t) => {
    const sample = await readSample(`test/interop/jetstream/stored/${format}.json`, () => createSample(t))
    const { streams, cursor, seen }: Sample = JSON.parse(sample)
    const servers = await startNats(t)
    const manager = await manage(t, servers)
    for (const { config, messages } of streams) {
      await manager.streams.add(config)
      for (const { subject, base64 } of messages)
        await manager.jetstream().publish(subject, Buffer.from(base64, 'base64'))
    }
    const first = await start(t, servers)
    t.same(await observe(first, cursor), seen)
    t.match(await first.bus.publish('chat:a', { n: 'with a key' }, { key: 'key' }), { duplicate: true })
    await first.bus.close().then(() => first.node.close())

    for (const { config } of streams) if (config.max_msgs_per_subject !== 1) await manager.streams.purge(config.name)
    const { values, revoked } = await observe(await start(t, servers), cursor)
    t.same([values, revoked], [seen.values, seen.revoked], 'also from the streams of saved values alone')
  })
