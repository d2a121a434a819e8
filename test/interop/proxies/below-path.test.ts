import tap, { type Test, test } from 'tap'
import { readText } from '../../support/paths.js'
import { startNode } from '../../support/test-nodes.js'
import { launch, View } from '../browser/view.js'
import { Site } from '../tryton/site.js'

const read = (path: string): string => readText('docs/deploy', path)

/** The lines that the documents tell users to add. */
const [nginxLine = '', haproxyLine = ''] = ['nginx', 'haproxy'].map(
  (kind) =>
    new RegExp(`\`\`\`${kind}\n([^\n]*/push[^\n]*)\n\`\`\``).exec(readText('docs/operations/load-balancing.md'))?.[1],
)

const belowPath = {
  nginx: read('nginx.conf')
    .replace('location / {', 'location /push/ {')
    .replaceAll(/location [^@\n]*\{\n/g, (line) => `${line}${nginxLine}\n`),
  haproxy: read('haproxy.cfg').replaceAll(/^backend .*\n/gm, (line) => `${line}${haproxyLine}\n`),
}

const openBelowPath = async (t: Test, proxy: 'nginx' | 'haproxy'): Promise<string> => {
  const node = await startNode(t, { name: 'node-1' })
  const url = await Site.bare(t)[proxy]([node.url, node.url, node.url], node.url, belowPath[proxy])
  return `${url}/push`
}

const browser = await launch(tap)

for (const proxy of ['nginx', 'haproxy'] as const) {
  test(`the pages work below a path of ${proxy}`, async (t) => {
    const base = await openBelowPath(t, proxy)

    const example = await View.open(browser, `${base}/example`)
    await example.shows('.person h3 + p', /^Connected to /)
    await example.page.getByLabel('Message from Ann').fill('hello')
    await example.page.getByLabel('Message from Ann').press('Enter')
    await example.shows('.messages li', /hello/)
    t.strictSame(example.errors, [], 'the example')
    example.close()

    const status = await View.open(browser, `${base}/`)
    await status.shows('#sentence', /./)
    await status.follow('demo')
    await status.shows('#tail li', /hello/)
    t.strictSame(status.errors, [], 'the status page')
    status.close()
  })
}
