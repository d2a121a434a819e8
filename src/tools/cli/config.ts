// `carillon config`: prints a default configuration file, shows the effective options with their sources, and checks
// them for production. It also generates the tables of docs/reference/configuration.md, so that the documentation
// always matches the code. Secrets are never printed.
import { statSync } from 'node:fs'
import { Argument, type Command } from 'commander'
import { isClusterOfOne } from '../../server/cluster/mesh/minimum.js'
import { chooseDefaultStateFile } from '../../server/config/default-state-file.js'
import {
  defaults,
  hasStateFile,
  type OptionName,
  type Options,
  optionGroups,
  parseTrytondUrl,
  specOf,
  toKebabCase,
} from '../../server/config/options.js'
import { readSecrets } from '../../server/config/secrets.js'
import { findConfigFile, isPrivate, listSources, type ParsedFlags, readOptions } from '../../server/config/sources.js'
import { isPublicAddress, resolveOptions } from '../../server/config/validate.js'
import { listUnknownVariables, toVariableName } from '../../server/config/variables.js'
import { isLoopback } from '../../server/runtime/address.js'
import { readTextSync } from '../../server/runtime/text-file.js'
import { certificateEnds, certificateWarnings } from '../../server/runtime/tls.js'
import { addNodeFlags, choosePlaceholder, configOption, createCommand, formatValue } from './flags.js'
import { toCommandError } from './start.js'
import { CommandError, print, printMessage } from './terminal.js'

const formatLine = (name: OptionName, value: unknown): string => `${toKebabCase(name)} = ${JSON.stringify(value)}`

/** Describes the allowed values of an option, such as `1 to 100`. Returns '' if it has no choices or numeric range. */
const describeLimits = (name: OptionName): string => {
  const { kind, min, max, choices } = specOf(name)
  if (choices) return choices.join(', ')
  if (max === undefined || !['count', 'bytes', 'seconds'].includes(kind)) return ''
  return `${formatValue(name, min ?? 0)} to ${formatValue(name, max)}`
}

const formatHelp = (name: OptionName): string => `${specOf(name).help}${specOf(name).reload ? ' Reloadable.' : ''}`

/** Returns a configuration file with all defaults as comments. */
export const formatDefaultConfig = (): string =>
  optionGroups
    .map(({ title, names }) => {
      const options = names
        .filter((name) => !specOf(name).secret)
        .map((name) => {
          const limits = describeLimits(name)
          return `# ${formatHelp(name)}${limits === '' ? '' : ` (${limits})`}\n# ${formatLine(name, defaults[name])}\n`
        })
      return `# ${title}\n\n${options.join('\n')}`
    })
    .join('\n')

type Sources = ReadonlyMap<OptionName, string>

/** Returns the effective options with their sources, without secrets. */
export const formatEffectiveConfig = (options: Options, sources: Sources): string =>
  optionGroups
    .map(({ title, names }) => {
      const lines = names.map((name) => {
        const from = sources.get(name)
        const comment = from === undefined ? '' : ` # ${from}`
        if (!isPrivate(name)) return `${formatLine(name, options[name])}${comment}`
        return from === undefined
          ? `# ${toKebabCase(name)}: not set`
          : `# ${toKebabCase(name)}: set${comment.replace(' #', ',')}`
      })
      return `# ${title}\n${lines.join('\n')}\n`
    })
    .join('\n')

const escapeCell = (text: string): string => text.replaceAll('|', '\\|').replaceAll('*', '\\*')

/** Returns an option's row in the Markdown table: its flag (or variable, for a secret), default, range and help. */
const formatRow = (name: OptionName): string => {
  const { secret, default: value } = specOf(name)
  const flag = secret ? `\`${toVariableName(name)}\`` : `\`--${toKebabCase(name)}\``
  const shown = typeof value === 'boolean' || Array.isArray(value) ? '' : formatValue(name, value as string | number)
  const unit = choosePlaceholder(name) === 'seconds' ? ' s' : ''
  const defaultCell = shown === '' ? '' : `${escapeCell(shown)}${unit}`
  return `| ${flag} | ${defaultCell} | ${escapeCell(describeLimits(name))} | ${escapeCell(formatHelp(name))} |`
}

/** The options that most deployments set. */
const common: readonly OptionName[] = [
  'listen',
  'name',
  'workers',
  'peerListen',
  'join',
  'secretFile',
  'tlsCert',
  'tlsKey',
  'auth',
  'jwtSecretFile',
  'apiKeyFile',
  'corsOrigin',
  'trustProxy',
  'retentionCount',
  'retentionSeconds',
  'stateFile',
]

const formatOptionTable = (title: string, names: readonly OptionName[]): string =>
  `| ${title} | Default | Range | Description |\n| --- | --- | --- | --- |\n${names.map(formatRow).join('\n')}\n`

/**
 * Returns the tables of docs/reference/configuration.md: the common options first, then the remaining options by group.
 */
export const formatOptionReference = (): string => {
  const isRare = (name: OptionName): boolean => !common.includes(name)
  const others = optionGroups.map(({ title, names }) => formatOptionTable(title, names.filter(isRare)))
  return ['## Common options\n', formatOptionTable('Option', common), '## More options\n', ...others].join('\n')
}

/** True if a URL uses plain HTTP and points to another machine. */
const isPlainRemote = (url: string): boolean => url.startsWith('http://') && !isLoopback(new URL(url).hostname)

