import { Command, InvalidArgumentError, Option } from 'commander'
import {
  brokenRule,
  type Kinds,
  type OptionName,
  type Options,
  optionGroups,
  optionNames,
  specOf,
} from '../config/options.js'
import { type FaultKind, faultKinds } from '../verify/plan.js'

export type Environment = { readonly [name: string]: string | undefined }

/** retentionCount → retention-count */
export const kebab = (name: string): string => name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)

/** retentionCount → CARILLON_RETENTION_COUNT */
export const variableOf = (name: OptionName): string => `CARILLON_${kebab(name).replaceAll('-', '_').toUpperCase()}`

const same = (text: string): string => text

const splitList = (text: string): readonly string[] =>
  text
    .split(',')
    .map((item) => item.trim())
    .filter((item) => item !== '')

const numberOf = (text: string): number => (text.trim() === '' ? Number.NaN : Number(text))

const timeUnits = new Map(Object.entries({ ms: 0.001, '': 1, s: 1, m: 60, min: 60, h: 3600, d: 86_400 }))
const byteUnits = new Map(Object.entries({ '': 1, k: 1024, m: 2 ** 20, g: 2 ** 30 }))

/** Returns NaN for other text than a number and one of these units. */
const amountOf = (text: string, units: ReadonlyMap<string, number>): number => {
  const [, number, unit = ''] = /^(\d+(?:\.\d+)?)\s*([a-z]*)$/i.exec(text.trim()) ?? []
  return Number(number) * (units.get(unit.toLowerCase()) ?? Number.NaN)
}

/** 90, 1.5s, 500ms, 5m, 2h or 1d as seconds. */
const secondsOf = (text: string): number => amountOf(text, timeUnits)

/** 65536, 64k, 64KiB */
const bytesOf = (text: string): number => amountOf(text.trim().replace(/i?b$/i, ''), byteUnits)

const truths = new Map(Object.entries({ true: true, 1: true, yes: true, false: false, 0: false, no: false }))

/** Parsers and placeholders by kind. Invalid text becomes a value that breaks the option's rule. */
const kinds: { readonly [Name in keyof Kinds]: { parse(text: string): unknown; readonly placeholder: string } } = {
  text: { parse: same, placeholder: 'text' },
  address: { parse: same, placeholder: 'host:port' },
  addresses: { parse: splitList, placeholder: 'host:port,…' },
  url: { parse: same, placeholder: 'url' },
  origins: { parse: splitList, placeholder: 'origin,…' },
  hosts: { parse: splitList, placeholder: 'host,…' },
  networks: { parse: splitList, placeholder: 'network,…' },
  databases: { parse: splitList, placeholder: 'url,…' },
  servers: { parse: same, placeholder: 'nats://host:port,…' },
  word: { parse: same, placeholder: 'word' },
  auth: { parse: same, placeholder: 'none|jwt|trytond=url' },
  flag: { parse: (text) => truths.get(text.toLowerCase()), placeholder: '' },
  count: { parse: numberOf, placeholder: 'number' },
  bytes: { parse: bytesOf, placeholder: 'bytes' },
  seconds: { parse: secondsOf, placeholder: 'seconds' },
  choice: { parse: same, placeholder: 'word' },
  processes: { parse: (text) => (text === 'auto' ? text : numberOf(text)), placeholder: 'number|auto' },
}

export const parseOption = (name: OptionName, text: string): unknown => kinds[specOf(name).kind].parse(text)

const sizeOf = (bytes: number): string => {
  if (bytes % 2 ** 30 === 0 && bytes > 0) return `${bytes / 2 ** 30}GiB`
  if (bytes % 2 ** 20 === 0) return `${bytes / 2 ** 20}MiB`
  return bytes % 2 ** 10 === 0 ? `${bytes / 2 ** 10}KiB` : String(bytes)
}

export const placeholderOf = (name: OptionName): string => {
  const { kind, choices } = specOf(name)
  return choices?.join('|') ?? kinds[kind].placeholder
}

/** Formats a value for people. */
export const shownValue = (name: OptionName, value: string | number): string => {
  if (typeof value === 'string') return value
  return specOf(name).kind === 'bytes' ? sizeOf(value) : String(value)
}

const shownDefault = (name: OptionName): string => {
  const { default: value } = specOf(name)
  if (typeof value !== 'number' && (typeof value !== 'string' || value === '')) return ''
  return ` (${shownValue(name, value)})`
}

/** Added to errors, because these values take units. */
const samples: { readonly [kind: string]: string } = { seconds: ', such as 30 or 5m', bytes: ', such as 64MiB' }

/** Creates the flag for an option. It has no default, because a missing flag may come from the environment. */
const flagOf = (name: OptionName): Option => {
  const spec = specOf(name)
  const placeholder = placeholderOf(name)
  const flags = placeholder === '' ? `--${kebab(name)}` : `--${kebab(name)} <${placeholder}>`
  const option = new Option(flags, `${spec.help}${shownDefault(name)}`)
  if (spec.kind === 'flag') return option
  return option.argParser((text, earlier) => {
    const value = parseOption(name, text)
    const rule = brokenRule(name, value)
    if (rule) throw new InvalidArgumentError(`It ${rule}${samples[spec.kind] ?? ''}.`)
    // A list may be given with commas or by repeating the flag.
    return Array.isArray(value) && Array.isArray(earlier) ? [...earlier, ...value] : value
  })
}

