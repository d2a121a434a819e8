import { chmodSync } from 'node:fs'
import { userInfo } from 'node:os'
import { join } from 'node:path'
import { parse } from 'smol-toml'
import { type Test, test } from 'tap'
import { defaults, type Options, optionNames, specOf } from '../../../../src/server/config/options.js'
import { listSources, readConfig, readOptions } from '../../../../src/server/config/sources.js'
import { explainUnreadable } from '../../../../src/server/config/unreadable-file.js'
import { resolveOptions } from '../../../../src/server/config/validate.js'
import {
  formatDefaultConfig,
  formatEffectiveConfig,
  formatOptionReference,
  listProductionProblems,
} from '../../../../src/tools/cli/config.js'
import { toCommandError } from '../../../../src/tools/cli/start.js'
import { Authority } from '../../../support/certificates.js'
import { run } from '../../../support/cli.js'
import { expectGeneratedPart } from '../../../support/recorded.js'

const fileWith = (t: Test, name: string, text: string): string => join(t.testdir({ [name]: text }), name)

const toml = `
listen = "127.0.0.1:8400"
retention-count = 5
retention-bytes = "64MiB"
join = ["a:1", "b:2"]
insecure = true
suspect-timeout = 1.5
`

const expected = {
  listen: '127.0.0.1:8400',
  retentionCount: 5,
  retentionBytes: 64 * 2 ** 20,
  join: ['a:1', 'b:2'],
  insecure: true,
  suspectTimeout: 1.5,
}

test('all file formats give the same options', (t) => {
  const json = JSON.stringify({ ...parse(toml), join: 'a:1,b:2' })
  t.strictSame(readConfig(fileWith(t, 'a.toml', toml)), expected)
  t.strictSame(readConfig(fileWith(t, 'a.json', json)), expected)
  t.strictSame(readConfig(fileWith(t, 'a.toml', '# defaults')), {}, 'only comments')
  t.end()
})

test('the error for an invalid flag does not repeat its password', async (t) => {
  for (const flag of ['--outbox', '--tryton-listen', '--jetstream', '--webhook-url']) {
    const { code, stderr } = await run(['config', 'check', flag, 'mysql://app:canary@host/db'])
    t.match({ code, stderr }, { code: 2, stderr: `${flag} must be` })
    t.notMatch(stderr, 'canary')
  }
})

test('an invalid setting is refused with its place and a suggestion', (t) => {
  const rows: readonly (readonly [name: string, text: string, message: RegExp])[] = [
    [
      'a.toml',
      'retention-cuont = 5',
      /a\.toml: line 1: retention-cuont is not an option; did you mean retention-count\?$/,
    ],
    ['a.toml', 'retentionCount = 5', /did you mean retention-count\?$/],
    ['a.toml', 'zzzzzzzz = 5', /zzzzzzzz is not an option$/],
    ['a.toml', '[limits]\nmax-streaming-connections = 5', /a\.toml: line 1: limits is not an option/],
    ['a.json', '{"__proto__":1}', /is not an option/],
    ['a.toml', 'retention-count = "many"', /retention-count .*"many"/],
    ['a.toml', 'retention-count = 1.5', /whole/],
    ['a.toml', 'name = 5', /name must be text/],
    ['a.toml', 'secret = "0123456789abcdef"', /secret-file/],
    ['a.toml', 'tryton-listen = "mysql://u:p@h/x"', /tryton-listen must be a list of URLs such as [^,]*$/],
    ['a.toml', 'name = "a', /a\.toml: line 1: Invalid TOML/],
    ['a.json', '{"jetstream":nats://u:p@h}', /a\.json: invalid JSON$/],
    ['a.json', '[1]', /option names/],
    ['a.yaml', '', /\.toml/],
  ]
  for (const [name, text, message] of rows) {
    const file = fileWith(t, name, text)
    t.throws(() => readConfig(file), { code: 'bad_option', message }, text)
  }
  t.throws(() => readConfig('/nowhere.toml'), { code: 'bad_option', message: /ENOENT/ })
  t.throws(() => resolveOptions({ maxStraems: 5 } as object), /maxStreamingConnections/)
  t.end()
})

