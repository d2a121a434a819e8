// Compact frames must mean exactly what plain frames mean.
import { deepStrictEqual } from 'node:assert'
import { test } from 'tap'
import type { DeliveredMessage, Delivery } from '../../../../../src/core/step.js'
import { expandFrame } from '../../../../../src/sdk/client/core/event.js'
import { Frames } from '../../../../../src/server/protocols/native/subscriptions.js'
import { Prng } from '../../../../../src/tools/verify/prng.js'
import { Script } from '../../../sdk/client/script.js'

const createFrames = (isCompact: boolean, onFrame = (): unknown => 0): Frames =>
  new Frames(
    { add: (builder, ...parts) => void [onFrame(), builder.add(`${parts.join('')}\0`)], wrap: (body) => body },
    isCompact ? 1 : undefined,
  )

const messageOf = (channel: string, id: string): DeliveredMessage => ({
  channel,
  id,
  head: '',
  tail: '"n":"$& 1 2 "}',
})

const randomDelivery = (prng: Prng): Delivery => {
  const part = (): string => (prng.chance(0.1) ? prng.pick(['', 'a', '~abc']) : prng.pick(['abc', 'abd', 'xbc']))
  const oddities = [{ channels: ['a', 'b'] }, { attributes: ',"sender":"x"' }, { head: '{"message_id":', tail: '}' }]
  const messages = Array.from({ length: prng.integer(0, 3) }, () => ({
    ...messageOf(prng.pick(['a', 'a', 'a', 'b', '"é $1\\']), `1.${part()}.${part()}`),
    ...(prng.chance(0.2) && prng.pick(oddities)),
  }))
  return { messages, cursor: 'c', ...((messages.length === 0 || prng.chance(0.1)) && { gap: { reason: 'evicted' } }) }
}

test('random compact frames expand to the same bytes as plain ones', (t) => {
  const [prng, plain, compact] = [new Prng('compact'), createFrames(false), createFrames(true)]
  const subscribe = (number = prng.below(2)) => ({
    number,
    formats: [plain, compact].map((frames) => frames.createFormat(number)),
    lastChannel: '',
    lastId: '',
  })
  const subscribers = Array.from({ length: 5 }, () => subscribe())
  let expanded = 0
  for (let round = 0; round < 3000; round++) {
    const delivery = randomDelivery(prng)
    if (prng.chance(0.1)) subscribers[prng.below(5)] = subscribe()
    for (const each of prng.sample(subscribers, 1, 5)) {
      const isHeartbeat = prng.chance(0.05)
      const [expected, sent = []] = each.formats
        .map((format) => (isHeartbeat ? format.encodeHeartbeat('c', true) : format.encodeDelivery(delivery, 'at')))
        .map((body) => Buffer.from(body.toString(), 'latin1').toString().split('\0').slice(0, -1))
      const texts = sent.map((frame) => {
        const text = expandFrame(frame, new Map([[each.number, each]]))
        const { channel, message } = JSON.parse(text)
        if (message) Object.assign(each, { lastChannel: channel, lastId: message.message_id })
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
    for (const format of to) format.encodeDelivery(delivery, '')
  }
  send(formats, 'all', '1.100')
  for (const [i, format] of formats.slice(50).entries()) send([format], `user:${i}`, `1.${200 + i}`)
  encoded = 0
  send(formats, 'all', '1.300')
  t.equal(encoded, 2)
  t.end()
})

test('the client requests compact frames on every transport', (t) => {
  const requestOf = (transport: 'ws' | 'sse' | 'poll') => {
    const script = new Script({ transport, discover: false })
    script.subscribe()
    return script.last
  }
  for (const transport of ['ws', 'sse'] as const) t.match(requestOf(transport).effect.url, /[?&]compact=2\b/)
  t.equal(requestOf('poll').body.compact, 1)
  t.match(requestOf('poll').effect.url, /\/poll$/, 'a query would take a poll off the fast path of a node')
  t.end()
})
