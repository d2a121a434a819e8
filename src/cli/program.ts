import { Argument, type Command, CommanderError, Option, type OutputConfiguration } from 'commander'
import { transports, workloads } from '../../bench/plan.js'
import { BusError } from '../core/errors.js'
import { version } from '../runtime/version.js'
import { clusterCommand } from './cluster-command.js'
import { Failure } from './failure.js'
import {
  addNodeFlags,
  addServerFlags,
  bytesFrom,
  clientCommandOf,
  commandOf,
  configOption,
  databaseOption,
  faultsFrom,
  localServers,
  numberFrom,
  numbersFrom,
  parseServers,
  secondsFrom,
} from './flags.js'

// Each command loads its code when it runs, so that `publish` does not load a node.

const commands = (): readonly Command[] => [
  addNodeFlags(
    commandOf('start', [
      'carillon start',
      'carillon start --peer-listen 10.0.0.1:7500 --join 10.0.0.2:7500,10.0.0.3:7500 --secret-file /etc/carillon/secret',
      'carillon start --config /etc/carillon.toml',
      'CARILLON_LOG_LEVEL=warn carillon start --listen 127.0.0.1:8400 --peer-listen 127.0.0.1:8500',
    ]).addOption(configOption),
  )
    .description('Run one node. Every option may also be a variable: CARILLON_RETENTION_COUNT for --retention-count.')
    .addOption(new Option('--tethered').hideHelp())
    .addOption(new Option('--trial').hideHelp())
    .addOption(new Option('--worker-of <address>').hideHelp())
    .action(async (flags) => (await import('./start.js')).start(flags)),
  clusterCommand(),
  clientCommandOf('publish', [
    `carillon publish hello '{"text":"hi"}'`,
    'carillon publish hello hi',
    'carillon publish events < events.ndjson',
    `carillon publish orders '{"order":17}' --key order-17 --min-copies 2`,
  ])
    .description('Publish one message, or one JSON object per line of standard input. Prints the ids.')
    .alias('pub')
    .argument('<channel>')
    .argument('[message...]', 'a JSON object; other text becomes {"text": …}')
    .option('--key <text>', 'idempotency key: repeated publishes deliver the message once')
    .addOption(
      new Option('--ack <when>', 'all: when every member holds the message; local: at once')
        .choices(['all', 'local'])
        .default('all'),
    )
    .option('--min-copies <number>', 'refuse the message if fewer nodes can hold it', numberFrom(1, 256, true), 1)
    .action(async (channel, message, flags) => (await import('./publish.js')).publish(channel, message, flags)),
  clientCommandOf('subscribe', [
    'carillon subscribe hello',
    'carillon subscribe orders invoices --from earliest --count 10',
    'carillon subscribe events --server http://10.0.0.1:7400,http://10.0.0.2:7400 | jq .message',
  ])
    .description(
      'Print one JSON line per message. Continues at another node when one fails, and reports missing messages.',
    )
    .alias('sub')
    .argument('<channel...>')
    .option('--from <position>', 'now, earliest or a cursor', 'now')
    .option('--count <number>', 'end after this many messages; 0 never ends', numberFrom(0, 1e9, true), 0)
    .addOption(
      new Option('--transport <name>', 'long polls, server-sent events or WebSocket')
        .choices(['poll', 'sse', 'ws'])
        .default('poll'),
    )
    .option('--quiet', 'report only gaps and failures', false)
    .action(async (channels, flags) => (await import('./subscribe.js')).subscribe(channels, flags)),
  clientCommandOf('notify', [
    `carillon notify 'Backup done' --user 1 --database tryton`,
    `carillon notify 'Hello' --body 'How are you?' --priority 2 --client 6f1c5f0e --database tryton`,
  ])
    .description('Show a notification in the Tryton clients of a user, or in one client. Prints its id.')
    .argument('<title>')
    .option('--body <text>', 'text below the title')
    .option('--priority <number>', '0 to 3', numberFrom(0, 3, true), 1)
    .option('--user <id>', 'id of the user in Tryton; clients of version 7.6 show only what is for --client')
    .option('--client <id>', 'id of one client')
    .action(async (title, flags) => (await import('./notify.js')).notify(title, flags)),
  addServerFlags(
    commandOf('status', [
      'carillon status',
      'carillon status --watch',
      'carillon status --json --server http://10.0.0.1:7400',
    ]),
  )
    .description(
      'Show the nodes of a cluster and their subscribers. Exit status 3 if the node that answers is not ready.',
    )
    .option('--json', 'print raw JSON', false)
    .option('--watch [seconds]', 'refresh every second, or every N seconds', secondsFrom(0.1, 3600))
    .action(async (flags) => (await import('./status.js')).status(flags)),
  commandOf('health', ['carillon health', 'carillon health --server http://10.0.0.1:7400 --timeout 1'])
    .description('Exit with status 0 if the node is ready, else with 1. For health checks of containers.')
    .addOption(
      new Option('--server <url,…>', 'URLs of nodes; all must be ready')
        .env('CARILLON_SERVER')
        .default([localServers[0] ?? ''], localServers[0])
        .argParser(parseServers),
    )
    .option('--timeout <seconds>', 'time limit', secondsFrom(0.1, 3600), 3)
    .action(async (flags) => (await import('./health.js')).health(flags)),
  clientCommandOf('doctor', [
    'carillon doctor',
    'carillon doctor --server https://push.example.org',
    'carillon doctor --tryton https://tryton.example.org --database mysite',
  ])
    .description('Say what is wrong with a running cluster or a Tryton site, and what to do. Changes nothing.')
    .option('--tryton <url>', "check this Tryton site instead; its clients' address", (text) => parseServers(text)[0])
    .action(async (flags) => (await import('./doctor/doctor.js')).doctor(flags)),
  commandOf('token', [
    `carillon token --secret-file jwt-secret --publish 'orders.*' --subscribe '*'`,
    `CARILLON_TOKEN=$(carillon token --secret-file jwt-secret --subscribe hello) carillon subscribe hello`,
    'carillon token --key-file private.pem --admin --expires 300',
  ])
    .description('Sign a token for nodes with --auth jwt, to try them. In a pattern, * matches any characters.')
    .option('--secret-file <file>', 'file with the secret that signs the token (HS256)')
    .option('--key-file <file>', 'file with the private key (PEM) that signs the token (RS256, ES256)')
    .option('--key-id <text>', 'id of that key (kid)')
    .option('--publish <pattern...>', 'channels that the token may publish to', [])
    .option('--subscribe <pattern...>', 'channels that the token may subscribe to', [])
    .option('--databases <pattern...>', 'databases of the token; default: all', [])
    .option('--admin', 'the token may see the state of the nodes', false)
    .option('--subject <text>', 'user of the token (sub)')
    .option('--id <text>', 'id by which the token can be revoked (jti)')
    .option('--issuer <text>', 'issuer (iss)')
    .option('--audience <text>', 'audience (aud)')
    .option('--expires <seconds>', 'lifetime of the token', secondsFrom(1, 31_536_000), 3600)
    .action(async (flags) => (await import('./token.js')).token(flags)),
  addNodeFlags(
    commandOf('config', [
      'carillon config default > carillon.toml',
      'carillon config check --config carillon.toml --production',
      'CARILLON_LOG_LEVEL=warn carillon config show --config carillon.toml --retention-count 5000',
    ]).addOption(configOption),
  )
    .description(
      'Check or show the options that a node would use, from file, variables and flags; or print all defaults.',
    )
    .addArgument(new Argument('<what>').choices(['check', 'show', 'default']))
    .option('--markdown', 'print the defaults as a table', false)
    .option('--production', 'check: also list what is missing for production', false)
    .action(async (what, flags) => (await import('./config.js')).config(what, flags)),
  commandOf('bench', [
    'carillon bench',
    'carillon bench all --nodes 3 --html report.html',
    'carillon bench publish --nodes 1,3,5,7 --through 1 --rate 5000',
    'carillon bench publish --rate 5000 --size 200 --duration 30 --server http://10.0.0.1:7400,http://10.0.0.2:7400',
  ])
    .description(
      `Measure throughput and latency of a new cluster or of given servers. Workloads: ${workloads.join(', ')}; all.`,
    )
    .addOption(databaseOption)
    .argument('[workload...]', 'default: fan-out')
    .addOption(
      new Option('--nodes <number,…>', 'nodes to start; several numbers measure one cluster after the other')
        .default([1], '1')
        .argParser(numbersFrom(1, 15)),
    )
    .addOption(
      new Option('--observers <number>', 'observers to start; subscribers read from them')
        .default(0)
        .argParser(numberFrom(0, 15, true))
        .conflicts('server'),
    )
    .option('--server <url,…>', 'URLs of running nodes to measure instead', parseServers)
    .option('--subscribers <number>', 'number of subscribers', numberFrom(0, 100_000, true))
    .option('--channels <number>', 'number of channels', numberFrom(1, 1e6, true))
    .option('--publishers <number>', 'number of publishers', numberFrom(0, 10_000, true))
    .option('--through <number>', 'publish through only this many nodes', numberFrom(1, 1000, true))
    .option(
      '--rate <number>',
      'target messages per second; 0 publishes as fast as messages are acknowledged',
      numberFrom(0, 1e6, false),
      0,
    )
    .option('--size <bytes>', 'size of a message', bytesFrom(80, 1e6), 200)
    .option('--duration <seconds>', 'length of each run', secondsFrom(0.5, 86_400), 10)
    .option(
      '--warmup <seconds>',
      'load before each run that is not measured; 0 shows how new nodes begin',
      secondsFrom(0, 3600),
      2,
    )
    .option('--repeat <number>', 'runs of each workload; the report shows the median', numberFrom(1, 100, true), 1)
    .addOption(
      new Option('--transport <name>', 'long polls, event streams or WebSocket')
        .choices([...transports])
        .default('poll'),
    )
    .option('--workers <number>', 'processes that generate the load', numberFrom(1, 64, true))
    .option('--json', 'print all results as JSON', false)
    .option('--html <file>', 'write a page with charts')
    .action(async (given, flags) => (await import('../../bench/command.js')).bench(given, flags)),
  commandOf('verify', [
    'carillon verify',
    'carillon verify --faults all --duration 60',
    'carillon verify --observers 4 --faults kill',
    'carillon verify --nodes 5 --faults kill,cut --seed 7 --history history.ndjson',
    'carillon verify --server http://10.0.0.1:7400,http://10.0.0.2:7400,http://10.0.0.3:7400',
    'carillon verify --check history.ndjson',
  ])
    .description(
      'Test a cluster under load and faults: report messages that were lost, repeated, reordered or changed. Exit status 1 if there are any.',
    )
    .addOption(databaseOption)
    .option('--nodes <number>', 'nodes to start', numberFrom(1, 15, true), 3)
    .option('--observers <number>', 'observers to start', numberFrom(0, 15, true), 0)
    .addOption(
      new Option('--server <url,…>', 'URLs of all nodes of a running cluster to test instead')
        .argParser(parseServers)
        .conflicts('nodes'),
    )
    .addOption(
      new Option('--faults <kill,pause,cut>', 'faults to inject, or all; only without --server')
        .default([], 'none')
        .argParser(faultsFrom),
    )
    .option('--duration <seconds>', 'duration of the load', secondsFrom(1, 86_400), 20)
    .option('--rate <number>', 'messages per second', numberFrom(0.1, 1e5, false), 150)
    .option('--channels <number>', 'number of channels', numberFrom(1, 900, true), 6)
    .option('--subscribers <number>', 'number of subscribers', numberFrom(1, 1000, true), 8)
    .option('--publishers <number>', 'number of publishers', numberFrom(1, 1000, true), 4)
    .option('--seed <text>', 'repeat the load and faults of an earlier run; their timing may differ')
    .option('--history <file>', 'write all events to this file, one JSON object per line')
    .addOption(
      new Option('--check <file>', 'check a recorded history instead').conflicts(['server', 'faults', 'history']),
    )
    .option('--json', 'print the result as JSON', false)
    .action(async (flags) => (await import('./verify.js')).verify(flags)),
  commandOf('completion', ['source <(carillon completion bash)', 'carillon completion fish | source'])
    .description('Print a script that completes commands and options in your shell.')
    .addArgument(new Argument('<shell>').choices(['bash', 'zsh', 'fish']))
    .action(async (shell, _, command: Command) => (await import('./completion.js')).completion(shell, command.parent)),
]

