import type { Command } from 'commander'
import { type OptionName, optionNames } from '../config/options.js'
import { clusterOptions } from '../config/sources.js'
import { addNodeFlags, commandOf, configOption, numberFrom } from './flags.js'

export const clusterCommand = (): Command => {
  const shared = optionNames.filter((name: OptionName) => !clusterOptions.includes(name))
  const command = commandOf('cluster', ['carillon cluster', 'carillon cluster --nodes 5 --port 8400 --peer-port 8500'])
    .description('Run several nodes on this machine, to try or develop. Restarts nodes that crash. Ctrl-C ends all.')
    .option('--nodes <number>', 'number of nodes', numberFrom(1, 15, true), 3)
    .option('--port <number>', 'client port of the first node; 0 takes free ports', numberFrom(0, 65_535, true), 7400)
    .option(
      '--peer-port <number>',
      'peer port of the first node; 0 takes free ports',
      numberFrom(0, 65_535, true),
      7500,
    )
  return addNodeFlags(command.addOption(configOption), shared).action(async (flags) =>
    (await import('./cluster.js')).cluster(flags),
  )
}
