import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import type { Command } from 'commander'
import { test } from 'tap'
import { optionNames } from '../../../../src/server/config/options.js'
import { toVariableName } from '../../../../src/server/config/variables.js'
import { docsFiles } from '../../../support/docs-files.js'
import { fromRoot, readText } from '../../../support/paths.js'
import { wholeProgram } from '../../../support/program.js'

const flagsOf = ({ options, commands }: Command): readonly string[] => [
  ...options.map(({ long = '' }) => long),
  ...commands.flatMap(flagsOf),
]

/** Names that are not options of Carillon, by the program that has them. */
const others = {
  carillon: '--help CARILLON_SERVER CARILLON_TENANT CARILLON_CONFIG CARILLON_TOKEN',
  node: '--jitless --allow-ffi --permission --max-old-space-size --max-semi-space-size --incremental-marking-soft-trigger',
  v8: '--heap-growing-percent',
  'node scripts': '--input-type --eval',
  npm: '--global --ignore-scripts --omit --no-install',
  pip: '--force-reinstall --no-binary',
  'openapi-python-client': '--path --meta',
  curl: '--max-time --http2 --fail --fail-with-body --silent --show-error --retry --retry-delay --retry-all-errors',
  useradd: '--system --user-group --no-create-home --shell',
  systemctl: '--now',
  journalctl: '--unit',
  apt: '--yes --no-install-recommends',
  gunicorn: '--preload --graceful-timeout',
  vite: '--ssr',
  nats: '--max-age --replicas --addr --routes',
  uwsgi: '--enable-threads',
  docker: '--interval --start-period --start-interval --retries --build --build-arg --detach --wait --tag --file',
  'docker run': '--restart --stop-timeout --memory --volume --env --force --init',
  kubernetes: '--from-file --previous CARILLON_PORT',
  kubectl: '--disable-eviction --dry-run --output --filename --selector --field-selector --overwrite',
  helm: '--values --logs',
  tests: 'CARILLON_COMPARE CARILLON_TEST_LIMITS',
}

const known = new Set([
  ...flagsOf(wholeProgram),
  ...optionNames.map(toVariableName),
  ...Object.values(others).join(' ').split(' '),
])

/** Matches flags and variables, but not `var(--name)` in CSS, `--count > 0`, or `--max[-_]` in a pattern. */
const names = /(?<![\w-]|var\()--[a-z][a-z\d-]*(?![\w[-]|\.[\w#]| [<>=]=* \d)|\bCARILLON_[A-Z_]*[A-Z]/g

const sources = readdirSync(fromRoot('src'), { recursive: true, encoding: 'utf8' }).map((name) => join('src', name))
const texts = [...sources, ...docsFiles].filter((path) => /\.(ts|py|html|md|ya?ml|json|service)$/.test(path))

test('messages, comments and documents name only flags and variables that exist', (t) => {
  const documents = ['README.md', 'ARCHITECTURE.md', 'CHANGELOG.md', 'SECURITY.md', 'Dockerfile', 'compose.yaml']
  const unknown = [...texts, ...documents].flatMap((file) =>
    Array.from(readText(file).matchAll(names), ([name]) => name)
      .filter((name) => !known.has(name))
      .map((name) => `${file}: ${name}`),
  )
  t.strictSame([...new Set(unknown)], [])
  t.end()
})
