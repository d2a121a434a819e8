import { Command } from 'commander'
import { test } from 'tap'
import { limitsFor } from '../../../../src/server/config/limits.js'
import {
  defaults,
  type OptionName,
  type Options,
  optionGroups,
  optionNames,
  specOf,
} from '../../../../src/server/config/options.js'
import { asArguments, asVariables, readOptions } from '../../../../src/server/config/sources.js'
import { resolveOptions } from '../../../../src/server/config/validate.js'
import { toVariableName } from '../../../../src/server/config/variables.js'
import { formatAddress, parseAddress } from '../../../../src/server/runtime/address.js'
import { addNodeFlags } from '../../../../src/tools/cli/flags.js'
import { compare } from '../../../support/compare.js'
import { wholeProgram } from '../../../support/program.js'

const refusal = (given: { readonly [name: string]: unknown }): string => {
  try {
    resolveOptions(given as Partial<Options>)
  } catch (error) {
    const { code, message } = error as { code?: string; message: string }
    return code === 'bad_option' ? message : `${code}: ${message}`
  }
  return 'taken'
}

test('an option sets its own limits and no others', (t) => {
  const flat = (options: Options): ReadonlyMap<string, string> =>
    new Map(
      Object.entries(limitsFor(options)).flatMap(([part, limits]) =>
        Object.entries(limits).map(([name, value]) => [`${part}.${name}`, JSON.stringify(value)]),
      ),
    )
  const usual = flat(defaults)
  const changed = (given: Partial<Options>): object =>
    Object.fromEntries(
      [...flat(resolveOptions(given))]
        .filter(([name, value]) => usual.get(name) !== value)
        .map(([name, value]) => [name, JSON.parse(value)]),
    )
  const cases: readonly (readonly [Partial<Options>, object])[] = [
    [{ maxObserverLag: 0.3 }, { 'core.maxObserverLagMs': 300 }],
    [{ suspectTimeout: 1.1 }, { 'core.suspectTimeoutMs': 1100 }],
    [{ deadNodeTimeout: 7 }, { 'core.deadNodeTimeoutMs': 7000 }],
    [{ publishTimeout: 7 }, { 'core.publishTimeoutMs': 7000 }],
    [{ retentionCount: 7 }, { 'core.retentionCount': 7 }],
    [{ retentionSeconds: 61.25 }, { 'core.retentionMs': 61_250 }],
    [
      { retentionSeconds: 7 },
      { 'core.retentionMs': 7000, 'core.presenceTimeoutMs': 7000, 'http.presenceTimeoutMs': 7000 },
    ],
    [{ channelRetention: ['a*=7'] }, { 'core.channelRetention': ['a*=7'], 'http.channelRetention': ['a*=7'] }],
    [{ deltaChannels: ['a*'] }, { 'http.deltaChannels': ['a*'] }],
    [{ maxPresenceMembers: 7 }, { 'core.maxPresenceMembers': 7 }],
    [{ presenceTimeout: 7 }, { 'core.presenceTimeoutMs': 7000, 'http.presenceTimeoutMs': 7000 }],
    [{ presenceGrace: 7 }, { 'core.presenceGraceMs': 7000 }],
    [{ retentionBytes: 2 ** 21 }, { 'core.retentionBytes': 2 ** 21 }],
    [{ maxMemory: 7 }, { 'core.maxMemory': 7 }],
    [{ maxChannels: 7 }, { 'core.maxChannels': 7 }],
    [{ maxTenantShare: 7 }, { 'core.maxTenantShare': 7, 'http.maxTenantShare': 7 }],
    [{ maxMessageBytes: 2000 }, { 'http.maxMessageBytes': 2000 }],
    [{ maxBatchBytes: 2 ** 21 }, { 'http.maxBatchBytes': 2 ** 21, 'http.maxClientFrameBytes': 2 ** 21 }],
    [{ maxHeaderBytes: 2000 }, { 'http.maxHeaderBytes': 2000 }],
    [{ maxUrlBytes: 2000 }, { 'http.maxUrlBytes': 2000 }],
    [{ publishRate: 7 }, { 'http.publishRate': 7 }],
    [
      { publishRate: 1, publishBurst: 7 },
      { 'http.publishRate': 1, 'http.publishBurst': 7 },
    ],
    [{ longPollTimeout: 7 }, { 'http.longPollTimeoutMs': 7000 }],
    [{ heartbeatInterval: 7 }, { 'http.heartbeatIntervalMs': 7000 }],
    [{ keepAliveTimeout: 7 }, { 'http.keepAliveTimeoutMs': 7000 }],
    [{ maxStreamingConnections: 7 }, { 'http.maxStreamingConnections': 7 }],
    [{ maxConnections: 7 }, { 'http.maxConnections': 7 }],
    [{ maxConnectionsPerAddress: 7 }, { 'http.maxConnectionsPerAddress': 7 }],
    [{ standardSockets: true }, { 'http.standardSockets': true, 'peer.standardSockets': true }],
    [{ corsOrigin: ['*'] }, { 'http.corsOrigins': ['*'] }],
    [{ allowHost: ['a'], url: 'https://b/c' }, { 'http.allowHost': ['a', 'b'] }],
    [{ trustProxy: ['10.0.0.1'] }, { 'http.trustProxy': ['10.0.0.1'] }],
    [{ name: 'a' }, {}],
    [{ proxyHops: 2 }, { 'http.proxyHops': 2 }],
  ]
  for (const [given, limits] of cases) t.strictSame(changed(given), limits, Object.keys(given).join())
  t.end()
})

