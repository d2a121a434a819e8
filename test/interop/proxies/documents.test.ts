import { test } from 'tap'
import { readText } from '../../support/paths.js'

const shown = [
  ['docs/proxies.md', 'nginx', 'nginx.conf'],
  ['docs/proxies.md', 'haproxy', 'haproxy.cfg'],
  ['docs/proxies.md', 'caddyfile', 'Caddyfile'],
  ['docs/proxies.md', 'yaml', 'traefik.yml'],
  ['docs/proxies.md', 'yaml', 'traefik-routes.yml'],
  ['docs/tryton.md', 'nginx', '../tryton/proxies/nginx.conf'],
  ['docs/tryton.md', 'haproxy', '../tryton/proxies/haproxy.cfg'],
] as const

test('the documents show the proxies as they are tested', (t) => {
  for (const [document, language, file] of shown) {
    const tested = readText('test/interop/proxies', file).replace(/^#.*\n\n/, '')
    t.ok(readText(document).includes(`\`\`\`${language}\n${tested}\`\`\``), `${document}: ${file}`)
  }
  t.end()
})

test('the document names the versions that are tested', (t) => {
  const text = readText('docs/proxies.md').toLowerCase()
  for (const [line, name, version] of readText('test/interop/conda-packages').matchAll(/^(caddy|traefik)=(.+)$/gm))
    t.ok(text.includes(`${name} ${version}`), line)
  t.end()
})
