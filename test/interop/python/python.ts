import { execFile, execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { Test } from 'tap'
import { ProcessCluster } from '../../support/node-processes.js'
import { fromRoot } from '../../support/paths.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { scriptLimitMs } from '../../support/until.js'
import { requireFile } from '../debian.js'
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

/** Returns a program of an environment that install.sh creates from `oldest.txt` or `current.txt`. */
export const requireVenv = (environment: 'oldest' | 'current', program: string): string =>
  requireFile(fromRoot('test/interop/python/installed', environment, 'bin', program), program)

/** The oldest Python and libraries that the client supports, and the current ones. */
export const pythons = {
  oldest: () => requireVenv('oldest', 'python'),
  current: () => requireVenv('current', 'python'),
}

let wheelFolder: string | undefined

/** Builds the wheel and installs it, once for each process. Returns the folder, for PYTHONPATH. */
export const installWheel = (): string => {
  if (wheelFolder) return wheelFolder
  const folder = scratchFolder()
  const install = ['install', '--no-build-isolation', '--no-index', '--no-deps', '--target', 'installed', source]
  execFileSync(pythons.current(), ['-m', 'pip', ...install], { cwd: folder, stdio: 'pipe' })
  wheelFolder = join(folder, 'installed')
  return wheelFolder
}

/** The values of the variable `CLIENT`, by which `either.py` chooses what the scripts test. */
export const clients = ['blocking', 'asyncio'] as const

/** Runs a file of `unittest` cases with the installed wheel, and reports each case. */
export const runCases = async (t: Test, python: string, name: string, env: NodeJS.ProcessEnv): Promise<void> => {
  const args = ['-B', '-Wignore', fromRoot('test/interop/python', name), '--verbose']
  const { stderr } = await run(python, args, {
    env: { ...process.env, ...env, PYTHONPATH: installWheel() },
    timeout: scriptLimitMs,
  })
  for (const [, title = '', result] of stderr.matchAll(/^test_(\w+) .* \.\.\. (.*)$/gm))
    t.equal(result, 'ok', title.replaceAll('_', ' '))
  t.match(stderr, /^Ran [1-9]\d* tests/m)
}