test('no fixed limit refuses what the largest options allow', (t) => {
  const largest = (name: OptionName): number => specOf(name).max ?? 0
  const [maxMessageBytes, maxBatchBytes, maxConnections] = [
    largest('maxMessageBytes'),
    largest('maxBatchBytes'),
    largest('maxConnections'),
  ]
  const { core, http, peer } = limitsFor(resolveOptions({ maxMessageBytes, maxBatchBytes, maxConnections }))
  compare(t, peer.maxPeerFrameBytes, '>', maxMessageBytes + 2 ** 19)
  compare(t, peer.maxQueueBytes, '>=', 2 * peer.maxPeerFrameBytes)
  compare(t, core.maxUnacknowledgedBytes, '>=', maxMessageBytes)
  compare(t, http.maxJsonValues, '>=', maxMessageBytes / 2, 'a value takes at least two bytes')
  compare(t, http.maxInboundBytes, '>=', maxBatchBytes)
  compare(t, core.maxSubscribers, '>=', maxConnections)
  compare(t, (specOf('suspectTimeout').min ?? 0) * 1000, '>', core.heartbeatMs)
  t.end()
})

test('help shows each option once, under a heading', (t) => {
  const shown = wholeProgram.commands.find((command) => command.name() === 'start')?.helpInformation() ?? ''
  // A group of advanced options has no heading here.
  const headings = optionGroups.map(({ title }) => shown.indexOf(`\n${title}:\n`)).filter((at) => at >= 0)
  t.strictSame(
    [...headings].sort((a, b) => a - b),
    headings,
    'in their order',
  )
  compare(t, headings[0] ?? -1, '>', 0)
  t.strictSame(
    optionGroups.flatMap(({ names }) => names),
    optionNames,
  )
  for (const name of ['max-streaming-connections', 'join', 'cors-origin', 'retention-count', 'retention-bytes']) {
    t.equal(shown.split(`  --${name} <`).length, 2, name)
  }
  t.end()
})

test('given options are kept, and a missing one is not an error', (t) => {
  const given = {
    retentionCount: 5,
    retentionSeconds: 0.25 + 1,
    listen: '[::1]:0',
    join: ['a:1', '[fe80::1]:2'],
    corsOrigin: ['*'],
  }
  t.match(resolveOptions(given), given)
  t.equal(refusal({ corsOrigin: ['https://a:8443', 'capacitor://localhost'] }), 'taken')
  t.strictSame(resolveOptions({ name: undefined } as unknown as Partial<Options>), defaults)
  t.end()
})

