// Nodes in containers copy more than they can hold: a small node joins a large one, and full nodes merge. The kernel's
// record of their peak memory must stay below the limit.
import { type Test, test } from 'tap'
import { compare } from '../support/compare.js'
import { containerEnv, inLanes, peakMibOf } from '../support/container-node.js'
import { host } from '../support/free-port.js'
import { startProcess, type TestProcess } from '../support/node-processes.js'
import { ask } from '../support/request.js'
import { secret } from '../support/test-nodes.js'
import { until } from '../support/until.js'

const flags = ['--channel-retention', 'value:*=newest:1d', '--retention-seconds', '3600', '--presence-timeout', '600']

const start = (t: Test, name: string, mib: number, peers: readonly TestProcess[] = []): Promise<TestProcess> => {
  const join =
    peers.length > 0 ? ['--join', peers.map(({ peerPort }) => `${host}:${peerPort}`).join()] : ['--quorum', '2']
  return startProcess(t, ['--name', name, ...flags, ...join], { ...containerEnv(mib), CARILLON_SECRET: secret })
}

const gaugeOf = async (node: TestProcess, name: 'channels' | 'retained_bytes'): Promise<number> =>
  Number((await until('a status', () => node.status())).gauges[name])

/** Sends `count` requests. A node that is full refuses some. */
const send = (node: TestProcess, action: string, count: number, createBody: (n: number) => object): Promise<void> =>
  inLanes(count, 2, (n) => ask(node.url, 'POST', `/main/bus/${action}`, createBody(n)))

/** Publishes batches of 500 messages. */
const publish = (node: TestProcess, count: number, createMessage: (n: number) => object): Promise<void> =>
  send(node, 'publish', count / 500, (batch) => ({
    messages: Array.from({ length: 500 }, (_, n) => createMessage(500 * batch + n)),
  }))

const contents: Record<string, (node: TestProcess) => Promise<void>> = {
  channels: (node) => publish(node, 400_000, (n) => ({ channel: `job:${n}`, message: {} })),
  'channels and keys': (node) => publish(node, 700_000, (n) => ({ channel: `job:${n}`, message: {}, key: `key ${n}` })),
  'small values': (node) => publish(node, 200_000, (n) => ({ channel: `value:${n}`, message: {} })),
  'large values': (node) =>
    publish(node, 40_000, (n) => ({ channel: `value:${n}`, message: { text: 'x'.repeat(8000) } })),
  rooms: (node) =>
    send(node, 'poll', 3000, (user) => ({
      channels: Array.from({ length: 100 }, (_, n) => `presence:${100 * Math.floor(user / 10) + n}`),
      member: `user-${user}`,
      timeout: 0,
    })),
}

for (const [name, fill] of Object.entries(contents))
  test(`a node with 512 MiB joins one with 3 GiB that is full of ${name}`, async (t) => {
    const large = await start(t, 'large', 3072)
    await until('the large node is ready', () => large.joined(1))
    await fill(large)
    const small = await start(t, 'small', 512, [large])
    await until('the small node has joined', () => small.said.includes('out of memory') || small.joined(2))
    t.notMatch(small.said, 'out of memory')
    const channels = `${await gaugeOf(small, 'channels')} of ${await gaugeOf(large, 'channels')} channels`
    t.comment(`peak ${peakMibOf(small)} MiB, ${channels}`)
    compare(t, peakMibOf(small), '<', 0.9 * 512, 'the peak')
  })

const merges = [
  { mib: 1024, fullSides: 3, messageBytes: 5000, values: 0 },
  { mib: 1024, fullSides: 1, messageBytes: 5000, values: 0 },
  { mib: 512, fullSides: 3, messageBytes: 5000, values: 10_000 },
  { mib: 512, fullSides: 3, messageBytes: 200, values: 0 },
]

for (const { mib, fullSides, messageBytes, values } of merges)
  test(`three sides of ${mib} MiB merge: ${fullSides} with ${messageBytes} bytes and ${values} values`, async (t) => {
    const sides = await Promise.all(['a', 'b', 'c'].map((name) => start(t, name, mib)))
    const message = { text: 'x'.repeat(messageBytes) }
    for (const [i, side] of sides.entries()) {
      await until('the side is ready', () => side.joined(1))
      if (i >= fullSides) continue
      await publish(side, values, (n) => ({ channel: `value:${i}:${n}`, message: {} }))
      await publish(side, (mib * 2 ** 19) / (messageBytes + 200), (n) => ({ channel: `${i}:${n % 2000}`, message }))
    }
    const before = await gaugeOf(sides[0] as TestProcess, 'retained_bytes')

    // The sides learn of each other from a node that joins them all.
    await start(t, 'bridge', 512, sides)
    for (const side of sides) await until('the sides have merged', () => side.joined(4))
    let total = 0
    for (const side of sides) {
      const after = await gaugeOf(side, 'retained_bytes')
      t.comment(`peak ${peakMibOf(side)} MiB, retains ${after >> 20} of ${before >> 20} MiB`)
      compare(t, peakMibOf(side), '<', 0.9 * mib, 'the peak')
      // A node evicts half of its messages for staged ones, which it drops if their sender is not in the next view. So it
      // is sure of only half of its limit, which a merge lowers by up to a tenth.
      compare(t, after, '>', 0.45 * before, 'the retained bytes')
      total += after
    }
    compare(t, total / sides.length, '>', 0.7 * before, 'the mean of the retained bytes')
  })
