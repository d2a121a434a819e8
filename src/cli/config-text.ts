import { defaults, type OptionName, type Options, optionGroups, specOf } from '../config/options.js'
import { isPrivate, kebab, placeholderOf, shownValue, variableOf } from './flags.js'

const lineOf = (name: OptionName, value: unknown): string => `${kebab(name)} = ${JSON.stringify(value)}`

const limitsOf = (name: OptionName): string => {
  const { kind, min, max, choices } = specOf(name)
  if (choices) return choices.join(', ')
  if (max === undefined || !['count', 'bytes', 'seconds'].includes(kind)) return ''
  return `${shownValue(name, min ?? 0)} to ${shownValue(name, max)}`
}

const helpOf = (name: OptionName): string => `${specOf(name).help}${specOf(name).reload ? ' Reloaded.' : ''}`

/** Returns a configuration file with all defaults as comments. */
export const defaultConfig = (): string =>
  optionGroups
    .map(({ title, names }) => {
      const options = names
        .filter((name) => !specOf(name).secret)
        .map((name) => {
          const limits = limitsOf(name)
          return `# ${helpOf(name)}${limits === '' ? '' : ` (${limits})`}\n# ${lineOf(name, defaults[name])}\n`
        })
      return `# ${title}\n\n${options.join('\n')}`
    })
    .join('\n')

export type Sources = ReadonlyMap<OptionName, string>

/** Returns the effective options with their sources, without secrets. */
export const effectiveConfig = (options: Options, sources: Sources): string =>
  optionGroups
    .map(({ title, names }) => {
      const lines = names.map((name) => {
        const from = sources.get(name)
        const note = from === undefined ? '' : ` # ${from}`
        if (!isPrivate(name)) return `${lineOf(name, options[name])}${note}`
        return from === undefined ? `# ${kebab(name)}: none` : `# ${kebab(name)}: given${note.replace(' #', ',')}`
      })
      return `# ${title}\n${lines.join('\n')}\n`
    })
    .join('\n')

const cell = (text: string): string => text.replaceAll('|', '\\|').replaceAll('*', '\\*')

const rowOf = (name: OptionName): string => {
  const { secret, default: value } = specOf(name)
  const flag = secret ? `\`${variableOf(name)}\`` : `\`--${kebab(name)}\``
  const shown = typeof value === 'boolean' || Array.isArray(value) ? '' : shownValue(name, value as string | number)
  const unit = placeholderOf(name) === 'seconds' ? ' s' : ''
  return `| ${flag} | ${shown === '' ? '' : `${cell(shown)}${unit}`} | ${cell(limitsOf(name))} | ${cell(helpOf(name))} |`
}

/** The options that most deployments set. */
const common: readonly OptionName[] = [
  ...(['listen', 'name', 'workers', 'peerListen', 'join', 'secretFile', 'tlsCert', 'tlsKey'] as const),
  ...([
    'auth',
    'jwtSecretFile',
    'tokenFile',
    'corsOrigin',
    'trustProxy',
    'retentionCount',
    'retentionSeconds',
  ] as const),
]

const tableOf = (title: string, names: readonly OptionName[]): string =>
  `| ${title} | default | limits | |\n| --- | --- | --- | --- |\n${names.map(rowOf).join('\n')}\n`

const tablesOf = (isWanted: (name: OptionName) => boolean): readonly string[] =>
  optionGroups
    .filter(({ names }) => names.some(isWanted))
    .map(({ title, names }) => tableOf(title, names.filter(isWanted)))

/** Returns the tables of docs/options.md: common options first, then the others. */
export const optionTable = (): string =>
  [
    '## Common options\n',
    tableOf('Option', common),
    '## More options\n',
    ...tablesOf((name) => !common.includes(name) && !specOf(name).advanced),
    '## Advanced options\n',
    ...tablesOf((name) => specOf(name).advanced === true),
  ].join('\n')
