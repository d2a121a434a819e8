import { copyFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { nkeys } from '@nats-io/transport-node'
import { test } from 'tap'
import { Authority } from '../../support/certificates.js'
import { startProcess } from '../../support/node-processes.js'
import { reload, startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { type NatsServer, startNats } from './nats.js'

/** A node reports that it is not ready once NATS has been unreachable for this many seconds. */
const suspectTimeout = 0.5

const one = async (...given: Parameters<typeof startNats>): Promise<NatsServer> =>
  (await startNats(...given))[0] as NatsServer

const restart = async (server: NatsServer, old: string, text: string): Promise<void> => {
  await server.end()
  server.configure(old, text)
  await server.start()
}

test('a stop ends with status 0 while NATS is silent', async (t) => {
  const server = await one(t)
  const node = await startProcess(t, ['--jetstream', server.url, '--drain-timeout', '1'])
  await node.answers('/readyz', 200)
  t.equal((await node.tryPublish()).status, 200)
  await server.pause()
  const publishing = node.tryPublish()
  await until('the publish is in flight', async () => (await node.status())?.gauges['publishing'] === 1)
  node.cli.process.kill('SIGTERM')
  t.match(await node.cli.ended, { code: 0, stderr: /"stopped"/ })
  t.notMatch(node.cli.stderr, 'jetstream_disconnected', 'it has not waited for the connection to time out')
  t.match(await publishing, { status: 503, text: /"outcome":"unknown"/ })
})

test('SIGHUP reads a new token, and refuses an empty one', async (t) => {
  const server = await one(t, 1, 'authorization { token: first }')
  const file = join(t.testdir({ token: 'first\n' }), 'token')
  const node = await startProcess(t, [
    '--jetstream',
    server.url,
    '--jetstream-token-file',
    file,
    '--suspect-timeout',
    `${suspectTimeout}`,
  ])
  await node.answers('/readyz', 200)
  await restart(server, 'first', 'second')
  await node.answers('/readyz', 503)
  writeFileSync(file, '')
  t.match(await node.reload(), /holds no token.*reload_failed/)
  writeFileSync(file, 'second\n')
  t.match(JSON.parse(await node.reload()), { changed_files: [file] })
  await node.answers('/readyz', 200)
})

test('a reload applies a new password', async (t) => {
  const server = await one(t, 1, 'authorization { user: bus, password: first }')
  const optionsWith = (password: string) => ({
    jetstream: server.url.replace('//', `//bus:${password}@`),
    suspectTimeout,
  })
  const node = await startNode(t, optionsWith('first'))
  await until('it is ready', () => node.ready)
  await restart(server, 'first', 'second')
  await until('it is not ready', () => !node.ready)
  await reload(node, optionsWith('second'))
  await until('it is ready again', () => node.ready)
})

test('a reload applies a new credentials file, and refuses an incomplete one', async (t) => {
  const [old, young] = [nkeys.createUser(), nkeys.createUser()]
  const block = (name: string, text: string): string => `-----BEGIN ${name}-----\n${text}\n------END ${name}------\n\n`
  const jwt = block('NATS USER JWT', 'a.b.c')
  const credentialsOf = (user: typeof old): string =>
    jwt + block('USER NKEY SEED', Buffer.from(user.getSeed()).toString())
  const server = await one(t, 1, `authorization { users: [{ nkey: ${young.getPublicKey()} }] }`)
  const file = join(t.testdir({ creds: credentialsOf(old) }), 'creds')
  const options = { jetstream: server.url, jetstreamCredentials: file }
  const node = await startNode(t, options)
  await until('it is refused', () => /there is no connection/.test(JSON.stringify(node.status().log)))
  writeFileSync(file, jwt)
  await t.rejects(reload(node, options), /holds no NATS credentials/)
  writeFileSync(file, credentialsOf(young))
  await reload(node, options)
  await until('it is ready', () => node.ready)
})

test('NATS gets the certificate of --tls-cert, and the new one after a reload', async (t) => {
  const folder = t.testdir()
  const [old, young] = [new Authority(folder, 'old'), new Authority(folder, 'young')]
  const [own, first, second] = [old.issue('nats', ['localhost']), old.issue('first'), young.issue('second')]
  const tls = `tls { cert_file: "${own.cert}", key_file: "${own.key}", ca_file: "${old.file}", verify: true }`
  const server = await one(t, 1, tls)
  const plain = { jetstream: `tls://localhost:${server.port}`, jetstreamTlsCa: old.file, suspectTimeout }
  const options = { ...plain, tlsCert: first.cert, tlsKey: first.key }
  const [node, without] = [await startNode(t, options), await startNode(t, plain)]
  await until('it is ready', () => node.ready)
  t.notOk(without.ready, 'NATS asks for a certificate')
  copyFileSync(second.cert, first.cert)
  copyFileSync(second.key, first.key)
  await reload(node, options)
  await server.end()
  await until('it is not ready', () => !node.ready)
  await restart(server, `ca_file: "${old.file}"`, `ca_file: "${young.file}"`)
  await until('it is ready again', () => node.ready)
})
