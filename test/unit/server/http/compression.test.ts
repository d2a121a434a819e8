// The negotiation of WebSocket compression, the work that subscribers share, and its limits.
import { test } from 'tap'
import type { HttpRequest } from '../../../../src/server/http/request.js'
import {
  CompressionContext,
  type Compressor,
  Content,
  compressionLimits,
} from '../../../../src/server/http/websocket/compressor.js'
import { maxOffers, negotiateCompression } from '../../../../src/server/http/websocket/extensions.js'
import { FrameBatch, maxEncodings } from '../../../../src/server/http/websocket/frame-batch.js'
import { Prng } from '../../../../src/tools/verify/prng.js'
import { compare } from '../../../support/compare.js'
import {
  CompressingClient,
  createCompressor,
  createFrames,
  deliveryOf,
  encode,
  messageOf,
  type Received,
  randomText,
} from './compressing-client.js'

const prng = new Prng('compression')
const state = randomText(prng, 4000)
/** A message of `state` is smaller than this only if it refers to an earlier one. */
const deltaBytes = 200

/** Returns a connection with one subscription. */
const subscribe = (compressor: Compressor, { number = 1, hasTakeover = true, frames = createFrames(true) } = {}) => {
  const context = new CompressionContext(compressor, hasTakeover)
  const client = new CompressingClient(context)
  const format = frames.createFormat(number)
  let n = 0
  const send = (channel: string, text = state): Received =>
    client.receive(format, deliveryOf(messageOf(channel, n++, text)))[0] as Received
  return { context, client, format, send }
}

/** Returns a compressor that counts its calls of zlib. It reads its clock once before each. */
const createCounting = () => {
  const counts = { calls: 0 }
  let ms = 0
  const now = (): number => {
    counts.calls++
    ms += 1000
    return ms
  }
  return { counts, compressor: createCompressor({}, now) }
}

test("Apple's clients get no compression", (t) => {
  const isCompressed = (agent: string): boolean => {
    const headers = { 'sec-websocket-extensions': 'permessage-deflate', 'user-agent': agent }
    const request = { headers, query: '', context: { options: { compression: true } } }
    return negotiateCompression(request as HttpRequest) !== undefined
  }
  t.notOk(isCompressed('Mozilla/5.0 (Macintosh) AppleWebKit/605.1.15 (KHTML, like Gecko) Version/26.0 Safari/605.1.15'))
  t.notOk(isCompressed('Mozilla/5.0 (iPhone) AppleWebKit/605.1.15 (KHTML, like Gecko) CriOS/140.0 Safari/604.1'))
  t.notOk(isCompressed('Shop/1 CFNetwork/3860.100.1 Darwin/25.0.0'))
  t.ok(isCompressed('Mozilla/5.0 (Macintosh) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0 Safari/537.36'))
  t.ok(isCompressed('Mozilla/5.0 (Macintosh; rv:140.0) Gecko/20100101 Firefox/140.0'))
  t.end()
})

test('an offer is heeded in full, or declined', (t) => {
  const respond = (offer: string | undefined, compression = true) =>
    negotiateCompression({
      headers: { 'sec-websocket-extensions': offer },
      query: '',
      context: { options: { compression } },
    } as HttpRequest)
  const name = 'permessage-deflate'
  const usual = { hasContextTakeover: true, response: `${name}; client_no_context_takeover` }
  const heeded = ['', '; client_max_window_bits', ' ;client_max_window_bits = "8"', '; client_no_context_takeover']
  for (const parameters of heeded) t.strictSame(respond(name + parameters), usual, parameters)
  t.strictSame(respond(`${name}; server_no_context_takeover; client_no_context_takeover`), {
    hasContextTakeover: false,
    response: `${usual.response}; server_no_context_takeover`,
  })
  t.equal(respond(`${name}; server_max_window_bits="15"`)?.response, `${usual.response}; server_max_window_bits=15`)

  const declined = [
    ...['server_max_window_bits=14', 'server_max_window_bits', 'server_max_window_bits=015', 'unknown', ''],
    ...['client_max_window_bits=7', 'client_max_window_bits=16', 'server_no_context_takeover=1'],
    ...['client_max_window_bits; client_max_window_bits=9', 'server_no_context_takeover; server_no_context_takeover'],
  ]
  for (const parameters of declined) {
    t.equal(respond(`${name}; ${parameters}`), undefined, parameters)
    t.strictSame(respond(`${name}; ${parameters}, ${name}`), usual, 'the next offer is accepted')
  }
  for (const offer of [undefined, '', 'x-webkit-deflate-frame']) t.equal(respond(offer), undefined)
  t.equal(respond(name, false), undefined, 'the option turns it off')
  t.strictSame(respond('other,'.repeat(maxOffers - 1) + name), usual)
  t.equal(respond('other,'.repeat(maxOffers) + name), undefined)
  t.end()
})

