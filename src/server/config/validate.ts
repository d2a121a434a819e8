// Parses and checks the values of options, alone and in combination. `createNode` and the commands call
// `resolveOptions`, which either returns a complete and consistent set of options or throws an error that names the
// option and the rule. Combinations that would open a node to everyone by accident are refused.

import { patternName } from '../../core/channels/names.js'
import { parseRetentionRule, RetentionRules } from '../../core/channels/retention-rules.js'
import { computeMaxMembers } from '../../core/cluster/quorum.js'
import { coreDefaults, tracksOccupancy } from '../../core/options.js'
import { didYouMean } from '../../shared/did-you-mean.js'
import { refuseOption } from '../../shared/errors.js'
import { isOrigin } from '../http/access/cors.js'
import { type Address, isLoopback, isNetwork, parseAddress } from '../runtime/address.js'
import {
  defaults,
  hasStateFile,
  type OptionKind,
  type OptionName,
  type Options,
  optionNames,
  parseTrytondUrl,
  type Spec,
  specOf,
} from './options.js'
import { authenticatesPeers, refusePeers, secretAdvice, withholdsPeerPort } from './peer-port.js'

type Range = Pick<Spec, 'min' | 'max'>

/** Node.js itself needs about this much, so a lower `--memory-limit` is a mistake, such as a missing unit. */
const minMemoryLimitMib = 128

const isText = (value: unknown): value is string => typeof value === 'string'

const isAddress = (value: unknown): boolean => isText(value) && parseAddress(value) !== undefined