/** Creates the command line. Throws CommanderError, after printing to `output`, and the errors of commands. */
export const program = (output: OutputConfiguration = {}): Command => {
  const root = commandOf('carillon', ['carillon cluster', 'carillon subscribe hello', 'carillon publish hello hi'])
    .description('Live updates for web pages and services, from a cluster that needs no Redis and no broker.')
    .version(version)
    .helpOption('-h, --help', 'show this')
    .exitOverride()
    .configureOutput(output)
    // The options of each command would leave no space for its description.
    .configureHelp({ subcommandTerm: (command) => [command.name(), ...command.aliases()].join(', ') })
  for (const command of commands())
    root.addCommand(command.copyInheritedSettings(root).helpOption('-h, --help', 'show this'))
  return root
}

/** Returns exit status and message for an error of a command. */
export const verdictOn = (error: unknown): { readonly exitCode: number; readonly words: string } => {
  // Commander also throws after printing help.
  if (error instanceof CommanderError) return { exitCode: error.exitCode === 0 ? 0 : 2, words: '' }
  if (error instanceof BusError && error.code === 'bad_option')
    return { exitCode: 2, words: `carillon: ${error.message}` }
  if (error instanceof Failure) return { exitCode: error.exitCode, words: `carillon: ${error.message}` }
  return { exitCode: 1, words: error instanceof Error ? (error.stack ?? error.message) : String(error) }
}