/** Creates a command whose help begins with examples. */
export const commandOf = (name: string, examples: readonly string[]): Command =>
  new Command(name).addHelpText('before', `Examples:\n${examples.map((line) => `  $ ${line}\n`).join('')}`)

export const configOption = new Option(
  '--config <file>',
  'file with options (TOML or YAML); flags and variables override it',
).env('CARILLON_CONFIG')

/** Adds a flag for each of these options. Secrets have none, and only --help-all shows advanced ones. */
export const addNodeFlags = (command: Command, wanted: readonly OptionName[] = optionNames): Command => {
  const advanced: Option[] = []
  for (const { title, names } of optionGroups) {
    for (const name of names.filter((each) => wanted.includes(each) && !specOf(each).secret)) {
      const option = flagOf(name).helpGroup(`${title}:`)
      if (specOf(name).advanced) advanced.push(option.hideHelp())
      command.addOption(option)
    }
  }
  command.option('--help-all', 'show advanced options, too')
  return command.on('option:help-all', () => {
    for (const option of advanced) option.hidden = false
    command.help()
  })
}

/** True for options that must not be arguments, because every user can read the arguments of a process. */
export const isPrivate = (name: OptionName): boolean => specOf(name).secret === true || specOf(name).masked === true

/** Returns the options as arguments for a child process, without private ones. */
export const asArguments = (given: Partial<Options>): readonly string[] =>
  Object.entries(given).flatMap(([name, value]) => {
    if (isPrivate(name as OptionName)) return []
    if (typeof value === 'boolean') return value ? [`--${kebab(name)}`] : []
    return [`--${kebab(name)}`, Array.isArray(value) ? value.join(',') : String(value)]
  })

/** Returns the private options as environment variables. */
export const asVariables = (given: Partial<Options>): { readonly [name: string]: string } =>
  Object.fromEntries(
    Object.entries(given)
      .filter(([name]) => isPrivate(name as OptionName))
      .map(([name, value]) => [variableOf(name as OptionName), String(value)]),
  )

/** Flags of all commands that connect to servers. */
export interface ServerFlags {
  readonly server: readonly string[]
  readonly database: string
  /** Time limit in seconds. */
  readonly timeout: number
}

export const parseServers = (text: string): readonly string[] =>
  splitList(text).map((item) => {
    const url = /^https?:\/\//.test(item) ? item : `http://${item}`
    if (!URL.canParse(url)) throw new InvalidArgumentError(`"${item}" is no URL such as http://127.0.0.1:7400.`)
    return url.replace(/\/+$/, '')
  })

export const numberFrom =
  (min: number, max: number, whole: boolean) =>
  (text: string): number => {
    const value = numberOf(text)
    if (value >= min && value <= max && (!whole || Number.isInteger(value))) return value
    throw new InvalidArgumentError(`It must be a ${whole ? 'whole ' : ''}number from ${min} to ${max}.`)
  }

/** Parses a time such as `90`, `500ms` or `5m` into seconds. */
export const secondsFrom =
  (min: number, max: number) =>
  (text: string): number => {
    const value = secondsOf(text)
    if (value >= min && value <= max) return value
    throw new InvalidArgumentError(`It must be a time from ${min} to ${max} seconds, such as 30 or 5m.`)
  }

/** Parses a size such as `200` or `4KiB` into bytes. */
export const bytesFrom =
  (min: number, max: number) =>
  (text: string): number => {
    const value = bytesOf(text)
    if (value >= min && value <= max && Number.isInteger(value)) return value
    throw new InvalidArgumentError(`It must be a whole number from ${min} to ${max} bytes, such as 200 or 4KiB.`)
  }

/** Parses `all` or a comma-separated list of faults. */
export const faultsFrom = (text: string): readonly FaultKind[] => {
  const names = new Set(text === 'all' ? faultKinds : splitList(text))
  const kinds = faultKinds.filter((kind) => names.has(kind))
  if (kinds.length === names.size && kinds.length > 0) return kinds
  throw new InvalidArgumentError(`There are ${faultKinds.join(', ')}, and all.`)
}

/** Parses a comma-separated list of whole numbers. */
export const numbersFrom =
  (min: number, max: number) =>
  (text: string): readonly number[] =>
    text.split(',').map(numberFrom(min, max, true))

export const localServers = [7400, 7401, 7402].map((port) => `http://127.0.0.1:${port}`)

export const addServerFlags = (command: Command): Command =>
  command
    .addOption(
      new Option('--server <url,…>', 'URLs of nodes; the command uses any that answers')
        .env('CARILLON_SERVER')
        .default(localServers, localServers.join(','))
        .argParser(parseServers),
    )
    .addOption(new Option('--timeout <seconds>', 'how long to try').default(10).argParser(secondsFrom(0.1, 3600)))

export const databaseOption = new Option('--database <name>', 'database (tenant) of the channel')
  .env('CARILLON_DATABASE')
  .default('main')

/** Creates a command that uses channels of running servers. */
export const clientCommandOf = (name: string, examples: readonly string[]): Command =>
  addServerFlags(commandOf(name, examples)).addOption(databaseOption)

/** Options that `carillon cluster` sets for each node, or does not support, such as TLS. Users may set the others. */
export const clusterOptions: readonly OptionName[] = [
  'listen',
  'peerListen',
  'advertise',
  'url',
  'adminListen',
  'tlsCert',
  'tlsKey',
  'peerCa',
  'join',
  'name',
  'secret',
  'secretFile',
  'insecure',
]
