// What `carillon start` and `carillon cluster` do with `--auth` and no further option.
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'tap'
import { mint, secret } from '../../../support/auth-server.js'
import { run } from '../../../support/cli.js'
import { host } from '../../../support/free-port.js'
import { ClusterCommand, startProcess, type TestProcess } from '../../../support/node-processes.js'
import { ask, askAnew } from '../../../support/request.js'
import { until } from '../../../support/until.js'

const apiKey = 'k'.repeat(32)
const keys = { CARILLON_JWT_SECRET: secret, CARILLON_API_KEY: apiKey }

const ban = async ({ port }: TestProcess) => {
  const { text } = await askAnew(port, '/main/bus/revoke', { user: 'ann', ban: 'forever' }, apiKey)
  return JSON.parse(text)
}

const statusOfAnn = async (node: TestProcess) =>
  (await node.tryPublish(await mint({ sub: 'ann', publish: '*' }))).status

const restart = async (node: TestProcess, env = {}) => {
  await node.stop()
  node.start(env)
  await node.answers('/readyz', 200)
}

test('a ban outlasts a restart, but applies to no other project', async (t) => {
  const folder = t.testdir({ 'shop.toml': 'auth = "jwt"', 'wiki.toml': 'auth = "jwt"' })
  const node = await startProcess(t, [], {
    ...keys,
    XDG_STATE_HOME: folder,
    CARILLON_CONFIG: join(folder, 'shop.toml'),
  })
  await node.answers('/readyz', 200)
  t.match(await ban(node), { saved: { length: 1 }, unsaved: { length: 0 } })

  await restart(node, { CARILLON_CONFIG: join(folder, 'wiki.toml') })
  t.equal(await statusOfAnn(node), 200)
  t.match(node.said, /"similar":\[.*"msg":"state_file_new"/)

  await restart(node, { CARILLON_STATE_FILE: 'off' })
  t.match(await ban(node), { saved: { length: 0 }, unsaved: { length: 1 } })

  await restart(node)
  t.equal(await statusOfAnn(node), 401)
  t.match(node.said, /"msg":"state_file_chosen"/)
})

test('a node that cannot write its default file starts, and never reports a ban as saved', async (t) => {
  const XDG_STATE_HOME = join(t.testdir({ file: '' }), 'file')
  const node = await startProcess(t, ['--auth', 'jwt'], { ...keys, XDG_STATE_HOME })
  await node.answers('/readyz', 200)
  t.match(await ban(node), { saved: { length: 0 }, unsaved: { length: 1 } })
  t.equal(await statusOfAnn(node), 401)
  t.match(node.said, /"msg":"state_not_saved"/)
})

test('workers need no cluster secret, their port admits nobody else, and doctor names the skew that one has seen', async (t) => {
  const node = await startProcess(t, ['--auth', 'jwt', '--workers', '1'], keys)
  await node.workers(1)
  t.equal(await statusOfAnn(node), 200)
  await t.rejects(ask(`http://${host}:${node.peerPort}`, 'GET', '/'), { code: 'ECONNREFUSED' })
  t.notMatch(node.said, /peer_secret_missing/)
  t.match(node.said, /peer_listen_ignored/)
  t.equal((await node.status())?.name, `${host}:${node.port}`)

  const ahead = await mint({ sub: 'bob', publish: '*', iat: Date.now() / 1000 + 10 })
  await node.tryPublish(ahead)
  await until('the node has the warning', async () => (await node.status())?.warnings)
  const { stdout } = await run(['doctor', '--server', node.url], '', { CARILLON_TOKEN: await mint({ admin: true }) })
  t.match(stdout, /tokens are dated up to \d+ s ahead/)

  t.match(await ban(node), { saved: { length: 1 }, unsaved: { length: 0 } })
})

test('carillon cluster has its own admin key beside limited ones, and saves nothing on free ports', async (t) => {
  const folder = t.testdir({ secret, keys: `${apiKey} publish=a` })
  const flags = ['--auth', 'jwt', '--jwt-secret-file', join(folder, 'secret'), '--api-key-file', join(folder, 'keys')]
  const stateHome = process.env['XDG_STATE_HOME'] ?? folder
  const before = readdirSync(stateHome, { recursive: true })
  const { cli, urls } = await ClusterCommand.start(t, 1, undefined, flags)
  const [, adminKey] = await cli.shows(/CARILLON_TOKEN=(\S+)/)
  const statusWith = async (key = '') =>
    (await askAnew(Number(new URL(urls.join()).port), '/metrics', undefined, key)).status
  t.strictSame([await statusWith(adminKey), await statusWith(apiKey)], [200, 403])
  t.strictSame(readdirSync(stateHome, { recursive: true }), before)
})

test('carillon cluster refuses TLS, and names the other settings that it ignores', async (t) => {
  const folder = t.testdir({ 'c.toml': 'name = "a"\ntls-cert = "cert"\ntls-key = "key"' })
  const { code, stderr } = await run(['cluster', '--config', join(folder, 'c.toml')])
  t.equal(code, 2)
  t.match(stderr, /name from \S+c\.toml is ignored/)
  t.match(stderr, /serves only HTTP: remove tls-cert from \S+c\.toml/)
})
