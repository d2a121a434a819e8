// The environment variables that set options, and the check that none of them is misspelt.
import { findSimilarName } from '../../shared/did-you-mean.js'
import { refuseOption } from '../../shared/errors.js'
import { limitsVariable } from './limits.js'
import { optionNames, toKebabCase } from './options.js'

export type Environment = { readonly [name: string]: string | undefined }

const prefix = 'CARILLON_'

/** Returns an option's environment variable: `retentionCount` becomes `CARILLON_RETENTION_COUNT`. */
export const toVariableName = (name: string): string => prefix + toKebabCase(name).replaceAll('-', '_').toUpperCase()

/** The variables that configure a node. */
const nodeVariables = [...optionNames, 'config'].map(toVariableName)

/** The variables that Carillon reads for other purposes. */
const otherVariables = ['CARILLON_SERVER', 'CARILLON_TENANT', 'CARILLON_TOKEN', limitsVariable]

/** Matches the variables that Kubernetes sets for each Service whose name begins with `carillon`. */
const injectedPattern = /_SERVICE_(?:HOST|PORT)|_PORT(?:$|_\d)/

/** Returns the names of the variables that look like Carillon's, but that nothing reads. */
export const listUnknownVariables = (environment: Environment): readonly string[] =>
  Object.keys(environment)
    .filter((name) => name.toUpperCase().startsWith(prefix) && !injectedPattern.test(name))
    .filter((name) => !nodeVariables.includes(name) && !otherVariables.includes(name))

/** A shorter name counts as misspelt only if it is about as long as the option's, unlike `WS_URL` and `JWKS_URL`. */
const longName = 10

/** Returns the variable that this unknown one nearly matches. The common prefix must not make names similar. */
const findIntended = (name: string): string | undefined => {
  const written = name.slice(prefix.length)
  const candidates = nodeVariables.map((each) => each.slice(prefix.length))
  const similar = findSimilarName(written, candidates)
  if (similar === undefined) return undefined
  const isClose = written.length >= longName || Math.abs(written.length - similar.length) <= 1
  return isClose ? prefix + similar : undefined
}

/** Throws NodeError `bad_option` for a variable that nearly matches an option. Users may have others of their own. */
export const refuseMisspeltVariables = (environment: Environment): void => {
  for (const name of listUnknownVariables(environment)) {
    const intended = findIntended(name)
    if (intended) refuseOption(`the variable ${name} is not an option; did you mean ${intended}? Rename or unset it`)
  }
}
