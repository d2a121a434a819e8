// A bad message fails alone: the refusal of its batch names it, over every transport.
import { once } from 'node:events'
import { test } from 'tap'
import { WebSocket } from 'ws'
import { signToken } from '../../../../src/index.js'
import { connect } from '../../../../src/sdk/client/index.js'
import { ask } from '../../../support/request.js'
import { startNode } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'

const nest = (levels: number): string => `${'[{"a":1,"b":'.repeat(levels)}[]${'},2]'.repeat(levels)}`
/** The texts in this file have one character for each byte. The channel is "ä". */
const item = (value: string): string => `{"channel":"\xc3\xa4","message":{"v":${value}}}`
const batch = (...values: string[]): string => `{"messages":[${values.map(item)}]}`
const numbers = (count: number): string => `[${Array(count).fill(1)}]`

/** Returns the index and code of each message that a response names. */
const readNamed = (text: string): string[] =>
  JSON.parse(text).error.errors?.map(({ index, code }: { index: number; code: string }) => `${index} ${code}`) ?? []

const post = async (url: string, text: string, more = {}): Promise<string[]> => {
  const headers = { 'content-type': 'application/json', ...more }
  const response = await fetch(`${url}/main/bus/publish`, {
    method: 'POST',
    headers,
    body: Buffer.from(text, 'latin1'),
  })
  return readNamed(await response.text())
}

test('HTTP and a WebSocket name the bad messages of a batch, and no others', async (t) => {
  const { url } = await startNode(t)
  const socket = new WebSocket(`${url.replace('http', 'ws')}/main/bus/socket`)
  t.teardown(() => socket.terminate())
  await once(socket, 'open')
  const send = (text: string) =>
    new Promise<string[]>((resolve) => {
      socket.on('message', (data) => `${data}`.includes('"error"') && resolve(readNamed(`${data}`)))
      socket.send(Buffer.from(`{"type":"publish","id":1,${text.slice(1)}`, 'latin1'), { binary: false })
    })

  const cases: [string, string[]][] = [
    [batch('1', nest(35), '1', nest(20_000)), ['1 bad_json', '3 bad_json']],
    [batch('1', numbers(550_000), '1'), ['1 too_large']],
    [batch('1', numbers(650_000), '1'), ['1 too_large']],
    [batch(numbers(350_000), numbers(350_000)), []],
  ]
  for (const [text, named] of cases) {
    t.strictSame(await post(url, text), named)
    t.strictSame(await send(text), named)
  }
  for (const value of ['NaN', '"\xff"', '"open']) t.strictSame(await post(url, batch('1', value, '1')), ['1 bad_json'])
})

test('a forbidden update of a member is named', async (t) => {
  const jwtSecret = 'k'.repeat(32)
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret })
  const authorization = `Bearer ${await signToken({ sub: 'ann', publish: 'presence:a' }, jwtSecret)}`
  const update = (room: string, member: string) => ({ channel: `presence:${room}`, member, state: {} })
  const messages = [update('a', 'ann'), update('b', 'ann'), update('a', 'bo')]
  t.strictSame(await post(url, JSON.stringify({ messages }), { authorization }), ['1 forbidden', '2 forbidden'])
})

test('the client stores the other messages in order, after one refusal', async (t) => {
  const { url } = await startNode(t, { limits: { http: { maxJsonDepth: 10 } } })
  const bus = connect({ ...unhurried, servers: [url] })
  t.teardown(() => bus.close())
  const all = Array.from({ length: 50 }, (_, n) => n)
  const isBad = (n: number): boolean => n % 10 === 3
  const results = await Promise.allSettled(all.map((n) => bus.publishText('a', `{"n":${isBad(n) ? nest(5) : n}}`)))
  t.strictSame(
    results.map(({ status }) => status === 'rejected'),
    all.map(isBad),
  )
  const { messages } = await bus.history('a')
  t.strictSame(
    messages.map(({ message }) => message['n']),
    all.filter((n) => !isBad(n)),
  )
  t.match((await ask(url, 'GET', '/metrics')).text, /refused_total\{code="bad_json"\} 1\n/)
})

test('the client does not send a message that a node would refuse for its depth', async (t) => {
  const { url } = await startNode(t)
  const bus = connect({ ...unhurried, servers: [url] })
  t.teardown(() => bus.close())
  const lists = (levels: number): string => '['.repeat(levels) + ']'.repeat(levels)
  const tooDeep = `{"v":${lists(61)}}`
  await t.resolves(bus.publishText('a', `{"v":${lists(60)},"text":"[["}`))
  await t.rejects(bus.publishText('a', tooDeep), { code: 'bad_json', status: 0 })
  await t.rejects(bus.publish('a', JSON.parse(tooDeep)), { code: 'bad_json', status: 0 })
  t.strictSame(await post(url, batch(lists(61))), ['0 bad_json'])
})

test('the client learns a limit in bytes from a refusal, and no other limit', async (t) => {
  const mib = 2 ** 20
  const { url } = await startNode(t, { maxMessageBytes: 2 * mib, limits: { http: { maxJsonValues: 1000 } } })
  const bus = connect({ ...unhurried, servers: [url] })
  t.teardown(() => bus.close())
  const text = (bytes: number): string => 'x'.repeat(bytes)

  await t.rejects(bus.publishText('a', `{"text":"${text(mib)}","v":${numbers(2000)}}`), /values and escapes/)
  await t.resolves(bus.publish('a', { text: text(1.5 * mib) }))

  await t.rejects(bus.publish('a', { text: text(3 * mib) }), { code: 'too_large' })
  await t.rejects(bus.publish('a', { text: text(2 * mib) }), { code: 'too_large' })
  await t.resolves(bus.publish('a', { text: text(1.5 * mib) }))
  t.match((await ask(url, 'GET', '/metrics')).text, /refused_total\{code="too_large"\} 2\n/)
})
