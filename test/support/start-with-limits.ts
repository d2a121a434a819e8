import { Command } from 'commander'
import { addNodeFlags } from '../../src/cli/flags.js'
import { start } from '../../src/cli/start.js'
import { startNode } from '../../src/node/create-node.js'

// `carillon start` with other fixed limits. The first argument holds them as JSON.
const [limits = '{}', ...args] = process.argv.slice(2)

await addNodeFlags(new Command('start'))
  .option('--tethered')
  .action((flags) => start(flags, (given) => startNode(given, { overrides: JSON.parse(limits) })))
  .parseAsync(args, { from: 'user' })
