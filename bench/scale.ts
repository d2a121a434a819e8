import { loadavg } from 'node:os'
import { Command, Option } from 'commander'
import { numberFrom, numbersFrom } from '../src/cli/flags.js'
import { say } from '../src/cli/terminal.js'
import { natsVersion } from '../test/interop/jetstream/nats.js'
import { printRows, type Row } from './print-rows.js'
import { about } from './report.js'
import { measureOnJetStream } from './scale/jetstream.js'
import { measureLive } from './scale/live.js'
import { measureJoins, measureKills } from './scale/watch.js'
import { machine } from './workload/machine.js'

interface Flags {
  readonly json: boolean
  readonly nodes: readonly number[]
  readonly jetstream: readonly number[]
  readonly rate: number
  readonly quick: boolean
}

interface Measurement {
  readonly title: string
  /** Numbers of nodes, or amounts of kept messages. */
  readonly sizes: readonly number[]
  of(size: number): Promise<Row | readonly Row[]>
}

const measurementsFor = ({ nodes, jetstream, rate, quick }: Flags): readonly Measurement[] => {
  const load = { rate, seconds: quick ? 1 : 5 }
  const [kills, joins] = quick ? [1, 1] : [4, 3]
  const several = nodes.filter((each) => each > 1)
  return [
    { title: 'Mesh', sizes: nodes, of: (size) => measureLive(size, load) },
    { title: 'Longest pauses around the kill of a node', sizes: several, of: (size) => measureKills(size, kills) },
    { title: 'A third node joins', sizes: quick ? [1, 4] : [1, 10, 50, 200], of: (mib) => measureJoins(mib, joins) },
    { title: 'On JetStream', sizes: natsVersion ? jetstream : [], of: (size) => measureOnJetStream(size, load) },
  ]
}

const run = async (flags: Flags): Promise<void> => {
  const tables: { [title: string]: readonly Row[] } = {}
  const on = machine()
  if (!flags.json) console.log(about(on))
  for (const { title, sizes, of } of measurementsFor(flags)) {
    const rows: Row[] = []
    for (const size of sizes) {
      say(`load ${loadavg()[0]?.toFixed(1)}: ${title}, ${size}`)
      rows.push(...[await of(size)].flat())
    }
    tables[title] = rows
    if (!flags.json) printRows(title, rows)
  }
  if (flags.json) console.log(JSON.stringify({ machine: on, tables }))
}

await new Command('bench:scale')
  .description('Measures what more nodes cost: in a mesh, and on JetStream if nats-server is installed.')
  .option('--json', 'print all figures as JSON', false)
  .addOption(
    new Option('--nodes <number,…>', 'sizes of the mesh')
      .default([1, 2, 3, 5, 7], '1,2,3,5,7')
      .argParser(numbersFrom(1, 15)),
  )
  .addOption(
    new Option('--jetstream <number,…>', 'nodes on JetStream')
      .default([1, 2, 4, 8], '1,2,4,8')
      .argParser(numbersFrom(1, 15)),
  )
  .option('--rate <number>', 'messages a second', numberFrom(1, 1e5, true), 1000)
  .option('--quick', 'shorter runs with fewer repetitions', false)
  .action(run)
  .parseAsync()
// Idle keep-alive connections would delay the exit.
process.exit()
