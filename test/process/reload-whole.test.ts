import { copyFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'tap'
import { ec, mint, secret } from '../support/auth-server.js'
import { Authority } from '../support/certificates.js'
import { FakeServer } from '../support/fake-server.js'
import { startProcess } from '../support/node-processes.js'
import { EventReader } from '../support/push-clients.js'
import { askAnew } from '../support/request.js'
import { reload, startNode } from '../support/test-nodes.js'
import { until } from '../support/until.js'

const claims = { publish: ['a'], subscribe: ['a'] }

test('a reload fails if old and new options do not fit, or a protection is gone', async (t) => {
  const folder = t.testdir({ secret: 'c'.repeat(32), key: secret, revoked: 'sub eve' })
  const file = join(folder, 'node.toml')
  const secretFile = `secret-file = "${folder}/secret"`
  const auth = `auth = "jwt"\njwt-secret-file = "${folder}/key"`
  const revoked = `revoked-tokens = "${folder}/revoked"`
  const configure = (...lines: string[]): void => writeFileSync(file, lines.join('\n'))
  configure(secretFile, auth, revoked)
  const node = await startProcess(t, ['--config', file])
  await node.answers('/readyz', 200)
  const { secret_fingerprint: fingerprint } = JSON.parse((await askAnew(node.adminPort, '/cluster')).text)
  for (const lines of [['# nothing'], [secretFile], [auth, revoked], [secretFile, auth]]) {
    configure(...lines)
    t.match(await node.reload(), /restart.*reload_failed/, lines.join())
  }
  t.match(await node.status(), { secret_fingerprint: fingerprint })
  t.equal((await node.tryPublish(await mint({ ...claims, sub: 'eve' }))).status, 401)
  configure(secretFile, auth, revoked, 'jwt-audience = "bus"')
  t.match(JSON.parse(await node.reload()), { level: 40, needs_restart: ['jwtAudience'] }, 'a warning')
  const open = await startNode(t)
  await t.rejects(reload(open, { auth: 'jwt', jwtSecret: secret }), /auth can change only at a restart/)
})

test('a reload does not replace a valid certificate by an expired one', async (t) => {
  const authority = new Authority(t.testdir(), 'ca')
  const [good, expired] = [authority.issue('good'), authority.issue('expired', ['127.0.0.1'], -1)]
  const options = { tlsCert: good.cert, tlsKey: good.key }
  const node = await startNode(t, options)
  copyFileSync(expired.cert, good.cert)
  copyFileSync(expired.key, good.key)
  await t.rejects(reload(node, options), /the new certificate of --tls-cert expired on/)
  await t.resolves(reload(await startNode(t, options), options), 'a node with an expired one can still revoke tokens')
})

test('later workers get the files, the keys and the ticket key of their member', async (t) => {
  const { publicKey, privateKey } = ec()
  const body = JSON.stringify({ keys: [{ ...publicKey.export({ format: 'jwk' }), kid: '1' }] })
  let isUp = true
  const provider = await FakeServer.listen(() => (isUp ? { body } : { status: 503 }))
  t.teardown(() => provider.close())
  const tokenOf = (sub: string) => mint({ ...claims, sub, aud: 'push' }, { key: privateKey, alg: 'ES256', kid: '1' })
  const folder = t.testdir({ revoked: '# none', 'node.json': JSON.stringify({ 'jwks-url': provider.url }) })
  const [revoked, config] = [join(folder, 'revoked'), join(folder, 'node.json')]
  const flags = [
    '--workers',
    '1',
    '--auth',
    'jwt',
    '--jwt-audience',
    'push',
    '--revoked-tokens',
    revoked,
    '--config',
    config,
  ]
  const node = await startProcess(t, flags)
  const [worker = 0] = await node.workers(1)
  const { ticket } = JSON.parse((await askAnew(node.port, '/main/bus/ticket', {}, await tokenOf('ann'))).text)
  isUp = false
  writeFileSync(revoked, 'sub eve')
  t.match(await node.reload(), '"reloaded"')
  await until('eve is out', async () => (await node.tryPublish(await tokenOf('eve'))).status === 401)
  t.equal((await node.tryPublish(await tokenOf('ben'))).status, 200, 'the known key stays')

  writeFileSync(revoked, 'sub ben')
  writeFileSync(config, JSON.stringify({ 'jwks-url': `${provider.url}/other` }))
  t.match(await node.reload(), /status 503.*reload_failed/, 'another URL must work')
  writeFileSync(revoked, 'a bad line')
  t.match(await node.reload(), 'reload_failed')
  process.kill(worker, 'SIGKILL')
  await node.workers(1, worker)
  t.equal((await node.tryPublish(await tokenOf('eve'))).status, 401)
  t.equal((await node.tryPublish(await tokenOf('ben'))).status, 200)
  const reader = new EventReader(node.port, `/main/bus/events?channel=a&ticket=${ticket}`)
  t.teardown(() => reader.close())
  t.match(await reader.head, /^HTTP\/1.1 200/)
})

test('a later worker proves the secret of its member, not that of the file', async (t) => {
  const file = join(t.testdir({ secret: 'a'.repeat(32) }), 'secret')
  const node = await startProcess(t, ['--workers', '1', '--secret-file', file])
  const [worker = 0] = await node.workers(1)
  writeFileSync(file, 'b'.repeat(32))
  process.kill(worker, 'SIGKILL')
  await node.workers(1, worker)
  t.equal((await node.tryPublish()).status, 200)
})
