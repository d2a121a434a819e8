import { copyFileSync, readFileSync, writeFileSync } from 'node:fs'
import { request } from 'node:https'
import { createConnection } from 'node:net'
import { join } from 'node:path'
import { connect, type TLSSocket } from 'node:tls'
import { test } from 'tap'
import { WebSocket } from 'ws'
import type { Status } from '../../src/core/status.js'
import type { NodeRuntime } from '../../src/server/node/node.js'
import { Authority, type Certificate } from '../support/certificates.js'
import { Cli } from '../support/cli.js'
import { limitsEnv } from '../support/limits.js'
import { expectStatus } from '../support/request.js'
import type { TestOptions } from '../support/test-nodes.js'
import { agreed, joinList, namesInView, reload, secret, startNode } from '../support/test-nodes.js'
import { until } from '../support/until.js'

const optionsOf = ({ cert, key }: Certificate): TestOptions => ({ tlsCert: cert, tlsKey: key })

const ask = (
  node: { readonly url: string },
  ca: string,
  method: string,
  path: string,
  body = '',
): Promise<{ status: number; text: string }> =>
  new Promise((resolve, reject) => {
    const headers = { 'Content-Type': 'application/json', 'Content-Length': body.length }
    const asked = request(`${node.url}${path}`, { method, ca, headers, agent: false }, (response) => {
      let text = ''
      response.setEncoding('utf8').on('data', (chunk: string) => {
        text += chunk
      })
      response.on('end', () => resolve({ status: response.statusCode ?? 0, text }))
    })
    asked.on('error', reject)
    asked.end(body)
  })

const askPlain = async ({ url }: NodeRuntime): Promise<{ status: number; text: string }> => {
  const response = await fetch(`${url}/readyz`)
  return { status: response.status, text: await response.text() }
}

/** The name in the server's certificate. `own` is the client's certificate. */
const shownAt = (address: string, ca: string, own?: Certificate): Promise<string> =>
  new Promise((resolve, reject) => {
    const [host, port] = address.split(':')
    const mine = own ? { cert: readFileSync(own.cert), key: readFileSync(own.key) } : {}
    const socket: TLSSocket = connect({ host: host ?? '', port: Number(port), ca, ...mine }, () => {
      resolve(String(socket.getPeerCertificate().subject.CN))
      socket.destroy()
    })
    socket.on('error', reject)
  })

const shownBy = (node: NodeRuntime, ca: string): Promise<string> => shownAt(new URL(node.url).host, ca)

test('requests, polls and WebSockets work over TLS, and a new certificate drops no client', async (t) => {
  const authority = new Authority(t.testdir(), 'ca')
  const ca = authority.pem
  const [one, two] = [authority.issue('one'), authority.issue('two')]
  const node = await startNode(t, optionsOf(one))
  await agreed([node])
  t.match(node.url, /^https:/)
  t.equal((await ask(node, ca, 'GET', '/readyz')).status, 200)
  const socket = new WebSocket(`${node.url.replace('https', 'wss')}/main/bus/socket?channel=a`, 'carillon.v1', { ca })
  t.teardown(() => socket.terminate())
  const frames: string[] = []
  socket.on('message', (data) => frames.push(String(data)))
  await until('subscribed', () => frames.length === 1)
  const published = await ask(node, ca, 'POST', '/main/bus/publish', '{"channel":"a","message":{"n":1}}')
  t.equal(published.status, 200, published.text)
  const polled = await ask(node, ca, 'POST', '/main/bus/poll', '{"channels":["a"],"cursor":"earliest"}')
  t.match(JSON.parse(polled.text), { messages: [{ message: { n: 1 } }] })
  t.equal(await shownBy(node, ca), 'one')

  copyFileSync(two.cert, one.cert)
  copyFileSync(two.key, one.key)
  await reload(node, optionsOf(one))
  t.equal(await shownBy(node, ca), 'two')
  await expectStatus(ask(node, ca, 'POST', '/main/bus/publish', '{"channel":"a","message":{"n":2}}'))
  await until('the second message', () => frames.some((frame) => frame.includes('"n":2')))
  await t.rejects(fetch(node.url.replace('https', 'http')), 'nothing but TLS')
  await t.rejects(
    ask(node, new Authority(t.testdir(), 'other').pem, 'GET', '/livez'),
    /self-signed|unable to (get|verify)/,
  )
})

