import { test } from 'tap'
import { readText } from '../../support/paths.js'

const read = (path: string): string => readText('test/interop/proxies', path)

test('the documents show the proxies as they are tested', (t) => {
  for (const [document, folder] of [
    ['docs/proxies.md', ''],
    ['docs/tryton.md', '../tryton/proxies/'],
  ] as const) {
    for (const [kind, file] of [
      ['nginx', 'nginx.conf'],
      ['haproxy', 'haproxy.cfg'],
    ] as const) {
      const tested = read(folder + file).replace(/^#.*\n\n/, '')
      t.ok(readText(document).includes(`\`\`\`${kind}\n${tested}\`\`\``), `${document}: ${kind}`)
    }
  }
  t.end()
})