test('a refusal names the option, the rule and the value', (t) => {
  const table: readonly (readonly [given: { readonly [name: string]: unknown }, message: string | RegExp])[] = [
    [{ retentionCount: 0 }, 'retentionCount must be a whole number from 1 to 1000000, not 0'],
    [{ retentionCount: 1.5 }, 'retentionCount must be a whole number from 1 to 1000000, not 1.5'],
    [{ retentionCount: '7' }, 'retentionCount must be a whole number from 1 to 1000000, not "7"'],
    [{ retentionCount: Number.NaN }, 'retentionCount must be a whole number from 1 to 1000000, not null'],
    [{ retentionBytes: 17 }, 'retentionBytes must not be less than maxMessageBytes, which is 1048576; it is 17'],
    [{ memoryLimit: 512 }, 'memoryLimit must be 0, or at least 128MiB; it is 512 bytes'],
    [{ retentionBytes: -1 }, 'retentionBytes must be a whole number of bytes from 0 to 68719476736, not -1'],
    [{ drainTimeout: -1 }, 'drainTimeout must be a number of seconds from 0 to 3600, not -1'],
    [{ listen: '7400' }, 'listen must be host:port or [IPv6]:port, not "7400"'],
    [{ listen: 'host:70000' }, 'listen must be host:port or [IPv6]:port, not "host:70000"'],
    [{ listen: '::1:7400' }, 'listen must be host:port or [IPv6]:port, not "::1:7400"'],
    [{ listen: '' }, 'listen must be host:port or [IPv6]:port, not ""'],
    [{ join: 'a:1' }, 'join must be a list of host:port or [IPv6]:port, not "a:1"'],
    [{ join: ['a:1', 'b'] }, 'join must be a list of host:port or [IPv6]:port, not ["a:1","b"]'],
    [
      { url: 'ftp://x' },
      'url must be an http:// or https:// URL of at most 2048 characters, without a password, not "ftp://x"',
    ],
    [
      { jwksUrl: 'https://user:canary@host/' },
      'jwksUrl must be an http:// or https:// URL of at most 2048 characters, without a password, not what was given',
    ],
    [{ auth: 'trytond=http://user:canary@host/' }, 'auth must be none, jwt, or trytond=URL, not what was given'],
    [{ url: 'x' }, 'url must be an http:// or https:// URL of at most 2048 characters, without a password, not "x"'],
    [
      { url: `http://${'x'.repeat(2042)}` },
      /^url must be an http:\/\/ or https:\/\/ URL of at most 2048 characters, without a password, not/,
    ],
    [{ advertise: `${'x'.repeat(300)}:1` }, /^advertise must be host:port or/],
    [
      { corsOrigin: '*' },
      'corsOrigin must be a list of origins such as https://example.org or http://localhost:*, or *, not "*"',
    ],
    [{ corsOrigin: ['https://a/b'] }, /^corsOrigin must be a list of origins/],
    [{ corsOrigin: ['https://A'] }, /^corsOrigin must be a list of origins/],
    [{ corsOrigin: ['https://a:443'] }, /^corsOrigin must be a list of origins/],
    [{ corsOrigin: ['a'] }, /^corsOrigin must be a list of origins/],
    [{ maxBatchBytes: 2 ** 19 }, 'maxBatchBytes must not be less than maxMessageBytes, which is 1048576; it is 524288'],
    [{ insecure: 'yes' }, 'insecure must be true or false, not "yes"'],
    [{ logLevel: 'loud' }, 'logLevel must be one of debug, info, warn, error, silent, not "loud"'],
    [{ cluster: '' }, 'cluster must be text, from 1 to 128 characters long, not ""'],
    [{ auth: 'trytond' }, 'auth must be none, jwt, or trytond=URL, not "trytond"'],
    [{ auth: 'trytond=localhost' }, 'auth must be none, jwt, or trytond=URL, not "trytond=localhost"'],
    [
      { trytonListen: ['postgresql://tryton:password@localhost'] },
      'trytonListen must be a list of URLs such as postgresql://user@host/database, not what was given',
    ],
    [{ secret: 'short' }, 'secret must be text, from 32 to 4096 characters long, not what was given'],
  ]
  for (const [given, message] of table) {
    if (typeof message === 'string') t.equal(refusal(given), message)
    else t.match(refusal(given), message)
  }
  t.match(refusal({ colour: 'red' }), /^colour is not an option; there are listen, url/)
  t.match(refusal({ constructor: 1 }), /^constructor is not an option/)
  t.end()
})

