// `carillon config`: prints a default configuration file, shows the effective options with their sources, and checks
// them for production. It also generates the tables of docs/options.md, so that the documentation always matches the
// code. Secrets are never printed.
import { statSync } from 'node:fs'
import { Argument, type Command } from 'commander'
import { defaults, type OptionName, type Options, optionGroups, optionNames, specOf } from '../config/options.js'
import { readSecrets } from '../config/secrets.js'
import {
  type Environment,
  type GivenFlags,
  givenOptions,
  isPrivate,
  kebab,
  listSources,
  toVariableName,
} from '../config/sources.js'
import { didYouMean, resolveOptions } from '../config/validate.js'
import { parseTrytondUrl } from '../protocols/tryton/authenticator.js'
import { isLoopback, parseAddress } from '../runtime/address.js'
import { readTextSync } from '../runtime/text-file.js'
import { certificateEnds, certificateWarnings } from '../runtime/tls.js'
import { addNodeFlags, choosePlaceholder, configOption, createCommand, shownValue } from './flags.js'
import { asFailure } from './start.js'
import { CommandError, print, say } from './terminal.js'

const formatLine = (name: OptionName, value: unknown): string => `${kebab(name)} = ${JSON.stringify(value)}`

const describeLimits = (name: OptionName): string => {
  const { kind, min, max, choices } = specOf(name)
  if (choices) return choices.join(', ')
  if (max === undefined || !['count', 'bytes', 'seconds'].includes(kind)) return ''
  return `${shownValue(name, min ?? 0)} to ${shownValue(name, max)}`
}

const formatHelp = (name: OptionName): string => `${specOf(name).help}${specOf(name).reload ? ' Reloaded.' : ''}`

/** Returns a configuration file with all defaults as comments. */
export const defaultConfig = (): string =>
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
export const effectiveConfig = (options: Options, sources: Sources): string =>
  optionGroups
    .map(({ title, names }) => {
      const lines = names.map((name) => {
        const from = sources.get(name)
        const note = from === undefined ? '' : ` # ${from}`
        if (!isPrivate(name)) return `${formatLine(name, options[name])}${note}`
        return from === undefined ? `# ${kebab(name)}: none` : `# ${kebab(name)}: given${note.replace(' #', ',')}`
      })
      return `# ${title}\n${lines.join('\n')}\n`
    })
    .join('\n')

const cell = (text: string): string => text.replaceAll('|', '\\|').replaceAll('*', '\\*')

const formatRow = (name: OptionName): string => {
  const { secret, default: value } = specOf(name)
  const flag = secret ? `\`${toVariableName(name)}\`` : `\`--${kebab(name)}\``
  const shown = typeof value === 'boolean' || Array.isArray(value) ? '' : shownValue(name, value as string | number)
  const unit = choosePlaceholder(name) === 'seconds' ? ' s' : ''
  return `| ${flag} | ${shown === '' ? '' : `${cell(shown)}${unit}`} | ${cell(describeLimits(name))} | ${cell(formatHelp(name))} |`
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
]

const formatOptionTable = (title: string, names: readonly OptionName[]): string =>
  `| ${title} | default | limits | |\n| --- | --- | --- | --- |\n${names.map(formatRow).join('\n')}\n`

/** Returns the tables of docs/options.md: common options first, then the others by group. */
export const optionTable = (): string => {
  const others = optionGroups.map(({ title, names }) =>
    formatOptionTable(
      title,
      names.filter((name) => !common.includes(name)),
    ),
  )
  return ['## Common options\n', formatOptionTable('Option', common), '## More options\n', ...others].join('\n')
}

interface Check {
  readonly isMissing: (options: Options) => boolean
  readonly problem: string
  readonly remedy: string
}

const isOpen = (address: string): boolean => {
  const parsed = parseAddress(address)
  return parsed !== undefined && !isLoopback(parsed.host)
}

/** True for a URL without TLS on another machine. */
const isPlainRemote = (url: string): boolean => url.startsWith('http://') && !isLoopback(new URL(url).hostname)

const secretFiles = [
  'secretFile',
  'jwtSecretFile',
  'apiKeyFile',
  'tlsKey',
  'jetstreamCredentials',
  'jetstreamTokenFile',
] as const

const isReadableByAll = (file: string): boolean => file !== '' && (statSync(file).mode & 0o004) !== 0

