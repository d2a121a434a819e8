// Checks the Python code and the shell scripts. `npm run fix:python` repairs what ruff can.
import { execFileSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'tap'
import { fromRoot, root } from '../../support/paths.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { requireVenv } from '../python/python.js'
import { exempt, runRuff, runShellcheck, runTool } from './linters.js'

const pyproject = 'src/sdk/python/pyproject.toml'

/** Returns a checkout that has the linters' settings and one new file. */
const checkoutWith = (file: string, text: string): string => {
  const cwd = scratchFolder()
  execFileSync('git', ['init', '--quiet'], { cwd })
  for (const settings of ['ruff.toml', '.shellcheckrc', pyproject]) cpSync(fromRoot(settings), join(cwd, settings))
  mkdirSync(dirname(join(cwd, file)), { recursive: true })
  writeFileSync(join(cwd, file), text)
  return cwd
}

test('the Python code is formatted by ruff, and passes its linter', (t) => {
  t.equal(runRuff(root, 'format', '--diff'), '')
  t.equal(runRuff(root, 'check'), '')
  t.end()
})

test('the Python client passes mypy --strict', (t) => {
  const args = ['--config-file', pyproject, '--cache-dir', '/dev/null', 'src/sdk/python/carillon']
  t.equal(runTool(root, requireVenv('current', 'mypy'), args), '')
  t.end()
})

test('the shell scripts pass ShellCheck', (t) => {
  t.equal(runShellcheck(root), '')
  t.end()
})

test('every exempt file exists, so that no new file inherits an exemption', (t) => {
  const gone = exempt.filter((file) => !existsSync(fromRoot(file)))
  t.strictSame(gone, [])
  t.end()
})

test('a new Python test needs no annotations, but must not have an unused import', (t) => {
  const program = 'def test_sum(a):\n    print(a + 1)\n'
  t.equal(runRuff(checkoutWith('test/interop/python/new.py', program), 'check'), '')
  t.match(runRuff(checkoutWith('test/interop/python/new.py', `import os\n\n\n${program}`), 'check'), 'F401')
  t.match(runRuff(checkoutWith('src/sdk/tryton/new.py', program), 'check'), 'ANN001', 'source needs annotations')
  t.end()
})

test('a new shell script must quote its variables', (t) => {
  t.equal(runShellcheck(checkoutWith('test/new.sh', '#!/bin/sh\nls "$1"\n')), '')
  t.match(runShellcheck(checkoutWith('test/new.sh', '#!/bin/sh\nls $1\n')), 'SC2086')
  t.match(runShellcheck(checkoutWith('test/new.sh', '#!/bin/sh\nname=a\nls $name\n')), 'SC2248')
  t.match(runShellcheck(checkoutWith('bin/new', '#!/usr/bin/env bash\nls $1\n')), 'SC2086', 'found by its first line')
  t.end()
})

test('a link to a folder is not read as a script', (t) => {
  const cwd = checkoutWith('test/new.sh', '#!/bin/sh\nls "$1"\n')
  symlinkSync('test', join(cwd, 'link'))
  t.equal(runShellcheck(cwd), '')
  t.end()
})
