// Files and variables as people write them: each gives the result of a clean one, or an error that names the cause.
import { generateKeyPairSync, randomBytes } from 'node:crypto'
import { mkdirSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { join, relative } from 'node:path'
import { type Test, test } from 'tap'
import { computeFingerprint } from '../../../../src/server/auth/keys.js'
import { readSecrets } from '../../../../src/server/config/secrets.js'
import { readConfig, readOptions } from '../../../../src/server/config/sources.js'
import { resolveOptions } from '../../../../src/server/config/validate.js'
import { listUnknownVariables } from '../../../../src/server/config/variables.js'
import { parsePrivateKey } from '../../../../src/server/runtime/tls.js'
import { secret } from '../../../support/auth-server.js'

/** Returns a function that writes a file into a new folder, and returns its path. */
const createWriter = (t: Test) => {
  const folder = t.testdir({})
  return (name: string, content: string | Buffer) => {
    writeFileSync(join(folder, name), content)
    return join(folder, name)
  }
}

const keysOf = async (options: object, alg: string) =>
  (await (await load({ auth: 'jwt', ...options })).jwt?.keysFor({ alg })) ?? []

const load = async (options: object) => await readSecrets(resolveOptions(options))

test('a pattern that would match nothing is refused, with its line', (t) => {
  const write = createWriter(t)
  const rules = ['a:*=newest:30d, b:*=100:24h', 'a:*=newest:30d,b:*=100', 'a:*=1;b:*=2', 'a:* =newest', "'a:*'=5"]
  const lines = [
    ...rules.map((rule) => `channel-retention = ["${rule}"]`),
    ...['a:*, b:*', 'a:* b:*', 'a:*;', '“a:*”'].map((pattern) => `track-channels = ["${pattern}"]`),
  ]
  for (const line of lines)
    t.throws(() => readConfig(write('c.toml', `\n${line}`)), /c\.toml: line 2: .* without spaces or quotes/, line)
  t.throws(() => readOptions({}, { CARILLON_TRACK_CHANNELS: '"a:*"' }), /CARILLON_TRACK_CHANNELS .* quotes/)
  t.throws(() => resolveOptions({ channelRetention: rules.slice(0, 1) }), /channelRetention .* an item of its own/)
  t.ok(resolveOptions({ channelRetention: ['dXNlcg==:*=5'] }))
  t.end()
})

test('paths are relative to the config file', async (t) => {
  const write = createWriter(t)
  const secretFile = write('secret', secret)
  const config = write('c.toml', 'secret-file = "secret"\nstate-file = "off"\ntls-key = ""\npeer-ca = "/ca"')
  t.strictSame(readConfig(config), { secretFile, stateFile: 'off', tlsKey: '', peerCa: '/ca' })

  const others = readConfig(write('e.toml', 'tls-cert = "package.json"\nstate-file = "folder/"'))
  t.strictSame(others, { tlsCert: join(t.testdirName, 'package.json'), stateFile: join(t.testdirName, 'folder/') })

  const missing = readConfig(write('d.toml', 'secret-file = "other"'))
  const message = `the file ${join(t.testdirName, 'other')} of --secret-file can't be read (ENOENT)`
  await t.rejects(load(missing), { code: 'bad_option', message })
  await t.rejects(load({ secretFile: t.testdirName }), /of --secret-file can't be read \(EISDIR\)/)
})

test('a state file that is still below the working folder is not left behind', (t) => {
  for (const suffix of ['', '.node-1']) {
    const write = createWriter(t)
    const path = relative('.', write(`state${suffix}`, '')).replace(suffix, '')
    const config = write('c.json', JSON.stringify({ 'state-file': path }))
    t.throws(
      () => readConfig(config),
      /c\.json: line 1: state-file is relative to the config file, but the state is in /,
    )

    const moved = join(t.testdirName, path)
    mkdirSync(join(moved, '..'), { recursive: true })
    writeFileSync(moved + suffix, '')
    t.equal(readConfig(config).stateFile, moved)
  }
  t.end()
})

test('an empty variable or flag does not switch off a setting of the file', (t) => {
  const config = createWriter(t)('c.toml', 'state-file = "/state"\njoin = ["a:1"]\njwt-cookie = "c"')
  const empty = { CARILLON_STATE_FILE: '', CARILLON_JOIN: '', CARILLON_JWT_COOKIE: '' }
  t.strictSame(readOptions({ config }, empty), { stateFile: '/state', join: ['a:1'], jwtCookie: '' })
  t.equal(readOptions({ config, stateFile: '' }, {}).stateFile, '/state')
  t.throws(() => readOptions({}, { CARILLON_AUTH: '' }), /CARILLON_AUTH must be/)
  t.end()
})

test('a variable that nearly matches an option is refused, and others are not', (t) => {
  const typos = {
    QOURUM: 'QUORUM',
    STATEFILE: 'STATE_FILE',
    RETENTION_SECS: 'RETENTION_SECONDS',
    auth: 'AUTH',
    CONFG: 'CONFIG',
    CONFIG_FILE: 'CONFIG',
    TLS_KEY_FILE: 'TLS_KEY',
    STATE_PATH: 'STATE_FILE',
    JWT_ISS: 'JWT_ISSUER',
  }
  for (const [written, meant] of Object.entries(typos))
    t.throws(
      () => readOptions({}, { [`CARILLON_${written}`]: '2' }),
      new RegExp(`did you mean CARILLON_${meant}\\?`),
      written,
    )

  const injected = ['PORT', 'PORT_7400_TCP_ADDR', 'SERVICE_HOST', 'SERVICE_PORT_HTTP', 'PEERS_PORT', 'ADMIN_LIST_PORT']
  const own = [
    'SERVER',
    'SERVERS',
    'TOKEN',
    'WS_URL',
    'ADMIN_KEY',
    'WEBHOOK_SECRET',
    'HOME',
    'VERSION',
    'PUBLISH_URL',
    'WEBHOOK_KEY',
    'JWT',
  ]
  const variables = Object.fromEntries([...injected, ...own].map((name) => [`CARILLON_${name}`, 'x']))
  t.strictSame(readOptions({}, variables), {})
  t.notMatch(listUnknownVariables(variables).join(), /PORT|SERVICE/)
  t.end()
})

test('a file or option that would configure nothing is refused', async (t) => {
  const write = createWriter(t)
  t.throws(() => readConfig(write('c.toml', '\n')), /c\.toml is empty/)
  t.strictSame(readConfig(write('c.toml', '# workers = 2')), {})
  const idle = { jwtAudience: 'a', jwtIssuer: 'a', jwksCacheTtl: 5, publishBurst: 5, jetstreamCredentials: 'file' }
  for (const [name, value] of Object.entries(idle))
    t.throws(() => resolveOptions({ [name]: value }), new RegExp(`^${name} has no effect without --`))

  const ed25519 = generateKeyPairSync('ed25519').publicKey.export({ format: 'jwk' })
  const jwtKeyFile = write('keys', JSON.stringify({ keys: [ed25519] }))
  await t.rejects(load({ auth: 'jwt', jwtKeyFile }), /keys holds no public signing key/)
})

test('a file that is not UTF-8 is refused, with its line', async (t) => {
  const write = createWriter(t)
  const latin1 = (text: string) => Buffer.from(text, 'latin1')
  const revokedTokens = write('revoked', latin1('# rules\nsub "René"\n'))
  await t.rejects(load({ auth: 'jwt', jwtSecret: secret, revokedTokens }), /line 2 of \S+revoked is not UTF-8/)
  t.throws(() => readConfig(write('c.toml', latin1('cluster = "é"'))), /line 1 of \S+c\.toml is not UTF-8/)
})

test('a secret that openssl has wrapped works, or is refused as wrapped', async (t) => {
  const write = createWriter(t)
  const wrap = (base64: string) => base64.replace(/.{1,64}/g, '$&\n')
  const short = write('short', wrap(randomBytes(64).toString('base64')))
  const webhooks = { webhookUrl: 'http://127.0.0.1/', trackUsers: true, webhookSecretFile: short }
  for (const options of [{ auth: 'jwt', jwtSecretFile: short }, { secretFile: short }, webhooks])
    await t.rejects(load(options), /line 2 of \S+short seems to continue line 1: write each secret on one line/)

  const long = randomBytes(96).toString('base64')
  const keysIn = (text: string) => keysOf({ jwtSecretFile: write('long', text) }, 'HS256')
  t.strictSame((await keysIn(wrap(long))).map(String), [long.slice(0, 64), long.slice(64), long])
  t.equal((await keysIn(`${secret}\r${long}`)).length, 2)
  t.equal((await keysIn(secret)).length, 1)
  await t.rejects(keysIn(`${secret}\n${secret} # old`), /line 2 of \S+ has a comment/)
})

test('a key in PEM format may be indented or on one line', async (t) => {
  const write = createWriter(t)
  const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  const pem = publicKey.export({ type: 'spki', format: 'pem' })
  const keysIn = (text: string) => keysOf({ jwtKeyFile: write('key', text) }, 'ES256')
  for (const lineBreak of ['\n    ', ' ', '', '\\n']) {
    const keys = await keysIn(`  ${pem.replaceAll('\n', lineBreak)}`)
    t.strictSame(keys.map(computeFingerprint), [computeFingerprint(publicKey)], JSON.stringify(lineBreak))
    const written = privateKey.export({ type: 'pkcs8', format: 'pem' }).replaceAll('\n', lineBreak)
    t.ok(parsePrivateKey(written)?.equals(privateKey))
  }
  await t.rejects(keysIn(`\n${pem.replace(/\n.{9}/, '\n')}`), /key has a damaged key from line 2 on/)
})

test('other spellings give the usual value', (t) => {
  const write = createWriter(t)
  const config = write('carillon.TOML', 'compression = false\nbalance = true\ncors-origin = ["https://a.example/"]')
  const clean = { compression: 'off', balance: 'on', corsOrigin: ['https://a.example'] }
  t.strictSame(readConfig(config), clean)
  t.hasStrict(resolveOptions({ compression: false as never, corsOrigin: ['https://a.example/'] }), clean)
  t.strictSame(readOptions({}, { CARILLON_COMPRESSION: 'false' }), { compression: 'off' })
  for (const text of ['false', 'OFF', 'none']) t.equal(readOptions({}, { CARILLON_STATE_FILE: text }).stateFile, 'off')
  t.equal(readConfig(write('c.toml', 'state-file = false')).stateFile, 'off')
  t.equal(readConfig(write('c.toml', 'tls-key = "~/key"')).tlsKey, join(homedir(), 'key'))
  t.throws(() => readConfig(write('c.json', '{"name": "a",\n"name" : "b"}')), /name is set twice/)
  t.throws(() => readConfig(write('c.toml', 'log-level = false')), /log-level must be one of/)
  t.throws(() => readConfig(write('c.JSON', '{\n"name": "a",\n}')), /c\.JSON: line 3: invalid JSON/)
  t.end()
})
