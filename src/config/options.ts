import { type PeerOptions, peerDefaults } from '../backend/mesh/limits.js'
import type { MeshOptions } from '../backend/mesh/mesh.js'
import { BusError } from '../core/errors.js'
import { type HttpOptions, httpDefaults } from '../http/limits.js'
import { trytondOf } from '../protocols/tryton/authenticator.js'
import { type Address, isLoopback, parseAddress } from '../runtime/address.js'
import { didYouMean } from './did-you-mean.js'
import type { Spec } from './option-spec.js'
import { groups, table } from './option-table.js'
import { addressForm, hasCredentials, type Kinds, kinds } from './option-types.js'

export type { Spec } from './option-spec.js'
export type { Kinds } from './option-types.js'

export type OptionName = keyof typeof table

type Value<S extends Spec> = S extends { readonly choices: readonly (infer Choice)[] } ? Choice : Kinds[S['kind']]

/**
 * All options of a node. Times are in seconds, sizes in bytes. An empty string means that the node computes the
 * value.
 */
export type Options = { readonly [Name in OptionName]: Value<(typeof table)[Name]> }

export const optionNames = Object.keys(table) as readonly OptionName[]

export const specOf = (name: OptionName): Spec => table[name]

export const defaults = Object.fromEntries(optionNames.map((name) => [name, table[name].default])) as unknown as Options

/** The headings of `--help`, each with its options. */
export const optionGroups = Object.entries(groups).map(([title, group]) => ({
  title,
  names: Object.keys(group) as readonly OptionName[],
}))

export const isWildcard = (host: string): boolean => host === '0.0.0.0' || host === '::'

/** Returns the rule that the value breaks (`must be …`), or undefined if the value is valid. */
export const brokenRule = (name: OptionName, value: unknown): string | undefined => {
  const spec: Spec = table[name]
  if (spec.blank && value === '') return undefined
  const kind = kinds[spec.kind]
  return kind.holds(value, spec) ? undefined : `must be ${kind.rule(spec)}`
}

const refuse = (name: string, rule: string): never => {
  throw new BusError('bad_option', `${name} ${rule}`)
}

/** True if messages must not repeat the value, because messages are logged. */
export const isSensitive = (name: OptionName, value: unknown): boolean =>
  specOf(name).secret === true || specOf(name).masked === true || hasCredentials(value)

const displayed = (name: OptionName, value: unknown): string =>
  isSensitive(name, value) ? 'what was given' : (JSON.stringify(value) ?? String(value))

/** Parses an address that has already been checked. */
export const addressOf = (text: string): Address =>
  parseAddress(text) ?? refuse('address', `must be ${addressForm}, not ${text}`)

/** Returns the peer address. Nodes on JetStream have none. */
const peerOf = ({ jetstream, peerListen }: Options): Address | undefined =>
  jetstream === '' ? parseAddress(peerListen) : undefined

/** Refuses options that would give everyone access by accident. */
const refuseOpenAccess = (options: Options): void => {
  const [client, peer] = [parseAddress(options.listen), peerOf(options)]
  if (client && !isLoopback(client.host) && !options.insecure && options.auth === 'none') {
    const advice = 'require tokens with --auth jwt, listen on 127.0.0.1 behind a proxy, or accept it with --insecure'
    refuse('listen', `${options.listen} is open to other machines, and everyone may publish and read: ${advice}`)
  }
  if (options.auth === 'none' && (options.token !== '' || options.tokenFile !== '')) {
    refuse('tokenFile', 'and token (CARILLON_TOKEN) have no effect without --auth: everyone may publish')
  }
  if (options.auth === 'none' && options.auditLog !== '')
    refuse('auditLog', 'has no effect without --auth: everyone may publish')
  if (options.token !== '' && options.tokenFile !== '') refuse('tokenFile', 'and token exclude each other')
  if (options.proxies > 0 && options.trustProxy.length > 0) refuse('proxies', 'and trustProxy exclude each other')
  if (options.secret !== '' && options.secretFile !== '') refuse('secretFile', 'and secret exclude each other')
  if (peer && !isLoopback(peer.host) && options.secret === '' && options.secretFile === '' && options.peerCa === '') {
    const advice = 'create one with "openssl rand -base64 32 > secret" and give each node --secret-file secret'
    refuse('peerListen', `${options.peerListen} is open to other machines, and needs a secret: ${advice}`)
  }
  if (peer && isWildcard(peer.host) && options.advertise === '') {
    refuse('advertise', `must say where other nodes reach this one, since peerListen is ${options.peerListen}`)
  }
}

const refuseIncompleteTls = ({ tlsCert, tlsKey, peerCa }: Options): void => {
  if ((tlsCert === '') !== (tlsKey === ''))
    refuse('tlsCert', 'and tlsKey need each other: give both --tls-cert and --tls-key')
  if (peerCa !== '' && tlsCert === '')
    refuse('peerCa', 'needs tlsCert and tlsKey: peers prove themselves to each other')
}

const jwtKeys = ['jwtSecret', 'jwtSecretFile', 'jwtKeyFile', 'jwksUrl'] as const

