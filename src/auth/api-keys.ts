import { createHash } from 'node:crypto'
import { BusError } from '../core/errors.js'
import { type Claims, Permissions } from './permissions.js'

export const digestOf = (text: string): Buffer => createHash('sha256').update(text).digest()

/** The key of a trusted backend, and what it permits. */
export class ApiKey extends Permissions {
  readonly isServer = true
  readonly digest: Buffer
  /** Admitted requests since the last reload. */
  uses = 0

  constructor(
    /** The line of the file, to find the same key after a reload. */
    readonly line: string,
    key: string,
    claims: Claims,
  ) {
    super(claims)
    this.digest = digestOf(key)
  }
}

const lists = ['databases', 'publish', 'subscribe'] as const

/** A setting inside a value would not count, and a key without settings may do everything. */
const hiddenSetting = /[,;#=](?:databases|publish|subscribe|name)=|^name=.*[,;#]admin\b/

const refuse = (rule: string): never => {
  throw new BusError('bad_option', rule)
}

const claimsOf = (settings: readonly string[]): Claims => {
  const claims: { [name: string]: unknown } = {}
  for (const setting of settings) {
    const [name = '', value] = setting.split(/=(.*)/s)
    const isList = (lists as readonly string[]).includes(name)
    const isKnown = value === undefined ? name === 'admin' : value !== '' && (isList || name === 'name')
    if (!isKnown)
      refuse(
        'may name databases=LIST, publish=LIST, subscribe=LIST, admin and name=TEXT after the key, and nothing else',
      )
    if (hiddenSetting.test(setting)) refuse(`has another setting inside ${name}: separate settings by spaces`)
    if (claims[name] !== undefined) refuse(`names ${name} twice`)
    claims[name] = isList ? value?.split(',') : (value ?? true)
  }
  return claims
}

/**
 * Reads a line such as `KEY name=shop databases=shop publish=orders:*,news`. A key alone may do everything. Throws
 * BusError `bad_option` with the end of a sentence that begins with the line.
 */
export const readApiKey = (line: string): ApiKey => {
  const [key = '', ...settings] = line.trim().split(/\s+/)
  const { name, ...claims } = claimsOf(settings)
  const sub = name === undefined ? {} : { sub: `api-key:${name}` }
  const isLimited = Object.keys(claims).length > 0
  const namesRight = claims.publish !== undefined || claims.subscribe !== undefined || claims.admin !== undefined
  const everything = { publish: '*', subscribe: '*', ...(isLimited ? {} : { admin: true }) }
  return new ApiKey(line, key, { ...(namesRight ? {} : everything), ...claims, ...sub })
}
