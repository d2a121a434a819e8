import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { request } from 'node:https'
import { connect } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { connect as connectTls } from 'node:tls'
import { type Test, test } from 'tap'
import { WebSocket } from 'ws'
import type { Options } from '../../src/index.js'
import { closeCodes } from '../../src/server/cluster/wire/peer-error.js'
import { checkAddress } from '../../src/server/config/validate.js'
import type { NodeRuntime } from '../../src/server/node/node.js'
import { closeOf, greet, handshakeOf, peerHeaders } from '../integration/server/cluster/mesh/raw.js'
import { Authority } from '../support/certificates.js'
import { Cli } from '../support/cli.js'
import { production } from '../support/limits.js'
import { agreed, joinList, reload, startNode } from '../support/test-nodes.js'
import { until } from '../support/until.js'
import { idOf } from '../unit/server/cluster/mesh/support.js'

const [old, young] = ['the secret that counted last year', 'the secret that counts this year']

/**
 * Starts two members. A third member and an observer link with `before`, and keep it when the two change to `after`.
 */
const checkExclusion = async (t: Test, before: Partial<Options>, after: Partial<Options>): Promise<void> => {
  const common = { ...before, suspectTimeout: production.suspectTimeout }
  const one = await startNode(t, { ...common, name: 'one' })
  const two = await startNode(t, { ...common, name: 'two', join: joinList(one) })
  const member = await startNode(t, { ...common, name: 'member', join: joinList(one) })
  const observer = await startNode(t, { ...common, name: 'observer', observe: [two.address] })
  await agreed([one, two, member])
  await until('the observer follows', () => observer.ready)
  for (const node of [one, two]) await reload(node, after)
  const isRefused = (node: NodeRuntime): boolean => (node.status().refusals ?? []).length > 0
  await until('both are refused', () => [member, observer].every(isRefused))
  t.ok(await agreed([one, two]))
  t.equal(observer.status().observer?.source, '')
}

test('a member and an observer lose their links when their secret is removed', (t) =>
  checkExclusion(t, { secret: old }, { secret: young }))

test('peers without a secret lose their links when the nodes get one', (t) => checkExclusion(t, {}, { secret: young }))

const mutualTls = (authority: Authority): Pick<Options, 'tlsCert' | 'tlsKey' | 'peerCa'> => {
  const { cert, key } = authority.issue(`node of ${authority.name}`)
  return { tlsCert: cert, tlsKey: key, peerCa: authority.file }
}

test('a member and an observer lose their links when their CA is removed', (t) => {
  const folder = t.testdir()
  return checkExclusion(t, mutualTls(new Authority(folder, 'old')), mutualTls(new Authority(folder, 'young')))
})

test('a connection from before the removal of a CA is closed after its handshake', async (t) => {
  const folder = t.testdir()
  const [before, after] = [mutualTls(new Authority(folder, 'old')), mutualTls(new Authority(folder, 'young'))]
  const node = await startNode(t, { ...before, cluster: 'test', quorum: 2 })
  const { host, port } = checkAddress(node.address)
  const own = { cert: readFileSync(before.tlsCert), key: readFileSync(before.tlsKey), rejectUnauthorized: false }
  const early = connect(port, host)
  await once(early, 'connect')
  await reload(node, after)
  const socket = new WebSocket(`wss://${node.address}`, {
    headers: peerHeaders,
    createConnection: () => connectTls({ socket: early, ...own }),
  })
  t.teardown(() => socket.terminate())
  await once(socket, 'open')
  const closed = closeOf(socket)
  await greet(socket, handshakeOf(idOf(1), []))
  t.equal(await closed, closeCodes.tryLater)
})

test('a worker links again when a secret is removed, and refuses no publish', async (t) => {
  const folder = t.testdir({ secret: `${young}\n${old}` })
  const [authority, secretFile] = [new Authority(folder, 'ca'), join(folder, 'secret')]
  // The worker does not trust this certificate: no --peer-ca names its CA.
  const { cert, key } = authority.issue('node')
  const ports = ['--listen', '--peer-listen', '--admin-listen'].flatMap((option) => [option, '127.0.0.1:0'])
  const files = ['--secret-file', secretFile, '--tls-cert', cert, '--tls-key', key]
  const cli = new Cli(
    ['start', '--tethered', '--workers', '1', '--log-format', 'json', ...ports, ...files],
    {},
    'tethered',
  )
  t.teardown(() => cli.kill())
  const [, url = ''] = await cli.shows(/"url":"([^"]+)"/, 'stderr')
  const publish = (): Promise<number | undefined> =>
    new Promise((resolve) => {
      const options = { method: 'POST', ca: authority.pem, headers: { 'Content-Type': 'application/json' } }
      request(`${url}/main/bus/publish`, options, async (response) => {
        // A publish that was on the old link has an unknown outcome.
        resolve((await text(response)).includes('"outcome":"unknown"') ? publish() : response.statusCode)
      })
        .on('error', () => resolve(undefined))
        .end('{"channel":"a","message":{}}')
    })
  await until('the worker serves', async () => (await publish()) === 200)
  writeFileSync(secretFile, young)
  cli.process.kill('SIGHUP')
  const reloads = (): readonly string[] => cli.stderr.match(/^.*"msg":"reloaded".*$/gm) ?? []
  const statuses = new Set<number | undefined>()
  await until('both processes have reloaded', async () => {
    statuses.add(await publish())
    return reloads().length === 2
  })
  statuses.add(await publish())
  t.strictSame([...statuses], [200])
  t.match(cli.stderr, '"msg":"unlinked"')
  t.strictSame(
    reloads().flatMap((line) => JSON.parse(line).needs_restart),
    [],
    'no option has changed',
  )
})