test('a message refers only to the last compressed one, and only on the same channel', (t) => {
  const { send, client, format } = subscribe(createCompressor())
  const refers = (channel: string): boolean => send(channel).bytes < deltaBytes
  t.strictSame(['a', 'a', 'b', 'a', 'a'].map(refers), [false, true, false, false, true])
  t.equal(send('b', 'short').isCompressed, false)
  t.ok(refers('a'), 'an uncompressed message leaves the dictionary as it is')

  const batch = deliveryOf(...['a', 'b', 'b', 'a'].map((channel, i) => messageOf(channel, 100 + i, state)))
  t.strictSame(
    client.receive(format, batch).map(({ bytes }) => bytes < deltaBytes),
    [true, false, true, false],
    'also within one delivery',
  )
  t.end()
})

test('a message refers to the previous one only if each is a whole state, or the channel is named', (t) => {
  const channelRetention = ['state:log=100', 'state:*=newest', 'value:*=newest:1d']
  const { send, client, format } = subscribe(createCompressor({ deltaChannels: ['named:*'], channelRetention }))
  const channels = ['state:1', 'value:1', 'presence:room', 'named:1', 'user:ann', 'state:log']
  const repeats = (channel: string): boolean => {
    send(channel)
    return send(channel).bytes < deltaBytes
  }
  t.strictSame(channels.filter(repeats), channels.slice(0, 4))

  const findDeltas = (channel: string, ids: readonly string[]): boolean[] => {
    const messages = ids.map((id) => ({ ...messageOf(channel, 0, state), id }))
    return client.receive(format, deliveryOf(...messages)).map(({ bytes }) => bytes < deltaBytes)
  }
  const findEphemeralDelta = (channel: string): boolean[] => {
    const ephemeral = [{ channel, tail: messageOf(channel, 0, state).tail, producer: 'p', sequence: 1, ttlMs: 1 }]
    return client.receive(format, { messages: [], ephemeral, cursor: '' }).map(({ bytes }) => bytes < deltaBytes)
  }
  const findMixedDeltas = (channel: string): boolean[] => [
    ...findDeltas(channel, ['1.1']),
    ...findEphemeralDelta(channel),
    ...findDeltas(channel, ['1.2']),
  ]
  t.strictSame(findDeltas('user:bo', ['1.1', '1.2']), [false, false], 'also within one delivery')
  t.strictSame(findMixedDeltas('state:2'), [false, false, false], 'an ephemeral message is no state')
  t.strictSame(findMixedDeltas('named:2'), [false, true, true])

  send('state:3')
  send('user:ann', randomText(prng, 4000))
  t.match(send('state:3').text, state, 'a message without references still displaces the dictionary')
  t.end()
})

test('the size of a message does not depend on what another channel has sent', (t) => {
  const sizes = [state, randomText(prng, 4000)].map((secret) => {
    const { send } = subscribe(createCompressor())
    send('secret', secret)
    return send('guesses', state).bytes
  })
  t.equal(sizes[0], sizes[1])
  t.end()
})

test('no message refers to another one if the client has demanded that', (t) => {
  const { client, format, context } = subscribe(createCompressor(), { hasTakeover: false })
  for (const { bytes } of client.receive(format, deliveryOf(messageOf('a', 0, state), messageOf('a', 1, state))))
    compare(t, bytes, '>', deltaBytes)
  t.equal(context.dictionary, undefined)
  t.end()
})