/** Allows only one source of keys, so that a token cannot choose the key that verifies it. */
const refuseMissingKeys = (options: Options): void => {
  const given = jwtKeys.filter((name) => options[name] !== '')
  const [first, second] = given
  if (options.auth !== 'jwt') {
    if (first) refuse(first, 'has no effect without --auth jwt')
    if (options.revokedTokens !== '') refuse('revokedTokens', 'has no effect without --auth jwt')
  } else if (second) refuse(second, `and ${first} exclude each other`)
  else if (!first) {
    const ways = '--jwt-secret-file, --jwt-key-file or --jwks-url'
    refuse('auth', `jwt needs a key that signs tokens: give ${ways}; "carillon token" signs tokens for trials`)
  }
}

/** The first limit must not be smaller than the second. Otherwise it refuses what the second one allows. */
const notLess: readonly (readonly [OptionName, OptionName])[] = [
  ['maxBatchBytes', 'maxMessageBytes'],
  ['maxInboundBytes', 'maxBatchBytes'],
  ['maxUnacknowledgedBytes', 'maxMessageBytes'],
  ['retentionBytes', 'maxMessageBytes'],
  ['bodyTimeout', 'headerTimeout'],
  ['suspectTimeout', 'heartbeat'],
]

const refuseContradictions = (options: Options): void => {
  const { jetstream, join, observe, workers, jetstreamRetentionSeconds: keptSeconds, retentionSeconds } = options
  if (jetstream !== '' && join.length > 0)
    refuse('join', 'has no effect with jetstream (--jetstream): nodes on JetStream have no peers')
  if (observe.length > 0 && join.length > 0)
    refuse('observe', 'and join exclude each other: a node follows a cluster or is a member of it')
  if (observe.length > 0 && jetstream !== '')
    refuse('observe', 'has no effect with jetstream (--jetstream): every node follows the streams there')
  if (workers !== 0 && jetstream !== '')
    refuse('workers', 'has no effect with jetstream (--jetstream): start further nodes on other ports instead')
  if (keptSeconds > 0 && keptSeconds < retentionSeconds)
    refuse(
      'jetstreamRetentionSeconds',
      `must be 0, or at least retentionSeconds, which is ${retentionSeconds}; it is ${keptSeconds}`,
    )
  for (const [more, less] of notLess) {
    if (Number(options[more]) >= Number(options[less])) continue
    refuse(more, `must not be less than ${less}, which is ${options[less]}; it is ${options[more]}`)
  }
}

/** Fills in the defaults and checks all options. Throws BusError `bad_option` with option, rule and value. */
export const resolveOptions = (given: Partial<Options>): Options => {
  const options: { [name: string]: unknown } = { ...defaults }
  for (const [name, value] of Object.entries(given)) {
    if (value === undefined) continue
    if (!Object.hasOwn(table, name))
      refuse(name, `is not an option${didYouMean(name, optionNames) || `; there are ${optionNames.join(', ')}`}`)
    const rule = brokenRule(name as OptionName, value)
    if (rule) refuse(name, `${rule}, not ${displayed(name as OptionName, value)}`)
    options[name] = value
  }
  refuseOpenAccess(options as unknown as Options)
  refuseIncompleteTls(options as unknown as Options)
  refuseMissingKeys(options as unknown as Options)
  refuseContradictions(options as unknown as Options)
  return options as unknown as Options
}

/** Converts seconds to milliseconds, rounded to microseconds to remove floating-point errors. */
const msOf = (seconds: number): number => Math.round(seconds * 1e6) / 1000

/** Returns the limits of one part of the node: its defaults, replaced by the options that set them. */
export const limitsFor = <Limits extends object>(
  part: 'core' | 'http' | 'peer',
  partDefaults: Limits,
  options: Options,
): Limits => {
  const set: { [limit: string]: unknown } = {}
  for (const name of optionNames) {
    const spec = specOf(name)
    const limit = spec[part]
    const value = options[name]
    if (limit !== undefined) set[limit] = spec.kind === 'seconds' ? msOf(Number(value)) : value
  }
  return { ...partDefaults, ...set }
}

/** Trusted by default with trytond, because Tryton clients often reach a node through a proxy on the same machine. */
const localProxies = ['127.0.0.0/8', '::1']

/** Returns the limits of the client port. */
export const httpLimitsFor = (options: Options): HttpOptions => {
  const { allowedHosts, ...others } = limitsFor('http', httpDefaults, options)
  const own = options.url === '' ? [] : [new URL(options.url).hostname]
  const requestMemoryBytes = Math.max(others.requestMemoryBytes, options.maxMemory / 4)
  const limits = { ...others, requestMemoryBytes, allowedHosts: [...allowedHosts, ...own] }
  const isLocal = trytondOf(options.auth) !== undefined && limits.trustedProxies.length === 0 && limits.proxyCount === 0
  return isLocal ? { ...limits, trustedProxies: localProxies } : limits
}

/** Bytes of a frame between nodes that are not message data. */
const frameSlack = 2 ** 20

/**
 * Returns the limits of the peer port. A frame must have room for the largest message, or it could not be replicated.
 */
export const peerLimitsFor = (options: Options): PeerOptions => {
  const limits = limitsFor('peer', peerDefaults, options)
  const frameBytes = Math.max(limits.frameBytes, options.maxMessageBytes + frameSlack)
  return { ...limits, frameBytes, queueBytes: Math.max(limits.queueBytes, 2 * frameBytes) }
}

/** Returns the options of the links between nodes. */
export const meshOptionsFor = (options: Options): MeshOptions => ({
  cluster: options.cluster,
  join: options.join,
  observe: options.observe,
  listen: addressOf(options.peerListen),
  limits: peerLimitsFor(options),
})