const secretFiles = [
  'secretFile',
  'jwtSecretFile',
  'apiKeyFile',
  'tlsKey',
  'jetstreamCredentials',
  'jetstreamTokenFile',
  'webhookSecretFile',
] as const

const readableByOthers = 0o004
const isReadableByAll = (file: string): boolean => file !== '' && (statSync(file).mode & readableByOthers) !== 0

/** Checks the options for production use, and yields one text per problem, each with its remedy. */
function* findProblems(options: Options): Generator<string> {
  const { auth, listen, peerListen, adminListen, tlsCert, jetstream, observe, jwksUrl } = options
  if (auth === 'none')
    yield 'authentication is off, so anyone can publish and subscribe: use --auth jwt, or --auth trytond=URL for Tryton sessions'
  if (isPublicAddress(listen) && tlsCert === '')
    yield 'client traffic is not encrypted: set --tls-cert and --tls-key, or listen on 127.0.0.1 behind a TLS proxy'
  if (jetstream === '' && isPublicAddress(peerListen) && tlsCert === '')
    yield 'peer traffic is not encrypted: set --tls-cert, --tls-key and --peer-ca, or use a private network'

  if (jetstream === '' && observe.length === 0 && isClusterOfOne(options))
    yield 'a single node loses its messages when it stops: run three nodes, and list their peer addresses in --join'
  if (jetstream === '' && observe.length === 0 && !hasStateFile(options))
    yield 'bans, revocations and last values are lost when all nodes stop: set --state-file'
  const hasFewReplicas = options.jetstreamReplicas === 1 || options.jetstreamReplicas === 2
  if (jetstream !== '' && hasFewReplicas)
    yield 'streams do not tolerate the failure of a NATS server: remove --jetstream-replicas, and run three servers'
  if (options.name === '') yield 'the node has no name: set --name to a value that is stable across restarts'

  if (isPlainRemote(jwksUrl))
    yield 'token verification keys are fetched without TLS, so an attacker could replace them: use https:// in --jwks-url'
  if (isPlainRemote(options.webhookUrl)) yield 'webhooks send user IDs without TLS: use https:// in --webhook-url'
  if (isPlainRemote(parseTrytondUrl(auth) ?? ''))
    yield 'Tryton sessions are sent without TLS: use https:// in --auth trytond=URL'

  if (options.publishRate === 0) yield 'publishing has no rate limit: set --publish-rate'
  if (isPublicAddress(adminListen))
    yield 'the admin port has no authentication: bind --admin-listen to 127.0.0.1, or protect the port with a firewall'
  if (options.corsOrigin.includes('*') || options.allowHost.includes('*'))
    yield 'any website can use the node: list your sites in --cors-origin and --allow-host instead of *'
  if (secretFiles.some((name) => isReadableByAll(options[name])))
    yield 'a file with secrets is world-readable: run chmod 640 on your secret, key and credential files, and chgrp them to the group of the service'

  const cert = tlsCert === '' ? '' : readTextSync(tlsCert)
  const peerCa = options.peerCa === '' ? '' : readTextSync(options.peerCa)
  yield* certificateWarnings(certificateEnds({ cert, peerCa }), Date.now())
}

export const listProductionProblems = (options: Options): readonly string[] => [...findProblems(options)]

/** Returns a node's effective options, with its default state file. Ends the command if an option or a secret file is invalid. */
const loadOptions = async (flags: ParsedFlags): Promise<Options> => {
  try {
    const options = resolveOptions(readOptions(flags, process.env))
    await readSecrets(options)
    const chosen = chooseDefaultStateFile(options, findConfigFile(flags, process.env), process.env)
    return chosen ? { ...options, stateFile: chosen.path } : options
  } catch (error) {
    throw toCommandError(error)
  }
}

interface ConfigFlags extends ParsedFlags {
  readonly markdown?: boolean
  readonly production?: boolean
}

/** Prints each setting that is unsafe in production, and ends the command with status 1 if there is any. */
const checkForProduction = async (options: Options): Promise<void> => {
  const missing = listProductionProblems(options)
  if (missing.length === 0) return
  await print(missing.map((each) => `- ${each}`).join('\n'))
  throw new CommandError(1, 'the configuration is not ready for production')
}

/**
 * Runs `carillon config`. The action `default` prints the defaults. The actions `show` and `check` both validate the
 * options, and `show` also prints them with their sources.
 */
const config = async (action: string, flags: ConfigFlags): Promise<void> => {
  if (action === 'default') {
    const text = flags.markdown ? formatOptionReference() : formatDefaultConfig()
    return print(text.trimEnd())
  }

  const options = await loadOptions(flags)
  for (const name of listUnknownVariables(process.env)) printMessage(`carillon: unknown environment variable ${name}`)
  if (action === 'show') return print(formatEffectiveConfig(options, listSources(flags, process.env)).trimEnd())
  if (flags.production) await checkForProduction(options)
  printMessage('carillon: the configuration is valid')
}

export const command = (): Command =>
  addNodeFlags(
    createCommand('config', [
      'carillon config default > carillon.toml',
      'carillon config check --config carillon.toml --production',
      'CARILLON_LOG_LEVEL=warn carillon config show --config carillon.toml --retention-count 5000',
    ]).addOption(configOption),
  )
    .description('Check or show the configuration, or print the defaults.')
    .addArgument(new Argument('<action>').choices(['check', 'show', 'default']))
    .option('--markdown', 'with default: print a Markdown table', false)
    .option('--production', 'with check: also report settings that are unsafe in production', false)
    .action(config)