test('a message is compressed from a minimum size on, and only if that makes it smaller', (t) => {
  const compressor = createCompressor()
  const { send, context, client } = subscribe(compressor)
  const length = compressionLimits.minBytes - messageOf('a', 0, '').tail.length
  t.equal(send('a', 'x'.repeat(length - 1)).isCompressed, false)
  t.equal(send('a', 'x'.repeat(length)).isCompressed, true)

  const { dictionary } = context
  const batch = new FrameBatch(true)
  const noise = String.fromCharCode(...Array.from({ length: 1000 }, () => prng.below(256)))
  batch.addMessage(messageOf('b', 0, state), 'noise', '', noise)
  t.match(client.decode(batch.encodeFor(context)), [{ isCompressed: false }])
  t.equal(context.dictionary, dictionary)
  t.end()
})

test('frames that are encoded but not written leave the dictionary as it is', (t) => {
  const { send, format } = subscribe(createCompressor())
  send('a')
  format.encodeDelivery(deliveryOf(messageOf('a', 50, randomText(prng, 4000))), 'at')
  compare(t, send('a').bytes, '<', deltaBytes)
  t.end()
})

test('subscribers share the work, whatever their numbers, and also in separate deliveries', (t) => {
  for (const isCompact of [false, true]) {
    const { counts, compressor } = createCounting()
    const frames = createFrames(true, isCompact ? 1 : undefined)
    const all = Array.from({ length: 200 }, (_, number) => subscribe(compressor, { number, frames }))
    const broadcast = (n: number): number[] => {
      const shared = deliveryOf(messageOf('a', n, state))
      counts.calls = 0
      return all.map(
        ({ client, format }, i) => client.receive(format, i % 10 ? shared : structuredClone(shared))[0]?.bytes ?? 0,
      )
    }
    broadcast(0)
    t.equal(counts.calls, 1)
    compare(t, Math.max(...broadcast(1)), '<', deltaBytes)
    t.equal(counts.calls, 3, 'once for each number of digits')
  }
  t.end()
})

test('subscribers with the same number and dictionary share one buffer', (t) => {
  const [compressor, frames] = [createCompressor(), createFrames(true)]
  const delivery = deliveryOf(messageOf('a', 0, randomText(prng, 60_000)))
  const all = [1, 2].map(() => subscribe(compressor, { frames }))
  // A dictionary from another channel counts as none.
  for (const [i, { send }] of all.entries()) send(`other ${i}`)
  t.equal(new Set(all.map(({ format, context }) => encode(format, delivery, context))).size, 1)
  t.end()
})

test('a delivery keeps its frames for only a few dictionaries', (t) => {
  const [compressor, frames] = [createCompressor(), createFrames(true)]
  const pairs = Array.from({ length: 20 }, () => [1, 2].map(() => subscribe(compressor, { frames })))
  for (const [i, pair] of pairs.entries()) for (const { send } of pair) send('a', state + i)
  const delivery = deliveryOf(messageOf('a', 1, randomText(prng, 60_000)))
  const buffers = pairs.map((pair) => new Set(pair.map(({ format, context }) => encode(format, delivery, context))))
  t.equal(buffers.filter(({ size }) => size === 1).length, maxEncodings)
  t.end()
})

test('one message is compressed against only a few dictionaries', (t) => {
  const { counts, compressor } = createCounting()
  const frames = createFrames(true)
  const all = Array.from({ length: 20 }, () => subscribe(compressor, { frames }))
  for (const [i, { send }] of all.entries()) send('a', state + i)
  counts.calls = 0
  const delivery = deliveryOf(messageOf('a', 1, state))
  const sizes = all.map(({ client, format }) => client.receive(format, delivery)[0]?.bytes ?? 0)
  t.equal(sizes.filter((bytes) => bytes < deltaBytes).length, compressionLimits.maxDictionaries)
  t.equal(counts.calls, compressionLimits.maxDictionaries + 1)

  for (const [i, { send }] of all.entries()) send('a', state + i)
  counts.calls = 0
  const long = deliveryOf(messageOf('a', 2, state.repeat(9)))
  for (const { client, format } of all) client.receive(format, long)
  t.equal(counts.calls, 1, 'and one that is longer than the window against none')
  t.end()
})

