// Rolling restarts of three node processes that hold last values.
import { setTimeout as sleep } from 'node:timers/promises'
import type { Test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { ProcessCluster } from './node-processes.js'
import { until } from './until.js'

/** Checks that `count` values survive `rounds` rolling restarts, and that the old origins leave the cursors. */
export const rollProcesses = async (t: Test, count: number, rounds: number): Promise<void> => {
  const flags = ['--channel-retention', 'sensor:*=newest:30d', '--retention-seconds', '2']
  const cluster = await ProcessCluster.launch(3, flags)
  const open = (servers: readonly string[]) => connect({ servers, discover: false, onError: () => {} })
  const bus = open(cluster.urls)
  t.teardown(() => bus.close().finally(() => cluster.stop()))
  const sensors = { patterns: ['sensor:*'] }
  const numbers = Array.from({ length: count }, (_, n) => n)
  for (let first = 0; first < count; first += 1000)
    await Promise.all(numbers.slice(first, first + 1000).map((n) => bus.publish(`sensor:${n}`, { n })))
  const seen = { message: 0, gap: 0 }
  const { id: from } = await bus.publish('other', {})
  await bus.subscribe(sensors, ({ type }) => void seen[type]++, { from }).ready
  for (let round = 0; round < rounds; round++) {
    const old = await Promise.all(cluster.nodes.map(async (node) => (await node.status())?.id ?? ''))
    for (const node of cluster.nodes) {
      await node.stop()
      node.start()
      await cluster.joined()
    }
    const areForgotten = async (): Promise<boolean> => {
      await sleep(200)
      const { id } = await bus.publish('other', {})
      return !old.some((origin) => id.includes(origin))
    }
    await until('the old origins are forgotten', areForgotten)
  }
  t.equal(seen.message, 0, 'a subscriber gets no value again')
  t.comment(`${seen.gap} gaps, which a busy machine may cause at this short retention time`)
  const { id: beforeLast } = await bus.publish('other', {})
  await bus.publish('other', {})
  for (const url of cluster.urls) {
    const reader = open([url])
    // After four retention periods, any eviction causes a gap for all older cursors. A slow read would meet that gap.
    await until('the last eviction causes a gap', async () => {
      await sleep(200)
      return (await reader.history('sensor:0', { from: beforeLast })).gap
    })
    const { messages, gap } = await reader.history(sensors, { from: 'last' }).finally(() => reader.close())
    t.equal(gap, undefined)
    t.equal(messages.length, count)
    t.equal(
      messages.findIndex(({ message }, n) => message['n'] !== n),
      -1,
      'in the order of their publishes',
    )
  }
}
