import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'tap'
import { defaults } from '../../src/server/config/options.js'
import { planReload } from '../../src/server/config/sources.js'
import { bearer, mint, secret } from '../support/auth-server.js'
import { Cli } from '../support/cli.js'
import { freePort } from '../support/free-port.js'
import { EventReader } from '../support/push-clients.js'
import { until } from '../support/until.js'

test('reloads what can change at run time, and reports the rest', (t) => {
  const after = { ...defaults, corsOrigin: ['*'], logLevel: 'debug', maxStreamingConnections: 7 } as const
  const { options, applied, pendingRestart } = planReload(defaults, after)
  t.strictSame(applied, ['logLevel', 'corsOrigin'])
  t.strictSame(pendingRestart, ['maxStreamingConnections'])
  t.strictSame(options, { ...after, maxStreamingConnections: defaults.maxStreamingConnections })
  t.end()
})

test('a reload can replace a certificate, but cannot turn TLS or peer certificates on or off', (t) => {
  const plain = { ...defaults }
  const secure = { ...defaults, tlsCert: 'a.pem', tlsKey: 'a.key' }
  const mutual = { ...secure, tlsCert: 'b.pem', peerCa: 'ca.pem' }
  t.match(planReload(secure, { ...secure, tlsCert: 'b.pem' }), { applied: ['tlsCert'], pendingRestart: { length: 0 } })
  t.match(planReload(plain, secure), { applied: { length: 0 }, pendingRestart: ['tlsCert', 'tlsKey'], options: plain })
  t.match(planReload(secure, plain), { applied: { length: 0 }, pendingRestart: ['tlsCert', 'tlsKey'] })
  t.match(planReload(secure, mutual), {
    applied: { length: 0 },
    pendingRestart: ['tlsCert', 'peerCa'],
    options: secure,
  })
  t.end()
})

test('SIGHUP: other tokens and origins apply, and clients of old tokens are disconnected', async (t) => {
  const folder = t.testdir({ key: secret, tokens: 'the-first-operator-token publish=*' })
  const file = join(folder, 'node.json')
  const options = {
    listen: '127.0.0.1:0',
    'peer-listen': '127.0.0.1:0',
    auth: 'jwt',
    'jwt-secret-file': `${folder}/key`,
    'api-key-file': `${folder}/tokens`,
    'log-format': 'json',
  }
  const configure = (more: object): void => writeFileSync(file, JSON.stringify({ ...options, ...more }))
  configure({})
  const cli = new Cli(['start', '--config', file])
  t.teardown(() => cli.kill())
  const [, url = ''] = await cli.shows(/"url":"([^"]+)"/, 'stderr')
  await until('ready', async () => (await fetch(`${url}/readyz`)).ok)
  const token = await mint({ subscribe: ['a'], publish: ['a'] })
  const reader = new EventReader(Number(new URL(url).port), '/main/bus/events?channel=a', [bearer(token)])
  t.teardown(() => reader.close())
  await reader.events.first(1)
  const publish = (by: string, message: string): Promise<Response> =>
    fetch(`${url}/main/bus/publish`, {
      method: 'POST',
      headers: { 'Content-Type': 'application/json', Authorization: `Bearer ${by}`, Origin: 'https://a.example' },
      body: `{"channel":"a","message":${message}}`,
    })
  const before = await publish('the-first-operator-token', '{"n":1}')
  t.match([before.status, before.headers.get('access-control-allow-origin')], [200, null])

  writeFileSync(join(folder, 'tokens'), 'the-second-operator-token publish=*')
  writeFileSync(join(folder, 'key'), `${'n'.repeat(40)}\n`)
  configure({ 'cors-origin': 'https://a.example', 'retention-count': 7 })
  cli.process.kill('SIGHUP')
  const [line] = await cli.shows(/\{[^\n]*"msg":"reloaded"\}/, 'stderr')
  const files = ['tokens', 'key'].map((name) => join(folder, name))
  t.match(JSON.parse(line), { taken: ['corsOrigin'], changed_files: files, needs_restart: ['retentionCount'] })
  const after = await publish('the-second-operator-token', '{"n":2}')
  t.match([after.status, after.headers.get('access-control-allow-origin')], [200, 'https://a.example'])
  t.equal((await publish('the-first-operator-token', '{}')).status, 401)
  t.equal((await publish(token, '{}')).status, 401, 'signed with a removed secret')
  t.equal((await publish(await mint({ publish: ['a'] }, { key: Buffer.from('n'.repeat(40)) }), '{"n":3}')).status, 200)
  t.match((await reader.events.find(({ type }) => type === 'end')).data, '"code":"unauthorized"')

  configure({ 'retention-cuont': 7 })
  cli.process.kill('SIGHUP')
  await cli.shows(/"reason":"[^\n]*did you mean retention-count\?","msg":"reload_failed"/, 'stderr')
  t.equal((await publish('the-second-operator-token', '{"n":4}')).status, 200, 'it goes on as it is')
  t.notMatch(cli.stderr, /operator-token|nnnnnnnn/, 'nothing secret is in the log')
  cli.process.kill('SIGTERM')
  t.equal((await cli.ended).code, 0)
})

