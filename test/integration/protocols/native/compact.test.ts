// Compact frames must mean exactly what plain frames mean.
import { deepStrictEqual } from 'node:assert'
import { test } from 'tap'
import { createEvent, expandFrame, extractElements } from '../../../../src/client/core/event.js'
import { type BusEvent, connect } from '../../../../src/client/index.js'
import type { DeliveredMessage, Delivery } from '../../../../src/core/step.js'
import { Frames } from '../../../../src/protocols/native/subscriptions.js'
import { Prng } from '../../../../src/verify/prng.js'
import { TcpProxy } from '../../../support/tcp-proxy.js'
import { startNodes } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'
import { Script } from '../../../unit/client/script.js'

const createFrames = (isCompact: boolean, onFrame = (): unknown => 0): Frames =>
  new Frames(
    { add: (builder, ...parts) => void [onFrame(), builder.add(`${parts.join('')}\0`)], wrap: (body) => body },
    isCompact,
  )

const messageOf = (channel: string, id: string): DeliveredMessage => ({
  channel,
  id,
  head: '',
  tail: '"n":"$& 1 2 "}',
  late: false,
})

const randomDelivery = (prng: Prng): Delivery => {
  const part = (): string => (prng.chance(0.1) ? prng.pick(['', 'a', '~abc']) : prng.pick(['abc', 'abd', 'xbc']))
  const oddities = [
    { late: true },
    { channels: ['a', 'b'] },
    { attributes: ',"sender":"x"' },
    { head: '{"message_id":', tail: '}' },
  ]
  const messages = Array.from({ length: prng.whole(0, 3) }, () => ({
    ...messageOf(prng.pick(['a', 'a', 'a', 'b', '"é $1\\']), `1.${part()}.${part()}`),
    ...(prng.chance(0.2) && prng.pick(oddities)),
  }))
  return { messages, cursor: 'c', ...((messages.length === 0 || prng.chance(0.1)) && { gap: { reason: 'evicted' } }) }
}

test('random compact frames expand to the same bytes as plain ones', (t) => {
  const [prng, plain, compact] = [new Prng('compact'), createFrames(false), createFrames(true)]
  const subscribe = (number = prng.below(2)) => ({
    formats: [plain, compact].map((frames) => frames.createFormat(number)),
    previous: [] as string[],
  })
  const subscribers = Array.from({ length: 5 }, () => subscribe())
  let expanded = 0
  for (let round = 0; round < 3000; round++) {
    const delivery = randomDelivery(prng)
    if (prng.chance(0.1)) subscribers[prng.below(5)] = subscribe()
    for (const each of prng.some(subscribers, 1, 5)) {
      const isHeartbeat = prng.chance(0.05)
      const [expected, sent = []] = each.formats
        .map((format) => (isHeartbeat ? format.heartbeat('c', true) : format.answer(delivery, 'at')))
        .map((body) => Buffer.from(body.toString(), 'latin1').toString().split('\0').slice(0, -1))
      const texts = sent.map((frame) => {
        const text = expandFrame(frame, () => each.previous)
        const { channel, message } = JSON.parse(text)
        if (message) each.previous = [channel, message.message_id]
        expanded += Number(text !== frame)
        return text
      })
      deepStrictEqual(texts, expected)
    }
  }
  t.ok(expanded > 1000)
  t.end()
})

test('a broadcast is encoded at most twice, whatever its subscribers have received before', (t) => {
  let encoded = 0
  const frames = createFrames(true, () => encoded++)
  const formats = Array.from({ length: 100 }, () => frames.createFormat(0))
  const send = (to: typeof formats, channel: string, id: string): void => {
    const delivery = { messages: [messageOf(channel, id)], cursor: id }
    for (const format of to) format.answer(delivery, '')
  }
  send(formats, 'all', '1.100')
  for (const [i, format] of formats.slice(50).entries()) send([format], `user:${i}`, `1.${200 + i}`)
  encoded = 0
  send(formats, 'all', '1.300')
  t.equal(encoded, 2)
  t.end()
})

test('applications see the events of plain frames on every transport, with gaps, patterns, backlogs and reconnects', async (t) => {
  const prng = new Prng('events')
  const nodes = await startNodes(t, 2, { channelRetention: ['a:short=2'] })
  const proxy = await TcpProxy.open(t)
  proxy.lay(Number(new URL(nodes[0]?.url ?? '').port))
  const publishers = nodes.map(({ url }) => connect({ servers: [url], discover: false }))
  const { id: from } = await prng.pick(publishers).publish('a:short', {})
  for (let n = 0; n < 5; n++) await prng.pick(publishers).publish('a:short', { n })
  const options = { servers: [`http://127.0.0.1:${proxy.port}`], discover: false, backoff: { firstMs: 1, maxMs: 5 } }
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
    const texts = ['{}', '{ "n":\n1e400, "é":"0 . " }', '{"n":1}', '{"n":2,"message_id":null}']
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
    return (await fetch(`${nodes[0]?.url}/main/bus/poll`, { method: 'POST', headers, body })).text()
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

test('the client asks for compact frames on every transport', (t) => {
  const requestOf = (transport: 'ws' | 'sse' | 'poll') => {
    const script = new Script({ transport, discover: false })
    script.subscribe()
    return script.last
  }
  for (const transport of ['ws', 'sse'] as const) t.match(requestOf(transport).effect.url, /[?&]compact=1\b/)
  t.equal(requestOf('poll').body.compact, 1)
  t.match(requestOf('poll').effect.url, /\/poll$/, 'a query would take a poll off the fast path of a node')
  t.end()
})