test('peers with certificates of one CA need no secret; others are refused', async (t) => {
  const folder = t.testdir()
  const [authority, foreign] = [new Authority(folder, 'ca'), new Authority(folder, 'foreign')]
  const peerCa = authority.file
  const make = (name: string, certificate: Certificate, more: TestOptions = {}): Promise<NodeRuntime> =>
    startNode(t, { name, ...optionsOf(certificate), peerCa, ...more })
  const one = await make('one', authority.issue('one'))
  const two = await make('two', authority.issue('two'), { join: joinList(one) })
  await agreed([one, two])
  const quick = { join: joinList(one), limits: { core: { bootstrapMs: 500 } } }
  const forged = await make('forged', foreign.issue('forged'), { ...quick, peerCa: foreign.file })
  const trusting = await make('trusting', foreign.issue('trusting'), quick)
  const plain = await startNode(t, { name: 'plain', ...quick })
  for (const node of [forged, trusting, plain]) {
    await until('it knows why', () => node.status().refusals?.length === 1)
    t.match(node.status().refusals, [{ reason: node === plain ? /--tls-cert/ : /--peer-ca/ }])
    t.notOk(node.ready)
  }
  for (const node of [forged, trusting, plain]) t.strictSame(namesInView(node), [node.name])
  t.strictSame(namesInView(one), ['one', 'two'])
})

test('a node with TLS and one without name the remedy and do not serve alone', async (t) => {
  const authority = new Authority(t.testdir(), 'ca')
  const secure = optionsOf(authority.issue('secure'))
  const withCa = { ...secure, peerCa: authority.file }
  const pairs: readonly (readonly [what: string, founder: TestOptions, joining: TestOptions])[] = [
    ['TLS is missing', secure, {}],
    ['TLS with certificates of peers is missing', withCa, {}],
    ['TLS is not expected', {}, secure],
  ]
  for (const [what, founderOptions, options] of pairs) {
    const founder = await startNode(t, { name: 'founder', secret, ...founderOptions })
    const reasons: string[] = []
    founder.report = ({ event, detail }) => {
      if (event === 'peer_rejected') reasons.push(String(detail?.['reason']))
    }
    const node = await startNode(t, {
      name: 'joining',
      secret,
      ...options,
      join: [founder.address],
      limits: { core: { bootstrapMs: 300 } },
    })
    await until(`${what}: it knows why`, () => node.status().refusals?.length === 1)
    t.match(node.status().refusals, [{ address: founder.address, reason: /TLS.*--tls-cert/ }], what)
    await until(`${what}: the other one knows, too`, () => reasons.length > 0)
    t.match(reasons[0], /TLS.*--tls-cert/, what)
    t.notOk(node.ready, what)
    t.ok(founder.ready, what)
    const { status, text } = await (options.tlsCert ? ask(node, authority.pem, 'GET', '/readyz') : askPlain(node))
    t.equal(status, 503)
    t.match(text, /--tls-cert/, what)
  }
})

test('a peer that hangs up during the TLS handshake causes no warning', async (t) => {
  const node = await startNode(t, { secret, ...optionsOf(new Authority(t.testdir(), 'ca').issue('node')) })
  const event = await new Promise((resolve) => {
    node.report = ({ event }) => event.startsWith('peer_') && resolve(event)
    const socket = createConnection(Number(node.address.split(':')[1]), '127.0.0.1')
    socket.on('error', () => {}).end()
  })
  t.equal(event, 'peer_unreachable')
})