/** True if the URL contains a user name or password. */
const hasCredentials = (value: unknown): boolean => isText(value) && /^[^/?#]*\/\/[^/?#]*@/.test(value)

/** True for an HTTP or HTTPS URL. A URL with a password is refused here, because `fetch` would refuse it later. */
const isUrl = (value: unknown, range: Range): boolean =>
  isText(value) &&
  inRange(value.length, range) &&
  URL.canParse(value) &&
  /^https?:$/.test(new URL(value).protocol) &&
  !hasCredentials(value)

/** True for a PostgreSQL URL that includes a database name. Clients use that name in the path of their requests. */
const isDatabase = (value: string): boolean => {
  if (!URL.canParse(value)) return false
  const { protocol, pathname } = new URL(value)
  return /^postgres(?:ql)?:$/.test(protocol) && /^\/[^/]+$/.test(pathname)
}

/** True for a list of NATS servers in the form that NATS clients accept. */
const isServers = (value: unknown, range: Range): boolean =>
  isText(value) && inRange(value.length, range) && /^(?:nats|tls):\/\//.test(value) && value.split(',').every(isServer)

/** True for one NATS server. Its scheme may be left out. */
const isServer = (server: string): boolean => {
  const url = server.includes('://') ? server : `nats://${server}`
  if (!URL.canParse(url)) return false
  const { protocol, hostname } = new URL(url)
  return /^(?:nats|tls):$/.test(protocol) && hostname !== ''
}

const isWord = (value: unknown, range: Range): boolean =>
  isText(value) && inRange(value.length, range) && /^[\w-]+$/.test(value)

const isAuth = (value: unknown): boolean =>
  isText(value) && (value === 'none' || value === 'jwt' || isUrl(parseTrytondUrl(value), { max: 2048 }))

const inRange = (value: unknown, { min = 0, max = Number.MAX_SAFE_INTEGER }: Range): boolean =>
  typeof value === 'number' && value >= min && value <= max

const isInteger = (value: unknown, range: Range): boolean => Number.isSafeInteger(value) && inRange(value, range)

const isHost = (text: string): boolean => text === '*' || /^[a-z0-9_-]+(?:\.[a-z0-9_-]+)*$/.test(text)

/**
 * True for a channel pattern that has none of the signs of a mistyped list or rule: a comma, a space, a quote, or a
 * count after `=`. Such a pattern would silently match nothing. A `*` matches any of these characters in a name.
 */
const isPattern = (text: string): boolean => text !== '' && !/[\s,"'“”‘’]|;$|=(?:\d|newest)/.test(text)

const isRetentionRule = (text: string): boolean =>
  parseRetentionRule(text) !== undefined && isPattern(text.slice(0, text.lastIndexOf('=')))

const patternAdvice = 'each an item of its own, without spaces or quotes'

/** Converts true and false to the words of a choice between `on` and `off`. */
const normalizeChoice = (value: unknown): unknown => {
  const truth = truths.get(String(value).toLowerCase())
  if (truth === undefined) return value
  return truth ? 'on' : 'off'
}

/** Removes the final slash that an address has when it is copied from a browser. */
const normalizeOrigins = (value: unknown): unknown =>
  Array.isArray(value) ? value.map((each) => (isText(each) ? each.replace(/(?<=[^/])\/$/, '') : each)) : value

export const splitList = (text: string): readonly string[] =>
  text
    .split(',')
    .map((item) => item.trim())
    .filter((item) => item !== '')

export const parseNumber = (text: string): number => (text.trim() === '' ? Number.NaN : Number(text))

const timeUnits = new Map(Object.entries({ ms: 0.001, '': 1, s: 1, m: 60, min: 60, h: 3600, d: 86_400 }))
const byteUnits = new Map(Object.entries({ '': 1, k: 1024, m: 2 ** 20, g: 2 ** 30 }))

/** Parses a number followed by one of these units, and returns it in the base unit. Returns NaN for any other text. */
const parseAmount = (text: string, units: ReadonlyMap<string, number>): number => {
  const [, number, unit = ''] = /^(\d+(?:\.\d+)?)\s*([a-z]*)$/i.exec(text.trim()) ?? []
  return Number(number) * (units.get(unit.toLowerCase()) ?? Number.NaN)
}

/** Parses a duration such as 90, 1.5s, 500ms, 5m, 2h or 1d, and returns it in seconds. */
export const parseSeconds = (text: string): number => parseAmount(text, timeUnits)

/** Parses a size such as 65536, 64k or 64KiB, and returns it in bytes. */
export const parseBytes = (text: string): number => parseAmount(text.trim().replace(/i?b$/i, ''), byteUnits)

const truths = new Map(Object.entries({ true: true, 1: true, yes: true, false: false, 0: false, no: false }))

const range = ({ min = 0, max }: Range): string => `from ${min} to ${max}`

const addressForm = 'host:port or [IPv6]:port'

interface KindRules {
  /** The placeholder for the option's value in `--help`, such as `seconds`. */
  readonly placeholder: string
  /**
   * Converts the text of a flag or environment variable to an option value. This function must not throw: for invalid
   * text, it returns a value that the later validation (`isValid`) rejects.
   */
  parse?(text: string): unknown
  /** Converts another spelling of a value to the one that `isValid` accepts. Returns any other value as it is. */
  normalize?(value: unknown): unknown
  isValid(value: unknown, spec: Spec): boolean
  /** Describes the valid values, to complete the error message "… must be …". */
  rule(spec: Spec): string
}

/** Returns the rules for an option that is a list of strings. In a flag or variable, commas separate the items. */
const createListRules = (item: string, isValid: (item: string) => boolean, rule: string): KindRules => ({
  placeholder: `${item},…`,
  parse: splitList,
  isValid: (value) => Array.isArray(value) && value.every((each) => isText(each) && isValid(each)),
  rule: () => `a list of ${rule}`,
})

/** Returns the rules for an option that is a number within a range. */
const createNumberRules = (
  placeholder: string,
  parse: (text: string) => number,
  isValid: KindRules['isValid'],
  noun: string,
): KindRules => ({ placeholder, parse, isValid, rule: (spec) => `${noun} ${range(spec)}` })

export const kinds: { readonly [Name in OptionKind]: KindRules } = {
  text: {
    placeholder: 'text',
    isValid: (value, spec) => isText(value) && inRange(value.length, spec),
    rule: (spec) => (spec.max === undefined ? 'text' : `text, ${range(spec)} characters long`),
  },
  file: { placeholder: 'file', isValid: isText, rule: () => 'the path of a file' },
  word: { placeholder: 'word', isValid: isWord, rule: (spec) => `${range(spec)} letters, digits, - or _` },
  choice: {
    placeholder: 'word',
    normalize: normalizeChoice,
    isValid: (value, { choices = [] }) => isText(value) && choices.includes(value),
    rule: ({ choices = [] }) => `one of ${choices.join(', ')}`,
  },
  flag: {
    placeholder: '',
    parse: (text) => truths.get(text.toLowerCase()),
    isValid: (value) => typeof value === 'boolean',
    rule: () => 'true or false',
  },
  count: createNumberRules('number', parseNumber, isInteger, 'a whole number'),
  bytes: createNumberRules('bytes', parseBytes, isInteger, 'a whole number of bytes'),
  seconds: createNumberRules('seconds', parseSeconds, inRange, 'a number of seconds'),
  processes: {
    placeholder: 'number|auto',
    parse: (text) => (text === 'auto' ? text : parseNumber(text)),
    isValid: (value, spec) => value === 'auto' || isInteger(value, spec),
    rule: (spec) => `auto or a whole number ${range(spec)}`,
  },
  address: { placeholder: 'host:port', isValid: isAddress, rule: () => addressForm },
  url: {
    placeholder: 'url',
    isValid: isUrl,
    rule: ({ max }) => `an http:// or https:// URL of at most ${max} characters, without a password`,
  },
  servers: {
    placeholder: 'nats://host:port,…',
    isValid: isServers,
    rule: () => 'nats://host:port,… or tls://host:port,…',
  },
  auth: { placeholder: 'none|jwt|trytond=url', isValid: isAuth, rule: () => 'none, jwt, or trytond=URL' },
  addresses: createListRules('host:port', isAddress, addressForm),
  origins: {
    ...createListRules('origin', isOrigin, 'origins such as https://example.org or http://localhost:*, or *'),
    normalize: normalizeOrigins,
  },
  hosts: createListRules('host', isHost, 'host names such as push.example.org, in lower case and without a port, or *'),
  networks: createListRules('network', isNetwork, 'addresses or networks such as 10.0.0.0/8'),
  retentions: createListRules(
    'rule',
    isRetentionRule,
    `rules such as answer:*=100000, user:*=100:24h, state:*=newest, sensor:*=newest:30d or pos:*=ephemeral:30s, ${patternAdvice}`,
  ),
  patterns: createListRules('pattern', isPattern, `channel patterns such as feed:*, ${patternAdvice}`),
  database: {
    placeholder: 'url',
    isValid: (value) => isText(value) && isDatabase(value),
    rule: () => 'a URL such as postgresql://user@host/database, with any password percent-encoded',
  },
  databases: createListRules('url', isDatabase, 'URLs such as postgresql://user@host/database'),
}

/** Returns the usual spelling of an option's value, such as `off` for false. */
export const normalizeOption = (name: OptionName, value: unknown): unknown => {
  if (name === 'stateFile' && /^(?:off|false|none|no|0)$/i.test(String(value))) return 'off'
  const { normalize } = kinds[specOf(name).kind]
  return normalize ? normalize(value) : value
}

export const parseOption = (name: OptionName, text: string): unknown => {
  const { parse } = kinds[specOf(name).kind]
  return normalizeOption(name, parse ? parse(text) : text)
}

export const isWildcard = (host: string): boolean => host === '0.0.0.0' || host === '::'

/** Returns the rule that the value breaks (`must be …`), or undefined if the value is valid. */
export const findBrokenRule = (name: OptionName, value: unknown): string | undefined => {
  const spec = specOf(name)
  if (spec.blank && value === '') return undefined
  const kind = kinds[spec.kind]
  return kind.isValid(value, spec) ? undefined : `must be ${kind.rule(spec)}`
}

/** Throws NodeError `bad_option`. `subject` names what breaks the rule: an option, a variable or a file. */
export const refuse = (subject: string, rule: string): never => refuseOption(`${subject} ${rule}`)

/** True if the value is secret. Error messages must then not repeat it, because they are logged. */
export const isSensitive = (name: OptionName, value: unknown): boolean =>
  specOf(name).secret === true || specOf(name).masked === true || hasCredentials(value)

const formatValue = (name: OptionName, value: unknown): string =>
  isSensitive(name, value) ? 'what was given' : (JSON.stringify(value) ?? String(value))

/** Parses an address that has already been checked. */
export const checkAddress = (text: string): Address =>
  parseAddress(text) ?? refuse('address', `must be ${addressForm}, not ${text}`)

/** True if other machines can connect to this `host:port`, because its host is not a loopback address. */
export const isPublicAddress = (address: string): boolean => {
  const parsed = parseAddress(address)
  return parsed !== undefined && !isLoopback(parsed.host)
}

/** Returns the address on which the node listens for peers, or undefined on JetStream, where nodes have no peers. */
const peerOf = ({ jetstream, peerListen }: Options): Address | undefined =>
  jetstream === '' ? parseAddress(peerListen) : undefined

/**
 * Refuses options that would give everyone access by accident, such as a public port without authentication. Also
 * refuses conflicting access options, and a wildcard peer address without `--advertise`.
 */
const refuseOpenAccess = (options: Options): void => {
  const peer = peerOf(options)
  const isPeerPortPublic = peer !== undefined && !isLoopback(peer.host)
  const hasApiKeys = options.apiKey !== '' || options.apiKeyFile !== ''

  for (const [name, access] of Object.entries({ listen: 'publish and read', adminListen: 'read messages' })) {
    const address = options[name as 'listen' | 'adminListen']
    if (!isPublicAddress(address) || options.insecure || options.auth !== 'none') continue
    const advice = 'require tokens with --auth jwt, or accept that with --insecure'
    refuse(name, `${address} is open to other machines, and everyone may ${access}: ${advice}`)
  }
  if (options.auth === 'none' && hasApiKeys) {
    refuse(
      'apiKeyFile',
      'and apiKey (CARILLON_API_KEY) have no effect without --auth, so everyone may publish: add --auth jwt, or unset them',
    )
  }

  if (options.proxyHops > 0 && options.trustProxy.length > 0)
    refuse('proxyHops', 'and trustProxy are mutually exclusive')
  if (options.secret !== '' && options.secretFile !== '') refuse('secretFile', 'and secret are mutually exclusive')

  if (isPeerPortPublic && !authenticatesPeers(options))
    refuse('peerListen', `${options.peerListen} is open to other machines, and needs a secret: ${secretAdvice}`)
  if (withholdsPeerPort(options)) refusePeers(options)
  if (peer && isWildcard(peer.host) && options.advertise === '') {
    refuse(
      'advertise',
      `must be the address at which other nodes reach this node, since peerListen is ${options.peerListen}`,
    )
  }
}

/** Throws unless the TLS certificate and key are given together. `--peer-ca` requires both. */
const refuseIncompleteTls = ({ tlsCert, tlsKey, peerCa }: Options): void => {
  const hasCertificate = tlsCert !== ''
  const hasKey = tlsKey !== ''
  if (hasCertificate !== hasKey)
    refuse('tlsCert', 'and tlsKey must be set together: give both --tls-cert and --tls-key')
  if (peerCa !== '' && !hasCertificate)
    refuse('peerCa', 'needs tlsCert and tlsKey: nodes authenticate each other with their certificates')
}

/** Throws unless the webhook URL and secret are given together, and there is something to post. */
const refuseIncompleteWebhooks = (options: Options): void => {
  const { webhookUrl, webhookSecretFile, webhookChannels } = options
  const hasUrl = webhookUrl !== ''
  const hasSecret = webhookSecretFile !== ''
  if (hasUrl !== hasSecret) refuse('--webhook-url', 'and --webhook-secret-file must be set together')
  const postsMessages = webhookChannels.length > 0
  if (hasUrl && !postsMessages && !tracksOccupancy(options))
    refuse('--webhook-url', 'has no effect without --track-users or --track-channels, or --webhook-channels')
  if (postsMessages && !hasUrl) refuse('--webhook-channels', 'has no effect without --webhook-url')
}

/** Throws if all channels of a webhook's pattern are ephemeral. A pattern that also has other channels is useful. */
const refuseEphemeralWebhooks = ({ webhookChannels, channelRetention }: Options): void => {
  const rules = new RetentionRules({ ...coreDefaults, channelRetention })
  for (const pattern of webhookChannels) {
    if (rules.allOf('main', patternName(pattern)).some(({ kind }) => kind !== 'ephemeral')) continue
    const advice = 'remove the pattern, or give its channels another rule'
    refuse(
      '--webhook-channels',
      `${pattern} would post nothing, because --channel-retention makes it ephemeral: ${advice}`,
    )
  }
}

const jwtKeys = ['jwtSecret', 'jwtSecretFile', 'jwtKeyFile', 'jwksUrl'] as const

/**
 * With `--auth jwt`, requires exactly one source of the keys that verify tokens. With several sources, a forged token
 * could select the key that is used to verify it.
 */
const refuseMissingKeys = (options: Options): void => {
  if (options.auth !== 'jwt') return
  const [first, second] = jwtKeys.filter((name) => options[name] !== '')
  if (second) refuse(second, `and ${first} are mutually exclusive`)
  if (!first) {
    const keyOptions = '--jwt-secret-file, --jwt-key-file or --jwks-url'
    refuse('auth', `jwt needs a key that signs tokens: give ${keyOptions}; "carillon token" signs tokens for testing`)
  }
  if (first === 'jwksUrl' && options.jwtAudience === '')
    refuse(
      first,
      "needs --jwt-audience, because a provider signs other applications' tokens with the same keys: set it to the claim aud of your tokens",
    )
}

/** Throws if an option differs from its default, but only configures a feature that is off. */
const refuseIneffective = (options: Options): void => {
  const check = (isOn: boolean, flag: string, names: readonly OptionName[]): void => {
    const changed = names.find((name) => options[name] !== defaults[name])
    if (changed && !isOn) refuse(changed, `has no effect without ${flag}: add that, or remove this option`)
  }
  check(options.auth === 'jwt', '--auth jwt', [...jwtKeys, 'jwtIssuer', 'jwtAudience', 'revokedTokens'])
  check(options.jwksUrl !== '', '--jwks-url', ['jwksCacheTtl'])
  check(options.publishRate > 0, '--publish-rate', ['publishBurst'])
  const jetstreamOptions = optionNames.filter((name) => name.startsWith('jetstream'))
  check(options.jetstream !== '', '--jetstream', jetstreamOptions)
}

/**
 * Throws if options contradict each other, such as `--join` with `--jetstream`, or a batch limit below the message
 * limit.
 */
const refuseContradictions = (options: Options): void => {
  const { jetstream, join, observe, workers, jetstreamRetentionSeconds: streamSeconds, retentionSeconds } = options
  if (jetstream !== '' && join.length > 0)
    refuse('join', 'has no effect with jetstream (--jetstream): nodes on JetStream have no peers')
  if (observe.length > 0 && join.length > 0)
    refuse('observe', 'and join are mutually exclusive: a node follows a cluster or is a member of it')
  if (observe.length > 0 && jetstream !== '')
    refuse('observe', 'has no effect with jetstream (--jetstream): every node follows the streams there')
  if (options.quorum > 1 && jetstream !== '')
    refuse('quorum', 'has no effect with jetstream (--jetstream): the replicas of its streams need a majority')
  const joinCount = new Set(join).size
  if (options.quorum > 0 && joinCount > computeMaxMembers(options.quorum))
    refuse('quorum', `is too low for the ${joinCount} addresses of join (--join): remove it, so that a majority counts`)
  if (workers !== 0 && jetstream !== '')
    refuse('workers', 'has no effect with jetstream (--jetstream): start more nodes on other ports instead')
  const isMeshMember = jetstream === '' && observe.length === 0
  if (hasStateFile(options) && !isMeshMember)
    refuse(
      'stateFile',
      '(--state-file) must be removed with --jetstream or --observe: NATS or the members save the state',
    )

  if (streamSeconds > 0 && streamSeconds < retentionSeconds)
    refuse(
      'jetstreamRetentionSeconds',
      `must be 0, or at least retentionSeconds, which is ${retentionSeconds}; it is ${streamSeconds}`,
    )
  // `maxBatchBytes` and `retentionBytes` must each be at least `maxMessageBytes`, so that the largest allowed message
  // can be published and retained. A `retentionBytes` of 0 is chosen by the node.
  for (const name of ['maxBatchBytes', 'retentionBytes'] as const)
    if (options[name] > 0 && options[name] < options.maxMessageBytes)
      refuse(name, `must not be less than maxMessageBytes, which is ${options.maxMessageBytes}; it is ${options[name]}`)

  const { memoryLimit } = options
  if (memoryLimit > 0 && memoryLimit < minMemoryLimitMib * 2 ** 20)
    refuse('memoryLimit', `must be 0, or at least ${minMemoryLimitMib}MiB; it is ${memoryLimit} bytes`)
}

/** Fills in the defaults and checks all options. Throws NodeError `bad_option` with option, rule and value. */
export const resolveOptions = (given: Partial<Options>): Options => {
  const entries = Object.entries(given).filter(([, value]) => value !== undefined) as [OptionName, unknown][]
  const checked = entries.map(([name, written]) => {
    if (!optionNames.includes(name)) {
      const hint = didYouMean(name, optionNames) || `; there are ${optionNames.join(', ')}`
      refuse(name, `is not an option${hint}`)
    }
    const value = normalizeOption(name, written)
    const rule = findBrokenRule(name, value)
    if (rule) refuse(name, `${rule}, not ${formatValue(name, written)}`)
    return [name, value]
  })

  const options: Options = { ...defaults, ...Object.fromEntries(checked) }
  refuseOpenAccess(options)
  refuseIncompleteTls(options)
  refuseIncompleteWebhooks(options)
  refuseEphemeralWebhooks(options)
  refuseMissingKeys(options)
  refuseIneffective(options)
  refuseContradictions(options)
  return options
}
