import tap, { type Test, test } from 'tap'
import { Authority } from '../../support/certificates.js'
import { readText } from '../../support/paths.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { Site } from '../tryton/site.js'

tap.setTimeout(180_000)

const read = (path: string): string => readText('test/interop/proxies', path)

/** The lines that the documents tell users to add. */
const [nginxLines = '', haproxyLine = ''] = ['nginx', 'haproxy'].map(
  (kind) =>
    new RegExp(`\`\`\`${kind}\n([^\`]*/etc/carillon/ca\\.pem[^\`]*)\`\`\``).exec(readText('docs/proxies.md'))?.[1],
)

const configurations = {
  nginx: read('nginx.conf')
    .replaceAll('http://carillon', 'https://carillon')
    .replace('\nserver {\n', (line) => `${line}${nginxLines}`),
  haproxy: read('haproxy.cfg').replace('\ndefaults\n', (line) => `${line}${haproxyLine}`),
}

const serve = async (t: Test, proxy: 'nginx' | 'haproxy', ca: Authority, name: string): Promise<string> => {
  const { cert: tlsCert, key: tlsKey } = ca.issue(name, ['127.0.0.1', name])
  const node = await startNode(t, { tlsCert, tlsKey })
  await until('ready', () => node.ready)
  const text = configurations[proxy].replaceAll('/etc/carillon/ca.pem', ca.file)
  return await Site.bare(t)[proxy]([node.url, node.url, node.url], node.url, text)
}

for (const proxy of ['nginx', 'haproxy'] as const) {
  test(`${proxy} checks the certificates of the nodes`, async (t) => {
    const ca = new Authority(t.testdir(), 'ca')
    const statusAt = async (url: string): Promise<number | undefined> =>
      fetch(`${url}/main/bus/publish`, {
        method: 'POST',
        headers: { 'Content-Type': 'application/json' },
        body: '{"channel":"a","message":{}}',
      }).then(({ status }) => status)
    const url = await serve(t, proxy, ca, 'carillon')
    await until('the node is reached', async () => (await statusAt(url)) === 200, 30_000)
    const other = await serve(t, proxy, ca, 'other')
    t.match(await statusAt(other), /^50[23]$/, 'not with another name')
  })
}