test('unprotected ports are refused unless asked for, and the error names the remedy', (t) => {
  const secret = 'a secret that is long enough for it'
  t.match(refusal({ listen: '0.0.0.0:7400' }), /^listen 0\.0\.0\.0:7400 is open to other machines.*--insecure/)
  t.match(refusal({ listen: '[::]:7400' }), /^listen \[::\]:7400/)
  t.equal(refusal({ listen: '0.0.0.0:7400', insecure: true }), 'taken')
  for (const listen of ['localhost:1', '127.9.9.9:1', '[::1]:1']) t.equal(refusal({ listen }), 'taken', listen)
  t.match(refusal({ peerListen: '10.0.0.1:7600' }), /^peerListen 10\.0\.0\.1:7600 is open.*--secret-file/)
  t.equal(refusal({ peerListen: '10.0.0.1:7600', secret }), 'taken')
  t.equal(refusal({ peerListen: '10.0.0.1:7600', secretFile: '/run/secret' }), 'taken')
  t.equal(refusal({ listen: '0.0.0.0:7400', auth: 'trytond=http://127.0.0.1:8000' }), 'taken')
  t.match(refusal({ apiKey: secret }), /^apiKeyFile and apiKey \(CARILLON_API_KEY\) have no effect without --auth/)
  t.match(refusal({ secret, secretFile: '/run/secret' }), /are mutually exclusive/)
  t.match(refusal({ proxyHops: 1, trustProxy: ['10.0.0.1'] }), /^proxyHops and trustProxy are mutually exclusive/)
  t.match(
    refusal({ peerListen: '0.0.0.0:7600', secret }),
    /^advertise must be the address at which other nodes reach this node/,
  )
  t.equal(refusal({ peerListen: '0.0.0.0:7600', secret, advertise: 'a:7600' }), 'taken')
  t.end()
})

test('a valid address is formatted as it was parsed, and an invalid one is refused', (t) => {
  for (const text of ['a.example:1', '127.0.0.1:0', '[::1]:7400', '[fe80::1%eth0]:65535']) {
    const address = parseAddress(text)
    t.equal(address && formatAddress(address), text)
  }
  for (const text of ['a', 'a:', ':1', 'a:b', 'a:1:2', '[::1]', '[a]:1x', 'a b:1', 'http://a:1', 'a:123456']) {
    t.equal(parseAddress(text), undefined, text)
  }
  t.end()
})

test('every option but the secret is a flag, and flags take precedence over variables', (t) => {
  const command = addNodeFlags(new Command())
  const flags = command.options.map((option) => option.attributeName())
  t.strictSame(flags, [...optionNames.filter((name) => !specOf(name).secret), 'helpAll'])
  t.equal(toVariableName('retentionCount'), 'CARILLON_RETENTION_COUNT')
  command.parse(
    [
      '--retention-count',
      '7',
      '--join',
      'a:1, b:2,',
      '--insecure',
      '--retention-bytes',
      '64MiB',
      '--cors-origin',
      'https://a',
    ],
    {
      from: 'user',
    },
  )
  const environment = { CARILLON_RETENTION_COUNT: '8', CARILLON_NAME: 'one', CARILLON_RETENTION_SECONDS: '60' }
  const given = readOptions(command.opts(), environment)
  t.strictSame(given, {
    retentionCount: 7,
    join: ['a:1', 'b:2'],
    insecure: true,
    retentionBytes: 64 * 2 ** 20,
    corsOrigin: ['https://a'],
    name: 'one',
    retentionSeconds: 60,
  })
  const again = addNodeFlags(new Command()).parse([...asArguments(given)], { from: 'user' })
  t.strictSame(readOptions(again.opts(), {}), given, 'as arguments they mean the same')
  t.end()
})

test('a list may be given with commas and with repeated flags', (t) => {
  const [one, two, three] = ['postgresql://h/one', 'postgres://h/two', 'postgresql://u:p@h/three?sslmode=require']
  const command = addNodeFlags(new Command())
  command.parse(['--tryton-listen', `${one},${two}`, '--tryton-listen', `${three}`], { from: 'user' })
  t.strictSame(readOptions(command.opts(), {}), { trytonListen: [one, two, three] })
  t.end()
})

test('secrets are passed to other processes in environment variables', (t) => {
  const given = {
    trytonListen: ['postgresql://u:p@h/one', 'postgresql://h/two'],
    apiKey: 'a token of ours!',
    name: 'n',
  }
  t.strictSame(asArguments(given), ['--name', 'n'])
  const variables = asVariables(given)
  t.strictSame(readOptions({ name: 'n' }, variables), given)
  t.strictSame(Object.keys(variables), ['CARILLON_TRYTON_LISTEN', 'CARILLON_API_KEY'])
  t.end()
})

