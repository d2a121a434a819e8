import { type ChildProcess, spawn } from 'node:child_process'
import { resolve as resolvePath } from 'node:path'
import { createInterface } from 'node:readline'
import { fromRoot } from '../../support/paths.js'
import { requirePackage } from '../debian.js'

/** A Python script that talks in lines of JSON. A relative path starts at this folder. */
export class PythonScript {
  readonly process: ChildProcess
  readonly lines: unknown[] = []
  stderr = ''
  readonly #ended: Promise<number | null>
  /** The calls of `says` that wait for a line. */
  readonly #waiting: (() => void)[] = []

  constructor(
    script: string,
    args: readonly string[],
    env: NodeJS.ProcessEnv = {},
    python = requirePackage('python3'),
  ) {
    const file = resolvePath(fromRoot('test/interop/tryton'), script)
    this.process = spawn(python, [file, ...args], {
      env: { ...process.env, PYTHONDONTWRITEBYTECODE: '1', ...env },
    })
    this.process.stderr?.setEncoding('utf8').on('data', (text: string) => {
      this.stderr += text
    })
    if (this.process.stdout) {
      createInterface({ input: this.process.stdout }).on('line', (line) => {
        this.lines.push(JSON.parse(line))
        this.#onLine()
      })
    }
    this.#ended = new Promise((resolve) => this.process.once('close', resolve))
    void this.#ended.then(() => this.#onLine())
  }

  #onLine(): void {
    for (const resolve of this.#waiting.splice(0)) resolve()
  }

  tell(order: unknown): void {
    this.process.stdin?.write(`${JSON.stringify(order)}\n`)
  }

  /** Waits until there are this many lines in all. */
  async says(count: number): Promise<readonly unknown[]> {
    while (this.lines.length < count) {
      if (this.process.exitCode !== null) throw new Error(this.stderr)
      await new Promise<void>((resolve) => this.#waiting.push(resolve))
    }
    return this.lines
  }

  /** Lets it finish its commands. Returns its exit code. */
  async end(): Promise<number | null> {
    this.process.stdin?.end()
    return await this.#ended
  }

  async kill(): Promise<void> {
    this.process.kill('SIGKILL')
    await this.#ended
  }
}
