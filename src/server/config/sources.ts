// Collects a node's options from their three sources. Flags override environment variables, which override the
// configuration file. It also decides which changed options a running node can apply on a reload. The commands call it;
// `validate.ts` checks the values. Error messages never repeat a secret.
import { existsSync } from 'node:fs'
import { createRequire } from 'node:module'
import { homedir } from 'node:os'
import { dirname, extname, resolve } from 'node:path'
import { didYouMean } from '../../shared/did-you-mean.js'
import { getErrorMessage } from '../../shared/error-message.js'
import { NodeError } from '../../shared/errors.js'
import { readTextSync } from '../runtime/text-file.js'
import { hasStateFile, type OptionName, type Options, optionNames, specOf, toKebabCase } from './options.js'
import { withholdsPeerPort } from './peer-port.js'
import { explainUnreadable } from './unreadable-file.js'
import { findBrokenRule, isSensitive, normalizeOption, parseOption, refuse, resolveOptions } from './validate.js'
import { type Environment, refuseMisspeltVariables, toVariableName } from './variables.js'

/**
 * True for options that may contain secrets. They must not be passed as command-line arguments, because every user of
 * the machine can read a process's arguments.
 */
export const isPrivate = (name: OptionName): boolean => specOf(name).secret === true || specOf(name).masked === true

/** Converts options to command-line arguments for a child process. Secret options are left out; see `asVariables`. */
export const asArguments = (given: Partial<Options>): readonly string[] =>
  Object.entries(given).flatMap(([name, value]) => {
    if (isPrivate(name as OptionName)) return []
    if (typeof value === 'boolean') return value ? [`--${toKebabCase(name)}`] : []
    return [`--${toKebabCase(name)}`, Array.isArray(value) ? value.join(',') : String(value)]
  })

/** Converts the secret options to environment variables for a child process. */
export const asVariables = (given: Partial<Options>): { readonly [name: string]: string } =>
  Object.fromEntries(
    Object.entries(given)
      .filter(([name]) => isPrivate(name as OptionName))
      .map(([name, value]) => [toVariableName(name as OptionName), String(value)]),
  )

const badOption = (message: string): NodeError => new NodeError('bad_option', message)

/** Reads a configuration file. Throws NodeError `bad_option` if the file cannot be read. */
const read = (file: string): string => {
  try {
    return readTextSync(file)
  } catch (error) {
    throw explainUnreadable(error, file, 'config')
  }
}

/**
 * Returns a text such as ` line 3:` that locates a key of the configuration file in an error. Returns '' if the key is
 * not found.
 */
