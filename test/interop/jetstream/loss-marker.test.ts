// The marker of a loss also gives a gap to a subscriber that a node serves from the JetStream stream.
import { test } from 'tap'
import { lossTarget } from '../../../src/core/channels/names.js'
import { toMarkers } from '../../../src/core/channels/purges.js'
import { publishChange } from '../../../src/server/admin/confirmation.js'
import { NodeClient } from '../../support/node-client.js'
import { ask } from '../../support/request.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { startNats, urlsOf } from './nats.js'

test('a subscriber that reads from NATS receives one gap, and all messages', async (t) => {
  const node = await startNode(t, { jetstream: urlsOf(await startNats(t)), retentionCount: 2 })
  await until('the node is ready', () => node.ready)
  const server = new NodeClient(t, node)
  const first = await server.publish('a', { n: 0 })
  await server.publish('a', { n: 1 })
  t.match(await publishChange(node, toMarkers({ tenant: 'main', channels: [lossTarget] })), { ok: true })
  for (const n of [2, 3, 4, 5]) await server.publish('a', { n })

  /** Returns the gaps and the numbers of the messages, in the order of their arrival. */
  const read = async (start: string, limit: number): Promise<unknown[]> => {
    const events: unknown[] = []
    let cursor = start
    while (!events.includes(5)) {
      const page = JSON.parse((await ask(node.url, 'POST', '/main/bus/poll', { channels: ['a'], cursor, limit })).text)
      if (page.gap) events.push(page.reason)
      for (const { message } of page.messages) events.push(message.n)
      cursor = page.cursor
    }
    return events
  }
  t.strictSame(await read(first, 1), [1, 'data_lost', 2, 3, 4, 5])
  t.strictSame(await read('earliest', 100), [0, 1, 2, 3, 4, 5], 'a new subscriber has missed nothing')
})

test('so does the subscriber of a quiet channel, at a node that has only the newest messages in memory', async (t) => {
  const jetstream = urlsOf(await startNats(t))
  const writer = await startNode(t, { jetstream, name: 'writer' })
  await until('the writer is ready', () => writer.ready)
  const server = new NodeClient(t, writer)
  const cursor = await server.publish('quiet', {})
  await publishChange(writer, toMarkers({ tenant: 'main', channels: [lossTarget] }))
  for (let n = 0; n < 20; n++) await server.publish(`busy:${n}`, {})

  const reader = await startNode(t, { jetstream, name: 'reader', maxChannels: 5 })
  await until('the reader is ready', () => reader.ready)
  const { text } = await ask(reader.url, 'POST', '/main/bus/poll', { channels: ['quiet'], cursor, timeout: 0 })
  t.match(JSON.parse(text), { gap: true })
})
