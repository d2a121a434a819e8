import { type Test, test } from 'tap'
import { examineTryton } from '../../../src/server/protocols/tryton/doctor.js'
import { startProxy } from '../../integration/server/protocols/tryton/fake-proxy.js'
import { allVersions, FakeTrytond, type Version } from '../../integration/server/protocols/tryton/fake-trytond.js'
import { run } from '../../support/cli.js'
import { FakeServer } from '../../support/fake-server.js'
import { startNode, type TestOptions } from '../../support/test-nodes.js'

const flags = { database: 'main', timeout: 10 }

interface Site {
  readonly trytond: FakeTrytond
  readonly node: string
  readonly url: string
}

const siteOf = async (t: Test, version: Version, scheme: 'http' | 'https' = 'http'): Promise<Site> => {
  const trytond = await FakeTrytond.start(t, version)
  const { url: node } = await startNode(t, { auth: `trytond=${trytond.url}` })
  return { trytond, node, url: await startProxy(t, { trytond: trytond.url, node, scheme }) }
}

/** All findings in one text. */
const missingAt = async (tryton: string, database = 'main'): Promise<string> =>
  (await examineTryton({ ...flags, tryton, database }))
    .filter(({ state }) => state === 'error')
    .map(({ text }) => text)
    .join('\n')

test('nothing is missing on a site as the documents have it, and no login is tried', async (t) => {
  for (const version of allVersions) {
    const { trytond, url } = await siteOf(t, version)
    const found = await examineTryton({ ...flags, tryton: url })
    t.match(found[0], { state: 'ok', text: `trytond ${version.toFixed(1)}` })
    t.strictSame(
      found.filter(({ state }) => state === 'error'),
      [],
    )
    t.equal(
      found.some(({ state, text }) => state === 'warning' && text.includes('allow_subscribe = True')),
      version >= 7.8,
      'only new versions need allow_subscribe',
    )
    t.strictSame(trytond.log, [])
    t.equal(trytond.sessions.size, 0)
    t.notOk(trytond.asked.some(({ body }) => body.includes('login')))
  }
})

test('requires num_proxies from version 7.8', async (t) => {
  for (const version of allVersions) {
    const { trytond, url } = await siteOf(t, version)
    trytond.numProxies = 0
    t.match(await missingAt(url), version < 7.8 ? /^$/ : /^Set num_proxies = 1 [^\n]*$/, `${version}`)
  }
})

test('reports an X-Forwarded-Proto with another scheme, unless trytond ignores it', async (t) => {
  const { trytond, url } = await siteOf(t, 8, 'https')
  t.match(await missingAt(url), /^trytond sees its URL as https:.* Set X-Forwarded-Proto to "http"\.$/)
  trytond.numProxies = 2
  t.equal(await missingAt(url), '', 'trytond falls back to http')
})

test('reports a proxy that routes the bus to trytond, or to nodes that are down', async (t) => {
  const { trytond, url, node } = await siteOf(t, 8)
  t.match(
    await missingAt(trytond.url),
    /^\/main\/bus does not reach Carillon\. Configure the proxy to route this path to the nodes\.$/,
  )
  const away = await FakeServer.listen(() => ({ status: 502, body: '<html>' }))
  t.teardown(() => away.close())
  t.match(await missingAt(await startProxy(t, { trytond: trytond.url, node: away.url })), /cannot reach a node/)
  t.match(await missingAt(node), /^\S+ does not reach trytond/)
  trytond.databases = new Set(['main'])
  t.match(await missingAt(url, 'other'), /^trytond cannot open the database other\./)
  trytond.isSlow = ({ path }) => path.includes('/rest/')
  const found = await examineTryton({ tryton: url, database: 'other', timeout: 5 })
  t.match(found[1]?.text, /^trytond cannot open the database other\./, 'version 8 may wait for a connection to it')
})

test('finds a missing database in every version, and one that is listed only for another host', async (t) => {
  for (const version of allVersions) {
    const { trytond, url } = await siteOf(t, version)
    trytond.databases = new Set(['main'])
    t.match(await missingAt(url, 'other'), /^trytond cannot open the database other\./, `${version}`)
    trytond.hostnames.set('main', 'erp.example.org')
    if (version !== 7.8) t.equal(await missingAt(url), '', `${version}`)
  }
})

test('reports nodes that let everyone read', async (t) => {
  const { trytond } = await siteOf(t, 7)
  const open = await startNode(t)
  t.match(
    await missingAt(await startProxy(t, { trytond: trytond.url, node: open.url })),
    /^The nodes allow anonymous access/,
  )
})

test('reports nodes that cannot reach trytond, or do not trust the proxy where trytond needs that', async (t) => {
  for (const version of [7, 8] as const) {
    const trytond = await FakeTrytond.start(t, version)
    const missingWith = async (options: TestOptions): Promise<string> => {
      const node = await startNode(t, { auth: `trytond=${trytond.url}`, ...options })
      return await missingAt(await startProxy(t, { trytond: trytond.url, node: node.url }))
    }
    t.match(await missingWith({ auth: 'trytond=http://127.0.0.1:2' }), /^A node cannot reach trytond/)
    t.match(await missingWith({ trustProxy: ['127.0.0.2'] }), version === 8 ? /--trust-proxy/ : /^$/)
  }
})

test('reports an address that redirects', async (t) => {
  const old = await FakeServer.listen(() => ({ status: 301, headers: { Location: 'https://tryton.test/' }, body: '' }))
  t.teardown(() => old.close())
  t.match(await missingAt(old.url), /redirects to https:\/\/tryton\.test\/\. Use that URL/)
})

test('the command prints a line for each finding, and exits with a matching status', async (t) => {
  const { trytond, url } = await siteOf(t, 8)
  const args = ['doctor', '--tenant', 'main', '--tryton']
  t.match(await run([...args, url]), { code: 0, stdout: /^ok {7}trytond 8\.0 is reachable\.\n(.*\n)+$/, stderr: '' })
  trytond.numProxies = 0
  t.match(await run([...args, url]), {
    code: 1,
    stdout: /^error {4}Set num_proxies = 1/m,
    stderr: /^carillon: .*\n$/,
  })
  t.match(await run([...args, 'http://127.0.0.1:2']), { code: 3, stdout: '', stderr: /is unreachable/ })
})
