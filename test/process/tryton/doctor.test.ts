import { type Test, test } from 'tap'
import { examine } from '../../../src/protocols/tryton/doctor.js'
import { startProxy } from '../../protocols/tryton/fake-proxy.js'
import { allVersions, FakeTrytond, type Version } from '../../protocols/tryton/fake-trytond.js'
import { run } from '../../support/cli.js'
import { FakeServer } from '../../support/fake-server.js'
import { startNode } from '../../support/test-nodes.js'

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
  (await examine({ ...flags, tryton, database }))
    .filter(({ state }) => state === 'missing')
    .map(({ text }) => text)
    .join('\n')

test('nothing is missing on a site as the documents have it, and no login is tried', async (t) => {
  for (const version of allVersions) {
    const { trytond, url } = await siteOf(t, version)
    const found = await examine({ ...flags, tryton: url })
    t.match(found[0], { state: 'ok', text: `trytond ${version.toFixed(1)}.5 answers.` })
    t.strictSame(
      found.filter(({ state }) => state === 'missing'),
      [],
    )
    t.equal(
      found.some(({ state, text }) => state === 'check' && text.includes('allow_subscribe = True')),
      version >= 7.8,
      'only new versions need allow_subscribe',
    )
    t.strictSame(trytond.log, [])
    t.equal(trytond.sessions.size, 0)
    t.notOk(trytond.asked.some(({ body }) => body.includes('login')))
  }
})

test('num_proxies: needed since 7.8', async (t) => {
  for (const version of allVersions) {
    const { trytond, url } = await siteOf(t, version)
    trytond.numProxies = 0
    t.match(await missingAt(url), version < 7.8 ? /^$/ : /^Set num_proxies = 1 [^\n]*$/, `${version}`)
  }
})

test('X-Forwarded-Proto has another scheme, or too few entries', async (t) => {
  const { trytond, url } = await siteOf(t, 8, 'https')
  t.match(await missingAt(url), /^trytond takes its address for https:.* X-Forwarded-Proto must be "http"\.$/)
  trytond.numProxies = 2
  t.equal(await missingAt(url), '', 'trytond falls back to http')
})

test('the proxy sends the bus to trytond, or to nodes that do not run', async (t) => {
  const { trytond, url, node } = await siteOf(t, 8)
  t.match(
    await missingAt(trytond.url),
    /^No node answers at \/main\/bus, .*The proxy must send this path to the nodes\.$/,
  )
  const away = await FakeServer.listen(() => ({ status: 502, body: '<html>' }))
  t.teardown(() => away.close())
  t.match(await missingAt(await startProxy(t, { trytond: trytond.url, node: away.url })), /reaches no node/)
  t.match(await missingAt(node), /^No trytond answers/)
  trytond.databases = new Set(['main'])
  t.match(await missingAt(url, 'other'), /^trytond can't use the database other\./)
  trytond.isSlow = ({ path }) => path.startsWith('/avatar/')
  trytond.listsDatabases = false
  const found = await examine({ tryton: url, database: 'other', timeout: 0.5 })
  t.match(found[1]?.text, /^trytond can't use the database other\./, 'version 8 may wait for a connection to it')
})

test('reports nodes that let everyone read', async (t) => {
  const { trytond } = await siteOf(t, 7)
  const open = await startNode(t)
  t.match(
    await missingAt(await startProxy(t, { trytond: trytond.url, node: open.url })),
    /^The nodes let everybody read/,
  )
})

test('the address redirects to another one', async (t) => {
  const old = await FakeServer.listen(() => ({ status: 301, headers: { Location: 'https://tryton.test/' }, body: '' }))
  t.teardown(() => old.close())
  t.match(await missingAt(old.url), /redirects to https:\/\/tryton\.test\/\. Clients/)
})

test('the command: a line for each finding, and a status', async (t) => {
  const { trytond, url } = await siteOf(t, 8)
  const args = ['doctor', '--tenant', 'main', '--tryton']
  t.match(await run([...args, url]), { code: 0, stdout: /^ok {7}trytond 8\.0\.5 answers\.\n(.*\n)+$/, stderr: '' })
  trytond.numProxies = 0
  t.match(await run([...args, url]), {
    code: 1,
    stdout: /^missing {2}Set num_proxies = 1/m,
    stderr: /^carillon: .*\n$/,
  })
  t.match(await run([...args, 'http://127.0.0.1:2']), { code: 3, stdout: '', stderr: /does not answer/ })
})
