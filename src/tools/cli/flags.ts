// Building blocks for the commands: flags generated from the table of options, parsers for flag values, and the layout
// of `--help`.
import { Command, Help, type HelpConfiguration, InvalidArgumentError, Option } from 'commander'
import { type OptionName, optionGroups, optionNames, specOf, toKebabCase } from '../../server/config/options.js'
import {
  findBrokenRule,
  isSensitive,
  kinds,
  parseBytes,
  parseNumber,
  parseOption,
  parseSeconds,
  refuse,
  splitList,
} from '../../server/config/validate.js'
import { readText } from '../../server/runtime/text-file.js'
import { NodeError } from '../../shared/errors.js'
import { parseJson } from '../../shared/parse-json.js'
import { CommandError } from './terminal.js'

/** Formats a number of bytes in the largest unit that divides it exactly, such as `64MiB`. */
const formatSize = (bytes: number): string => {
  if (bytes === 0) return '0'
  if (bytes % 2 ** 30 === 0) return `${bytes / 2 ** 30}GiB`
  if (bytes % 2 ** 20 === 0) return `${bytes / 2 ** 20}MiB`
  return bytes % 2 ** 10 === 0 ? `${bytes / 2 ** 10}KiB` : String(bytes)
}

export const choosePlaceholder = (name: OptionName): string => {
  const { kind, choices } = specOf(name)
  return choices?.join('|') ?? kinds[kind].placeholder
}

/** Formats an option's value for `--help` and the documents, for example 67108864 as `64MiB`. */
export const formatValue = (name: OptionName, value: string | number): string => {
  if (typeof value === 'string') return value
  return specOf(name).kind === 'bytes' ? formatSize(value) : String(value)
}

/** Returns the suffix ` (default: …)` for an option's help, or '' unless the default is a number or non-empty text. */
const formatDefault = (name: OptionName): string => {
  const { default: value } = specOf(name)
  const isShown = typeof value === 'number' || (typeof value === 'string' && value !== '')
  if (!isShown) return ''
  return ` (default: ${formatValue(name, value)})`
}

/** Examples that are appended to the error for an invalid value, to show which units the flag accepts. */
const samples: { readonly [kind: string]: string } = { seconds: ', such as 30 or 5m', bytes: ', such as 64MiB' }

/**
 * Creates the flag for an option. The flag has no default value, because that would override the environment and the
 * configuration file.
 */
const createFlag = (name: OptionName): Option => {
  const spec = specOf(name)
  const placeholder = choosePlaceholder(name)
  const flags = placeholder === '' ? `--${toKebabCase(name)}` : `--${toKebabCase(name)} <${placeholder}>`
  const option = new Option(flags, `${spec.help}${formatDefault(name)}`)
  if (spec.kind === 'flag') return option
  return option.argParser((text, earlier) => {
    const value = parseOption(name, text)
    const rule = findBrokenRule(name, value)
    // Commander's error would repeat the value.
    if (rule && isSensitive(name, text)) refuse(`--${toKebabCase(name)}`, rule)
    if (rule) throw new InvalidArgumentError(`It ${rule}${samples[spec.kind] ?? ''}.`)
    // Append to the earlier values if the option is a list, so that a list can be given by repeating the flag as well
    // as with commas.
    return Array.isArray(value) && Array.isArray(earlier) ? [...earlier, ...value] : value
  })
}

/** In `--help`, a flag or a command name of up to this many characters shares its line with its description. */
const termWidths = { flag: 26, command: 16 }

/**
 * A help layout with a fixed first column. By default, Commander widens that column to the longest flag, and then stops
 * wrapping descriptions. Each command is listed on one line, with its name and the first sentence of its description.
 */
export const helpLayout: HelpConfiguration = {
  padWidth: ({ parent }) => (parent ? termWidths.flag : termWidths.command),
  subcommandTerm: (command) => [command.name(), ...command.aliases()].join(', '),
  subcommandDescription: (command) => command.description().replace(/\.( .*)?$/, ''),
  formatItem(term, width, description, helper) {
    const format = (text: string): string => Help.prototype.formatItem.call(helper, text, width, description, helper)
    return term.length > width && description !== '' ? `  ${term}\n${format('')}` : format(term)
  },
}

/** Wraps a long example command with backslashes, so that it fits 80 columns and can still be pasted into a shell. */
const wrapExample = (line: string): string => line.replace(/(?=.{77})(.{1,74}) (?=--|\| |carillon )/g, '$1 \\\n    ')

/** Creates a command whose help ends with examples. */
export const createCommand = (name: string, examples: readonly string[]): Command =>
  new Command(name).addHelpText('after', `\nExamples:${examples.map((line) => `\n  $ ${wrapExample(line)}`).join('')}`)