test('SIGHUP: secrets of peers are changed one by one, and no client is dropped', async (t) => {
  const [old, young] = ['the secret that counted last year', 'the secret that counts this year']
  const folder = t.testdir({ secret: old })
  const file = join(folder, 'node.json')
  writeFileSync(
    file,
    JSON.stringify({ listen: '127.0.0.1:0', 'log-format': 'json', 'secret-file': `${folder}/secret` }),
  )
  const ports = [await freePort(), await freePort()]
  const peers = ports.map((port) => `127.0.0.1:${port}`)
  const start = (name: string, peer: string, env: NodeJS.ProcessEnv = {}): Cli => {
    const own = ['--config', file, '--name', name, '--peer-listen', peer, '--join', peers.join()]
    const cli = new Cli(['start', ...own], env)
    t.teardown(() => cli.kill())
    return cli
  }
  const nodes = peers.map((peer, i) => start(`node-${i + 1}`, peer))
  const reload = async (): Promise<void> => {
    for (const cli of nodes) {
      const times = cli.stderr.split('"msg":"reloaded"').length
      cli.process.kill('SIGHUP')
      await until('it has reloaded', () => cli.stderr.split('"msg":"reloaded"').length > times)
    }
  }
  const urlOf = async (cli: Cli): Promise<string> => (await cli.shows(/"url":"([^"]+)"/, 'stderr'))[1] ?? ''
  const urls = await Promise.all(nodes.map(urlOf))
  const joined = async (url: string, size: number): Promise<boolean> => {
    const { ready, view } = (await (await fetch(`${url}/cluster`)).json()) as { ready: boolean; view: { members: [] } }
    return ready && view.members.length === size
  }
  for (const url of urls) await until('two in a view', () => joined(url, 2))
  const unlinked = (): number => nodes.flatMap(({ stderr }) => stderr.match(/"unlinked"/g) ?? []).length
  // Two that dial each other at once drop one of their links.
  const before = unlinked()
  const readers = urls.map((url) => new EventReader(Number(new URL(url).port), '/main/bus/events?channel=a'))
  for (const reader of readers) {
    t.teardown(() => reader.close())
    await reader.events.first(1)
  }
  const publish = (count: number): Promise<Response> =>
    fetch(`${urls[0]}/main/bus/publish`, {
      method: 'POST',
      headers: { 'Content-Type': 'application/json' },
      body: JSON.stringify({ messages: Array.from({ length: count }, () => ({ channel: 'a', message: {} })) }),
    })
  t.equal((await publish(3)).status, 200)
  for (const secrets of [`${old}\n${young}`, `${young}\n${old}`, young]) {
    t.equal(unlinked(), before, 'links stay until a secret is removed')
    writeFileSync(join(folder, 'secret'), secrets)
    await reload()
    t.match(await (await publish(2)).json(), { replicas: 2 }, 'between any two as well')
  }
  const late = start('late', '127.0.0.1:0', { CARILLON_SECRET: old })
  await late.shows(/the secrets differ/, 'stderr')
  const guest = start('guest', '127.0.0.1:0', { CARILLON_SECRET: young })
  const url = await urlOf(guest)
  await until('it is let in', () => joined(url, 3))
  for (const reader of readers) {
    await reader.events.first(1 + 3 + 6)
    t.notOk(reader.ended || reader.socket.destroyed, 'subscribers stay connected')
  }
})
