import { test } from 'tap'
import { readText } from '../../support/paths.js'

test('the document names the versions that are tested', (t) => {
  const text = readText('docs/operations/load-balancing.md').toLowerCase()
  for (const [line, name, version] of readText('test/interop/conda-packages').matchAll(/^(caddy|traefik)=(.+)$/gm))
    t.ok(text.includes(`${name} ${version}`), line)
  t.end()
})
