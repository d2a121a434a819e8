// `carillon completion`: prints a completion script for a shell, generated from the commands' definitions.
import { Argument, type Command } from 'commander'
import { createCommand } from './flags.js'
import { print } from './terminal.js'

/** Returns the words that a shell can complete for one command, and a short description without special characters. */
const listWords = (command: Command) => {
  const [summary = ''] = command.description().split('. ')
  return {
    name: command.name(),
    /** The command's name and its aliases. */
    names: [command.name(), ...command.aliases()],
    description: summary.replace(/['`.:]/g, ''),
    options: [...command.options.filter(({ hidden }) => !hidden).map(({ long }) => long ?? ''), '--help'],
    /** The values that the command's arguments may take, if there is a fixed list. */
    choices: command.registeredArguments.flatMap(({ argChoices = [] }) => argChoices),
  }
}

type Words = ReturnType<typeof listWords>

/** Returns the completion script for Bash. It falls back to file names if no command or flag matches. */
const bash = (commands: readonly Words[]): string => `_carillon() {
  local word=\${COMP_WORDS[COMP_CWORD]} words
  case "$COMP_CWORD:\${COMP_WORDS[1]}" in
    1:*) words='${commands.map(({ name }) => name).join(' ')}' ;;
${commands.map(({ names, options, choices }) => `    *:${names.join('|*:')}) words='${[...choices, ...options].join(' ')}' ;;`).join('\n')}
  esac
  COMPREPLY=($(compgen -W "$words" -- "$word"))
  [ \${#COMPREPLY[@]} -gt 0 ] || COMPREPLY=($(compgen -f -- "$word"))
}
complete -F _carillon carillon`

/** Returns the completion script for fish: one `complete` line for each command, argument choice and flag. */
const fish = (commands: readonly Words[]): string =>
  [
    'complete -c carillon -f',
    ...commands.map(
      ({ name, description }) => `complete -c carillon -n __fish_use_subcommand -a ${name} -d '${description}'`,
    ),
    ...commands.flatMap(({ names, options, choices }) => {
      const words = [...choices.map((choice) => `-a ${choice}`), ...options.map((option) => `-l ${option.slice(2)}`)]
      return words.map((word) => `complete -c carillon -n '__fish_seen_subcommand_from ${names.join(' ')}' ${word}`)
    }),
  ].join('\n')

const zsh = (commands: readonly Words[]): string => `autoload -U +X bashcompinit && bashcompinit\n${bash(commands)}`

const scripts = { bash, zsh, fish }

const completion = (shell: keyof typeof scripts, _flags: object, self: Command): Promise<void> =>
  print(scripts[shell]((self.parent ?? self).commands.map(listWords)))

export const command = (): Command =>
  createCommand('completion', ['source <(carillon completion bash)', 'carillon completion fish | source'])
    .description('Print a shell completion script.')
    .addArgument(new Argument('<shell>').choices(Object.keys(scripts)))
    .action(completion)
