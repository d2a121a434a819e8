import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { Test } from 'tap'
import { ProcessCluster } from '../../support/node-processes.js'
import { fromRoot } from '../../support/paths.js'
import { scriptLimitMs } from '../../support/until.js'
import { requireConda, requirePackage } from '../debian.js'
import { PythonScript } from '../tryton/python-script.js'

export const run = promisify(execFile)

export const source = fromRoot('src/sdk/python')

/** A secret file during a rotation, with the white space that editors leave. */
const secretText = '\n  the secret that signs the tokens of these tests \r\nthe secret that signed them earlier on\n'

export interface Site {
  readonly cluster: ProcessCluster
  /** A temporary folder with the file `jwt-secret`. */
  readonly folder: string
  readonly env: NodeJS.ProcessEnv
}

/** Starts three nodes that require tokens, and that refuse them as soon as they expire. */
export const startSite = async (t: Test, flags: readonly string[] = []): Promise<Site> => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-'))
  t.teardown(() => rmSync(folder, { recursive: true, force: true }))
  const file = join(folder, 'jwt-secret')
  writeFileSync(file, secretText, { mode: 0o600 })
  const auth = ['--auth', 'jwt', '--jwt-secret-file', file, '--jwt-leeway', '0']
  const cluster = await ProcessCluster.launch(3, [...auth, ...flags])
  t.teardown(() => cluster.stop())
  return { cluster, folder, env: { SERVERS: cluster.urls.join(','), SECRET: secretText } }
}

/** Starts a script of this folder, which can import the module. */
export const startScript = (t: Test, name: string, args: readonly string[], env: NodeJS.ProcessEnv): PythonScript => {
  const script = new PythonScript(fromRoot('test/interop/python', name), args, { ...env, PYTHONPATH: source })
  t.teardown(() => script.kill())
  return script
}

/** Debian has Python 3.11, urllib3 1.26 and aiohttp 3.8. The other one is Python 3.8, urllib3 2 and aiohttp 3.10. */
export const pythons = { Debian: () => requirePackage('python3'), 'conda-forge': () => requireConda('python') }

/** The values of the variable `CLIENT`, by which `either.py` chooses what the scripts test. */
export const clients = ['blocking', 'asyncio'] as const

/** Runs a file of `unittest` cases, and reports each case. */
export const runCases = async (t: Test, python: string, name: string, env: NodeJS.ProcessEnv): Promise<void> => {
  const args = ['-B', '-Wignore', fromRoot('test/interop/python', name), '--verbose']
  const { stderr } = await run(python, args, {
    env: { ...process.env, ...env, PYTHONPATH: source },
    timeout: scriptLimitMs,
  })
  for (const [, title = '', result] of stderr.matchAll(/^test_(\w+) .* \.\.\. (.*)$/gm))
    t.equal(result, 'ok', title.replaceAll('_', ' '))
  t.match(stderr, /^Ran [1-9]\d* tests/m)
}
