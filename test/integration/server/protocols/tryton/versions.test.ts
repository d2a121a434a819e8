// Desktop clients of each Tryton version, behind different numbers of proxies.
import { type Test, test } from 'tap'
import { authDefaults, limitsFor } from '../../../../../src/server/config/limits.js'
import { defaults, type Options } from '../../../../../src/server/config/options.js'
import { createAuthenticator } from '../../../../../src/server/node/node.js'
import { withDefaults } from '../../../../support/limits.js'
import { TestServer } from '../../../../support/test-server.js'
import { until } from '../../../../support/until.js'
import { Desktop } from './desktop.js'
import { startProxy } from './fake-proxy.js'
import { allVersions, FakeTrytond, type Version } from './fake-trytond.js'

const address = '127.0.0.9'

interface Site {
  readonly trytond: FakeTrytond
  readonly server: TestServer
  /** The URL for clients. */
  readonly url: string
}

/** Starts trytond and a node behind this many proxies. */
const siteOf = async (t: Test, version: Version, proxies: number, options: Partial<Options> = {}): Promise<Site> => {
  const trytond = await FakeTrytond.start(t, version)
  trytond.numProxies = proxies
  const all = { ...defaults, ...authDefaults, auth: `trytond=${trytond.url}`, ...options }
  const guard = createAuthenticator(all, { secrets: [], apiKeys: [] }, () => {})
  const server = await TestServer.set(t, limitsFor(all, withDefaults()).http, guard)
  let behind = { trytond: trytond.url, node: `http://127.0.0.1:${server.port}` }
  let url = behind.trytond
  for (let n = 0; n < proxies; n++) {
    url = await startProxy(t, behind)
    behind = { trytond: url, node: url }
  }
  return { trytond, server, url }
}

/** Fails unless the client is accepted and gets its messages. */
const isServed = async (t: Test, { server, url }: Site, version: Version, name: string): Promise<void> => {
  const desktop = new Desktop(version, url, { address })
  await desktop.login()
  const polled = desktop.poll()
  const answered = polled.then(({ status }) => t.equal(status, 200, name))
  await Promise.race([answered, until('it waits', () => server.node.waiting.size > 0)])
  if (server.node.waiting.size > 0) server.node.answer({ messages: [], cursor: 'c' })
  await answered
}

test('desktop clients of all versions are served behind one and two proxies', async (t) => {
  for (const version of allVersions) {
    for (const proxies of [1, 2]) {
      const site = await siteOf(t, version, proxies)
      await isServed(t, site, version, `${version}, ${proxies} proxies`)
      t.strictSame(site.trytond.log, [], 'nothing looks like a failed login')
    }
  }
})

test('proxies may be named or counted', async (t) => {
  for (const options of [{ proxyHops: 2 }, { trustProxy: ['127.0.0.96/27'] }]) {
    await isServed(t, await siteOf(t, 8, 2, options), 8, JSON.stringify(options))
  }
})

test('a client that reaches the node without a proxy is known by its own address', async (t) => {
  const site = await siteOf(t, 7.8, 0)
  site.trytond.numProxies = 1
  const desktop = new Desktop(7.8, site.trytond.url, { address })
  await desktop.login()
  desktop.bus = `http://127.0.0.1:${site.server.port}/`
  const polled = desktop.poll()
  await until('it waits', () => site.server.node.waiting.size > 0)
  site.server.node.answer({ messages: [], cursor: 'c' })
  t.equal((await polled).status, 200)
  desktop.address = '127.0.0.8'
  t.equal((await desktop.poll()).status, 401, 'its session is of no use at another address')
  t.match(site.trytond.log, [/from '127.0.0.8'/])
})

test('the login names the bus as the proxy names the request, if clients may subscribe', async (t) => {
  const trytond = await FakeTrytond.start(t, 8)
  const url = await startProxy(t, { trytond: trytond.url, node: trytond.url, scheme: 'https' })
  const { host } = new URL(url)
  const rows: readonly (readonly [numProxies: number, allowsSubscribing: boolean, bus: string | null])[] = [
    [1, true, `https://${host}/`],
    [0, true, `http://${host}/`],
    [1, false, null],
  ]
  for (const [numProxies, allowsSubscribing, bus] of rows) {
    Object.assign(trytond, { numProxies, allowsSubscribing })
    const desktop = new Desktop(8, url)
    await desktop.login()
    t.equal(desktop.bus, bus)
    if (bus === null) t.throws(() => desktop.busUrl, /never polls/)
    else t.equal(desktop.busUrl, `${bus}tryton/bus`)
  }
})