const checks: readonly Check[] = [
  {
    isMissing: ({ auth }) => auth === 'none',
    problem: 'everyone who reaches the node may publish and read',
    remedy: 'require tokens with --auth jwt, or sessions of Tryton with --auth trytond=URL',
  },
  {
    isMissing: ({ listen, tlsCert }) => isOpen(listen) && tlsCert === '',
    problem: 'tokens and messages of clients can be read on the network',
    remedy: 'give --tls-cert and --tls-key, or listen on 127.0.0.1 behind a proxy with TLS',
  },
  {
    isMissing: ({ jetstream, peerListen, tlsCert }) => jetstream === '' && isOpen(peerListen) && tlsCert === '',
    problem: 'data between nodes can be read and changed on the network',
    remedy: 'give --tls-cert, --tls-key and --peer-ca, or use a private network between the nodes',
  },
  {
    isMissing: ({ jetstream, join, observe }) => jetstream === '' && join.length + observe.length === 0,
    problem: 'messages are lost if this node dies, unless others join it',
    remedy: 'start at least two nodes, and name their peer addresses in --join',
  },
  {
    isMissing: ({ name }) => name === '',
    problem: 'the node has no name of its own',
    remedy: 'give --name, the same after each restart',
  },
  {
    isMissing: ({ jwksUrl }) => jwksUrl !== '' && isPlainRemote(jwksUrl),
    problem: 'an attacker on the network can replace the keys that verify tokens',
    remedy: 'use https:// in --jwks-url',
  },
  {
    isMissing: ({ auth }) => isPlainRemote(parseTrytondUrl(auth) ?? ''),
    problem: 'sessions of Tryton can be read on the network',
    remedy: 'use https:// in --auth trytond=URL',
  },
  {
    isMissing: ({ jwksUrl, jwtKeyFile, jwtAudience }) => (jwksUrl !== '' || jwtKeyFile !== '') && jwtAudience === '',
    problem: 'tokens that the issuer made for other applications are accepted, too',
    remedy: 'give --jwt-audience',
  },
  {
    isMissing: ({ publishRate }) => publishRate === 0,
    problem: 'one client may publish as fast as it can',
    remedy: 'give --publish-rate',
  },
  {
    isMissing: ({ adminListen }) => adminListen !== '' && isOpen(adminListen),
    problem: 'everyone who reaches --admin-listen sees the state of the node',
    remedy: 'let it listen on 127.0.0.1, or close the port for others by a firewall',
  },
  {
    isMissing: ({ corsOrigin, allowHost }) => corsOrigin.includes('*') || allowHost.includes('*'),
    problem: 'pages of every site may use the node',
    remedy: 'name the sites in --cors-origin and --allow-host instead of *',
  },
  {
    isMissing: (options) => secretFiles.some((name) => isReadableByAll(options[name])),
    problem: 'every user of this machine can read a file with secrets',
    remedy:
      'run chmod 640 on the files of --secret-file, --jwt-secret-file, --api-key-file and --tls-key, and chgrp with the group of the service',
  },
]

const expiring = ({ tlsCert, peerCa }: Options): readonly string[] => {
  const [cert = '', ca] = [tlsCert, peerCa].map((file) => (file === '' ? '' : readTextSync(file)))
  return certificateWarnings(certificateEnds({ cert, peerCa: ca }), Date.now())
}

/** Checks the options for production use, and returns one text per problem, each with its remedy. */
export const missingForProduction = (options: Options): readonly string[] => [
  ...checks.filter(({ isMissing }) => isMissing(options)).map(({ problem, remedy }) => `${problem}: ${remedy}`),
  ...expiring(options),
]

/** The `CARILLON_` variables that are not options of a node, and so must not be reported as unknown. */
const otherVariables = ['CARILLON_SERVER', 'CARILLON_DATABASE', 'CARILLON_CONFIG', 'CARILLON_TOKEN']

/**
 * Warns about `CARILLON_` variables that match no option, which are probably typos. They are not errors, because users
 * may define their own.
 */
const warnOfVariables = (environment: Environment): void => {
  const known = [...optionNames.map(toVariableName), ...otherVariables]
  for (const name of Object.keys(environment)) {
    if (!name.startsWith('CARILLON_') || known.includes(name)) continue
    say(`carillon: ${name} is not a known variable${didYouMean(name, known)}`)
  }
}

const checkedOptions = async (flags: GivenFlags): Promise<Options> => {
  try {
    const options = resolveOptions(givenOptions(flags, process.env))
    await readSecrets(options)
    return options
  } catch (error) {
    const failure = asFailure(error)
    throw failure instanceof CommandError ? new CommandError(2, failure.message) : failure
  }
}

interface ConfigFlags extends GivenFlags {
  readonly markdown?: boolean
  readonly production?: boolean
}

const checkForProduction = async (options: Options): Promise<void> => {
  const missing = missingForProduction(options)
  if (missing.length === 0) return
  await print(missing.map((each) => `- ${each}`).join('\n'))
  throw new CommandError(
    1,
    `for production, ${missing.length} ${missing.length === 1 ? 'thing is' : 'things are'} missing`,
  )
}

const config = async (what: string, flags: ConfigFlags): Promise<void> => {
  if (what === 'default') {
    await print((flags.markdown ? optionTable() : defaultConfig()).trimEnd())
    return
  }
  const options = await checkedOptions(flags)
  warnOfVariables(process.env)
  if (what === 'show') {
    await print(effectiveConfig(options, listSources(flags, process.env)).trimEnd())
    return
  }
  if (flags.production) await checkForProduction(options)
  say('carillon: this configuration is fine')
}

export const command = (): Command =>
  addNodeFlags(
    createCommand('config', [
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
    .action(config)
