import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { connect } from 'node:net'
import { join } from 'node:path'
import { test } from 'tap'
import type { Options } from '../../src/index.js'
import { readSecrets } from '../../src/server/config/secrets.js'
import { resolveOptions } from '../../src/server/config/validate.js'
import { Authority, type Certificate } from '../support/certificates.js'
import { joinList, startNode } from '../support/test-nodes.js'
import { until } from '../support/until.js'
import { requirePackage } from './debian.js'

const optionsOf = ({ cert, key }: Certificate): Partial<Options> => ({ tlsCert: cert, tlsKey: key })

test('an expired certificate is named on both sides, with its date', async (t) => {
  const authority = new Authority(t.testdir(), 'ca')
  const peerCa = authority.file
  const [good, expired] = [authority.issue('good'), authority.issue('expired', ['127.0.0.1'], -1)]
  const one = await startNode(t, { name: 'one', ...optionsOf(good), peerCa })
  const reasons: unknown[] = []
  one.report = ({ event, detail }) => {
    if (event === 'peer_rejected') reasons.push(detail?.['reason'])
  }
  const two = await startNode(t, { name: 'two', ...optionsOf(expired), peerCa })
  const three = await startNode(t, { name: 'three', ...optionsOf(good), peerCa, join: [two.address] })
  await until('it knows why', () => three.status().refusals?.length === 1)
  t.match(three.status().refusals, [{ reason: /^its certificate expired on \d{4}-\d\d-\d\d: renew it$/ }])
  t.match(two.status().warnings, [/--tls-cert expired on/, /--peer-ca expires on/])
  const four = await startNode(t, { name: 'four', ...optionsOf(expired), peerCa, join: [one.address] })
  await until('the other one knows, too', () => reasons.length > 0)
  t.match(reasons[0], /^its certificate has expired: renew it$/)
  t.notOk(four.ready)
})

test('silent connections before the TLS handshake do not keep a node from joining', async (t) => {
  const authority = new Authority(t.testdir(), 'ca')
  const tls = { ...optionsOf(authority.issue('node')), peerCa: authority.file }
  const one = await startNode(t, tls)
  const port = Number(one.address.split(':')[1])
  for (let i = 0; i < 650; i++) {
    const socket = connect(port, '127.0.0.1').on('error', () => {})
    t.teardown(() => socket.destroy())
    await once(socket.resume(), 'connect')
  }
  const two = await startNode(t, { ...tls, join: joinList(one) })
  await until('the new node is ready', () => two.ready)
  t.equal(two.status().view.members.length, 2)
})

// The start, `config check` and a reload read them in the same way.
test('empty and invalid certificate files are refused', async (t) => {
  const folder = t.testdir({ empty: '', blank: '\n', text: 'no certificate' })
  const authority = new Authority(folder, 'ca')
  const [one, two] = [authority.issue('one'), authority.issue('two')]
  const [empty, blank, text] = [join(folder, 'empty'), join(folder, 'blank'), join(folder, 'text')]
  const peerCa = authority.file
  const good = { ...optionsOf(one), peerCa }
  const read = (change: Partial<Options>): Promise<object> => readSecrets(resolveOptions({ ...good, ...change }))
  const cases: readonly (readonly [wrong: Partial<Options>, rule: string])[] = [
    ...[empty, blank, text, one.key].map((file) => [{ tlsCert: file }, `${file} holds no certificate`] as const),
    ...[empty, blank, text, one.cert].map((file) => [{ tlsKey: file }, `${file} holds no private key`] as const),
    ...[empty, blank, text, one.key, one.cert].map(
      (file) => [{ peerCa: file }, `${file} holds no CA certificate`] as const,
    ),
    [{ tlsKey: two.key }, `${two.key} does not belong to ${one.cert}`],
  ]
  for (const [wrong, rule] of cases)
    await t.rejects(read(wrong), { code: 'bad_option', message: new RegExp(`^${rule}`) }, rule)
  // A CA certificate of version 1 has no mark.
  const request = ['req', '-new', '-key', one.key, '-subj', '/CN=old', '-out', 'old.csr']
  const signed = ['x509', '-req', '-in', 'old.csr', '-signkey', one.key, '-out', 'old.pem']
  for (const args of [request, signed]) execFileSync(requirePackage('openssl'), args, { cwd: folder, stdio: 'ignore' })
  t.ok(await read({ peerCa: join(folder, 'old.pem') }), 'an old CA certificate')
  t.throws(() => resolveOptions({ tlsCert: one.cert }), /tlsCert and tlsKey must be set together/)
  t.throws(() => resolveOptions({ peerCa }), /peerCa needs tlsCert and tlsKey/)
  t.ok(resolveOptions({ ...good, peerListen: '10.0.0.1:7500' }), 'no secret is needed')
})
