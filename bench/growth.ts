import { writeFile } from 'node:fs/promises'
import { Command } from 'commander'
import { numberFrom } from '../src/cli/flags.js'
import { chart } from './chart.js'
import { documentOf } from './html.js'
import type { Load } from './loads.js'
import type { MeshTraffic } from './mesh-traffic.js'
import { printRows } from './print-rows.js'
import { about } from './report.js'
import { Work } from './work.js'
import { machine } from './workload/machine.js'
import { sum } from './workload/run.js'

interface Flags {
  readonly json: boolean
  readonly quick: boolean
  readonly retained: number
  readonly html?: string
}

/** Cost of one publish. `ns` is the CPU time of all nodes together, if it was measured. */
type Cost = Load & { readonly blocks: number; readonly ns?: number }

const clusterSizes = [1, 2, 3, 5, 7, 15]
const observerCounts = [0, 4, 12, 50, 200]
const counted = 2000
/** 5,000 messages a second. */
const publishesPerMs = 5
const effort = { rounds: 9, roundMs: 40, warmUpMs: 300 }

// Import the measured code only after counting has begun; see `Work`.

const countBlocks = async (retained: number): Promise<readonly Cost[]> => {
  const work = new Work()
  await work.start(true)
  const { loadsFor, prepare } = await import('./loads.js')
  const costs: Cost[] = []
  for (const load of [...loadsFor(1, retained), ...loadsFor(3, retained)]) {
    const run = prepare(load)
    run(counted)
    await work.take()
    run(counted)
    const ranges = (await work.take()).flatMap(({ functions }) => functions.flatMap((each) => each.ranges))
    costs.push({ ...load, blocks: sum(ranges.map(({ count }) => count)) / counted })
  }
  await work.stop()
  return costs
}

const introduction = '<p>Three members and more nodes, with 5,000 messages a second of 200 bytes.</p>'

const drawn = [
  ['frames', 'Frames for one message'],
  ['bytes', 'Bytes for one message'],
  ['idleFrames', 'Frames a second without messages'],
  ['idleBytes', 'Bytes a second without messages'],
] as const

const chartsOf = (clusters: { readonly [name: string]: readonly MeshTraffic[] }): string =>
  drawn
    .map(([field, title]) => {
      const lines = Object.entries(clusters).map(([name, rows]) => ({
        name,
        points: rows.filter(({ nodes }) => nodes >= 3).map((row) => ({ x: row.nodes - 3, y: row[field] })),
      }))
      return chart(title, lines, 'more')
    })
    .join('\n')

const run = async ({ json, quick, retained, html }: Flags): Promise<void> => {
  const blocks = await countBlocks(retained)
  const { measure } = await import('./measure.js')
  const { prepare } = await import('./loads.js')
  const { measureTraffic } = await import('./mesh-traffic.js')
  const timeOf = (load: Load): number => measure({ name: '', prepare: () => prepare(load) }, effort).ns
  const costs = quick ? blocks : blocks.map((cost) => ({ ...cost, ns: timeOf(cost) }))
  const traffic = clusterSizes.map((nodes) => measureTraffic(nodes, publishesPerMs, 500))
  const observed = observerCounts.map((observers) => measureTraffic(3, publishesPerMs, quick ? 100 : 1000, observers))
  const on = machine()
  if (html !== undefined) {
    const charts = chartsOf({ members: traffic, observers: observed })
    await writeFile(html, documentOf('Traffic between nodes', on, `${introduction}\n${charts}`))
  }
  if (json) {
    console.log(JSON.stringify({ machine: on, costs, traffic, observed }))
    return
  }
  console.log(about(on))
  printRows('A publish: blocks of code entered, and CPU time, at all nodes together', costs)
  printRows('A message of 200 B through one node, at 5,000 a second', traffic)
  printRows('The same with 3 members, and observers as the other nodes', observed)
}

await new Command('bench:growth')
  .description('What a publish costs, with more channels, messages kept, subscribers on other channels, and nodes.')
  .option('--json', 'all that was measured, as JSON', false)
  .option('--html <file>', 'write a page with charts of the traffic')
  .option('--quick', 'count only, take no times', false)
  .option('--retained <number>', 'most messages kept', numberFrom(1000, 1e7, true), 1e6)
  .action(run)
  .parseAsync()
