// The text form of API keys. Each line of the key file has a key, and then the settings that give it permissions.
import { refuseOption } from '../../shared/errors.js'
import type { RawClaims } from './permissions.js'

export interface ApiKeyLine {
  readonly key: string
  /** The settings of the line, as the claims of a token. */
  readonly claims: RawClaims
}

/** The settings of the key in `CARILLON_API_KEY`: every permission but `admin`. */
export const backendSettings = 'publish=* subscribe=* patterns occupancy revoke purge'

/** The settings of a key with every permission. */
export const adminSettings = `${backendSettings} admin`

const lists = ['tenants', 'publish', 'subscribe']
const switches = ['patterns', 'occupancy', 'revoke', 'purge', 'admin']
const permissions = ['publish', 'subscribe', 'occupancy', 'revoke', 'purge', 'admin']

/** Detects a missing space between two settings, as in `name=shop,tenants=shop`, which would hide the second one. */
const hiddenSetting = /[,;#=](?:tenants|publish|subscribe|name)=|^name=.*[,;#](?:admin|revoke|purge|occupancy)\b/

/** Matches the second half of a line that an editor has wrapped. As a key, it would be easy to guess. */
const startsWithSetting = /^(?:tenants|publish|subscribe|name)=/

/** Splits the value of a list such as `publish=a,b`. Throws NodeError `bad_option` for an item that matches nothing. */
const parseList = (name: string, value: string): readonly string[] => {
  const items = value.split(',')
  if (items.includes('')) refuseOption(`has an empty item in ${name}: write the list on one line, without spaces`)
  if (/["'“”‘’]/.test(value)) refuseOption(`has quotes in ${name}, which would be part of a name: remove them`)
  return items
}

/**
 * Converts the settings after an API key, such as `publish=a,b` or `admin`, to claims as a token would have them.
 * Throws NodeError `bad_option` for an unknown, repeated or malformed setting.
 */
const parseSettings = (settings: readonly string[]): RawClaims => {
  const claims: { [name: string]: unknown } = {}
  for (const setting of settings) {
    const [name = '', value] = setting.split(/=(.*)/s)
    const isList = lists.includes(name)
    const needsValue = isList || name === 'name'
    const isKnown = value === undefined ? switches.includes(name) : needsValue && value !== ''
    if (!isKnown)
      refuseOption(`may have only ${lists.join('=LIST, ')}=LIST, ${switches.join(', ')} and name=TEXT after the key`)
    if (hiddenSetting.test(setting)) refuseOption(`has another setting inside ${name}: separate settings by spaces`)
    if (claims[name] !== undefined) refuseOption(`names ${name} twice`)
    claims[name] = isList ? parseList(name, value ?? '') : (value ?? true)
  }
  return claims
}

/**
 * Parses a line such as `KEY name=shop tenants=shop publish=orders:*,news`. Throws NodeError `bad_option`, whose
 * message the caller prefixes with the file name and line number.
 */
export const parseApiKeyLine = (line: string): ApiKeyLine => {
  const [key = '', ...settings] = line.trim().split(/\s+/)
  if (startsWithSetting.test(key)) refuseOption('begins with a setting: put each key and all its settings on one line')

  const { name, ...claims } = parseSettings(settings)
  if (!permissions.some((permission) => permission in claims))
    refuseOption(
      `gives its key no permission: add only those that it needs, out of "${adminSettings}", on the same line`,
    )
  const sub = name === undefined ? 'api-key' : `api-key:${name}`
  return { key, claims: { ...claims, sub } }
}