test('variables are checked like flags', (t) => {
  const table: readonly (readonly [variable: string, text: string, message: RegExp | undefined])[] = [
    ['CARILLON_INSECURE', 'true', undefined],
    ['CARILLON_INSECURE', '0', undefined],
    ['CARILLON_INSECURE', 'perhaps', /^CARILLON_INSECURE must be true or false, not "perhaps"$/],
    ['CARILLON_MAX_CHANNELS', '', /^CARILLON_MAX_CHANNELS must be a whole number .*, not ""$/],
    ['CARILLON_RETENTION_BYTES', '1.5g', undefined],
    ['CARILLON_RETENTION_BYTES', '2048 KB', undefined],
    ['CARILLON_RETENTION_BYTES', 'many', /must be a whole number of bytes/],
    ['CARILLON_SECRET', 'short', /^CARILLON_SECRET must be text, from 32 to 4096 characters long$/],
  ]
  for (const [variable, text, message] of table) {
    const read = (): Partial<Options> => readOptions({}, { [variable]: text })
    if (message) t.throws(read, { code: 'bad_option', message }, `${variable}=${text}`)
    else t.doesNotThrow(read, `${variable}=${text}`)
  }
  const secret = { CARILLON_SECRET: 'a secret that is long enough for it' }
  t.strictSame(
    readOptions({ secretFile: 'f' }, secret),
    { secretFile: 'f' },
    'a flag takes the place of the other way too',
  )
  t.end()
})

test('options that contradict each other are refused together, and accepted alone', (t) => {
  const [jetstream, peers] = ['nats://127.0.0.1:4222', ['127.0.0.1:7501']]
  const jwt = { auth: 'jwt', jwtSecret: 'k'.repeat(32) }
  const pairs = [
    [{ jetstream }, { join: peers }, /have no peers/],
    [{ jetstream }, { observe: peers }, /every node follows the streams/],
    [{ jetstream }, { quorum: 2 }, /replicas of its streams/],
    [{ jetstream }, { workers: 2 }, /start more nodes/],
    [{ jetstream, jetstreamRetentionSeconds: 4000 }, { retentionSeconds: 5000 }, /must be 0, or at least/],
    [{ observe: peers }, { join: peers }, /are mutually exclusive/],
    [{ proxyHops: 1 }, { trustProxy: ['10.0.0.0/8'] }, /are mutually exclusive/],
    [{ secret: 's'.repeat(32) }, { secretFile: 'file' }, /are mutually exclusive/],
    [jwt, { auth: 'jwt', jwtKeyFile: 'file' }, /are mutually exclusive/],
  ] as const
  for (const [one, other, words] of pairs) {
    t.equal(refusal(one), 'taken')
    t.equal(refusal(other), 'taken')
    t.match(refusal({ ...one, ...other }), words)
  }
  t.end()
})

test('options of access control are refused without --auth, where they would protect nothing', (t) => {
  for (const name of ['apiKey', 'apiKeyFile', 'jwtKeyFile', 'revokedTokens'])
    t.match(refusal({ [name]: 'x'.repeat(32) }), /no effect without --auth/)
  t.end()
})

test('addresses of NATS and PostgreSQL, prefixes and names are validated before a node starts', (t) => {
  const bad = {
    jetstream: ['a:4222', 'nats://', 'nats://a,http://b', 'nats://a,b c', `nats://${'a'.repeat(9000)}`, ['nats://a']],
    jetstreamPrefix: ['a.b', 'a'.repeat(33), ['a']],
    trytonListen: [['no url'], ['mysql://host/erp'], ['postgres://host'], [7], 'postgres://host/erp'],
    name: [['a']],
  }
  for (const [name, values] of Object.entries(bad))
    for (const value of values) t.match(refusal({ [name]: value }), /must be/, `${name} ${value}`.slice(0, 60))
  t.equal(refusal({ jetstream: 'tls://a,b:4222,nats://c', jetstreamPrefix: 'a-b', allowHost: ['*'] }), 'taken')
  t.end()
})

test('a certificate needs its key, and a CA for peers needs both', (t) => {
  for (const name of ['tlsCert', 'tlsKey']) t.match(refusal({ [name]: 'file' }), /must be set together/)
  t.match(refusal({ peerCa: 'file' }), /authenticate each other/)
  t.match(refusal({ auth: 'jwt' }), /needs a key that signs tokens/)
  t.end()
})
