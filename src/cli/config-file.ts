import { extname } from 'node:path'
import { parse as parseToml, TomlError } from 'smol-toml'
import { parse as parseYaml } from 'yaml'
import { didYouMean } from '../config/did-you-mean.js'
import { brokenRule, isSensitive, type OptionName, type Options, optionNames, specOf } from '../config/options.js'
import { messageOf } from '../runtime/error-message.js'
import { readTextSync } from '../runtime/text-file.js'
import { Failure, unreadableFile } from './failure.js'
import { kebab, parseOption } from './flags.js'

type Parser = (text: string) => unknown

const yaml: Parser = (text) => parseYaml(text, { prettyErrors: true })
const parsers = new Map<string, Parser>(
  Object.entries({ '.toml': parseToml, '.yaml': yaml, '.yml': yaml, '.json': yaml }),
)

/** Returns the first line of a parser's message, with the line number. */
const parserMessage = (error: unknown): string => {
  const message = messageOf(error).split('\n')[0] ?? ''
  return error instanceof TomlError ? `line ${error.line}: ${message}` : message
}

const read = (file: string): string => {
  try {
    return readTextSync(file)
  } catch (error) {
    throw unreadableFile(file, (error as NodeJS.ErrnoException).code)
  }
}

/** Returns ` line 3:` for the line that sets this key. Empty if it is not found, such as for a table. */
const lineOf = (key: string, text: string): string => {
  const lines = text.split('\n').map((line) => line.trimStart().replace(/^\[|^['"{\s]+/, ''))
  const index = lines.findIndex((line) => line.startsWith(key) && /^['"]?\s*[=:\]]/.test(line.slice(key.length)))
  return index < 0 ? '' : ` line ${index + 1}:`
}

const byKey = new Map(optionNames.map((name) => [kebab(name), name]))

/** `place` names the file and the line. */
const optionOf = (key: string, place: string): OptionName => {
  const name = byKey.get(key)
  if (!name) throw new Failure(2, `${place} ${key} is not an option${didYouMean(key, [...byKey.keys()])}`)
  if (!specOf(name).secret) return name
  throw new Failure(2, `${place} ${key} does not belong here, where many may read it: use ${key}-file`)
}

/** Parses text like the value of a flag, so that `64MiB` is a number and a list may be one text. */
const ownValue = (name: OptionName, value: unknown): unknown => {
  const own = Array.isArray(specOf(name).default) || typeof specOf(name).default !== 'string'
  return typeof value === 'string' && own ? parseOption(name, value) : value
}

/** Reads a TOML, YAML or JSON file whose keys are flags without dashes. Throws Failure 2 for errors. */
export const readConfig = (file: string): Partial<Options> => {
  const parse = parsers.get(extname(file))
  if (!parse) throw new Failure(2, `${file}: a configuration is a .toml, .yaml or .json file`)
  const text = read(file)
  let told: unknown
  try {
    told = parse(text) ?? {}
  } catch (error) {
    throw new Failure(2, `${file}: ${parserMessage(error)}`)
  }
  if (typeof told !== 'object' || told === null || Array.isArray(told)) {
    throw new Failure(2, `${file}: must hold options, each with its value`)
  }
  const given: { [name: string]: unknown } = {}
  for (const [key, raw] of Object.entries(told)) {
    const place = `${file}:${lineOf(key, text)}`
    const name = optionOf(key, place)
    const value = ownValue(name, raw)
    const rule = brokenRule(name, value)
    if (rule)
      throw new Failure(2, `${place} ${key} ${rule}${isSensitive(name, raw) ? '' : `, not ${JSON.stringify(raw)}`}`)
    given[name] = value
  }
  return given
}
