// Each limit of a node refuses the request that exceeds it, and appears in the status and the metrics.
import { type Test, test } from 'tap'
import type { CounterName, GaugeName } from '../../../../src/core/metric-names.js'
import type { Status } from '../../../../src/core/status.js'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import type { Limit } from '../../../../src/shared/errors.js'
import { freePort, host } from '../../../support/free-port.js'
import { portOf } from '../../../support/node-client.js'
import { EventReader } from '../../../support/push-clients.js'
import { codeOf, RawConnection } from '../../../support/raw-connection.js'
import { ask, expectStatus } from '../../../support/request.js'
import type { TestOptions } from '../../../support/test-nodes.js'
import { startNode } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const mib = 2 ** 20

const connectTo = async (t: Test, node: NodeRuntime): Promise<RawConnection> => {
  const connection = await RawConnection.open(portOf(node))
  t.teardown(() => connection.close())
  return connection
}

/** Checks that the next response is a refusal with this status. */
const refusedOn = async (t: Test, connection: RawConnection, status: 429 | 503): Promise<void> => {
  const reply = await connection.reply()
  t.equal(reply.status, status)
  t.equal(codeOf(reply), status === 429 ? 'too_many_requests' : 'overloaded')
  t.match(reply.headers.get('retry-after'), /^[1-9]\d*$/)
}

const publish = (channel: string, text = ''): string => JSON.stringify({ channel, message: { text } })
const forEver = '{"channels":["a"],"timeout":300}'

const post = async (t: Test, node: NodeRuntime, action: string, body: string): Promise<RawConnection> =>
  (await connectTo(t, node)).send('POST', `/main/bus/${action}`, body)

/** One number of `/cluster`. */
type Count = (name: CounterName | GaugeName) => Promise<number>

interface Case {
  readonly limit: Limit
  readonly options: TestOptions
  /** Exceeds the limit once. */
  reach(t: Test, node: NodeRuntime, count: Count): Promise<void>
}

const cases: readonly Case[] = [
  {
    limit: 'connections',
    options: { maxConnections: 1 },
    reach: async (t, node) => {
      t.equal((await (await connectTo(t, node)).send('GET', '/livez').reply()).status, 200)
      await refusedOn(t, await post(t, node, 'poll', '{}'), 503)
    },
  },
  {
    limit: 'connections_per_address',
    options: { maxConnectionsPerAddress: 1 },
    reach: async (t, node) => {
      const connection = await connectTo(t, node)
      t.equal((await connection.send('GET', '/livez').reply()).status, 200)
      await refusedOn(t, await post(t, node, 'poll', '{}'), 503)
    },
  },
  {
    limit: 'subscribers',
    options: { limits: { core: { maxSubscribers: 1 } } },
    reach: async (t, node, count) => {
      await post(t, node, 'poll', forEver)
      await until('it waits', async () => (await count('subscribers')) === 1)
      await refusedOn(t, await post(t, node, 'poll', forEver), 503)
    },
  },
  {
    limit: 'streaming_connections',
    options: { maxStreamingConnections: 1 },
    reach: async (t, node) => {
      const readers = [1, 2].map(() => new EventReader(portOf(node), '/main/bus/events?channel=a'))
      t.teardown(() => {
        for (const reader of readers) reader.close()
      })
      const heads = await Promise.all(readers.map(({ head }) => head))
      t.match(
        heads.find((head) => head.startsWith('HTTP/1.1 503')),
        /^retry-after: \d+/im,
      )
    },
  },
  {
    limit: 'channels',
    options: { maxChannels: 1 },
    reach: async (t, node) => {
      // One request needs both channels. Between two requests, the node could evict the first channel.
      await refusedOn(t, await post(t, node, 'publish', '{"channels":["a","b"],"message":{}}'), 503)
    },
  },
  {
    limit: 'publish_rate',
    options: { publishRate: 1, publishBurst: 1 },
    reach: async (t, node) => {
      const messages = new Array(500).fill({ channel: 'a', message: {} })
      t.equal((await (await post(t, node, 'publish', JSON.stringify({ messages }))).reply()).status, 200)
      await refusedOn(t, await post(t, node, 'publish', publish('a')), 429)
    },
  },
  {
    limit: 'unacknowledged_bytes',
    options: { limits: { core: { maxUnacknowledgedBytes: mib } } },
    reach: async (t, node) => {
      const messages = [1, 2].map(() => ({ channel: 'a', message: { text: 'x'.repeat(0.9 * mib) } }))
      await refusedOn(t, await post(t, node, 'publish', JSON.stringify({ messages })), 503)
    },
  },
  {
    limit: 'inbound_bytes',
    options: { limits: { http: { maxInboundBytes: mib } }, maxBatchBytes: mib, maxMessageBytes: mib },
    reach: async (t, node) => {
      const halves = [await connectTo(t, node), await connectTo(t, node)]
      const head = `POST /main/bus/publish HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\nContent-Length: ${mib}`
      for (const half of halves) half.write(`${head}\r\n\r\n{"channel":"${'x'.repeat(0.6 * mib)}`)
      const reply = await Promise.race(halves.map((half) => half.reply()))
      t.equal(reply.status, 503)
      t.equal(reply.headers.get('retry-after'), '1')
    },
  },
]

for (const { limit, options, reach } of cases) {
  test(`a request beyond the limit ${limit} is refused, counted and reported`, async (t) => {
    const port = await freePort()
    const node = await startNode(t, { ...options, adminListen: `${host}:${port}` })
    const admin = `http://${host}:${port}`
    const count: Count = async (name) => {
      const { counters, gauges }: Status = JSON.parse((await expectStatus(ask(admin, 'GET', '/cluster'))).text)
      return { ...gauges, ...counters }[name] ?? 0
    }
    await until('it is ready', () => node.ready)
    await reach(t, node, count)
    t.equal(await count(`limit_${limit}`), 1)
    const { text } = await ask(admin, 'GET', '/metrics')
    t.match(text, new RegExp(`^carillon_limits_reached_total\\{limit="${limit}"\\} 1$`, 'm'))
  })
}