export const configOption = new Option(
  '--config <file>',
  'config file (TOML or JSON); flags and environment variables override it',
).env('CARILLON_CONFIG')

/** Adds a flag for each of these options. Secrets get no flag, and advanced options are listed only by `--help-all`. */
export const addNodeFlags = (command: Command, wanted: readonly OptionName[] = optionNames): Command => {
  const advanced: Option[] = []
  for (const { title, names } of optionGroups) {
    for (const name of names.filter((each) => wanted.includes(each) && !specOf(each).secret)) {
      const option = createFlag(name).helpGroup(`${title}:`)
      if (specOf(name).advanced) advanced.push(option.hideHelp())
      command.addOption(option)
    }
  }
  command.option('--help-all', 'show help, including advanced options')
  return command.on('option:help-all', () => {
    for (const option of advanced) option.hidden = false
    command.help()
  })
}

/** Flags of all commands that connect to servers. */
export interface ServerFlags {
  readonly server: readonly string[]
  readonly tenant: string
  /** How long the command keeps trying, in seconds. */
  readonly timeout: number
}

/** Parses a comma-separated list of node URLs. Adds a missing `http://`, and removes trailing slashes. */
export const parseServers = (text: string): readonly string[] =>
  splitList(text).map((item) => {
    const url = /^https?:\/\//.test(item) ? item : `http://${item}`
    if (!URL.canParse(url)) throw new InvalidArgumentError(`"${item}" is not a URL such as http://127.0.0.1:7400.`)
    return url.replace(/\/+$/, '')
  })

/** Returns a flag parser that refuses values outside a range. `expected` describes the range in the error. */
const createRangeParser = (
  parse: (text: string) => number,
  min: number,
  max: number,
  whole: boolean,
  expected: string,
) => {
  return (text: string): number => {
    const value = parse(text)
    const isInRange = value >= min && value <= max
    if (isInRange && (!whole || Number.isInteger(value))) return value
    throw new InvalidArgumentError(`It must be ${expected}.`)
  }
}

export const numberParser = (min: number, max: number, whole: boolean) =>
  createRangeParser(parseNumber, min, max, whole, `a ${whole ? 'whole ' : ''}number from ${min} to ${max}`)

/** Returns a parser that converts a duration such as `90`, `500ms` or `5m` to seconds, and checks its range. */
export const secondsParser = (min: number, max: number) =>
  createRangeParser(parseSeconds, min, max, false, `a duration from ${min} to ${max} seconds${samples['seconds']}`)

/** Returns a parser that converts a size such as `200` or `4KiB` to bytes, and checks its range. */
export const bytesParser = (min: number, max: number) =>
  createRangeParser(parseBytes, min, max, true, `a whole number from ${min} to ${max} bytes, such as 200 or 4KiB`)

/** Returns a parser for a comma-separated list of integers within a range. */
export const numberListParser =
  (min: number, max: number) =>
  (text: string): readonly number[] =>
    text.split(',').map(numberParser(min, max, true))

/** Reads the text file whose path was given in a flag. Ends the command with an error if the file cannot be read. */
export const readFlagFile = (file: string): Promise<string> =>
  readText(file).catch((error: NodeJS.ErrnoException) => {
    throw new CommandError(1, error instanceof NodeError ? error.message : `cannot read ${file} (${error.code})`)
  })

/** A flag parser that collects the values of a repeated flag in a list. */
export const collect = (text: string, earlier: readonly string[] = []): readonly string[] => [...earlier, text]

export const isObject = (json: string): boolean => {
  const value = parseJson(json)
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

export const parseObjectFlag = (json: string): object => {
  if (isObject(json)) return JSON.parse(json)
  throw new InvalidArgumentError(`It must be a JSON object in single quotes, such as '{"name":"Ann"}'.`)
}

export const localServers = [7400, 7401, 7402].map((port) => `http://127.0.0.1:${port}`)

export const createServerOption = (help: string): Option =>
  new Option('--server <url,…>', help).env('CARILLON_SERVER').argParser(parseServers)

/** Adds the flags `--server` and `--timeout` to a command. `timeoutSeconds` is the default of `--timeout`. */
export const addServerFlags = (command: Command, timeoutSeconds = 10): Command =>
  command
    .addOption(createServerOption('URLs of the nodes').default(localServers, 'local ports 7400 to 7402'))
    .option('--timeout <seconds>', 'give up after this time', secondsParser(0.1, 3600), timeoutSeconds)

export const tenantOption = new Option('--tenant <name>', 'tenant to use').env('CARILLON_TENANT').default('main')

/** Creates a command that talks to running nodes, with the flags `--server`, `--timeout` and `--tenant`. */
export const createClientCommand = (name: string, examples: readonly string[]): Command =>
  addServerFlags(createCommand(name, examples)).addOption(tenantOption)
