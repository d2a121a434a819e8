import { once } from 'node:events'
import { type Test, test } from 'tap'
import { WebSocket } from 'ws'
import { Authority } from '../../support/certificates.js'
import { readText } from '../../support/paths.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { Site } from '../tryton/site.js'
import { type Edit, type ProxyName, proxies, startProxy } from './proxy.js'

/** The lines that the documents tell users to add. */
const linesFor = (language: string): string =>
  new RegExp(`\`\`\`${language}\n([^\`]*/etc/carillon/ca\\.pem[^\`]*)\`\`\``).exec(
    readText('docs/operations/load-balancing.md'),
  )?.[1] ?? ''

const edits: { readonly [proxy in ProxyName]: Edit } = {
  nginx: (text) =>
    text.replaceAll('http://carillon', 'https://carillon').replace('\nserver {\n', (line) => line + linesFor('nginx')),
  haproxy: (text) => text.replace('\ndefaults\n', (line) => line + linesFor('haproxy')),
  caddy: (text) => text.replace('\ttransport http {\n', linesFor('caddyfile')),
  traefik: (text) =>
    text.replaceAll('url: http:', 'url: https:').replace('    nodes: &transport\n', (line) => line + linesFor('yaml')),
}

const serve = async (t: Test, proxy: ProxyName, ca: Authority, name: string): Promise<string> => {
  const { cert: tlsCert, key: tlsKey } = ca.issue(name, ['127.0.0.1', name])
  const node = await startNode(t, { tlsCert, tlsKey })
  await until('ready', () => node.ready)
  const edit: Edit = (text) => edits[proxy](text).replaceAll('/etc/carillon/ca.pem', ca.file)
  return await startProxy(Site.bare(t), proxy, [node.url, node.url, node.url], edit)
}

for (const proxy of proxies) {
  test(`${proxy} checks the certificates of the nodes`, async (t) => {
    const ca = new Authority(t.testdir(), 'ca')
    const statusAt = async (url: string, headers = {}): Promise<number | undefined> =>
      fetch(`${url}/main/bus/publish`, {
        method: 'POST',
        headers: { 'Content-Type': 'application/json', ...headers },
        body: '{"channel":"a","message":{}}',
      }).then(({ status }) => status)
    const url = await serve(t, proxy, ca, 'carillon')
    await until('the node is reached', async () => (await statusAt(url)) === 200)
    await until('also with a key', async () => (await statusAt(url, { 'Idempotency-Key': 'a' })) === 200)
    const socket = new WebSocket(`${url.replace('http', 'ws')}/main/bus/socket`, 'carillon.v1', { origin: url })
    await t.resolves(once(socket, 'open'), 'the Host header reaches the node, so a page may open a WebSocket')
    socket.terminate()
    const other = await serve(t, proxy, ca, 'other')
    t.match(await statusAt(other), proxy === 'traefik' ? /^50[03]$/ : /^50[23]$/, 'not with another name')
  })
}
