import { brokenRule, isSensitive, type OptionName, type Options, optionNames } from '../config/options.js'
import { readConfig } from './config-file.js'
import { Failure } from './failure.js'
import { type Environment, kebab, parseOption, variableOf } from './flags.js'

export interface GivenFlags {
  readonly config?: string
  readonly [name: string]: unknown
}

interface Layer {
  readonly source: (name: OptionName) => string
  readonly given: { readonly [name: string]: unknown }
}

/** Pairs of options for the same value. A stronger source replaces both. */
const ways: readonly (readonly [OptionName, OptionName])[] = [
  ['secret', 'secretFile'],
  ['token', 'tokenFile'],
  ['jwtSecret', 'jwtSecretFile'],
]

const fromEnvironment = (environment: Environment): { readonly [name: string]: unknown } => {
  const given: { [name: string]: unknown } = {}
  for (const name of optionNames) {
    const text = environment[variableOf(name)]
    if (text === undefined) continue
    const value = parseOption(name, text)
    const rule = brokenRule(name, value)
    if (rule) throw new Failure(2, `${variableOf(name)} ${rule}${isSensitive(name, text) ? '' : `, not "${text}"`}`)
    given[name] = value
  }
  return given
}

/** Returns all sources, the weakest first. */
const layersOf = (flags: GivenFlags, environment: Environment): readonly Layer[] => {
  const file = flags.config ?? environment.CARILLON_CONFIG
  const flagged = Object.fromEntries(
    optionNames.map((name) => [name, flags[name]]).filter(([, value]) => value !== undefined),
  )
  return [
    ...(file ? [{ source: () => file, given: readConfig(file) }] : []),
    { source: variableOf, given: fromEnvironment(environment) },
    { source: (name) => `--${kebab(name)}`, given: flagged },
  ]
}

const otherWays = (name: string): readonly OptionName[] =>
  ways.flatMap(([one, other]) => (one === name ? [other] : other === name ? [one] : []))

/** Combines the sources: flags override variables, which override the file. Missing options are left out. */
const combined = (flags: GivenFlags, environment: Environment) => {
  const options = new Map<OptionName, { readonly value: unknown; readonly source: string }>()
  for (const { source, given } of layersOf(flags, environment)) {
    const names = Object.keys(given) as OptionName[]
    for (const other of names.flatMap(otherWays)) options.delete(other)
    for (const name of names) options.set(name, { value: given[name], source: source(name) })
  }
  return [...options]
}

export const givenOptions = (flags: GivenFlags, environment: Environment): Partial<Options> =>
  Object.fromEntries(combined(flags, environment).map(([name, { value }]) => [name, value]))

/** Returns the source of each given option. */
export const sourcesOf = (flags: GivenFlags, environment: Environment): ReadonlyMap<OptionName, string> =>
  new Map(combined(flags, environment).map(([name, { source }]) => [name, source]))
