// Counts the work and the traffic of simulated clusters. Unlike times, the counts are the same on every machine.
import { Session } from 'node:inspector/promises'
import { test } from 'tap'
import type { CoreOptions } from '../../src/core/options.js'
import { whole } from '../../src/server/admin/page/format.js'
import { formatTable } from '../../src/tools/cli/terminal.js'
import { compare } from '../support/compare.js'

// V8 collects execution counts only for functions that are compiled after the profiler has started, so the measured
// code is imported afterwards.
const profiler = new Session()
profiler.connect()
await profiler.post('Profiler.enable')
await profiler.post('Profiler.startPreciseCoverage', { callCount: true, detailed: true })
const { encode } = await import('../../src/server/cluster/wire/codec.js')
const { ScriptedNetwork } = await import('../support/scripted-network.js')

/** Returns how often the code in `src` has entered a function, a branch or a loop body since the last call. */
const takeBlocks = async (): Promise<number> => {
  const { result } = await profiler.post('Profiler.takePreciseCoverage')
  const scripts = result.filter(({ url }) => url.startsWith(new URL('../../src/', import.meta.url).href))
  const ranges = scripts.flatMap(({ functions }) => functions.flatMap((each) => each.ranges))
  return ranges.reduce((sum, { count }) => sum + count, 0)
}

/** Starts a simulated cluster whose links have a latency of 1 ms. */
const simulate = (members: number, observers: number, options: Partial<CoreOptions> = {}) => {
  const network = new ScriptedNetwork()
  const nodes = network.start([...'abcdefghijklmno'].slice(0, members), options)
  for (let i = 1; i <= observers; i++) network.observe(`observer-${i}`, nodes, options)
  network.until(() => network.nodes.every(({ engine }) => engine.ready))
  let published = 0
  /** Publishes 200-byte messages through the first node, distributed round robin over the channels. */
  const publish = (count: number, channels: number, perMs: number): void => {
    for (let i = 1; i <= count; i++) {
      const tail = `"text":"${'x'.repeat(190)}"}`
      nodes[0]?.publish({ tenant: 'main', channel: `channel-${published++ % channels}`, head: '', tail })
      if (i % perMs === 0) network.pass(1)
    }
    nodes[0]?.outcomes.clear()
  }
  return { network, nodes, publish }
}

const usual = { channels: 1000, retained: 10_000, subscribers: 0 }

/**
 * The background loads under which the cost of a publish is measured; that cost must not depend on the load. The
 * subscribers in these loads are idle: their channels receive no messages.
 */
const loads = [
  usual,
  ...[10, 1000, 100_000].map((channels) => ({ ...usual, channels, retained: 100_000 })),
  { ...usual, retained: 1000 },
  { ...usual, subscribers: 10_000 },
]

const countWork = async (members: number, { channels, retained, subscribers }: typeof usual) => {
  const options = { retentionCount: retained / channels, retentionBytes: 2 ** 34, maxUnacknowledgedBytes: 2 ** 30 }
  const { nodes, publish } = simulate(members, 0, options)
  const messages = 2000
  publish(retained, channels, 16)
  for (let i = 0; i < subscribers; i++) for (const node of nodes) node.poll('now', [`other-${i}`], { waitMs: 300_000 })
  publish(messages, channels, 16)
  await takeBlocks()
  publish(messages, channels, 16)
  return { members, channels, retained, subscribers, blocks: (await takeBlocks()) / messages }
}

/** Returns the average size of a WebSocket frame header in bytes, assuming that half of the frames are masked. */
const headerBytes = (bytes: number): number => {
  const maskBytes = 2
  if (bytes < 126) return 2 + maskBytes
  return (bytes < 65_536 ? 4 : 10) + maskBytes
}

const countTraffic = (members: number, observers: number) => {
  const { network, publish } = simulate(members, observers)
  const count = (run: () => void) => {
    const sent = { frames: 0, bytes: 0 }
    network.lose = (_from, _to, frame) => {
      const { length } = encode(frame)
      sent.frames++
      sent.bytes += length + headerBytes(length)
      return false
    }
    run()
    return sent
  }
  // Let the cluster settle first, because new members exchange more frames than usual.
  network.pass(500)
  const idle = count(() => network.pass(1000))
  const messages = 2500
  const { frames, bytes } = count(() => publish(messages, 5, 5))
  const receivers = members + observers - 1
  return { members, observers, frames: frames / messages, bytes: bytes / messages / receivers, idleBytes: idle.bytes }
}

test('a publish does no more work with more channels, retained messages or other subscribers', async (t) => {
  const rows = []
  for (const members of [1, 3]) for (const load of loads) rows.push(await countWork(members, load))
  await profiler.post('Profiler.stopPreciseCoverage')
  const head = ['members', 'channels', 'retained', 'other subscribers', 'code blocks per publish']
  const rowIds = rows.map((row) => Object.values(row).map(whole))
  t.comment(formatTable(head, rowIds).join('\n'))
  for (const members of [1, 3]) {
    const blocks = rows.filter((row) => row.members === members).map((row) => row.blocks)
    // The difference comes from checking channels in turn, which has its own limit.
    compare(t, Math.max(...blocks), '<', 1.25 * Math.min(...blocks), `on ${members}: ${blocks.join(', ')}`)
  }
})

test('each node receives little more than the message itself', (t) => {
  const rows = [
    ...[2, 3, 5, 7, 15].map((members) => countTraffic(members, 0)),
    ...[12, 200].map((observers) => countTraffic(3, observers)),
  ]
  const head = ['members', 'observers', 'frames per message', 'bytes per message and node', 'idle bytes per second']
  const rowIds = rows.map((row) => [
    row.members,
    row.observers,
    row.frames.toFixed(1),
    whole(row.bytes),
    whole(row.idleBytes),
  ])
  t.comment(formatTable(head, rowIds).join('\n'))
  for (const { members, observers, bytes } of rows.filter((row) => row.members <= 7))
    t.ok(bytes > 200 && bytes <= 1.3 * 200 + 60, `${bytes} bytes with ${members} members and ${observers} observers`)
  t.end()
})
