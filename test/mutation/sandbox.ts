// A temporary copy of the project in which bugs are planted, so that an interrupted run never spoils the checkout.
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, existsSync, mkdtempSync, readFileSync, realpathSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fromRoot } from '../support/paths.js'

const installed = [
  'conda',
  'nats',
  'python/installed',
  'client-programs/node_modules',
  'react-native/app/node_modules',
  'tryton/sao8/node_modules',
]

export class Sandbox {
  readonly root = realpathSync(mkdtempSync(join(tmpdir(), 'carillon-mutation-')))
  /** The files that git tracks or would add, relative to the root. */
  readonly files = execFileSync('git', ['ls-files', '-coz', '--exclude-standard'], {
    cwd: fromRoot(),
    encoding: 'utf8',
  })
    .split('\0')
    .filter((file) => file !== '' && existsSync(fromRoot(file)))
  /** The process groups of the running tests. */
  readonly #groups = new Set<number>()

  constructor() {
    for (const file of this.files) cpSync(fromRoot(file), join(this.root, file))
    for (const folder of ['node_modules', ...installed.map((name) => `test/interop/${name}`)])
      if (existsSync(fromRoot(folder))) symlinkSync(fromRoot(folder), join(this.root, folder))
  }

  read(file: string): string {
    return readFileSync(join(this.root, file), 'utf8')
  }

  build(env: NodeJS.ProcessEnv = {}): void {
    execFileSync(process.execPath, ['build.mjs', 'tests'], {
      cwd: this.root,
      env: { ...process.env, ...env },
      stdio: 'pipe',
    })
  }

  /** Runs a test file up to its first failure. A test that takes longer than `timeoutMs` has failed, too. */
  async passes(test: string, timeoutMs: number, env: NodeJS.ProcessEnv = {}): Promise<boolean> {
    const child = spawn(process.execPath, [join('dist', test.replace(/ts$/, 'js'))], {
      cwd: this.root,
      env: { ...process.env, TAP_BAIL: '1', TAP_TIMEOUT: '180', ...env },
      stdio: 'ignore',
      detached: true,
      timeout: Math.ceil(timeoutMs),
      killSignal: 'SIGKILL',
    })
    await once(child, 'spawn')
    const group = child.pid as number
    this.#groups.add(group)
    const [code] = await once(child, 'exit')
    this.#end(group)
    return code === 0
  }

  /** Ends the nodes that a failed test has left behind. */
  #end(group: number): void {
    this.#groups.delete(group)
    try {
      process.kill(-group, 'SIGKILL')
    } catch {
      // The test has ended all of its processes itself.
    }
  }

  remove(): void {
    for (const group of this.#groups) this.#end(group)
    rmSync(this.root, { recursive: true, force: true, maxRetries: 3 })
  }
}
