import { type Command, Option } from 'commander'
import { type OptionName, optionNames, specOf } from '../config/options.js'
import { addNodeFlags, clusterOptions, commandOf, configOption, kebab, numberFrom } from './flags.js'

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
  addNodeFlags(command.addOption(configOption), shared)
  // Known, so that the command can explain why it refuses them.
  for (const name of clusterOptions.filter((each) => !specOf(each).secret))
    command.addOption(new Option(`--${kebab(name)} [value]`).hideHelp())
  // It has no arguments, but explains where they come from.
  return command
    .usage('[options]')
    .argument('[words...]')
    .action(async (words, flags) => {
      const names = command.options.map((option) => option.name())
      await (await import('./cluster.js')).cluster(flags, words, names)
    })
}
