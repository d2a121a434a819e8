import { didYouMean } from '../config/did-you-mean.js'
import { type Options, optionNames, resolveOptions } from '../config/options.js'
import { missingForProduction } from '../config/production.js'
import { readSecrets } from '../config/secrets.js'
import { defaultConfig, effectiveConfig, optionTable } from './config-text.js'
import { Failure } from './failure.js'
import { type Environment, variableOf } from './flags.js'
import { type GivenFlags, givenOptions, sourcesOf } from './option-sources.js'
import { inWords } from './start.js'
import { print, say } from './terminal.js'

/** Variables of commands and tests that are no node options. */
const otherVariables = ['CARILLON_SERVER', 'CARILLON_DATABASE', 'CARILLON_CONFIG']

/** Warns about unknown variables. They are no error, because users may have their own. */
const warnOfVariables = (environment: Environment): void => {
  const known = [...optionNames.map(variableOf), ...otherVariables]
  for (const name of Object.keys(environment)) {
    if (!name.startsWith('CARILLON_') || known.includes(name)) continue
    say(`carillon: ${name} is no variable that means anything here${didYouMean(name, known)}`)
  }
}

const checkedOptions = async (flags: GivenFlags): Promise<Options> => {
  try {
    const options = resolveOptions(givenOptions(flags, process.env))
    await readSecrets(options)
    return options
  } catch (error) {
    const failure = inWords(error)
    throw failure instanceof Failure ? new Failure(2, failure.message) : failure
  }
}

export interface ConfigFlags extends GivenFlags {
  readonly markdown?: boolean
  readonly production?: boolean
}

const checkForProduction = async (options: Options): Promise<void> => {
  const missing = missingForProduction(options)
  if (missing.length === 0) return
  await print(missing.map((each) => `- ${each}`).join('\n'))
  throw new Failure(1, `for production, ${missing.length} ${missing.length === 1 ? 'thing is' : 'things are'} missing`)
}

export const config = async (what: string, flags: ConfigFlags): Promise<void> => {
  if (what === 'default') {
    await print((flags.markdown ? optionTable() : defaultConfig()).trimEnd())
    return
  }
  const options = await checkedOptions(flags)
  warnOfVariables(process.env)
  if (what === 'show') {
    await print(effectiveConfig(options, sourcesOf(flags, process.env)).trimEnd())
    return
  }
  if (flags.production) await checkForProduction(options)
  say('carillon: this configuration is fine')
}
