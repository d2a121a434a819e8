// The table of public features, each as an application uses it. `conformance.test.ts` runs every row on every kind of
// node and transport, all at the same time. A row may depend on `isJetStream` only for a difference that
// docs/integrations/jetstream.md lists. A feature that needs nodes with other options goes into `backend-features.ts`.
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Test } from 'tap'
import { signToken, type TokenClaims } from '../../../src/index.js'
import { type BusEvent, type Client, connect, type History } from '../../../src/sdk/client/index.js'
import { cancelStream, readStream, writeStream } from '../../../src/sdk/streams/index.js'
import { createTokenRoute } from '../../../src/sdk/token/index.js'
import { sign } from '../../../src/server/auth/jwt.js'
import { maxUserBytes } from '../../../src/shared/token-limits.js'
import { Sdk } from '../../support/centrifugo.js'
import { apiKey, jwtSecret, type Way } from '../../support/kinds-of-nodes.js'
import { SocketReader } from '../../support/push-clients.js'
import { expectStatus, type Reply } from '../../support/request.js'
import { Reading, textOf } from '../../support/streams.js'
import { unhurried } from '../../support/unhurried.js'
import { until, waitLimitMs } from '../../support/until.js'

export interface Place {
  /** The node and the transport that are tested, and another node of the same cluster. */
  readonly way: Way
  readonly elsewhere: Way
  readonly isJetStream: boolean
  /** Returns a name for a channel, a room or a user that no other case uses. */
  at(name: string): string
  /** A client at `way` that may publish and subscribe to all channels of `at`. */
  readonly bus: Client
  /** Returns a client with a token of these claims. */
  client(claims: TokenClaims, way?: Way): Client
}

const retained = 300

/** The options of all nodes. */
export const options = {
  retentionCount: retained,
  channelRetention: [
    '*:state=newest',
    '*:value:*=newest:30d',
    '*:brief=100:1s',
    '*:inbox=100:24h',
    '*:pos:*=ephemeral:1h',
  ],
  trackUsers: true,
  trackChannels: ['*:feed'],
  deltaChannels: ['*:a'],
  presenceGrace: 1,
  // 36 cases run at once. An observer or worker that lags resynchronizes, which may cause a spurious gap.
  maxObserverLag: 120,
}

const numbers = (count: number, first = 0): number[] => Array.from({ length: count }, (_, n) => first + n)
const numbersIn = ({ messages }: History): unknown[] => messages.map(({ message }) => message['n'])

/** Sends a request without a client library, and returns the response whatever its status. */
const tryPost = async ({ url }: Way, path: string, token: string, body?: object): Promise<Reply> => {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
  const response = await fetch(`${url}/main/${path}`, {
    method: 'POST',
    headers,
    body: body ? JSON.stringify(body) : null,
  })
  return { status: response.status, text: await response.text() }
}

/** Returns the parsed response. Throws unless it has this status. */
const post = async (way: Way, path: string, token: string, body?: object, status = 200) =>
  JSON.parse((await expectStatus(tryPost(way, path, token, body), status)).text)

const traceparent = `00-${'1'.repeat(32)}-${'2'.repeat(16)}-01`

