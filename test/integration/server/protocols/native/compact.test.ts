// Applications see the same events with compact frames as with plain frames.
import { deepStrictEqual } from 'node:assert'
import { test } from 'tap'
import { createEvent, extractElements } from '../../../../../src/sdk/client/core/event.js'
import { type BusEvent, connect } from '../../../../../src/sdk/client/index.js'
import { Prng } from '../../../../../src/tools/verify/prng.js'
import { expectStatus } from '../../../../support/request.js'
import { TcpProxy } from '../../../../support/tcp-proxy.js'
import { startNodes } from '../../../../support/test-nodes.js'
import { unhurried } from '../../../../support/unhurried.js'
import { until } from '../../../../support/until.js'

test('applications see the events of plain frames on every transport, with gaps, patterns, backlogs and reconnects', async (t) => {
  const prng = new Prng('events')
  const nodes = await startNodes(t, 2, { channelRetention: ['a:short=2'] })
  const proxy = await TcpProxy.open(t)
  proxy.lay(Number(new URL(nodes[0]?.url ?? '').port))
  const publishers = nodes.map(({ url }) => connect({ ...unhurried, servers: [url], discover: false }))
  const { id: from } = await prng.pick(publishers).publish('a:short', {})
  for (let n = 0; n < 5; n++) await prng.pick(publishers).publish('a:short', { n })
  const options = {
    ...unhurried,
    servers: [`http://127.0.0.1:${proxy.port}`],
    discover: false,
    backoff: { firstMs: 1, maxMs: 5 },
  }
  const clients = (['poll', 'ws', 'sse'] as const).map((transport) => connect({ ...options, transport }))
  t.teardown(() => Promise.all([...publishers, ...clients].map((bus) => bus.close())))
  const selections = [{ patterns: ['a:*'] }, { channels: ['a:1', 'b'] }, { channels: ['a:1'] }]
  const seen = clients.map((bus) =>
    selections.map((selection) => {
      const events: BusEvent[] = []
      bus.subscribe(selection, (event) => events.push(event) && new Promise(setImmediate), {
        from,
        text: true,
        backlog: 4,
      })
      return events
    }),
  )
  for (let round = 0; round < 12; round++) {
    const texts = ['{}', '{ "n":\n1e400, "é":"0 . " }', '{"n":1}']
    const publish = () =>
      prng.pick(publishers).publishText(prng.pick(['a:1', 'a:1', 'a:2', 'b', ['a:1', 'b']]), prng.pick(texts))
    await Promise.all(Array.from({ length: 30 }, publish))
    if (round % 2 === 1) proxy.cut()
    const { id } = await prng.pick(publishers).publish('a:1', { round })
    await until('all have the round', () => seen.flat().every((events) => events.at(-1)?.id === id))
  }
  const subscriptions = selections.map((selection, subscription) => ({ ...selection, subscription, from }))
  const headers = { 'content-type': 'application/json' }
  const poll = async (compact?: number): Promise<string> => {
    const body = JSON.stringify({ subscriptions, limit: 1000, compact })
    return (await expectStatus(fetch(`${nodes[0]?.url}/main/bus/poll`, { method: 'POST', headers, body }))).text()
  }
  const [plain, compact] = [await poll(), await poll(1)]
  const expected = selections.map((_, i) =>
    extractElements(plain, 'frames').flatMap((text) => {
      const frame = JSON.parse(text)
      return (frame.subscription === i && createEvent(frame, text)) || []
    }),
  )
  t.equal(expected[0]?.[0]?.type, 'gap')
  t.ok(compact.length < plain.length)
  for (const events of seen) t.doesNotThrow(() => deepStrictEqual(events, expected))
})