test('flags override variables, the file and the defaults in this order, and each value names its source', (t) => {
  const config = fileWith(
    t,
    'a.toml',
    'retention-count = 1\nmax-streaming-connections = 2\npublish-rate = 3\nsecret-file = "f"\napi-key-file = "g"',
  )
  const flags = { config, retentionCount: 10, apiKeyFile: 'h' }
  const environment = {
    CARILLON_RETENTION_COUNT: '20',
    CARILLON_MAX_STREAMING_CONNECTIONS: '30',
    CARILLON_SECRET: '0123456789abcdef0123456789abcdef',
  }
  const given = {
    retentionCount: 10,
    maxStreamingConnections: 30,
    publishRate: 3,
    secret: '0123456789abcdef0123456789abcdef',
    apiKeyFile: 'h',
  }
  t.strictSame(readOptions(flags, environment), given)
  t.strictSame(readOptions({}, { CARILLON_CONFIG: config }).publishRate, 3, 'a variable may name the file')
  const sources = listSources(flags, environment)
  t.strictSame(Object.fromEntries(sources), {
    retentionCount: '--retention-count',
    maxStreamingConnections: 'CARILLON_MAX_STREAMING_CONNECTIONS',
    publishRate: config,
    secret: 'CARILLON_SECRET',
    apiKeyFile: '--api-key-file',
  })
  const text = formatEffectiveConfig({ ...defaults, ...given }, sources)
  t.match(text, /^retention-count = 10 # --retention-count$/m)
  t.match(text, /^max-channels = 1000000$/m)
  t.match(text, /^# secret: set, CARILLON_SECRET$/m)
  t.notMatch(text, '0123456789abcdef0123456789abcdef')
  t.match(parse(text), { 'max-streaming-connections': 30 })
  t.end()
})

test('the defaults as a file change nothing, and name every option', (t) => {
  const text = formatDefaultConfig()
  t.strictSame(Object.keys(parse(text)), [])
  const all = readConfig(fileWith(t, 'all.toml', text.replace(/^# ([a-z-]+ = )/gm, '$1')))
  const open = optionNames.filter((name) => !specOf(name).secret)
  t.strictSame(Object.keys(all), open)
  t.strictSame({ ...defaults, ...all }, defaults)
  t.end()
})

test('the documents have the table of options', (t) => {
  const markers = { start: '<!-- carillon config default --markdown -->\n', end: '\n<!-- end -->' }
  expectGeneratedPart(t, 'docs/reference/configuration.md', markers, formatOptionReference().trim())
  t.end()
})

test('what a configuration lacks for production is listed with a remedy', (t) => {
  const folder = t.testdir({ open: 'x', key: 'x' })
  chmodSync(join(folder, 'open'), 0o644)
  chmodSync(join(folder, 'key'), 0o600)
  const remediesFor = (given: Partial<Options>): string => listProductionProblems({ ...defaults, ...given }).join('\n')
  const wanted = ['--auth jwt', '--join', '--name', '--publish-rate', '--state-file']
  for (const option of wanted) t.match(remediesFor({}), option)
  const cases: readonly (readonly [Partial<Options>, string])[] = [
    [{ listen: '10.0.0.1:7400' }, '--tls-cert'],
    [{ peerListen: '10.0.0.1:7500' }, '--peer-ca'],
    [{ adminListen: '0.0.0.0:7401' }, '--admin-listen'],
    [{ jwksUrl: 'http://login.example/keys' }, 'use https:// in --jwks-url'],
    [{ auth: 'trytond=http://10.0.0.9:8000' }, 'use https:// in --auth'],
    [{ webhookUrl: 'http://app.example/webhook' }, 'use https:// in --webhook-url'],
    [{ webhookSecretFile: join(folder, 'open') }, 'chmod 640'],
    [{ corsOrigin: ['*'] }, '--cors-origin'],
    [{ jetstream: 'nats://10.0.0.1:4222', jetstreamReplicas: 2 }, 'remove --jetstream-replicas'],
    [{ apiKeyFile: join(folder, 'open') }, 'chmod 640'],
    [{ jetstreamTokenFile: join(folder, 'open') }, 'chmod 640'],
    [{ jetstreamCredentials: join(folder, 'open') }, 'chmod 640'],
  ]
  for (const [options, remedy] of cases) {
    t.match(remediesFor(options), remedy)
    t.notMatch(remediesFor({}), remedy)
  }
  const good = { auth: 'jwt', name: 'a', join: ['10.0.0.2:7500'], publishRate: 100, stateFile: 'state' }
  t.equal(remediesFor({ ...good, jwtSecretFile: join(folder, 'key'), secretFile: join(folder, 'key') }), '')
  t.equal(remediesFor({ ...good, jetstream: 'nats://10.0.0.1:4222' }), '')
  // It is valid for two days.
  const { cert: tlsCert } = new Authority(folder, 'ca').issue('a')
  t.match(remediesFor({ tlsCert }), /--tls-cert expires/)
  t.end()
})

test('for production, a cluster of one is a problem, however it is configured', (t) => {
  const join = ['10.0.0.2:7500', '10.0.0.3:7500']
  const isAlone = (given: Partial<Options>): boolean =>
    listProductionProblems({ ...defaults, ...given }).some((text) => text.startsWith('a single node'))
  t.strictSame([{}, { join, quorum: 1 }].map(isAlone), [true, true])
  t.strictSame([{ join }, { quorum: 2 }, { observe: join }].map(isAlone), [false, false, false])
  t.end()
})

test('a file that this user may not read is named with the remedy, and is wrong usage', (t) => {
  const path = '/etc/carillon/secret'
  const { username } = userInfo()
  const message = `user ${username} may not read ${path} (--secret-file): chgrp ${username} ${path}; chmod 640 ${path}`
  t.match(toCommandError(explainUnreadable({ code: 'EACCES' }, path, 'secretFile')), { exitCode: 2, message })
  t.end()
})

test('carillon config checks, shows and prints configurations', async (t) => {
  const good = fileWith(t, 'good.toml', toml)
  const [fine, bad, shown, byDefault, table, unread, production] = await Promise.all([
    run(['config', 'check', '--config', good], '', { CARILLON_OF_MY_OWN: '5' }),
    run(['config', 'check', '--retention-bytes', '1MiB', '--max-message-bytes', '2MiB']),
    run(['config', 'show'], '', { CARILLON_CONFIG: good }),
    run(['config', 'default']),
    run(['config', 'default', '--markdown']),
    run(['config', 'check', '--secret-file', '/nowhere']),
    run(['config', 'check', '--production', '--name', 'a']),
  ])
  t.match(fine, {
    code: 0,
    stdout: '',
    stderr: /unknown environment variable CARILLON_OF_MY_OWN/,
  })
  t.match(bad, { code: 2, stdout: '', stderr: /retentionBytes/ })
  t.match(shown, { code: 0, stdout: /^retention-count = 5 # .*good\.toml$/m, stderr: '' })
  t.equal(byDefault.stdout, `${formatDefaultConfig().trimEnd()}\n`)
  t.equal(table.stdout, `${formatOptionReference().trimEnd()}\n`)
  t.match(production, { code: 1, stdout: /^- .*--auth jwt/, stderr: /production/ })
  t.match(unread, { code: 2, stderr: /\/nowhere/ })
})

test('for production, an observer needs neither --join nor a state file', (t) => {
  const given = {
    auth: 'jwt',
    jwtSecret: 'x'.repeat(32),
    secretFile: '/dev/null',
    workers: 2,
    observe: ['127.0.0.1:7501'],
  } as const
  t.notMatch(listProductionProblems(resolveOptions(given)).join(), /--join|--state-file/)
  t.end()
})
