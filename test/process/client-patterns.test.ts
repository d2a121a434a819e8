import { setTimeout as sleep } from 'node:timers/promises'
import tap, { type Test, test } from 'tap'
import type { BusEvent, History } from '../../src/client/index.js'
import { clientAt, startWays, type Way } from '../support/kinds-of-nodes.js'
import { until } from '../support/until.js'

// Patterns, `last`, `ttl`, several channels and `history` through the library, on every transport and kind of node.

tap.setTimeout(300_000)

const kept = 1200
const rule = '*:state=newest'
const flags = ['--retention-count', `${kept}`, '--channel-retention', rule]
const ways = await startWays(tap, { retentionCount: kept, channelRetention: [rule] }, flags)

const numbers = (count: number, first = 0): number[] => Array.from({ length: count }, (_, n) => first + n)
const numbersIn = ({ messages }: History): unknown[] => messages.map(({ message }) => message['n'])

/** A client at this way, with rights for the channels that `at` names. */
const begin = (t: Test, way: Way, topic: string) => {
  const at = (name: string): string => `${topic} by ${way.name}:${name}`
  const bus = clientAt(t, way, { publish: at('*'), subscribe: at('*'), patterns: true })
  return { bus, at }
}

const everywhere = (topic: string, check: (t: Test, own: ReturnType<typeof begin>, way: Way) => Promise<void>): void =>
  void test(topic, (t) => {
    for (const way of ways) t.test(way.name, (t) => check(t, begin(t, way, topic), way))
    t.end()
  })

everywhere('a pattern gives the past, one mark, and then future channels', async (t, { bus, at }) => {
  await Promise.all(numbers(1100).map((n) => bus.publish(at(`orders.${n % 7}`), { n })))
  await bus.publish(at('other'), { n: -1 })
  const got: unknown[] = []
  const wanted = { channels: at('orders.1'), patterns: [at('orders.*'), at('*.2')] }
  const options = { from: 'earliest', backlog: 300, onCaughtUp: () => got.push('caught up') }
  bus.subscribe(wanted, (event) => got.push(event.message?.['n']), options)
  await until('the mark', () => got.includes('caught up'), 60_000)
  await bus.publish(at('orders.new'), { n: 1100 })
  await until('the new channel', () => got.includes(1100))
  t.strictSame(got, [...numbers(1100), 'caught up', 1100])
})

everywhere('without a past, the mark comes at once', async (t, { bus, at }) => {
  for (const from of ['now', 'earliest', 'last', (await bus.publish(at('other'), {})).id]) {
    const handler = (): void => void t.fail('there is no event')
    const mark = new Promise<void>((onCaughtUp) => bus.subscribe(at('a'), handler, { from, onCaughtUp }))
    await t.resolves(mark)
  }
})

everywhere('history ends at the present, and tells what is gone', async (t, { bus, at }) => {
  const ids = await Promise.all(numbers(kept + 50).map((n) => bus.publish(at('a'), { n })))
  const all = await bus.history(at('a'))
  t.strictSame(numbersIn(all), numbers(kept, 50))
  t.equal(all.gap?.reason, 'evicted')
  const rest = await bus.history({ patterns: at('*') }, { from: ids.at(-3)?.id })
  t.strictSame(numbersIn(rest), numbers(2, kept + 48))
  t.equal(rest.gap, undefined)
  await bus.publish(at('a'), { n: -1 })
  t.strictSame(numbersIn(await bus.history(at('a'), { from: all.cursor })), [-1])
  const none = await bus.history(at('b'), { from: 'last' })
  await Promise.all(numbers(2).map((n) => bus.publish(at('b'), { n })))
  t.strictSame(
    numbersIn(await bus.history(at('b'), { from: none.cursor })),
    [0, 1],
    'the cursor of nothing is a position',
  )
})

everywhere('last starts with the newest of each channel', async (t, { bus, at }) => {
  await Promise.all(numbers(9).map((n) => bus.publish(at(['a', 'b', 'state'][n % 3] ?? ''), { n })))
  t.strictSame(numbersIn(await bus.history({ patterns: at('*') }, { from: 'last' })), [6, 7, 8])
  t.strictSame(numbersIn(await bus.history([at('a'), at('b')], { from: 'last:2' })), [3, 4, 6, 7])
  const state = await bus.history(at('state'))
  t.strictSame(numbersIn(state), [8], 'a replaced state is no gap')
  t.equal(state.gap, undefined, 'a replaced state is no gap')
})

everywhere('a message on several channels comes once', async (t, { bus, at }) => {
  const events: BusEvent[] = []
  await bus.subscribe({ channels: at('b'), patterns: at('*c') }, (event) => events.push(event)).ready
  const { id } = await bus.publish([at('c'), at('a'), at('b')], { n: 0 })
  await bus.publish(at('b'), { n: 1 })
  await until('both', () => events.length >= 2)
  t.match(events, [{ id, channel: at('b'), channels: [at('b'), at('c')] }, { channels: undefined }])
  const { messages } = await bus.history(at('a'))
  t.strictSame(messages, [{ type: 'message', id, channel: at('a'), message: { message_id: id, n: 0 }, late: false }])
  await t.rejects(bus.publish([at('a'), 'foreign'], {}), { code: 'forbidden' })
})

everywhere('a signal is not replayed after its time', async (t, { bus, at }) => {
  const { cursor } = await bus.history(at('a'))
  await bus.publish(at('a'), { n: 0 }, { ttlMs: 100 })
  await bus.publish(at('a'), { n: 1 }, { ttlMs: 200_000 })
  await sleep(200)
  const history = await bus.history(at('a'), { from: cursor })
  t.strictSame(numbersIn(history), [1])
  t.equal(history.gap, undefined)
})

everywhere('a pattern needs its claim, and a right that covers it', async (t, { bus, at }, way) => {
  const plain = clientAt(t, way, { subscribe: at('*') })
  await t.rejects(plain.history({ patterns: at('*') }), {
    name: 'RefusedError',
    code: 'forbidden',
    message: /patterns/,
  })
  await t.rejects(bus.history({ patterns: '*' }), { code: 'forbidden' })
  await bus.publish(at('a'), { n: 0 })
  t.strictSame(numbersIn(await plain.history(at('*'))), [], 'a name is literal')
})
