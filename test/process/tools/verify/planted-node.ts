import { Command, Option } from 'commander'
import { addNodeFlags } from '../../../../src/tools/cli/flags.js'
import { start } from '../../../../src/tools/cli/start.js'
import { type Planted, plantedNode } from './faulty-node.js'

// `carillon start` with a planted fault. The first argument names the fault.
const [name, ...args] = process.argv.slice(2)

await addNodeFlags(new Command('start'))
  .addOption(new Option('--tethered'))
  .action((flags) => start(flags, (given) => plantedNode(name as Planted, given)))
  .parseAsync(args, { from: 'user' })
