import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { jwtVerify } from 'jose'
import { test } from 'tap'
import { defaults, type Options } from '../../../../src/server/config/options.js'
import { readSecrets } from '../../../../src/server/config/secrets.js'
import { resolveOptions } from '../../../../src/server/config/validate.js'
import { ec, pemOf, rsa, secret } from '../../../support/auth-server.js'
import { patientStatus, run } from '../../../support/cli.js'
import { ClusterCommand } from '../../../support/node-processes.js'

test('carillon token signs tokens that another library verifies', async (t) => {
  const folder = t.testdir({ secret: `${secret}\nan older one\n`, empty: '\n' })
  const at = (name: string): string => join(folder, name)
  for (const [name, pair] of [['rsa', rsa()] as const, ['ec', ec()] as const]) {
    writeFileSync(at(name), pair.privateKey.export({ type: 'pkcs8', format: 'pem' }))
    writeFileSync(at(`${name}.pub`), pemOf(pair.publicKey))
  }
  const all = ['--publish', 'a', 'b.*', '--subscribe', '*', '--tenants', 'main', '--user', 'me', '--expires', '60']
  const [signed, byRsa, byEc, admin, adminByKey, neither, empty, missing] = await Promise.all([
    run(['token', '--secret-file', at('secret'), '--id', 'j', '--patterns', '--info', '{"a":1}', ...all]),
    run(['token', '--key-file', at('rsa'), '--issuer', 'i', '--audience', 'a']),
    run(['token', '--key-file', at('ec'), '--key-id', 'k']),
    run(['token', '--secret-file', at('secret'), '--admin', '--revoke']),
    run(['token', '--key-file', at('ec'), '--admin']),
    run(['token']),
    run(['token', '--secret-file', at('empty')]),
    run(['token', '--key-file', at('nowhere')]),
  ])
  const { payload } = await jwtVerify(signed.stdout.trim(), Buffer.from(secret))
  t.match(payload, { publish: ['a', 'b.*'], subscribe: ['*'], tenants: ['main'], sub: 'me', jti: 'j' })
  t.match(payload, { patterns: true, info: { a: 1 } })
  t.equal((payload.exp ?? 0) - (payload.iat ?? 0), 60)
  t.match((await jwtVerify(admin.stdout.trim(), Buffer.from(secret))).payload, { admin: true, revoke: true })
  t.match(adminByKey, { code: 2, stderr: /--admin needs --secret-file/ })
  const withoutUser = await run(['token', '--secret-file', at('secret'), '--sender', '--publish', 'a'])
  t.match(withoutUser, { code: 2, stderr: /^carillon: the claim sender needs a claim sub\n/ })
  t.match(neither, { code: 2, stderr: /--key-file/ })
  t.match(empty, { code: 1, stderr: /secret/ })
  t.match(missing, { code: 1, stderr: /ENOENT/ })
  const keysIn = async (name: string) => {
    const options = resolveOptions({ auth: 'jwt', jwtKeyFile: at(name) })
    return (await readSecrets(options)).jwt
  }
  t.strictSame((await keysIn('rsa.pub'))?.algorithms, ['RS256'])
  t.strictSame((await keysIn('ec.pub'))?.algorithms, ['ES256'])
  const [key] = (await (await keysIn('rsa.pub'))?.keysFor({ alg: 'RS256' })) ?? []
  t.ok(key && (await jwtVerify(byRsa.stdout.trim(), key, { issuer: 'i', audience: 'a' })))
  t.match(JSON.parse(Buffer.from(byEc.stdout.split('.')[0] ?? '', 'base64url').toString()), { alg: 'ES256', kid: 'k' })
})

test('the command needs exactly one secret or key', async (t) => {
  const refused = (given: Partial<Options>): string => {
    try {
      resolveOptions(given)
      return 'taken'
    } catch (error) {
      return String(error)
    }
  }
  t.match(refused({ auth: 'jwt' }), /--jwt-secret-file/)
  t.match(refused({ auth: 'jwt', jwtSecret: secret, jwksUrl: 'http://x/' }), /mutually exclusive/)
  t.match(refused({ jwtSecretFile: 'x' }), /--auth/)
  t.match(refused({ auth: 'jwt', jwtSecret: 'short' }), /32/)
  t.equal(refused({ auth: 'jwt', jwtSecret: secret, listen: '0.0.0.0:7400' }), 'taken')
  t.match(refused({ listen: '0.0.0.0:7400' }), /--auth/)
  const folder = t.testdir({ short: 'short\n' })
  const jwtSecretFile = join(folder, 'short')
  await t.rejects(readSecrets({ ...defaults, auth: 'jwt', jwtSecretFile }), /line 1 of .*short .*32/)
})

test('a file with public content, or without a key, is refused as a secret', async (t) => {
  const begin = '-----BEGIN OPENSSH PRIVATE KEY-----'
  const folder = t.testdir({
    pem: `${begin}\n${'A'.repeat(64)}\n`,
    commented: `#${'a comment '.repeat(4)}\n${secret}\n`,
    empty: '',
    set: '{"keys":[]}',
  })
  const at = (name: string): string => join(folder, name)
  const cases: readonly (readonly [Partial<Options>, RegExp])[] = [
    [{ secretFile: at('pem') }, /line 1 of .*pem .*certificate/],
    [{ auth: 'jwt', jwtSecretFile: at('pem') }, /line 1 of .*pem .*certificate/],
    [{ auth: 'jwt', jwtSecret: secret, apiKeyFile: at('pem') }, /line 1 of .*pem may have only/],
    [{ auth: 'jwt', jwtSecret: `${begin}\nAAAA` }, /jwtSecret .*certificate/],
    [{ auth: 'jwt', jwtSecretFile: at('commented') }, /commented has a comment/],
    [{ secretFile: at('empty') }, /secret .*missing/],
    [{ auth: 'jwt', jwtSecretFile: at('empty') }, /jwtSecret .*missing/],
    [{ auth: 'jwt', jwtSecret: secret, apiKeyFile: at('empty') }, /empty has no key/],
    [{ auth: 'jwt', jwtKeyFile: at('empty') }, /PEM/],
    [{ auth: 'jwt', jwtSecret: secret, revokedTokens: at('empty') }, /# none/],
    [{ auth: 'jwt', jwtKeyFile: at('set') }, /no public signing key/],
  ]
  for (const [options, message] of cases)
    await t.rejects(readSecrets(resolveOptions(options)), { code: 'bad_option', message }, String(message))
})

test('with access control, the cluster prints a key with which the other commands work', async (t) => {
  const key = join(t.testdir({ key: 'k'.repeat(32) }), 'key')
  const { cli, urls } = await ClusterCommand.start(t, 1, undefined, ['--auth', 'jwt', '--jwt-secret-file', key])
  t.match(cli.stdout, 'ready: node-1')
  const [, CARILLON_TOKEN = ''] = await cli.shows(/export CARILLON_TOKEN=(\S+)/)
  const server = ['--server', urls[0] ?? '']
  t.match(await run([...patientStatus, ...server], '', { CARILLON_TOKEN }), { code: 0, stdout: /ready/ })
  t.match(await run([...patientStatus, ...server], '', { CARILLON_TOKEN: '' }), { code: 1, stderr: /CARILLON_TOKEN/ })
})
