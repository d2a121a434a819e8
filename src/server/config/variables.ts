// The environment variables that set options, and the check that none of them is misspelt.
import { computeDistance, findSimilarName } from '../../shared/did-you-mean.js'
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

/** True if a name is a typo of an option's. `WS_URL` and `PUBLISH_URL` are none, but names of the user's own. */
const isTypo = (written: string, option: string): boolean => {
  const distance = computeDistance(written, option)
  if (written.length >= 14) return distance <= 3
  return distance <= 2 && Math.abs(written.length - option.length) <= 1
}

/** Returns the option that a name nearly matches. Both are without their common prefix, which would make them similar. */
const findIntended = (written: string): string | undefined => {
  const options = nodeVariables.map((each) => each.slice(prefix.length))
  const stem = written.replace(/_(?:FILE|PATH)$/, '')
  const withOtherSuffix = stem === written ? undefined : [`${stem}_FILE`, stem].find((name) => options.includes(name))
  const abbreviated = options.find(
    (option) => /_\w{3}/.test(written) && new RegExp(`^${RegExp.escape(written)}[A-Z]+$`).test(option),
  )
  const similar = findSimilarName(written, options)
  return withOtherSuffix ?? abbreviated ?? (similar && isTypo(written, similar) ? similar : undefined)
}

/** Throws NodeError `bad_option` for a variable that nearly matches an option. Users may have others of their own. */
export const refuseMisspeltVariables = (environment: Environment): void => {
  for (const name of listUnknownVariables(environment)) {
    const intended = findIntended(name.slice(prefix.length).toUpperCase())
    if (intended)
      refuseOption(`the variable ${name} is not an option; did you mean ${prefix}${intended}? Rename or unset it`)
  }
}