export const features: Readonly<Record<string, (t: Test, place: Place) => Promise<void>>> = {
  'two nodes deliver one order, and a cursor resumes at either': async (t, { bus, at, client, elsewhere }) => {
    const other = client({ publish: at('*'), subscribe: at('*') }, elsewhere)
    const got = [bus, other].map((): BusEvent[] => [])
    for (const [i, each] of [bus, other].entries())
      await each.subscribe([at('a'), at('b')], (event) => got[i]?.push(event)).ready
    await Promise.all(numbers(40).map((n) => (n % 2 ? bus : other).publish(at(n % 3 ? 'a' : 'b'), { n })))
    await until('all messages', () => got.every(({ length }) => length >= 40))
    const [order = [], same] = got.map((events) => events.map(({ message }) => message?.['n']))
    t.strictSame(same, order)
    for (const wanted of [[at('a'), at('b')], { patterns: at('*') }])
      t.strictSame(numbersIn(await bus.history(wanted, { from: got[1]?.[9]?.id })), order.slice(10))
  },

  'bytes cross nodes unchanged, with a key, in the history and as a last value': async (t, place) => {
    const { at, bus, client, elsewhere } = place
    const far = client({ publish: at('*'), subscribe: at('*') }, elsewhere)
    const payloads = [0, 13, 20_000].map((size) => new Uint8Array(randomBytes(size)))
    const got: unknown[] = []
    await bus.subscribe(at('a'), ({ message }) => got.push(message)).ready
    const publishAll = () => Promise.all(payloads.map((bytes, n) => far.publish(at('a'), bytes, { key: at(`${n}`) })))
    await publishAll()
    t.match(
      await publishAll(),
      payloads.map(() => ({ duplicate: true })),
    )
    await until('all messages', () => got.length >= payloads.length)
    t.strictSame(got, payloads)
    t.strictSame(
      (await far.history(at('a'))).messages.map(({ message }) => message),
      payloads,
    )

    await bus.publish(at('value:1'), payloads[1] as Uint8Array)
    t.strictSame((await far.history(at('value:1'), { from: 'last' })).messages[0]?.message, payloads[1])
  },

  'a new subscriber gets the newest ephemeral message of another node, until a purge': async (t, place) => {
    const { at, client, elsewhere } = place
    const claims = { publish: at('*'), subscribe: at('*'), patterns: true, purge: true }
    const [near, far] = [client(claims), client(claims, elsewhere)]
    const readValues = async (): Promise<unknown[]> => {
      const got: unknown[] = []
      const { promise, resolve } = Promise.withResolvers<void>()
      const options = { from: 'last', onCaughtUp: resolve }
      await using _subscription = near.subscribe(
        { patterns: at('pos:*') },
        ({ message }) => message && got.push(message['n']),
        options,
      )
      await promise
      return got
    }
    // A busy node refuses or drops ephemeral messages.
    await until('both values are remembered', async () => {
      for (const n of [1, 2]) await far.publish(at(`pos:${n}`), { n })
      return new Set(await readValues()).size === 2
    })
    await far.purge({ channels: at('pos:1') })
    t.strictSame([...new Set(await readValues())], [2])
  },

  'an ephemeral message crosses nodes, moves no cursor, and is not retained': async (t, place) => {
    const { at, bus, client, elsewhere } = place
    const claims = { sub: at('ann'), publish: at('*'), subscribe: at('*'), sender: true, patterns: true }
    const far = client(claims, elsewhere)
    const near = client(claims)
    const { id } = await bus.publish(at('a'), { n: 0 })
    const sdk = new Sdk(t, place.way.url, place.way.transport === 'ws' ? 'json' : 'protobuf', {
      token: await signToken(claims, jwtSecret),
    })
    const { publications } = await sdk.subscribe(at('a'))

    for (const [from, to] of [
      [far, near],
      [near, far],
    ] as const) {
      const got: BusEvent[] = []
      // A subscription from a cursor also gets the newest message of the previous round.
      const round = from === far ? 'far' : 'near'
      const onEvent = (event: BusEvent): unknown => event.message?.['round'] === round && got.push(event)
      await to.subscribe({ patterns: at('a*') }, onEvent, { from: id }).ready
      // A long poll gets only the newest of what is sent between two of its requests.
      let n = 0
      await until('three messages arrive', async () => {
        await from.publish(at('a'), { n: ++n, round }, { ephemeral: true })
        return got.length >= 3
      })
      const received = got.map(({ message }) => Number(message?.['n']))
      t.strictSame(
        received,
        [...new Set(received)].sort((a, b) => a - b),
      )
      t.match(got[0], { ephemeral: true, sender: at('ann'), message: { message_id: undefined } })
      t.strictSame((await bus.history(at('a'), { from: got[0]?.id })).messages, [])
    }
    t.strictSame(numbersIn(await bus.history(at('a'))), [0])
    const { offset, tags, info } = await publications.nth(0)
    t.match(
      { offset: Number(offset ?? 0), tags, info },
      { offset: 0, tags: { ephemeral: 'true' }, info: { user: at('ann') } },
    )

    // The refusal is final only after a second node and a newer token, for which a busy machine may need longer than
    // the 5 s of an ephemeral message.
    const errors: unknown[] = []
    const forbidden = { ephemeral: true, timeoutMs: waitLimitMs, onError: (error: unknown) => errors.push(error) }
    // Load balancing may close the WebSocket at any time, and a message on it is then lost without a refusal.
    await until('the refusal', async () => {
      await near.publish('not permitted', {}, forbidden)
      await sleep(200)
      return errors.length > 0
    })
    t.match(errors[0], { name: 'RefusedError', code: 'forbidden' })
  },

  'an SDK of Centrifugo publishes, joins a room, and recovers at another node': async (t, place) => {
    const { at, way, elsewhere, bus } = place
    const room = `presence:${at('room')}`
    const claims = { sub: at('ann'), publish: [at('*'), room], subscribe: [at('*'), room] }
    const options = { token: await signToken(claims, jwtSecret) }
    const first = new Sdk(t, elsewhere.url, way.transport === 'ws' ? 'json' : 'protobuf', options)
    const before = await first.subscribe(at('a'))
    await first.publish(at('a'), { n: 0 })
    const [{ offset }] = await before.waitFor(before.publications, 1)
    first.client.disconnect()
    await Promise.all(numbers(100, 1).map((n) => bus.publish(at('a'), { n })))
    const second = new Sdk(t, way.url, first.encoding, options)
    const after = await second.subscribe(at('a'), { since: { epoch: 'unused', offset } })
    t.match(after.confirmations.items, [{ recovered: true }])
    await bus.publish(at('a'), { n: 101 })
    t.strictSame(await after.numbers(101), numbers(101, 1))
    const { publications } = await after.subscription.history({ limit: 2, reverse: true })
    t.strictSame(
      publications.map((each) => each.offset),
      [100, 99].map((i) => after.publications.items[i].offset),
    )
    const { events, subscription } = await second.subscribe(room, { joinLeave: true })
    t.match(Object.values((await subscription.presence()).clients), [{ user: at('ann') }])
    place.client({ ...claims, sub: at('bo') }, elsewhere).presence(at('room'), { member: at('bo') })
    await until('the join', () => events.items.some(({ type, info }) => type === 'join' && info.user === at('bo')))
  },

  'a WebSocket that offers compression sends and receives compressed messages': async (t, { at, way }) => {
    const token = await signToken({ sub: at('ann'), publish: at('*'), subscribe: at('*') }, jwtSecret)
    const options = { headers: { Authorization: `Bearer ${token}` }, perMessageDeflate: true }
    const reader = new SocketReader(Number(new URL(way.url).port), '/main/bus/socket', options)
    t.teardown(() => reader.close())
    const [{ socket }] = await once(reader.ws, 'upgrade')
    await reader.send({ type: 'subscribe', subscription: 1, channels: [at('a')] })
    await reader.frames.nth(0)

    const text = numbers(2000).join()
    for (const n of numbers(5)) {
      await reader.send({ type: 'publish', id: n, channel: at('a'), message: { n, text } })
      const frame = await reader.frames.find(({ message }) => (message as { n?: number } | undefined)?.n === n)
      t.match(frame, { message: { text } })
    }
    t.ok(socket.bytesRead < text.length, 'all messages together take fewer bytes than one')
  },

  'a resumable stream is read whole while it is written and afterwards, and can be cancelled': async (t, place) => {
    const { at, bus, client, elsewhere } = place
    const names = [at('*'), 'cancel:*']
    const backend = () => client({ publish: names, subscribe: names, patterns: true }, elsewhere)
    const writing = client({ publish: names, subscribe: names, patterns: true })
    const [whole, cancelled] = ['a', 'b'].map((name) => writeStream(writing, at(name)).getWriter())
    const live = new Reading(readStream(bus, at('a')))
    const chunks = ['x'.repeat(40_000), { n: 1 }, 'end']
    for (const chunk of chunks) await whole?.write(chunk)
    await whole?.close()
    for (const reading of [live, new Reading(readStream(bus, at('a')))])
      t.ok((await reading.ended).join() === `${textOf(chunks)},done`)
    await cancelStream(backend(), at('b'))
    await t.rejects(cancelled?.closed ?? Promise.resolve(), { code: 'stream_cancelled' })
    t.strictSame(await new Reading(readStream(bus, at('b'))).ended, ['', 'stream_cancelled'])
  },

  'a retry with the same key is stored once': async (t, { bus, at, client, elsewhere }) => {
    const claims = { sub: at('backend'), publish: at('*') }
    const first = await client(claims, elsewhere).publish(at('a'), { n: 0 }, { key: 'k' })
    const again = client(claims)
    t.match(await again.publish(at('a'), { n: 0 }, { key: 'k' }), { id: first.id, duplicate: true })
    const conflict = { name: 'RefusedError', code: 'key_conflict' }
    await t.rejects(again.publish(at('a'), { n: 1 }, { key: 'k' }), conflict, 'another message')
    await t.rejects(again.publish(at('b'), { n: 0 }, { key: 'k' }), conflict, 'another channel')
    t.strictSame(numbersIn(await bus.history([at('a'), at('b')])), [0])

    const publishTo = (...names: string[]) => again.publish(names.map(at), {}, { key: 'several' })
    const { id } = await publishTo('c', 'a', 'b')
    t.match(await publishTo('a', 'b', 'c', 'a'), { id, duplicate: true }, 'the order of the channels does not matter')
    await t.rejects(publishTo('a', 'b'), conflict, 'fewer channels')
  },

  'a message with its own message_id is refused': async (t, { bus, at, client }) => {
    const published = client({ sub: at('backend'), publish: at('*') }).publish(at('a'), { message_id: 'm' })
    await t.rejects(published, { name: 'RefusedError', code: 'bad_request', message: /rename/ })
    t.strictSame(numbersIn(await bus.history(at('a'))), [])
  },

  'a key belongs to its user and to one message of a batch': async (t, { bus, at, way, elsewhere }) => {
    const tokenOf = (sub: string) => signToken({ sub, publish: at('*') }, jwtSecret)
    const [ann, bo] = [await tokenOf(at('ann')), await tokenOf(at('bo'))]
    const item = (n: number, key?: string) => ({ channel: at('a'), message: { n }, key })
    await post(elsewhere, 'bus/publish', bo, item(0, 'k'))
    const { message_id: first } = await post(elsewhere, 'bus/publish', ann, item(1, 'k'))
    const messages = [item(2), item(1, 'k'), item(3, 'l'), item(3, 'l')]
    const { message_ids: ids, duplicates } = await post(way, 'bus/publish', ann, { messages })
    t.strictSame([duplicates, ids[1], ids[3]], [[1, 3], first, ids[2]])
    t.strictSame(numbersIn(await bus.history(at('a'))), [0, 1, 2, 3])
    const iat = Math.floor(Date.now() / 1000)
    const reserved = sign({ sub: 'api-key:shop', publish: at('*'), iat, exp: iat + 3600 }, Buffer.from(jwtSecret), {})
    const impostor = await tryPost(way, 'bus/publish', reserved, item(4))
    t.equal(impostor.status, 401, 'a token cannot use the keys of an API key')

    if (way.transport !== 'ws') return
    const publishOnSocket = async (token: string, n: number): Promise<string> => {
      const headers = { Authorization: `Bearer ${token}` }
      const socket = new SocketReader(Number(new URL(way.url).port), '/main/bus/socket', { headers })
      t.teardown(() => socket.close())
      await socket.send({ type: 'publish', id: 1, ...item(n, 'socket') })
      return (await socket.frames.nth(0)).type
    }
    const types = [await publishOnSocket(bo, 4), await publishOnSocket(ann, 5), await publishOnSocket(ann, 6)]
    t.strictSame(types, ['published', 'published', 'error'])
  },

  'a batch is atomic, and a local acknowledgement is delivered': async (t, { bus, at, way }) => {
    const token = await signToken({ sub: at('backend'), publish: at('*') }, jwtSecret)
    const publish = (body: object, status?: number) => post(way, 'bus/publish', token, body, status)
    const messages = [at('a'), at('b'), 'foreign'].map((channel, n) => ({ channel, message: { n }, key: `${n}` }))
    t.match(await publish({ messages }, 403), { error: { errors: [{ index: 2 }] } })
    t.match(await publish({ messages: messages.slice(0, 2) }), { message_ids: { length: 2 } })
    await publish({ channel: at('a'), message: { n: 2 }, key: 'local', ack: 'local', traceparent })
    const got: BusEvent[] = []
    bus.subscribe([at('a'), at('b')], (event) => got.push(event), { from: 'earliest' })
    await until('all messages', () => got.length >= 3)
    t.match(got, [{ message: { n: 0 } }, { message: { n: 1 } }, { message: { n: 2 }, traceparent }])
  },

  'a valid trace context arrives with its own message only': async (t, { bus, at }) => {
    const options = [{ traceparent }, {}, { traceparent: '"nonsense"' }]
    await Promise.all(options.map((each, n) => bus.publish(at('a'), { n }, each)))
    const { messages } = await bus.history(at('a'))
    t.strictSame(
      messages.map((each) => each.traceparent),
      [traceparent, undefined, undefined],
    )
  },

  'only a token with the claim sender names its user, and nobody can forge that': async (t, place) => {
    const { bus, at, client, way, elsewhere } = place
    const channel = at('a')
    const tokenOf = (claims: TokenClaims) => signToken({ publish: at('*'), subscribe: at('*'), ...claims }, jwtSecret)
    const { message_id: first } = await post(way, 'bus/publish', apiKey, { channel, message: {} })
    const sub = 'Zoë "z" \\ 🙂'
    const named = client({ sub, publish: at('*'), sender: true }, elsewhere)
    await named.publish(channel, {})
    await named.publish([channel, at('b')], {}, { traceparent })
    const forged = { channel, message: { sender: 'ann' } }
    await post(way, 'bus/publish', await tokenOf({ sub: 'eve' }), { ...forged, sender: 'ann' }, 400)
    for (const claims of [{ sub: 'eve' }, { sub: 'eve', sender: true }])
      await post(way, 'bus/publish', await tokenOf(claims), forged)
    t.strictSame(
      (await bus.history(channel)).messages.map(({ sender }) => sender),
      [undefined, sub, sub, undefined, 'eve'],
    )
    const forTryton = await post(way, 'bus', await tokenOf({}), { channels: [channel], last_message: first })
    t.strictSame(forTryton, { channel, message: { message_id: forTryton.message.message_id } }, 'Tryton gets no sender')
    const iat = Math.floor(Date.now() / 1000)
    for (const claims of [{}, { sub: 'x'.repeat(maxUserBytes + 1) }]) {
      const token = sign({ ...claims, iat, exp: iat + 3600, sender: true }, Buffer.from(jwtSecret), {})
      const { error } = await post(way, 'bus/publish', token, {}, 401)
      t.match(error.message, /sender needs a claim sub|claim sub must have 1 to/)
    }
  },

  'a ticket from one node opens an SSE stream at another': async (t, { bus, at, way, elsewhere }) => {
    const { ticket } = await post(elsewhere, 'bus/ticket', await signToken({ subscribe: at('*') }, jwtSecret))
    const { id } = await bus.publish(at('a'), { n: 0 })
    const query = new URLSearchParams({ channel: at('a'), from: 'earliest', ticket })
    const read = async (): Promise<boolean> => {
      let text = ''
      for await (const chunk of (await expectStatus(fetch(`${way.url}/main/bus/events?${query}`))).body ?? []) {
        text += Buffer.from(chunk)
        if (text.includes(id)) return true
      }
      return false
    }
    t.ok(await until('the message', read))
  },

  'a client of Tryton follows its notifications': async (t, { at, way, elsewhere }) => {
    const [user, channels] = [at('ann'), [`user:${at('ann')}`]]
    const token = await signToken({ publish: channels, subscribe: channels }, jwtSecret)
    const { message_id: first } = await post(elsewhere, 'bus/notify', token, { user, title: 'first' })
    const next = post(way, 'bus', token, { channels, last_message: first })
    await post(elsewhere, 'bus/notify', token, { user, title: 'second' })
    t.match(await next, { channel: channels[0], message: { type: 'notification', title: 'second' }, gap: undefined })
  },

  'a pattern delivers the history, reports once that it has caught up, and includes new channels': async (
    t,
    { bus, at },
  ) => {
    await Promise.all(numbers(retained).map((n) => bus.publish(at(`orders.${n % 7}`), { n })))
    await bus.publish(at('other'), { n: -1 })
    const got: unknown[] = []
    const wanted = { channels: at('orders.1'), patterns: [at('orders.*'), at('*.2')] }
    const options = { from: 'earliest', backlog: 80, onCaughtUp: () => got.push('caught up') }
    bus.subscribe(wanted, (event) => got.push(event.message?.['n']), options)
    await until('the subscription has caught up', () => got.includes('caught up'))
    await bus.publish(at('orders.new'), { n: retained })
    await until('the new channel', () => got.includes(retained))
    t.strictSame(got, [...numbers(retained), 'caught up', retained])
  },

  'a subscription without history is caught up immediately': async (t, { bus, at }) => {
    for (const from of ['now', 'earliest', 'last', (await bus.publish(at('other'), {})).id]) {
      const handler = (): void => void t.fail('there is no event')
      const mark = new Promise<void>((onCaughtUp) => bus.subscribe(at('a'), handler, { from, onCaughtUp }))
      await t.resolves(mark)
    }
  },

  'history ends at the present, and reports evicted messages as a gap': async (t, { bus, at, isJetStream }) => {
    const ids = await Promise.all(numbers(retained + 50).map((n) => bus.publish(at('a'), { n })))
    const all = await bus.history(at('a'))
    t.strictSame(numbersIn(all), isJetStream ? numbers(retained + 50) : numbers(retained, 50), 'a stream has no count')
    t.equal(all.gap?.reason, isJetStream ? undefined : 'evicted')
    const rest = await bus.history({ patterns: at('*') }, { from: ids.at(-3)?.id })
    t.strictSame(numbersIn(rest), numbers(2, retained + 48))
    t.equal(rest.gap, undefined)
    await bus.publish(at('a'), { n: -1 })
    t.strictSame(numbersIn(await bus.history(at('a'), { from: all.cursor })), [-1])
    const none = await bus.history(at('b'), { from: 'last' })
    await Promise.all(numbers(2).map((n) => bus.publish(at('b'), { n })))
    t.strictSame(
      numbersIn(await bus.history(at('b'), { from: none.cursor })),
      [0, 1],
      'an empty history has a usable cursor',
    )
  },

  'last starts with the newest of each channel': async (t, { bus, at }) => {
    await Promise.all(numbers(9).map((n) => bus.publish(at(['a', 'b', 'state'][n % 3] ?? ''), { n })))
    t.strictSame(numbersIn(await bus.history({ patterns: at('*') }, { from: 'last' })), [6, 7, 8])
    t.strictSame(numbersIn(await bus.history([at('a'), at('b')], { from: 'last:2' })), [3, 4, 6, 7])
    const state = await bus.history(at('state'))
    t.strictSame(numbersIn(state), [8], 'a replaced state is no gap')
    t.equal(state.gap, undefined, 'a replaced state is no gap')
  },

  'a message on several channels is delivered once': async (t, { bus, at }) => {
    const events: BusEvent[] = []
    await bus.subscribe({ channels: at('b'), patterns: at('*c') }, (event) => events.push(event)).ready
    const { id } = await bus.publish([at('c'), at('a'), at('b')], { n: 0 })
    await bus.publish(at('b'), { n: 1 })
    await until('both', () => events.length >= 2)
    t.match(events, [{ id, channel: at('b'), channels: [at('b'), at('c')] }, { channels: undefined }])
    const { messages } = await bus.history(at('a'))
    t.strictSame(messages, [{ type: 'message', id, channel: at('a'), message: { message_id: id, n: 0 }, late: false }])
    await t.rejects(bus.publish([at('a'), 'foreign'], {}), { code: 'forbidden' })
  },

  'a message is not delivered after its TTL, and that is not a gap': async (t, { bus, at }) => {
    const { cursor } = await bus.history(at('a'))
    await bus.publish(at('a'), { n: 0 }, { ttlMs: 100 })
    await bus.publish(at('a'), { n: 1 }, { ttlMs: 200_000 })
    await sleep(200)
    const history = await bus.history(at('a'), { from: cursor })
    t.strictSame(numbersIn(history), [1])
    t.equal(history.gap, undefined)
  },

  'a pattern needs its claim, and a permission that covers it': async (t, { bus, at, client }) => {
    const plain = client({ subscribe: at('*') })
    await t.rejects(plain.history({ patterns: at('*') }), {
      name: 'RefusedError',
      code: 'forbidden',
      message: /patterns/,
    })
    await t.rejects(bus.history({ patterns: '*' }), { code: 'forbidden' })
    await bus.publish(at('a'), { n: 0 })
    t.strictSame(numbersIn(await plain.history(at('*'))), [], 'a name is literal')
  },

  'last values are ordered with other messages, and can be deleted': async (t, { bus, at }) => {
    const names = ['value:0', 'value:1', 'a', 'value:0', 'value:2', 'value:gone']
    await Promise.all(names.map((name, n) => bus.publish(at(name), { n })))
    await bus.publish(at('value:gone'), {}, { ttlMs: 1 })
    await sleep(100)
    t.strictSame(numbersIn(await bus.history({ patterns: at('*') }, { from: 'last' })), [1, 2, 3, 4])
    const got: unknown[] = []
    bus.subscribe({ patterns: at('value:*') }, (event) => got.push(event.message?.['n']), { from: 'last' })
    await until('the values', () => got.includes(4))
    await bus.publish(at('value:1'), { n: 6 })
    await until('the update', () => got.includes(6))
    t.strictSame(got, [1, 3, 4, 6])
    await t.rejects(bus.publish([at('a'), at('value:0')], {}), { message: /has one channel/ })
  },

  'each channel retains messages for the age in its rule': async (t, { bus, at }) => {
    const { cursor: from } = await bus.history(at('inbox'))
    await Promise.all(['inbox', 'brief'].map((name, n) => bus.publish(at(name), { n })))
    await sleep(1000)
    // Each worker evicts by itself, so a second read could still find the message.
    const expired = await until('the gap', async () => {
      const history = await bus.history(at('brief'), { from })
      return history.gap && history
    })
    t.match(expired, { messages: { length: 0 }, gap: { reason: 'evicted' } })
    t.match(await bus.history(at('inbox'), { from }), { messages: [{ message: { n: 0 } }], gap: undefined })
  },

  'room members join, change their state and leave': async (t, { at, client, elsewhere }) => {
    const [room, ann] = [at('room'), at('ann')]
    const events: string[] = []
    await client({ subscribe: 'presence:*' }, elsewhere).presence(room, {
      onJoin: ({ info }) => events.push(`+${info?.['name']}`),
      onUpdate: ({ state }) => events.push(`${state?.['status']}`),
      onLeave: ({ id }) => events.push(`-${id}`),
    }).ready
    const bus = client({ sub: ann, info: { name: 'Ann' }, subscribe: 'presence:*', publish: 'presence:*' })
    const member = bus.presence(room, { member: ann })
    await until('the join', () => events.length > 0)
    await member.update({ status: 'busy' })
    await until('the state', () => events.length > 1)
    await member.close()
    await until('the leave', () => events.length > 2)
    t.strictSame(events, ['+Ann', 'busy', `-${ann}`])
  },

  'occupancy follows users and channels': async (t, { at, client, elsewhere }) => {
    const [user, feed] = [at('ann'), at('feed')]
    const backend = client({ occupancy: true, publish: '*' }, elsewhere)
    const events: string[] = []
    await backend.watchChannels(feed, ({ type }) => events.push(type)).ready
    const statuses: string[] = []
    await backend.watchUsers((event) => event.user === user && statuses.push(event.type)).ready
    const shows = (status: string, count: number) =>
      until(status, async () => {
        const { users, channels } = await backend.occupancy({ users: [user], channels: [feed] })
        return users[user] === status && channels[feed] === count
      })
    const bus = client({ sub: user, subscribe: feed })
    await bus.subscribe(feed, () => {}).ready
    await shows('online', 1)
    await until('the first event', () => events.length > 0 && statuses.length > 0)
    await bus.close()
    await shows('offline', 0)
    await until('the second event', () => events.length > 1 && statuses.length > 1)
    t.strictSame([...events, ...statuses], ['occupied', 'vacated', 'online', 'offline'])
  },

  'a revocation refuses older tokens, and a ban all until it is lifted': async (t, { at, client, way, elsewhere }) => {
    const claims = { sub: at('eve'), subscribe: at('*') }
    const backend = client({ revoke: true }, elsewhere)
    const statusWith = async (token: string | Promise<string>): Promise<number> =>
      (await tryPost(way, 'bus/poll', await token, { channels: [at('a')], timeout: 0 })).status
    const old = await signToken(claims, jwtSecret)
    t.equal(await statusWith(old), 200)
    await backend.revoke(claims.sub)
    await until('the old token is refused', async () => (await statusWith(old)) === 401)
    const states: string[] = []
    await client(claims).subscribe(at('a'), () => {}, { onStatus: ({ type }) => states.push(type) }).ready
    await backend.revoke(claims.sub, { ban: 'forever' })
    await until('the subscription is interrupted', () => states.some((state) => state !== 'connected'))
    t.equal(await statusWith(signToken(claims, jwtSecret)), 401)
    await backend.liftBan(claims.sub)
    await until('a new token is accepted', async () => (await statusWith(signToken(claims, jwtSecret))) === 200)
    t.equal(await statusWith(old), 401)
  },

  'a removal ends one channel and its room, and the other subscriptions go on': async (t, place) => {
    const { bus, at, client, way, elsewhere } = place
    const [doc, user] = [at('doc'), at('ann')]
    const claims = { sub: user, subscribe: [at('*'), `presence:${doc}`], publish: [at('*'), `presence:${doc}`] }
    const token = await signToken(claims, jwtSecret)
    const ann = connect({
      ...unhurried,
      servers: [way.url],
      transport: way.transport,
      token,
      discover: false,
      onError() {},
    })
    t.teardown(() => ann.close())
    const got: unknown[] = []
    const removed = ann.subscribe(doc, ({ channel }) => got.push(channel))
    const other = ann.subscribe(at('news'), ({ channel }) => got.push(channel))
    const room = client({ subscribe: `presence:${doc}` }, elsewhere).presence(doc)
    await Promise.all([removed.ready, other.ready, room.ready, ann.presence(doc, { member: user }).ready])
    await until('ann is in the room', () => room.members.length === 1)

    const backend = client({ revoke: true }, elsewhere)
    // A busy machine may keep a node from confirming in time.
    await until('all have confirmed', async () => (await backend.revoke(user, { channels: doc })).missing.length === 0)
    await bus.publish(doc, {})
    await bus.publish(at('news'), {})
    await post(way, 'bus/publish', token, { channel: `${doc}:typing`, message: {} }, 403)
    await post(way, 'bus/poll', token, { channels: [doc], cursor: 'earliest' }, 403)
    await t.rejects(removed.done, { code: 'forbidden' })
    await until('the other message has arrived, and ann has left', () => got.length > 0 && room.members.length === 0)
    t.strictSame(got, [at('news')])
  },

  'a route grants documents, and a subscription outlives a new grant and the loss of one channel': async (t, place) => {
    const { bus, at, client, way, elsewhere } = place
    const [kept, lost, user] = [at('kept'), at('lost'), at('ann')]
    let documents = [kept, lost]
    const authorize = () => documents.map((channel) => ({ channel, publish: true, info: { role: 'editor' } }))
    const route = createTokenRoute({ secret: jwtSecret, user: () => user, authorize })
    const token = async (request: object) =>
      (await route(new Request('http://app', { method: 'POST', body: JSON.stringify(request) }))).json() as never
    const ann = connect({ ...unhurried, servers: [way.url], transport: way.transport, token, discover: false })
    t.teardown(() => ann.close())

    const got: unknown[] = []
    const removed: string[] = []
    const onRemoved = ({ channels }: { channels: readonly string[] }) => removed.push(...channels)
    await ann.subscribe([kept, lost], ({ message }) => got.push(message?.['n']), { onRemoved }).ready
    const room = ann.presence(kept, { member: user })
    await ann.publish(lost, { n: 0 })
    await until('the message has arrived', () => got.length > 0)

    // The route still grants `kept`, so its removal only replaces the grant.
    documents = [kept]
    const backend = client({ revoke: true }, elsewhere)
    await until(
      'all have confirmed',
      async () => (await backend.revoke(user, { channels: [kept, lost] })).missing.length === 0,
    )
    await bus.publish(lost, { n: 1 })
    await bus.publish(kept, { n: 2 })
    await ann.publish(kept, { n: 3 })
    await t.rejects(ann.publish(lost, {}), { code: 'forbidden' })
    await until('the messages have arrived, and ann is listed', () => got.length >= 3 && room.members.length > 0)
    t.strictSame([got, removed, room.members], [[0, 2, 3], [lost], [{ id: user, info: { role: 'editor' } }]])
  },

  'a purge removes messages and last values, and gives a gap only to those who missed them': async (t, place) => {
    const { bus, at, client, elsewhere } = place
    const { id: from } = await bus.publish(at('other'), { n: 0 })
    for (const channel of ['u', 'value:1']) await bus.publish(at(channel), { n: 1 })
    const { id: current } = await bus.publish([at('u'), at('other')], { n: 2 })
    const backend = client({ purge: true, publish: at('*') }, elsewhere)
    // A busy machine may keep a node from confirming in time.
    const selection = { channels: at('u'), patterns: at('value:*') }
    await until('all nodes have confirmed', async () => (await backend.purge(selection)).missing.length === 0)
    await bus.publish(at('u'), { n: 3 })
    const read = async (channel: string, from: string): Promise<unknown[]> => {
      const history = await bus.history(at(channel), { from })
      return [history.gap?.reason, ...numbersIn(history)]
    }
    t.strictSame(await read('u', from), ['purged', 3])
    t.strictSame(await read('u', current), [undefined, 3])
    t.strictSame(await read('other', from), [undefined, 2])
    t.strictSame(await read('value:1', 'last'), [undefined])
  },

  'tenants are separate': async (t, { bus, at, client, way }) => {
    await bus.publish(at('a'), { n: 0 })
    const other = client({ tenants: ['other'], publish: at('*'), subscribe: at('*') }, { ...way, tenant: 'other' })
    await other.publish(at('a'), { n: 1 })
    t.strictSame(numbersIn(await other.history(at('a'))), [1])
    t.strictSame(numbersIn(await bus.history(at('a'))), [0])
  },
}
