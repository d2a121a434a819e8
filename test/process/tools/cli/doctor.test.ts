import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { type Test, test } from 'tap'
import type { DoctorFinding } from '../../../../src/shared/diagnosis.js'
import { missing } from '../../../../src/shared/missing.js'
import { type DoctorReport, examineCluster } from '../../../../src/tools/cli/doctor.js'
import { secret as jwtSecret, mint } from '../../../support/auth-server.js'
import { Authority } from '../../../support/certificates.js'
import { run } from '../../../support/cli.js'
import { FakeServer } from '../../../support/fake-server.js'
import { forward } from '../../../support/forward.js'
import { freePort } from '../../../support/free-port.js'
import { ask } from '../../../support/request.js'
import { serve as serveProgram } from '../../../support/serve.js'
import { agreed, joinList, secret, startNode, startNodes } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const examine = (url: string): Promise<readonly DoctorFinding[]> =>
  examineCluster({ server: [url], tenant: 'main', timeout: 2 })

const textOf = (found: readonly DoctorFinding[]): string =>
  found.map(({ state, text }) => `${state}: ${text}`).join('\n')

/** Serves the report of a node after `change`. Event streams stay silent, as behind a proxy that holds them back. */
const serve = async (t: Test, report: DoctorReport, change: (url: string) => object): Promise<string> => {
  const server = createServer((request, response) => {
    if (request.url === '/cluster') response.end(JSON.stringify({ ...report, ...change(url) }))
    if (request.url === '/cluster/nodes') response.writeHead(404).end()
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  t.teardown(() => {
    server.closeAllConnections()
    server.close()
  })
  return url
}

test('the doctor says in plain words what is wrong with a cluster', async (t) => {
  const node = await startNode(t, { name: 'a', secret })
  const healthy = await run(['doctor', '--server', node.url])
  t.match(healthy, { code: 0, stderr: '' })
  t.match(healthy.stdout, /^ok .*\nok +Version \d\S+ is running on a\.\nok +Capacity.*\nwarning .*only one.*\nok .*SSE/)

  const report: DoctorReport = JSON.parse(await (await fetch(`${node.url}/cluster`)).text())
  const [member] = report.members
  const url = await serve(t, report, (own) => ({
    id: 'fake',
    version: '0.2.0',
    clock_ahead_seconds: -90,
    refusals: [{ address: '10.0.0.9:7500', reason: 'the secrets differ' }],
    warnings: ['nowhere.invalid does not resolve: check --join and DNS'],
    secret_fingerprint: 'abcdef',
    members: [
      { ...member, id: 'fake', url: own },
      { ...member, id: 'b', name: 'b', url: node.url, unheard: ['fake'] },
      { ...member, id: 'f', name: 'f', url: 'http://127.0.0.1:4' },
      { ...member, id: 'c', name: 'c', state: 'down', url: 'http://127.0.0.1:3' },
      // Restarted, and refused: other findings say so.
      { ...member, id: 'b before', name: 'b before', url: node.url, state: 'down' },
      { ...member, id: 'e', name: 'e', url: 'http://127.0.0.1:2', address: '10.0.0.9:7500', state: 'down' },
      { ...member, id: 'd', name: 'd', url: 'http://127.0.0.1:2', state: 'partitioned' },
    ],
  }))
  const found = textOf(await examine(url))
  for (const text of [
    /10\.0\.0\.9:7500.*secrets/,
    /90 s behind/,
    /c is down/,
    /b .*from a/,
    /d .*partitioned/,
    /versions.*0\.2\.0/,
    /nowhere\.invalid/,
    /secrets.*abcdef/,
    /proxy/,
  ])
    t.match(found, new RegExp(`^error: .*${text.source}`, 'm'))
  t.match(found, /^warning: The URL of f was not checked/m)
  t.match(found, /secrets.*replace/)
  for (const text of ['e is down', 'b before is down']) t.notMatch(found, text)
})

test('the doctor warns once if two nodes need each other', async (t) => {
  for (const [count, expected] of [
    [1, 0],
    [2, 1],
    [3, 0],
  ] as const) {
    const [first] = await startNodes(t, count)
    const { address, url } = first ?? missing()
    const observer = await startNode(t, { secret, observe: [address] })
    const found = textOf(await examineCluster({ server: [url, observer.url], tenant: 'main', timeout: 30 }))
    const warnings = found.match(/^warning: The two nodes need each other\. With a third/gm)
    t.equal(warnings?.length ?? 0, expected, `${count} nodes`, { found })
  }
})

test('a node that is cut off is not called the only one', async (t) => {
  const node = await startNode(t, { name: 'a' })
  const report: DoctorReport = JSON.parse(await (await fetch(`${node.url}/cluster`)).text())
  const [member] = report.members
  const refusals = [{ address: '10.0.0.9:7500', reason: 'the secrets differ' }]
  const url = await serve(t, report, (own) => ({ refusals, ready: false, members: [{ ...member, url: own }] }))
  const found = textOf(await examine(url))
  t.match(found, '10.0.0.9:7500')
  t.notMatch(found, 'only one')
})

test('the doctor sees all nodes through one admin port, with or without a token', async (t) => {
  const key = (name: string): string => `the-key-of-${name}`
  const token = key('admins admin')
  const options = { auth: 'jwt', jwtSecret, apiKey: token, adminListen: `127.0.0.1:${await freePort()}` } as const
  const [first, second] = await startNodes(t, 2, { ...options, quorum: 2, adminListen: '' })
  const third = await startNode(t, { ...options, quorum: 2, name: 'node-3', secret, join: [first?.address ?? ''] })
  await agreed([first, second, third].filter((node) => node !== undefined))
  const doctor = (env: NodeJS.ProcessEnv) => run(['doctor', '--server', `http://${options.adminListen}`], '', env)
  const anonymous = await doctor({})
  t.match(anonymous, { code: 0, stdout: /^ok .*\nok +Version .* on node-1, node-2, node-3\.\nok +Capacity.*\n$/ })
  const admin = await doctor({ CARILLON_TOKEN: key('admins') })
  t.match(admin, { code: 0, stdout: /^ok .*3.*\nok +Version .* node-1, node-2, node-3\.\nok +Capacity.*\n$/ })
  const user = await doctor({ CARILLON_TOKEN: await mint({ subscribe: ['*'] }) })
  t.equal(user.stdout, anonymous.stdout)
})

test('a node that hides its state is not reported as healthy if the others have lost it', async (t) => {
  const node = await startNode(t, { name: 'b', auth: 'jwt', jwtSecret })
  const report: DoctorReport = JSON.parse(JSON.stringify(node.status()))
  const [member] = report.members
  const other = { ...member, self: false, id: 'b', name: 'b', url: node.url }
  const examineAs = async (change: object): Promise<string> => {
    const url = await serve(t, report, (own) => ({
      members: [
        { ...member, url: own },
        { ...other, ...change },
      ],
    }))
    return textOf(await examine(url))
  }
  t.match(await examineAs({ state: 'down' }), /error: b .*disconnected/)
  t.match(await examineAs({ ready: false }), /error: b .*not ready/)
})

test('without the admin permission, the doctor says what it needs', async (t) => {
  const url = await serve(t, {} as DoctorReport, () => ({ ready: true, members: [] }))
  t.match(textOf(await examine(url)), /^warning: .*CARILLON_TOKEN/m)
})

test('an unresponsive node is not reported as running', async (t) => {
  const node = await startNode(t, { name: 'a' })
  const report: DoctorReport = JSON.parse(JSON.stringify(node.status()))
  const [member] = report.members
  const silent = { ...member, self: false, id: 'b', name: 'b', url: 'http://127.0.0.1:2', state: 'suspect' }
  const url = await serve(t, report, (own) => ({ members: [{ ...member, url: own }, silent] }))
  const found = textOf(await examine(url))
  t.match(found, /error: b is not responding.*carillon remove b/)
  t.notMatch(found, 'b is running')
})

test('a token that came by HTTPS is not sent to a member without TLS', async (t) => {
  const member = await FakeServer.listen(() => ({ status: 401 }))
  t.teardown(() => member.close())
  const authority = new Authority(t.testdir(), 'ca')
  const { cert: tlsCert, key: tlsKey } = authority.issue('node')
  const token = 'the-key-of-an-administrator'
  const tls = { tlsCert, tlsKey, peerCa: authority.file }
  const node = await startNode(t, {
    ...tls,
    url: member.url,
    auth: 'jwt',
    jwtSecret,
    apiKey: `${token} subscribe=* admin`,
  })
  const server = `https://127.0.0.1:${node.http.port}`
  const other = await startNode(t, { ...tls, url: member.url, name: 'other', join: joinList(node) })
  await agreed([node, other])
  const env = { CARILLON_TOKEN: token, NODE_EXTRA_CA_CERTS: authority.file }
  t.match((await run(['doctor', '--server', server], '', env)).stdout, /^warning +Nodes without TLS were skipped/m)
  t.strictSame(member.asked, [])
})

test("the doctor does not blame the CA for a certificate that lacks a node's address", async (t) => {
  const authority = new Authority(t.testdir(), 'ca')
  const { cert: tlsCert, key: tlsKey } = authority.issue('node')
  const tls = { tlsCert, tlsKey, peerCa: authority.file }
  const node = await startNode(t, tls)
  const other = await startNode(t, { ...tls, listen: '127.0.0.2:0', join: joinList(node) })
  await agreed([node, other])
  const { stdout } = await run(['doctor', '--server', node.url], '', { NODE_EXTRA_CA_CERTS: authority.file })
  t.match(stdout, /was not checked: .*altnames.*add that address to the certificate\.$/m)
  t.notMatch(stdout, 'NODE_EXTRA_CA_CERTS')
})

test('the doctor asks every URL, and reports separate clusters and settings that differ', async (t) => {
  const a = await startNode(t, { name: 'a', secret })
  const b = await startNode(t, { name: 'b', secret, join: joinList(a), retentionSeconds: 60 })
  const alone = await startNode(t, { name: 'c', secret })
  await until('a and b have compared their settings', () =>
    [a, b].every((node) => node.ready && node.status().warnings),
  )
  const { code, stdout } = await run(['doctor', '--server', [a.url, alone.url, 'http://127.0.0.1:2'].join()])
  t.equal(code, 1)
  t.match(stdout, /^error +These are 2 separate clusters, .*\(a, b\) \(c\)/m)
  t.match(stdout, /^error +b: its settings differ from those of a in --retention-seconds/m, 'a named b')
  t.match(stdout, /^error .*127\.0\.0\.1:2.*refused/m)
  t.notMatch(stdout, /are ready/)
})

test('the doctor notices separate clusters behind a proxy, which hides their state', async (t) => {
  const nodes = [await startNode(t), await startNode(t)]
  let turn = 0
  const { host } = await serveProgram(t, (incoming, response) => {
    const target = `${nodes[turn++ % nodes.length]?.url}${incoming.url}`
    forward(incoming, response, target, { headers: { ...incoming.headers, 'x-forwarded-for': '192.0.2.1' } })
  })
  t.match(await run(['doctor', '--server', host]), { code: 1, stdout: /2 separate clusters/ })
})

test('without the admin permission, the views before and after a restart are not called two clusters', async (t) => {
  const a = await startNode(t, { name: 'a', secret })
  const b = await startNode(t, { name: 'b', secret, join: joinList(a) })
  const askHidden = async ({ url }: typeof a) =>
    (await fetch(`${url}/cluster`, { headers: { 'x-forwarded-for': '192.0.2.1' } })).text()
  const [older, younger] = a.status().id < b.status().id ? [a, b] : [b, a]
  await agreed([a, b])
  const before = await askHidden(older)
  await older.close()
  await agreed([younger, await startNode(t, { name: older.name, secret, join: [younger.address] })])
  const reports = [before, await askHidden(younger)]
  let turn = 0
  const { host } = await serveProgram(t, (_request, response) => response.end(reports[turn++ % reports.length]))
  const { stdout } = await run(['doctor', '--server', host])
  t.match(stdout, 'only to admins')
  t.notMatch(stdout, 'separate clusters')
})

test('status and the doctor give the reason of /readyz', async (t) => {
  const node = await startNode(t, { quorum: 2 })
  const { message } = JSON.parse((await ask(node.url, 'GET', '/readyz')).text).error
  t.match(message, '1 of the 2 members')
  for (const command of ['status', 'doctor']) t.match((await run([command, '--server', node.url])).stdout, message)
})

test('the empty SSE response with which a proxy hides a refusal does not count as events', async (t) => {
  const node = await startNode(t)
  const report = (await ask(node.url, 'GET', '/cluster')).text
  const proxy = createServer((request, response) => response.end(request.url === '/cluster' ? report : ''))
  await new Promise<void>((resolve) => proxy.listen(0, '127.0.0.1', resolve))
  t.teardown(() => proxy.close())
  const url = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`
  t.match(textOf(await examine(url)), /^error: .* refuses subscribers: its nodes are not ready/m)
  t.match(textOf(await examine(node.url)), /^ok: SSE works/m)
})
