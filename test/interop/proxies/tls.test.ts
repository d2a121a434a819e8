import { type Test, test } from 'tap'
import { FakeServer } from '../../support/fake-server.js'
import { Site, statusOf } from '../tryton/site.js'
import { hasTrytonFile, httpsFor, proxies, startProxy, startTrytonProxy } from './proxy.js'

const checkHeaders = async (
  t: Test,
  start: (site: Site, nodes: readonly string[]) => Promise<string>,
): Promise<void> => {
  const server = await FakeServer.listen(() => ({}))
  t.teardown(() => server.close())
  const url = (await start(Site.bare(t), [server.url, server.url, server.url])).replace('http:', 'https:')
  for (const path of ['/main/bus', '/main/']) {
    t.equal(await statusOf(url + path, 'POST'), 200, path)
    const { headers } = server.asked.findLast((asked) => asked.path === path) ?? {}
    t.match(headers, { 'x-forwarded-proto': 'https', 'x-forwarded-for': '127.0.0.1', host: new URL(url).host }, path)
  }
}

for (const proxy of proxies) {
  test(`${proxy} with TLS forwards the client's protocol, address and host`, (t) =>
    checkHeaders(t, (site, nodes) => startProxy(site, proxy, nodes, httpsFor(site))))
  if (!hasTrytonFile(proxy)) continue
  test(`${proxy} for Tryton with TLS forwards the client's protocol, address and host`, (t) =>
    checkHeaders(t, (site, nodes) => startTrytonProxy(site, proxy, nodes, httpsFor(site))))
}
