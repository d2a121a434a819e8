// Publishing at a real node: batches with bad messages, and copies of one process.

import { test } from 'tap'
import { signToken } from '../../../../src/index.js'
import { ClientMachine } from '../../../../src/sdk/client/core/machine.js'
import { withDefaults } from '../../../../src/sdk/client/core/options.js'
import { outboxLimits } from '../../../../src/sdk/client/core/outbox.js'
import { connect } from '../../../../src/sdk/client/index.js'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { stopWallClock } from '../../../support/clock.js'
import { ask } from '../../../support/request.js'
import { poll, startNode } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'

const jwtSecret = 'k'.repeat(32)
const numbers = (count: number): number[] => Array.from({ length: count }, (_, n) => n)
const outcomeOf = (published: Promise<unknown>): Promise<string> =>
  published.then(
    () => 'stored',
    ({ code }) => code,
  )

test('one bad message in twenty costs each batch one more request', async (t) => {
  // After a pause, the client would continue as a new producer.
  stopWallClock(t)
  const node = await startNode(t, { retentionCount: 5000 })
  const bus = connect({ ...unhurried, servers: [node.url], discover: false })
  t.teardown(() => bus.close())
  const send = (count: number) =>
    Promise.all(numbers(count).map((n) => outcomeOf(bus.publish(n % 20 ? 'a' : '', { n }))))
  await send(400)
  t.equal(node.http.server.context.counters.requests, 2)
  const { cursor: from } = await bus.history('a')
  t.strictSame(
    await send(3000),
    numbers(3000).map((n) => (n % 20 ? 'stored' : 'bad_channel')),
  )
  const { messages } = await bus.history('a', { from })
  t.strictSame(
    messages.map(({ message }) => message['n']),
    numbers(3000).filter((n) => n % 20),
  )
})

test('the error names bad messages of every kind', async (t) => {
  const node = await startNode(t, { auth: 'jwt', jwtSecret, maxMessageBytes: 1024 })
  const token = await signToken({ publish: 'a' }, jwtSecret)
  const findErrors = async (...items: readonly object[]): Promise<unknown> => {
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
    const body = JSON.stringify({ messages: items.map((item) => ({ channel: 'a', message: {}, ...item })) })
    const { error } = JSON.parse(
      await (await fetch(`${node.url}/main/bus/publish`, { method: 'POST', headers, body })).text(),
    )
    return error?.errors?.map(({ index, code, status }: Record<string, unknown>) => `${index} ${code} ${status}`)
  }
  t.strictSame(
    await findErrors({ channel: 'b' }, {}, { message: [1] }, { key: '' }, { message: { text: 'x'.repeat(1024) } }),
    ['0 forbidden 403', '2 bad_request 400', '3 bad_key 400', '4 too_large 413'],
  )
  t.strictSame(await findErrors({}, { channel: 'b' }), ['1 forbidden 403'])
  const crowded = { channel: undefined, channels: numbers(600).map(String) }
  t.equal(await findErrors(crowded, crowded), undefined, 'a batch with too many channels is not searched')
  await findErrors({ key: 'k', message: { n: 1 } })
  t.strictSame(await findErrors({}, { key: 'k' }), ['1 key_conflict 409'])

  const renew = ({ isRefused }: { isRefused: boolean }) => (isRefused ? signToken({ publish: '*' }, jwtSecret) : token)
  const bus = connect({ ...unhurried, servers: [node.url], token: renew })
  t.teardown(() => bus.close())
  const outcomes = await Promise.all(['', 'b'].map((channel) => outcomeOf(bus.publish(channel, {}))))
  t.strictSame(outcomes, ['bad_channel', 'stored'], 'a forbidden message beside a bad one still gets a newer token')
})

/** Returns the publish function of a client in which everything but the wall clock is as in every other copy. */
const createCopy = ({ url }: NodeRuntime, isInPage = false) => {
  const options = { ...withDefaults({ servers: [url], discover: false }), isInPage }
  const machine = new ClientMachine(
    options,
    () => 0,
    () => 'the-same-random-id',
  )
  return async (n: number, wall: number): Promise<void> => {
    const now = { ms: 0, wall }
    const reject = (error: unknown): never => {
      throw error
    }
    machine.step(
      { type: 'publish', publish: { channel: 'a', payload: `{"n":${n}}`, options: {}, resolve() {}, reject } },
      now,
    )
    const effects = [...machine.step({ type: 'tick' }, now)]
    for (const effect of effects) {
      if (effect.type === 'notify') effect.notify()
      if (effect.type !== 'fetch') continue
      const reply = await ask(url, 'POST', '/main/bus/publish', JSON.parse(effect.body ?? ''))
      effects.push(...machine.step({ type: 'response', io: effect.io, reply }, now))
    }
  }
}

for (const [title, pauseMs, sent] of [
  ['copies of a snapshot lose no message, even with equal bytes', outboxLimits.pauseMs, [1, 1, 2, 3]],
  ['copies whose clocks show no pause get no key_conflict', 0, [1, 2, 3]],
] as const)
  test(title, async (t) => {
    const node = await startNode(t)
    const copies = sent.map(() => createCopy(node))
    // The node takes these requests as repeats of one, which leaves all clients in the state of the snapshot.
    for (const publish of copies) await publish(0, 0)
    for (const [i, n] of sent.entries()) await copies[i]?.(n, pauseMs + 1 + i)
    const { messages } = await poll(node, { channels: ['a'], cursor: 'earliest' })
    t.strictSame(
      messages.map(({ message }) => message['n']),
      [0, ...sent],
    )
  })

test('a page stays one producer however long it pauses', async (t) => {
  const node = await startNode(t)
  const publish = createCopy(node, true)
  for (const n of numbers(5)) await publish(n, n * 60_000)
  t.equal(node.status().gauges['producers'], 1)
})

test('in a burst with bad messages, only one request waits at the node for a refused predecessor', async (t) => {
  // After a pause, the client would continue as a new producer.
  stopWallClock(t)
  const node = await startNode(t)
  const bus = connect({ ...unhurried, servers: [node.url], discover: false })
  t.teardown(() => bus.close())
  const outcomes = await Promise.all(numbers(12_000).map((n) => outcomeOf(bus.publish(n % 3000 ? 'a' : '', { n }))))
  t.equal(outcomes.filter((outcome) => outcome === 'stored').length, 11_996)
  // That request is refused only if the rest of its predecessor takes more than a second to arrive.
  t.ok((node.http.server.context.counters.limits.get('publish_queue') ?? 0) <= 1)
})
