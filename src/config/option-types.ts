import { isOrigin } from '../http/access/cors.js'
import { trytondOf } from '../protocols/tryton/authenticator.js'
import { isNetwork, parseAddress } from '../runtime/address.js'
import type { Spec } from './option-spec.js'

/** The type in `Options` of each kind of option. */
export interface Kinds {
  text: string
  address: string
  addresses: readonly string[]
  url: string
  origins: readonly string[]
  hosts: readonly string[]
  databases: readonly string[]
  networks: readonly string[]
  servers: string
  word: string
  auth: string
  flag: boolean
  count: number
  bytes: number
  seconds: number
  choice: string
  processes: number | 'auto'
}

const isText = (value: unknown): value is string => typeof value === 'string'

const isAddress = (value: unknown): boolean => isText(value) && parseAddress(value) !== undefined

/** True if the URL contains a user name or password. */
export const hasCredentials = (value: unknown): boolean => isText(value) && /^[^/?#]*\/\/[^/?#]*@/.test(value)

/** Refuses URLs with a password, because `fetch` refuses them, too. */
const isUrl = (value: unknown, spec: Spec): boolean =>
  isText(value) &&
  inRange(value.length, spec) &&
  URL.canParse(value) &&
  /^https?:$/.test(new URL(value).protocol) &&
  !hasCredentials(value)

/** True for a PostgreSQL URL with a database name. Clients use the same name in their path. */
const isDatabase = (value: unknown): boolean => {
  if (!isText(value) || !URL.canParse(value)) return false
  const { protocol, pathname } = new URL(value)
  return /^postgres(?:ql)?:$/.test(protocol) && /^\/[^/]+$/.test(pathname)
}

/** True for a list of NATS servers in the form that NATS clients accept. */
const isServers = (value: unknown, spec: Spec): boolean =>
  isText(value) &&
  inRange(value.length, spec) &&
  /^(?:nats|tls):\/\//.test(value) &&
  value.split(',').every((each) => {
    const text = each.includes('://') ? each : `nats://${each}`
    return URL.canParse(text) && /^(?:nats|tls):$/.test(new URL(text).protocol) && new URL(text).hostname !== ''
  })

const isWord = (value: unknown, spec: Spec): boolean =>
  isText(value) && inRange(value.length, spec) && /^[\w-]+$/.test(value)

const isAuth = (value: unknown): boolean =>
  isText(value) &&
  (value === 'none' || value === 'jwt' || isUrl(trytondOf(value), { kind: 'url', default: '', max: 2048, help: '' }))

const inRange = (value: unknown, { min = 0, max = Number.MAX_SAFE_INTEGER }: Spec): boolean =>
  typeof value === 'number' && value >= min && value <= max

const isInteger = (value: unknown, spec: Spec): boolean => Number.isSafeInteger(value) && inRange(value, spec)

const isListOf = (value: unknown, holds: (item: unknown) => boolean): boolean =>
  Array.isArray(value) && value.every(holds)

const range = ({ min = 0, max }: Spec): string => `from ${min} to ${max}`

interface Kind {
  holds(value: unknown, spec: Spec): boolean
  /** Returns the end of the error message that begins with `must be`. */
  rule(spec: Spec): string
}

export const addressForm = 'host:port or [IPv6]:port'

export const kinds: { readonly [Name in keyof Kinds]: Kind } = {
  text: {
    holds: (value, spec) => isText(value) && inRange(value.length, spec),
    rule: (spec) => (spec.max === undefined ? 'text' : `text, ${range(spec)} characters long`),
  },
  address: { holds: isAddress, rule: () => addressForm },
  addresses: { holds: (value) => isListOf(value, isAddress), rule: () => `a list of ${addressForm}` },
  url: {
    holds: isUrl,
    rule: ({ max }) =>
      `an http:// or https:// URL${max === undefined ? '' : ` of at most ${max} characters`}, without a password`,
  },
  origins: {
    holds: (value) => isListOf(value, (item) => isText(item) && isOrigin(item)),
    rule: () => 'a list of origins such as https://example.org or http://localhost:*, or *',
  },
  hosts: {
    holds: (value) =>
      isListOf(value, (item) => isText(item) && (item === '*' || /^[a-z0-9_-]+(?:\.[a-z0-9_-]+)*$/.test(item))),
    rule: () => 'a list of host names such as push.example.org, in lower case and without a port, or *',
  },
  networks: {
    holds: (value) => isListOf(value, (item) => isText(item) && isNetwork(item)),
    rule: () => 'a list of addresses or networks such as 10.0.0.0/8',
  },
  databases: {
    holds: (value) => isListOf(value, isDatabase),
    rule: () => 'a list of URLs such as postgresql://user@host/database',
  },
  servers: { holds: isServers, rule: () => 'nats://host:port,… or tls://host:port,…' },
  word: { holds: isWord, rule: (spec) => `${range(spec)} letters, digits, - or _` },
  auth: { holds: isAuth, rule: () => 'none, jwt, or trytond=URL' },
  flag: { holds: (value) => typeof value === 'boolean', rule: () => 'true or false' },
  count: { holds: isInteger, rule: (spec) => `a whole number ${range(spec)}` },
  bytes: { holds: isInteger, rule: (spec) => `a whole number of bytes ${range(spec)}` },
  seconds: { holds: inRange, rule: (spec) => `a number of seconds ${range(spec)}` },
  choice: {
    holds: (value, spec) => isText(value) && (spec.choices ?? []).includes(value),
    rule: (spec) => `one of ${(spec.choices ?? []).join(', ')}`,
  },
  processes: {
    holds: (value, spec) => value === 'auto' || isInteger(value, spec),
    rule: (spec) => `auto or a whole number ${range(spec)}`,
  },
}
