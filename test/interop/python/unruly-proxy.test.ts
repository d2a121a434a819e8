// The JavaScript and Python clients publish to each other through a proxy that misbehaves in seeded random ways.
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { connect } from '../../../src/sdk/client/browser.js'
import { Prng } from '../../../src/tools/verify/prng.js'
import { seed } from '../../support/seed.js'
import { startNode } from '../../support/test-nodes.js'
import { unhurried } from '../../support/unhurried.js'
import { type Faults, UnrulyProxy } from '../../support/unruly-proxy.js'
import { inTime, until } from '../../support/until.js'
import { startScript } from './python.js'

const count = 300
const burst = 30
const channels = ['javascript', 'queue', 'together']
const numbers = Array.from({ length: count }, (_, n) => n)

const drawFaults = (prng: Prng): Faults => {
  const fates = prng.fork('fates')
  return {
    maxBodyBytes: prng.pick([4096, 8192]),
    webSockets: prng.pick(['pass', 'block', 'close at a compressed frame'] as const),
    chooseFate: () => (fates.chance(0.05) ? fates.pick(['refuse', 'lose request', 'lose response'] as const) : 'pass'),
  }
}

test('nothing is lost, repeated or reordered, and no subscription ends', async (t) => {
  const prng = new Prng(`unruly proxy ${seed}`)
  const node = await startNode(t)
  const proxy = await UnrulyProxy.start(t, node.url, drawFaults(prng.fork('first')))
  const bus = connect({ ...unhurried, servers: [proxy.url], backoff: { firstMs: 5, maxMs: 50 }, onError: () => {} })
  t.teardown(() => bus.close())

  // The long names of quiet channels make the request for all subscriptions exceed every limit of the proxy.
  const received = Object.fromEntries(channels.map((channel) => [channel, [] as unknown[]]))
  const statuses = new Map<string, string>()
  const all = [...channels, ...Array.from({ length: 40 }, (_, n) => `${n}`.padEnd(200, '-'))]
  for (const channel of all)
    bus.subscribe(channel, ({ type, message }) => received[channel]?.push(message?.['n'] ?? type), {
      onStatus: ({ type }) => statuses.set(channel, type),
    })
  await until('all are connected', () => all.every((channel) => statuses.get(channel) === 'connected'))
  const python = startScript(t, 'behind_proxy.py', [], { SERVERS: proxy.url, COUNT: `${count}` })
  await python.says(1)

  for (let start = 0; start < count; start += burst) {
    const round = prng.fork(start)
    const text = 'x'.repeat(round.pick([10, 600]))
    const published = numbers.slice(start, start + burst).map((n) => bus.publish('javascript', { n, text }))
    await sleep(round.below(30))
    proxy.faults = drawFaults(round)
    if (round.chance(0.5)) proxy.cut()
    await inTime('a burst is stored', Promise.all(published))
  }

  await python.says(2)
  await until('all have arrived', () => channels.every((channel) => received[channel]?.at(-1) === count - 1))
  const expected = Object.fromEntries(channels.map((channel) => [channel, numbers]))
  t.strictSame(received, expected, 'in JavaScript')
  t.strictSame(python.lines[1], expected, 'in Python')
  t.notOk([...statuses.values()].includes('ended'))
  t.ok(proxy.counts.tooLarge > 0 && proxy.counts.unlucky > 0, JSON.stringify(proxy.counts))
})

test("Python's streams pass a firewall that allows 8 KiB", async (t) => {
  const proxy = await UnrulyProxy.start(t, (await startNode(t)).url, { maxBodyBytes: 8192 })
  const python = startScript(t, 'streams_behind_proxy.py', [], { SERVERS: proxy.url })
  await python.says(1)
  t.strictSame(python.lines, [30])
  t.ok(proxy.counts.tooLarge > 0)
})
