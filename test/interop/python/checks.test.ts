// Runs the formatter, the linter and the type checker of the Python code. `npm run fix:python` repairs what ruff can.
import { spawnSync } from 'node:child_process'
import { basename } from 'node:path'
import { type Test, test } from 'tap'
import { root } from '../../support/paths.js'
import { requireConda } from '../debian.js'
import { requireVenv } from './python.js'

const config = 'src/sdk/python/pyproject.toml'
const ruffArgs = ['--no-cache', '--config', config, 'src/sdk/python', 'src/sdk/tryton']

/** Runs a tool in the repository's root folder. If the tool fails, the test shows its findings. */
const expectSuccess = (t: Test, tool: string, args: readonly string[]): void => {
  const { status, stdout, stderr } = spawnSync(tool, args, { cwd: root, encoding: 'utf8' })
  t.equal(status, 0, `${basename(tool)} succeeds`, { findings: stdout + stderr })
}

test('the Python code is formatted by ruff', (t) => {
  expectSuccess(t, requireConda('ruff'), ['format', '--diff', ...ruffArgs])
  t.end()
})

test("the Python code passes ruff's linter", (t) => {
  expectSuccess(t, requireConda('ruff'), ['check', ...ruffArgs])
  t.end()
})

test('the Python client passes mypy --strict', (t) => {
  expectSuccess(t, requireVenv('current', 'mypy'), [
    '--config-file',
    config,
    '--cache-dir',
    '/dev/null',
    'src/sdk/python/carillon',
  ])
  t.end()
})
