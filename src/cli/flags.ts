import { Command, Help, type HelpConfiguration, InvalidArgumentError, Option } from 'commander'
import { parseJson } from '../client/core/failure.js'
import { type OptionName, optionGroups, optionNames, specOf } from '../config/options.js'
import { kebab } from '../config/sources.js'
import { brokenRule, bytesOf, kinds, numberOf, parseOption, secondsOf, splitList } from '../config/validate.js'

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

/** Terms up to this length share their line with the description. */
const termWidth = 26

/** Commander makes the first column as wide as the longest term, and stops wrapping when little room is left. */
export const helpLayout: HelpConfiguration = {
  padWidth: () => termWidth,
  formatItem(term, width, description, helper) {
    const format = (text: string): string => Help.prototype.formatItem.call(helper, text, width, description, helper)
    return term.length > width && description !== '' ? `  ${term}\n${format('')}` : format(term)
  },
}

/** Continues a long command on further lines, so that it fits 80 columns and can still be copied into a shell. */
const wrapExample = (line: string): string => line.replace(/(?=.{77})(.{1,74}) (?=--|\| |carillon )/g, '$1 \\\n    ')

/** Creates a command whose help begins with examples. */
export const commandOf = (name: string, examples: readonly string[]): Command =>
  new Command(name).addHelpText('before', `Examples:\n${examples.map((line) => `  $ ${wrapExample(line)}\n`).join('')}`)

export const configOption = new Option(
  '--config <file>',
  'file with options (TOML or JSON); flags and variables override it',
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
    if (!URL.canParse(url)) throw new InvalidArgumentError(`"${item}" is not a URL such as http://127.0.0.1:7400.`)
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

/** Parses a comma-separated list of whole numbers. */
export const numbersFrom =
  (min: number, max: number) =>
  (text: string): readonly number[] =>
    text.split(',').map(numberFrom(min, max, true))

/** Makes a flag repeatable. */
export const collect = (text: string, earlier: readonly string[] = []): readonly string[] => [...earlier, text]

export const isObject = (json: string): boolean => {
  const value = parseJson(json)
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

export const objectFrom = (json: string): object => {
  if (isObject(json)) return JSON.parse(json)
  throw new InvalidArgumentError(`It must be a JSON object in single quotes, such as '{"name":"Ann"}'.`)
}

export const localServers = [7400, 7401, 7402].map((port) => `http://127.0.0.1:${port}`)

export const addServerFlags = (command: Command): Command =>
  command
    .addOption(
      new Option('--server <url,…>', 'URLs of nodes; most commands use the first that answers')
        .env('CARILLON_SERVER')
        .default(localServers, 'ports 7400 to 7402 of 127.0.0.1')
        .argParser(parseServers),
    )
    .addOption(new Option('--timeout <seconds>', 'how long to try').default(10).argParser(secondsFrom(0.1, 3600)))

export const databaseOption = new Option('--database <name>', 'database (tenant) of the channel')
  .env('CARILLON_DATABASE')
  .default('main')

/** Creates a command that uses channels of running servers. */
export const clientCommandOf = (name: string, examples: readonly string[]): Command =>
  addServerFlags(commandOf(name, examples)).addOption(databaseOption)
