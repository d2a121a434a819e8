import { type OptionName, type Options, optionNames, specOf } from './options.js'

export interface Reload {
  /** The options that apply after the reload. */
  readonly options: Options
  readonly taken: readonly OptionName[]
  /** Changed options that need a restart. */
  readonly left: readonly OptionName[]
  /** True if the ports keep their certificates, because the new options would turn TLS on or off. */
  readonly keepsTls: boolean
}

const tlsNames: readonly OptionName[] = ['tlsCert', 'tlsKey', 'peerCa']

/** True if TLS or mutual TLS would be turned on or off. An open port can only replace its certificate. */
const isOtherTls = (before: Options, after: Options): boolean =>
  tlsNames.some((name) => (before[name] === '') !== (after[name] === ''))

const differs = (before: Options, after: Options, name: OptionName): boolean =>
  JSON.stringify(before[name]) !== JSON.stringify(after[name])

/** Compares the old and new options and returns which changes a running node can apply. */
export const reloadOf = (before: Options, after: Options): Reload => {
  const changed = optionNames.filter((name) => differs(before, after, name))
  const fixed = isOtherTls(before, after) ? tlsNames : []
  const taken = changed.filter((name) => specOf(name).reload && !fixed.includes(name))
  const options = { ...before, ...Object.fromEntries(taken.map((name) => [name, after[name]])) }
  return { options, taken, left: changed.filter((name) => !taken.includes(name)), keepsTls: fixed.length > 0 }
}

/** Options that a process uses in place of the configured ones, such as the real port in place of port 0. */
export interface Overrides {
  /** The configuration at the start. */
  readonly configured: Options
  readonly used: Partial<Options>
}

/** Applies the overrides to options whose configuration has not changed, so that a reload reports no change. */
export const withOverrides = (options: Options, { configured, used }: Overrides): Options => {
  const kept = optionNames.filter((name) => name in used && !differs(configured, options, name))
  return { ...options, ...Object.fromEntries(kept.map((name) => [name, used[name]])) }
}
