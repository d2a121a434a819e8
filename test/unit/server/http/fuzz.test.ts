// Compressed frames must decode to exactly the plain ones, whatever their subscribers have received before.
import { deepStrictEqual } from 'node:assert'
import { test } from 'tap'
import type { Delivery } from '../../../../src/core/step.js'
import { splitFrames } from '../../../../src/sdk/client/core/event.js'
import { CompressionContext } from '../../../../src/server/http/websocket/compressor.js'
import { inflate, inflateStart } from '../../../../src/server/http/websocket/deflate.js'
import type { Prng } from '../../../../src/tools/verify/prng.js'
import { fuzz, must } from '../../../support/fuzz.js'
import { deflated } from '../../../support/inflater.js'
import { mutated } from '../../../support/mutate.js'
import {
  CompressingClient,
  createCompressor,
  createFrames,
  encode,
  messageOf,
  randomText,
} from './compressing-client.js'

/** Texts that also occur in the prefixes of frames, so that a reference to a prefix would be attractive. */
const prefixLike = ['{\\"type\\":\\"message\\",\\"subscription\\":', '7 .1 ', '\\u0000\\u0000\\u0000', '\xc3\xa9']

const randomDelivery = (prng: Prng, base: string, n: number): Delivery => {
  const oddities = [
    { late: true },
    { channels: ['a', 'b'] },
    { head: `{"x":"${base.slice(0, 600)}","message_id":`, tail: '}' },
  ]
  const messages = Array.from({ length: prng.pick([1, 1, 1, 2, 5]) }, (_, i) => {
    const length = prng.pick([10, 500, 505, 2000, 2000, 2000, 20_000, 32_600, 32_750, 70_000])
    const text = prng.pick(prefixLike) + base.slice(prng.below(3), length) + randomText(prng, prng.below(20))
    return {
      ...messageOf(prng.pick(['a', 'a', 'a', 'b']), 5 * n + i, text),
      ...(prng.chance(0.1) && prng.pick(oddities)),
    }
  })
  return { messages, cursor: 'c', ...(prng.chance(0.1) && { gap: { reason: 'evicted' } }) }
}

test('any mix of subscribers, channels, sizes and skipped deliveries decodes exactly', async (t) => {
  await fuzz(t, { short: 4, long: 60 }, (prng) => {
    const base = randomText(prng, 3500).repeat(20)
    const compressor = createCompressor({
      maxOutboundTotalBytes: prng.pick([40_000, 2 ** 28]),
      deltaChannels: prng.pick([['*'], ['a']]),
      maxCompressedBytesPerSecond: prng.pick([0, 2 ** 23]),
    })
    const encoders = ([undefined, 1, 2] as const).map((level) => [
      createFrames(true, level),
      createFrames(false, level),
    ])
    const connect = () => {
      const context = prng.chance(0.9) ? new CompressionContext(compressor, prng.chance(0.85)) : undefined
      const frames = prng.pick(encoders)
      const subscriptions = prng.sample([undefined, 1, 7, 42, 43, 999, 2 ** 40], 1, 2)
      const formats = subscriptions.map((number) => frames.map((each) => each.createFormat(number)))
      return { client: new CompressingClient(context), formats }
    }
    const connections = Array.from({ length: 12 }, connect)

    for (let n = 0; n < 15; n++) {
      const delivery = randomDelivery(prng, base, n)
      for (const [i, { client, formats }] of connections.entries()) {
        const [format, reference] = prng.pick(formats)
        if (!format || !reference || prng.chance(0.15)) continue
        const own = prng.chance(0.1) ? structuredClone(delivery) : delivery
        const texts = splitFrames(client.receive(format, own).map(({ text }) => text))
        deepStrictEqual(
          texts,
          client.decode(encode(reference, own)).map(({ text }) => text),
        )

        if (prng.chance(0.1)) client.context?.releaseIfIdle()
        if (prng.chance(0.95)) continue
        client.context?.release()
        connections[i] = connect()
      }
    }
    must(compressor.savedBytes > 0, 'nothing was compressed')
  })
})

test('damaged data is refused or inflated, but never beyond the limit', async (t) => {
  await fuzz(t, { short: 50, long: 3000 }, (prng) => {
    const text = randomText(prng, prng.below(300)).repeat(prng.integer(1, 50))
    const intact = deflated(text, prng.below(10))
    const maxBytes = prng.integer(1, 8000)
    must(text.startsWith(inflateStart(intact, maxBytes).toString()), 'not the start', text, maxBytes)

    const damaged = mutated(intact, prng, ['\0\0\xff\xff'])
    const data = inflate(damaged, maxBytes)
    must(typeof data === 'string' || data.length <= maxBytes, 'too long', damaged.toString('hex'))
    must(inflateStart(damaged, maxBytes).length <= maxBytes, 'too long a start', damaged.toString('hex'))
  })
})
