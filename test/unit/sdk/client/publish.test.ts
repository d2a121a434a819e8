import { test } from 'tap'
import type { HttpReply } from '../../../../src/sdk/client/core/failure.js'
import { checkJson, encodeMessage, outboxLimits } from '../../../../src/sdk/client/core/outbox.js'
import { compare } from '../../../support/compare.js'
import { errorReply, servers, World } from './world.js'

const sizes = (world: World): number[] => world.of('publish').map(({ body }) => JSON.parse(body).messages.length)
const numbers = (count: number): number[] => Array.from({ length: count }, (_, n) => n)

test('publishes of one moment share a request, within its limits and terms', (t) => {
  const world = new World()
  for (const n of numbers(outboxLimits.batchCount + 2)) world.publish('a', n)
  world.publish('a', -1, { minReplicas: 1 })
  world.run(1000)
  t.strictSame(sizes(world), [582, 420, 1], 'the first request holds what a slow link carries in a second')
  t.strictSame(
    world.log.map(({ n }) => n),
    [...numbers(outboxLimits.batchCount + 2), -1],
  )
  t.equal(world.machine.wakeAt, Number.POSITIVE_INFINITY, 'then the client is at rest')

  for (const n of numbers(3 * outboxLimits.batchCount)) world.publish('a', n)
  world.run(1000)
  t.equal(Math.max(...sizes(world)), outboxLimits.batchCount, 'once the link is known, requests are full')
  const before = sizes(world).length

  for (const n of numbers(3)) world.publish('a', n, { traceparent: 'x'.repeat(outboxLimits.batchSize / 2) })
  world.run(1000)
  t.strictSame([...new Set(sizes(world).slice(before))], [1], 'each large message has a request of its own')
  t.strictSame(
    world.log.slice(-3).map(({ n }) => n),
    numbers(3),
  )
  t.end()
})

test('the queue has a limit', (t) => {
  const world = new World()
  const sent = numbers(outboxLimits.queueCount + 1).map((n) => world.publish('a', n))
  world.run(0)
  t.strictSame(
    sent.flatMap(({ error }) => error?.code ?? []),
    ['queue_full'],
  )
  t.end()
})

test('only the messages at fault are refused', (t) => {
  const world = Object.assign(new World(), { forbidden: ['secret'] })
  const sent = numbers(20).map((n) => world.publish(n % 9 === 4 ? 'secret' : 'a', n))
  world.run(5000)
  t.strictSame(
    sent.flatMap(({ error }, n) => (error ? [[n, error.name, error.code]] : [])),
    [4, 13].map((n) => [n, 'RefusedError', 'forbidden']),
  )
  t.strictSame(
    world.log.map(({ n }) => n),
    numbers(20).filter((n) => n % 9 !== 4),
  )
  t.end()
})

test('a duplicate is reported for the keys of the user, and not for a retry', (t) => {
  const world = new World({ servers: ['http://a'] })
  world.set('http://a', 'mute')
  const retried = world.publish('a', 0)
  world.run(1000)
  world.set('http://a', 'up')
  const [first, second] = [1, 2].map((n) => world.run(6000) ?? world.publish('a', n, { key: 'k' }))
  world.run(1000)
  t.strictSame(retried.published, { id: 'c1', replicas: 3 })
  t.strictSame(first?.published, { id: 'c2', replicas: 3 })
  t.strictSame(second?.published, { id: 'c2', replicas: 3, duplicate: true })
  t.end()
})

test('timeoutMs counts from the call, also behind another publish or while the token function hangs', (t) => {
  for (const tokenFunction of ['works', 'hangs'] as const) {
    const world = Object.assign(new World({ token: () => '' }), { tokenFunction })
    for (const server of servers) world.set(server, 'dead')
    const [slow, quick] = [15_000, 500].map((timeoutMs, n) => world.publish('a', n, { timeoutMs }))
    world.run(20_000)
    t.match(quick, { error: { code: 'unreachable' } })
    // A publish ends early if too little time is left for its next retry.
    t.ok(quick?.endMs && quick.endMs > 375 && quick.endMs <= 500)
    t.ok(slow?.endMs && slow.endMs > 14_750 && slow.endMs <= 15_000)
    t.match(slow, { error: { message: tokenFunction === 'hangs' ? /token function/ : /refused/ } })
    t.equal(world.troubles.length, tokenFunction === 'hangs' ? 0 : 1)
  }
  t.end()
})