const findLine = (key: string, text: string): string => {
  const lines = text.split('\n').map((line) => line.trimStart().replace(/^\[|^['"{\s]+/, ''))
  const index = lines.findIndex((line) => line.startsWith(key) && /^['"]?\s*[=:\]]/.test(line.slice(key.length)))
  return index < 0 ? '' : ` line ${index + 1}:`
}

const byKey = new Map(optionNames.map((name) => [toKebabCase(name), name]))

/**
 * Returns the option that a key of the configuration file names. Throws if the key is unknown or names a secret.
 * `location` is the file and line for the error message.
 */
const findOption = (key: string, location: string): OptionName => {
  const name = byKey.get(key)
  if (!name) throw badOption(`${location} ${key} is not an option${didYouMean(key, [...byKey.keys()])}`)
  if (!specOf(name).secret) return name
  throw badOption(`${location} ${key} is a secret and must not be in the config file: use ${key}-file`)
}

/** Loads the TOML parser on first use, so that a node without a TOML file starts sooner. */
const toml = (): typeof import('smol-toml') => createRequire(import.meta.url)('smol-toml')

const typeOf = (file: string): string => extname(file).toLowerCase()

/**
 * Parses a TOML or JSON file. The message of `JSON.parse` is not passed on, because it quotes the text, which may hold
 * a password.
 */
const parse = (file: string, text: string): unknown => {
  try {
    return typeOf(file) === '.toml' ? toml().parse(text) : JSON.parse(text)
  } catch (error) {
    if (error instanceof toml().TomlError)
      throw badOption(`${file}: line ${error.line}: ${error.message.split('\n')[0]}`)
    const line = /\((line \d+) column \d+\)$/.exec(getErrorMessage(error))?.[1]
    throw badOption(line ? `${file}: ${line}: invalid JSON` : `${file}: invalid JSON`)
  }
}

/**
 * Validates an option value from the configuration file or an environment variable. `subject` is the name of that
 * source, for the error message. A string is parsed like a flag, so that `"64MiB"` becomes a number and `"a,b"` becomes
 * a list.
 */
const parseValue = (name: OptionName, raw: unknown, subject: string): unknown => {
  const value = typeof raw === 'string' ? parseOption(name, raw) : normalizeOption(name, raw)
  const rule = findBrokenRule(name, value)
  if (rule) refuse(subject, isSensitive(name, raw) ? rule : `${rule}, not ${JSON.stringify(raw)}`)
  return value
}

/** True if a node has saved its state under this path. `carillon cluster` appends the name of each node. */
const holdsState = (path: string): boolean => existsSync(path) || existsSync(`${path}.node-1`)

/**
 * Returns the full path of a file that a configuration file names. Throws if that is a state file which exists only
 * below the working folder, because the node would start without its bans.
 */
const resolvePath = (name: OptionName, path: string, file: string, subject: string): string => {
  const isStateFile = name === 'stateFile'
  if (path === '' || (isStateFile && !hasStateFile({ stateFile: path }))) return path
  // `resolve` drops a final slash, by which a folder is told from a file.
  const folder = path.startsWith('~/') ? homedir() : dirname(file)
  const full = resolve(folder, path.replace(/^~\//, '')) + (path.endsWith('/') ? '/' : '')
  if (isStateFile && holdsState(path) && !holdsState(full))
    refuse(subject, `is relative to the config file, but the state is in ${resolve(path)}: move it to ${full}`)
  return full
}

/**
 * Reads a TOML or JSON configuration file. Its keys are the flags without the leading dashes, and its paths are relative
 * to its folder. Throws NodeError `bad_option`.
 */
export const readConfig = (file: string): Partial<Options> => {
  if (!['.toml', '.json'].includes(typeOf(file)))
    throw badOption(`${file}: a config file must be a .toml or .json file`)
  const text = read(file)
  if (text.trim() === '') throw badOption(`${file} is empty: write options into it, or leave out --config`)
  const content = parse(file, text)
  const isObject = typeof content === 'object' && content !== null && !Array.isArray(content)
  if (!isObject) throw badOption(`${file}: must contain option names and their values`)

  const given: { [name: string]: unknown } = {}
  for (const [key, raw] of Object.entries(content)) {
    const location = `${file}:${findLine(key, text)}`
    const name = findOption(key, location)
    // `JSON.parse` keeps only the last value of a key.
    if (text.split(new RegExp(`"${key}"\\s*:`)).length > 2) refuse(location, `${key} is set twice: keep one of them`)
    const subject = `${location} ${key}`
    const value = parseValue(name, raw, subject)
    given[name] = specOf(name).kind === 'file' ? resolvePath(name, String(value), file, subject) : value
  }
  return given
}

export interface ParsedFlags {
  readonly config?: string
  readonly [name: string]: unknown
}

/** The value of an option, and the flag, variable or file that has set it. */
interface Setting {
  readonly name: OptionName
  readonly value: unknown
  readonly source: string
}

/**
 * The variable by which the Docker image changes the default of `--listen`, because a container's loopback address is
 * unreachable through a published port. `CARILLON_LISTEN` would not do, because it overrides a config file. Not public.
 */
export const imageListenVariable = '_CARILLON_IMAGE_LISTEN'

/** Returns the path of the configuration file, or '' if there is none. */
export const findConfigFile = (flags: ParsedFlags, environment: Environment): string =>
  flags.config ?? environment.CARILLON_CONFIG ?? ''

/**
 * True if a value is empty, like the option's default. It then sets nothing, and so does not override a lower source:
 * an unset variable in a shell or in Compose must not switch off a setting of the file.
 */
const isBlank = ({ name, value }: Setting): boolean => String(value) === '' && String(specOf(name).default) === ''

/** Returns the settings of each source, in rising priority: the image, the file, the environment, the flags. */
const readLayers = (flags: ParsedFlags, environment: Environment): readonly (readonly Setting[])[] => {
  refuseMisspeltVariables(environment)
  const file = findConfigFile(flags, environment)
  const config = file === '' ? {} : readConfig(file)
  const readVariable = (name: OptionName): Setting => {
    const source = toVariableName(name)
    const text = environment[source]
    return { name, source, value: text === undefined ? undefined : parseValue(name, text, source) }
  }
  return [
    [{ name: 'listen' as const, source: 'the image', value: environment[imageListenVariable] }],
    optionNames.map((name) => ({ name, source: file, value: config[name] })),
    optionNames.map(readVariable),
    optionNames.map((name) => ({ name, source: `--${toKebabCase(name)}`, value: flags[name] })),
  ].map((layer) => layer.filter((setting) => setting.value !== undefined && !isBlank(setting)))
}

/**
 * True if both settings set the same option. A secret may be given directly or as a file, such as `secret` and
 * `secretFile`. Either form overrides both forms from a source of lower priority. But `apiKey` never overrides the key
 * file, because a backend keeps its own, limited key in the same variable.
 */
const isSameOption = (a: Setting, b: Setting): boolean =>
  a.name === b.name || (!a.name.startsWith('apiKey') && a.name.replace(/File$/, '') === b.name.replace(/File$/, ''))

/** Combines the sources: flags override variables, which override the file. Missing options are left out. */
const mergeLayers = (flags: ParsedFlags, environment: Environment): readonly Setting[] =>
  readLayers(flags, environment).reduce((lower, layer) => [
    ...lower.filter((old) => !layer.some((setting) => isSameOption(old, setting))),
    ...layer,
  ])

export const readOptions = (flags: ParsedFlags, environment: Environment): Partial<Options> =>
  Object.fromEntries(mergeLayers(flags, environment).map(({ name, value }) => [name, value]))

/** Returns, for each option that was set, the flag, variable or file that set it. */
export const listSources = (flags: ParsedFlags, environment: Environment): ReadonlyMap<OptionName, string> =>
  new Map(mergeLayers(flags, environment).map(({ name, source }) => [name, source]))

export interface Reload {
  /** The options that apply after the reload. */
  readonly options: Options
  /** The options that have changed and take effect immediately. */
  readonly applied: readonly OptionName[]
  /** The options that have changed but take effect only after a restart. */
  readonly pendingRestart: readonly OptionName[]
}

/**
 * Groups of TLS certificate options. A reload can replace the certificates of a group, but turning TLS on or off needs
 * a restart.
 */
const certificateGroups: readonly (readonly OptionName[])[] = [['tlsCert', 'tlsKey', 'peerCa'], ['jetstreamTlsCa']]

/** The options that need a restart if the node has started without its peer port. */
const peerOptions: readonly OptionName[] = ['secret', 'secretFile', 'join', 'quorum']

/**
 * Groups of related security options. A reload is refused if it would clear every option of a group that was in use,
 * because the configuration file may have been truncated by accident.
 */
const protections: readonly (readonly OptionName[])[] = [['secretFile', 'secret'], ['revokedTokens']]

/** Throws NodeError `bad_option` if the new options clear a whole group of `protections` that was in use. */
const checkProtectionsRemain = (before: Options, after: Options): void => {
  for (const names of protections) {
    const optionInUse = names.find((name) => before[name] !== '')
    if (optionInUse && names.every((name) => after[name] === ''))
      throw badOption(`${optionInUse} was removed, but disabling it requires a restart`)
  }
  if (before.apiKeyFile !== '' && after.apiKeyFile === '' && after.apiKey !== '')
    throw badOption(
      'apiKeyFile was removed, which would give CARILLON_API_KEY all permissions: that requires a restart',
    )
}

/** Removes the credentials (`user:password@`) from each URL in a comma-separated list. */
const withoutLogins = (servers: string): string => servers.replace(/[^/,]*@/g, '')

/**
 * Compares the old and the new options, and returns which changes a running node can apply. Throws NodeError
 * `bad_option` if the resulting mix of old and new options is invalid, or if the cluster secret or the list of revoked
 * tokens would be removed.
 */
export const planReload = (before: Options, after: Options): Reload => {
  const changed = optionNames.filter((name) => JSON.stringify(before[name]) !== JSON.stringify(after[name]))
  const isTurnedOnOrOff = (name: OptionName): boolean => {
    const wasSet = before[name] !== ''
    const isSet = after[name] !== ''
    return wasSet !== isSet
  }
  const toggledTlsOptions = certificateGroups.filter((group) => group.some(isTurnedOnOrOff)).flat()
  const opensPeerPort = withholdsPeerPort(before) && !withholdsPeerPort(after)
  const canApply = (name: OptionName): boolean => {
    if (opensPeerPort && peerOptions.includes(name)) return false
    // A running node can change the credentials in the URLs of its NATS servers, but not the servers themselves.
    if (name === 'jetstream') return withoutLogins(before.jetstream) === withoutLogins(after.jetstream)
    return specOf(name).reload === true && !toggledTlsOptions.includes(name)
  }
  const applied = changed.filter(canApply)
  const pendingRestart = changed.filter((name) => !canApply(name))

  checkProtectionsRemain(before, after)
  try {
    const newValues = Object.fromEntries(applied.map((name) => [name, after[name]]))
    const options = resolveOptions({ ...before, ...newValues })
    return { options, applied, pendingRestart }
  } catch (error) {
    throw badOption(`${pendingRestart.join(', ')} can change only at a restart; until then, ${getErrorMessage(error)}`)
  }
}

/**
 * The options that users cannot pass to `carillon cluster`, because it sets them for each node or does not support
 * them.
 */
export const clusterOptions: readonly OptionName[] = [
  'listen',
  'peerListen',
  'advertise',
  'url',
  'adminListen',
  'healthListen',
  'tlsCert',
  'tlsKey',
  'peerCa',
  'join',
  'name',
  'secret',
  'secretFile',
  'insecure',
]
