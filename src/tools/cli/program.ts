// The `carillon` program: the list of commands, and the translation of their errors into messages and exit statuses.
import { type Command, CommanderError, type OutputConfiguration } from 'commander'
import { version } from '../../server/runtime/version.js'
import { NodeError } from '../../shared/errors.js'
import { createCommand, helpLayout } from './flags.js'
import { CommandError, exitOnClosedOutput, print, printMessage } from './terminal.js'

/** For each command's name, a function that imports the command's module. */
type Commands = { readonly [name: string]: () => Promise<{ command(): Command }> }

/** All commands except `bench`, which lives outside `src` and is added by bin/carillon.ts. */
export const commands: Commands = {
  start: () => import('./start.js'),
  cluster: () => import('./cluster.js'),
  config: () => import('./config.js'),
  'outbox-schema': () => import('./outbox-schema.js'),
  publish: () => import('./publish.js'),
  subscribe: () => import('./subscribe.js'),
  presence: () => import('./presence.js'),
  occupancy: () => import('./occupancy.js'),
  history: () => import('./history.js'),
  notify: () => import('./notify.js'),
  status: () => import('./status.js'),
  top: () => import('./top.js'),
  clients: () => import('./clients.js'),
  health: () => import('./health.js'),
  doctor: () => import('./doctor.js'),
  token: () => import('./token.js'),
  revoke: () => import('./revoke.js'),
  purge: () => import('./purge.js'),
  remove: () => import('./remove.js'),
  verify: () => import('./verify.js'),
  completion: () => import('./completion.js'),
}

/** The headings of `carillon --help`. Commands that are not listed here appear under "Other commands". */
const groups = Object.entries({
  'Server commands:': ['start', 'cluster', 'config', 'outbox-schema'],
  'Messaging commands:': ['publish', 'subscribe', 'presence', 'occupancy', 'history', 'notify'],
  'Monitoring commands:': ['status', 'top', 'clients', 'health', 'doctor'],
  'Admin commands:': ['token', 'revoke', 'purge', 'remove'],
  'Testing commands:': ['verify', 'bench'],
})

const aliases: { readonly [alias: string]: string } = { pub: 'publish', sub: 'subscribe' }

/**
 * Selects the commands whose modules must be loaded: normally only the command that is about to run, so that `publish`
 * does not load the server's code. Help and shell completion need all commands.
 */
const selectCommands = (word: string, all: Commands): Commands => {
  const entry = Object.entries(all).find(([name]) => name === (aliases[word] ?? word))
  return entry && word !== 'completion' ? Object.fromEntries([entry]) : all
}

/**
 * Builds the Commander program. On wrong usage, parsing prints an error to `output` and throws CommanderError instead
 * of exiting. Errors of the commands themselves are thrown, too.
 */
export const createProgram = async (wanted = commands, output: OutputConfiguration = {}): Promise<Command> => {
  const root = createCommand('carillon', ['carillon cluster', 'carillon subscribe hello', 'carillon publish hello hi'])
    .description('Carillon is a self-hosted real-time pub/sub server.')
    .version(version, '-V, --version', 'print the version')
    .helpOption('-h, --help', 'show help')
    .exitOverride()
    .configureOutput({ outputError: (error, write) => write(error.replace(/^error:/, 'carillon:')), ...output })
    .configureHelp(helpLayout)
    .commandsGroup('Other commands:')
  for (const [name, load] of Object.entries(wanted)) {
    const [group = ''] = groups.find(([, names]) => names.includes(name)) ?? []
    const loaded = await load()
    root.addCommand(loaded.command().copyInheritedSettings(root).helpGroup(group))
  }
  root
    .command('version')
    .description('Print the version.')
    .action(() => print(version))
  return root.helpCommand('help [command]', 'Show help for a command.')
}

/** Returns exit status and message for an error of a command. */
export const describeExit = (error: unknown): { readonly exitCode: number; readonly message: string } => {
  // Commander also throws after it has printed help or the version, but then with exit code 0.
  if (error instanceof CommanderError) return { exitCode: error.exitCode === 0 ? 0 : 2, message: '' }
  if (error instanceof NodeError && error.code === 'bad_option')
    return { exitCode: 2, message: `carillon: ${error.message}` }
  if (error instanceof CommandError) return { exitCode: error.exitCode, message: `carillon: ${error.message}` }
  return { exitCode: 1, message: error instanceof Error ? (error.stack ?? error.message) : String(error) }
}

/** Runs the command that the arguments of this process name, and sets the exit status. */
export const main = async (all: Commands): Promise<void> => {
  exitOnClosedOutput()
  try {
    const root = await createProgram(selectCommands(process.argv[2] ?? '', all))
    await root.parseAsync()
  } catch (error) {
    const { exitCode, message } = describeExit(error)
    if (message !== '') printMessage(message)
    process.exitCode = exitCode
    // Exit explicitly once the output is flushed, because an open IPC channel to the parent would keep this process
    // alive.
    if (process.connected) process.stderr.write('', () => process.exit())
  }
}