test('a message that may be stored is never reported as refused', (t) => {
  for (const refusal of [errorReply(401, 'unauthorized'), errorReply(400, 'bad_request'), { status: 413, text: '' }]) {
    const world = new World()
    for (const server of servers) world.set(server, 'mute')
    const sent = world.publish('a', 0, { key: 'k' })
    world.run(100)
    for (const server of servers) world.set(server, refusal)
    world.run(40_000)
    t.match(sent.error, { name: 'UnknownOutcomeError', key: 'k' })
  }
  t.end()
})

test('after a rate limit, the client waits as long as it was asked to, at the same node', (t) => {
  const world = new World()
  for (const server of servers) world.set(server, errorReply(429, 'too_many_requests', { retry_after: 2 }))
  const sent = world.publish('a', 0)
  world.run(100)
  for (const server of servers) world.set(server, 'up')
  world.run(5000)
  const [first, second] = world.of('publish')
  t.ok(sent.published)
  t.equal(second?.server, first?.server)
  compare(t, Number(second?.atMs), '>=', 2000)
  t.end()
})

test('a response of a proxy is never taken for that of a node', (t) => {
  const strange: readonly (readonly [HttpReply, string])[] = [
    [{ status: 200, text: '<html>Log in</html>' }, 'outcome_unknown'],
    [
      { status: 200, text: '{"ok":true,"message_ids":[7],"frames":[{"type":"message","message":{}}]}' },
      'outcome_unknown',
    ],
    [{ status: 200, text: 'null' }, 'outcome_unknown'],
    [{ status: 204, text: '' }, 'outcome_unknown'],
    [{ status: 502, text: '<html>' }, 'outcome_unknown'],
    [{ status: 403, text: '{"error":{"code":403,"message":"no"}}' }, 'unreachable'],
    [{ status: 404, text: '{"error":{"code":"NotFound"}}' }, 'unreachable'],
    [{ status: 429, text: '' }, 'unreachable'],
    [{ status: 413, text: '' }, 'refused'],
    [errorReply(503, 'too_few_replicas'), 'too_few_replicas'],
  ]
  for (const [reply, code] of strange) {
    const world = new World({ transport: 'poll' })
    for (const server of servers) world.set(server, reply)
    const failing = world.publish('a', 0)
    world.run(30_000)
    t.equal(failing.error?.code, code, `${reply.status} ${reply.text}`)

    world.set('http://c', 'up')
    const consumer = world.subscribe(['a'], { from: 'earliest' })
    world.publish('a', 1)
    world.run(30_000)
    t.strictSame(consumer.numbers, [1], 'one server that works is enough')
  }
  t.end()
})

test('values that JSON cannot carry unchanged are refused', (t) => {
  const circle: { self?: object } = {}
  circle.self = circle
  const wrong = [Buffer.from('a'), new Uint8Array(1), new ArrayBuffer(1), new Map(), new Set(), new Error('a'), 1n, NaN]
  for (const value of [...wrong, circle, () => 1, Symbol('a'), Promise.resolve()])
    for (const message of [value, { value }, { list: [value] }])
      t.throws(() => encodeMessage(message), { code: 'bad_message' })
  for (const value of ['a', 1, null, undefined, [], new Date()])
    t.throws(() => encodeMessage(value), { code: 'bad_message' })
  t.throws(() => encodeMessage({ file: Buffer.from('a') }), /"file".*base64/)
  t.equal(encodeMessage({ at: new Date(0), none: undefined }), '{"at":"1970-01-01T00:00:00.000Z"}')
  for (const text of ['[]', '{},"channel":"b"', '{"a":"\ud800"}', Buffer.from('{}')])
    t.throws(() => checkJson(text), { code: 'bad_message' })
  t.end()
})

test('with and without lingerMs, messages arrive once and in order while nodes fail', (t) => {
  for (const lingerMs of [0, 20, 300]) {
    const world = new World({ lingerMs })
    const consumer = world.subscribe(['a'], { from: 'earliest' })
    for (const n of numbers(600)) {
      if (n % 100 === 0)
        for (const [i, server] of servers.entries()) world.set(server, (n / 100) % 3 === i ? 'mute' : 'up')
      world.publish('a', n)
      world.run(15)
    }
    world.run(120_000)
    t.strictSame(consumer.numbers, numbers(600), `${lingerMs} ms`)
  }
  t.end()
})