test('a dictionary is kept once, and only while an active connection has it', (t) => {
  // The results are too large for their cache, so only dictionaries count.
  const compressor = createCompressor({ maxOutboundTotalBytes: 64_000 })
  const [one, two] = [subscribe(compressor), subscribe(compressor)]
  one.send('a')
  const { bytes } = compressor
  compare(t, bytes, '>', state.length)
  two.send('a')
  t.equal(compressor.bytes, bytes)

  one.context.release()
  two.context.releaseIfIdle()
  t.equal(compressor.bytes, bytes)
  two.context.releaseIfIdle()
  t.equal(compressor.bytes, 0)

  one.send('a', state.repeat(9))
  t.equal(one.context.dictionary, undefined, 'a message that is longer than the window is not kept')
  t.end()
})

test('dictionaries and results stay within their memory, and the oldest are evicted', (t) => {
  const maxOutboundTotalBytes = 400_000
  const compressor = createCompressor({ maxOutboundTotalBytes })
  const all = Array.from({ length: 100 }, () => subscribe(compressor))
  for (const [i, { send }] of all.entries()) send(`${i}`)
  const { maxDictionaryShare, maxResultShare } = compressionLimits
  compare(t, compressor.bytes, '<=', maxOutboundTotalBytes * (maxDictionaryShare + maxResultShare))
  compare(t, all[99]?.send('99').bytes ?? 0, '<', deltaBytes)
  compare(t, all[0]?.send('0').bytes ?? 0, '>', deltaBytes)

  // A connection that releases its evicted dictionary does not free a newer copy of it.
  const late = subscribe(compressor)
  late.send('1')
  all[1]?.context.release()
  compare(t, late.send('1').bytes, '<', deltaBytes)
  t.end()
})

test('beyond the rate of compression, messages are sent as they are', (t) => {
  let ms = 1_000_000
  const compressor = createCompressor({ maxCompressedBytesPerSecond: 100_000 }, () => ms)
  const { send, client, format } = subscribe(compressor)
  t.equal(compressor.compress(new Content('a', 'x'.repeat(compressionLimits.maxBurstBytes)), undefined, 0), undefined)
  t.equal(send('a', 'x'.repeat(compressionLimits.maxBurstBytes - 10_000)).isCompressed, true)
  t.strictSame([send('a').isCompressed, send('a').isCompressed], [true, false])
  ms += 70
  compare(t, send('a').bytes, '<', deltaBytes)

  ms += 60
  const delivery = deliveryOf(messageOf('a', 9, state))
  const newcomer = subscribe(compressor)
  newcomer.client.receive(newcomer.format, delivery)
  const [fallback] = client.receive(format, delivery)
  t.ok(fallback?.isCompressed && fallback.bytes > deltaBytes, 'a result without a dictionary is still used')
  t.end()
})

test('a flood on one channel leaves time for the messages of another, and still gets most of the rate', (t) => {
  let ms = 1_000_000
  const maxCompressedBytesPerSecond = 2 ** 23
  const compressor = createCompressor({ maxCompressedBytesPerSecond }, () => ms)
  const bytes = 60_000
  let n = 0
  const send = (channel: string): boolean =>
    compressor.compress(new Content(channel, `${n++}`.padEnd(bytes)), undefined, 0) !== undefined
  let floodBytes = 0
  const others: boolean[] = []
  for (let round = 0; round < 50; round++) {
    ms += 20
    while (send('flooded')) floodBytes += bytes
    if (round % 5 === 0) others.push(send('other'))
  }
  t.strictSame(others, Array(10).fill(true))
  compare(t, floodBytes, '>', 0.9 * maxCompressedBytesPerSecond)
  t.end()
})

test('the saved bytes are the difference on the wire', (t) => {
  const compressor = createCompressor()
  const { format, context } = subscribe(compressor)
  const delivery = deliveryOf(messageOf('a', 0, state), messageOf('a', 1, 'short'), messageOf('a', 2, state))
  const difference = encode(format, delivery).length - encode(format, delivery, context).length
  t.equal(compressor.savedBytes, difference)
  t.end()
})