test('peers rotate their certificates and then their CA, without a view change', async (t) => {
  const folder = t.testdir()
  const [old, young] = [new Authority(folder, 'old'), new Authority(folder, 'young')]
  const peerCa = join(folder, 'peers.pem')
  copyFileSync(old.file, peerCa)
  const [one, two] = [old.issue('one'), old.issue('two')]
  const first = await startNode(t, { name: 'first', ...optionsOf(one), peerCa })
  const second = await startNode(t, { name: 'second', ...optionsOf(two), peerCa, join: joinList(first) })
  const nodes = [first, second] as const
  await agreed(nodes)
  const renewAll = async (): Promise<void> => {
    await reload(first, { ...optionsOf(one), peerCa })
    await reload(second, { ...optionsOf(two), peerCa })
  }
  // First both CAs are trusted, then the certificates change. At last the old CA is removed.
  writeFileSync(peerCa, old.pem + young.pem)
  await renewAll()
  t.equal(await shownAt(first.address, old.pem, two), 'one')
  for (const certificate of [one, two]) {
    const fresh = young.issue(`${certificate === one ? 'one' : 'two'} anew`)
    copyFileSync(fresh.cert, certificate.cert)
    copyFileSync(fresh.key, certificate.key)
  }
  await renewAll()
  t.equal(await shownAt(first.address, young.pem, two), 'one anew')
  await agreed(nodes)
  const { view } = first.status()
  copyFileSync(young.file, peerCa)
  await renewAll()
  const published = await ask(first, young.pem, 'POST', '/main/bus/publish', '{"channel":"a","message":{}}')
  t.match(JSON.parse(published.text), { replicas: 2 })
  t.strictSame(first.status().view, view)
  const third = young.issue('third')
  const guest = await startNode(t, { name: 'third', ...optionsOf(third), peerCa, join: joinList(second) })
  await agreed([...nodes, guest])
  const stale = old.issue('stale')
  const late = await startNode(t, {
    ...{ name: 'late', ...optionsOf(stale), peerCa, join: joinList(first), limits: { core: { bootstrapMs: 300 } } },
  })
  await until('it knows why', () => late.status().refusals?.length === 1)
  t.strictSame(namesInView(late), ['late'])
  t.strictSame(namesInView(first), ['first', 'second', 'third'])
})

test('with a secret and certificates that the system trusts, peers check host names', async (t) => {
  const folder = t.testdir({ secret })
  const authority = new Authority(folder, 'ca')
  const [good, misnamed] = [authority.issue('good'), authority.issue('misnamed', ['127.0.0.9'])]
  // Node.js reads the trusted CAs when a process starts, so this client is a process of its own.
  const launch = async (to: string) => {
    const files = ['--tls-cert', good.cert, '--tls-key', good.key, '--secret-file', `${folder}/secret`]
    const ports = ['--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0', '--join', to]
    const flags = ['--log-format', 'json', ...files, ...ports]
    const cli = new Cli(['start', ...flags], {
      NODE_EXTRA_CA_CERTS: authority.file,
      ...limitsEnv({ core: { bootstrapMs: 500 } }),
    })
    t.teardown(() => cli.kill())
    const [, url = ''] = await cli.shows(/"url":"([^"]+)"/, 'stderr')
    return async (): Promise<Status> => JSON.parse((await ask({ url }, authority.pem, 'GET', '/cluster')).text)
  }
  const [one, elsewhere] = [
    await startNode(t, { name: 'one', secret, ...optionsOf(good) }),
    await startNode(t, { name: 'elsewhere', secret, ...optionsOf(misnamed) }),
  ]
  const doubting = await startNode(t, {
    secret,
    ...optionsOf(good),
    join: joinList(one),
    limits: { core: { bootstrapMs: 300 } },
  })
  const [two, deceived] = await Promise.all([launch(one.address), launch(elsewhere.address)])
  await until('a view of two', async () => (await two()).view.members.length === 2)
  t.equal(namesInView(one).length, 2)
  for (const status of [async () => doubting.status(), deceived]) {
    await until('it knows why', async () => (await status()).refusals?.length === 1)
    t.notOk((await status()).ready)
  }
  t.equal((await deceived()).view.members.length, 1)
  t.equal(namesInView(doubting).length, 1)
  t.strictSame(namesInView(elsewhere), ['elsewhere'])
})
