// Runs the command line, or another program, as a process.
import { type ChildProcess, type StdioOptions, spawn } from 'node:child_process'
import { isAbsolute } from 'node:path'
import { limitsEnv, testDefaults } from './limits.js'
import { fromRoot } from './paths.js'
import { until, waitLimitMs } from './until.js'

const bin = 'bin/carillon.ts'

/** Installed programs run as they are. Programs of this repository run from their build. */
const commandOf = (program: string): readonly [string, ...string[]] =>
  isAbsolute(program) ? [program] : [process.execPath, fromRoot('dist', program.replace(/\.ts$/, '.js'))]

/** The commands that start nodes with the options of the environment. */
const startsNodes = ([command]: readonly string[]): boolean => command === 'start' || command === 'cluster'

/**
 * Returns the environment of the test, with the defaults of test nodes in place of the user's own Carillon variables.
 */
const environmentFor = (args: readonly string[]): NodeJS.ProcessEnv => ({
  ...Object.fromEntries(
    Object.entries(process.env).filter(([name]) => !/^(CARILLON_|NO_COLOR|FORCE_COLOR)/.test(name)),
  ),
  ...limitsEnv(),
  ...(startsNodes(args) && { CARILLON_SUSPECT_TIMEOUT: `${testDefaults.suspectTimeout}` }),
})

/** The arguments of `carillon status` without its default timeout of 2 s, which a busy machine can exceed. */
export const patientStatus = ['status', '--timeout', `${Math.min(waitLimitMs / 1000, 600)}`] as const

export interface Ended {
  readonly code: number | null
  readonly signal: string | null
  readonly stdout: string
  readonly stderr: string
}

/** The command line as a process. */
export class Cli {
  readonly process: ChildProcess
  readonly ended: Promise<Ended>
  #stdout = ''
  #stderr = ''

  /**
   * A detached process has a group of its own, like one started by a terminal. So a test can signal the whole group.
   * A tethered process notices when the test has ended, even if the test was killed.
   */
  constructor(args: readonly string[], env: NodeJS.ProcessEnv = {}, manner?: 'detached' | 'tethered', program = bin) {
    const ipc = manner === 'tethered' ? (['ipc'] as const) : []
    const stdio: StdioOptions = ['pipe', 'pipe', 'pipe', ...ipc]
    const options = { env: { ...environmentFor(args), ...env }, detached: manner === 'detached', stdio }
    const [command, ...before] = commandOf(program)
    this.process = spawn(command, [...before, ...args], options)
    this.process.stdout?.setEncoding('utf8').on('data', (text: string) => {
      this.#stdout += text
    })
    this.process.stderr?.setEncoding('utf8').on('data', (text: string) => {
      this.#stderr += text
    })
    this.ended = new Promise((resolve) => {
      this.process.once('close', (code, signal) => {
        resolve({ code, signal, stdout: this.#stdout, stderr: this.#stderr })
      })
    })
  }

  get stdout(): string {
    return this.#stdout
  }

  get stderr(): string {
    return this.#stderr
  }

  get pid(): number {
    return this.process.pid ?? 0
  }

  /** Waits until the output matches. Its error shows the real output. */
  async shows(pattern: RegExp, stream: 'stdout' | 'stderr' = 'stdout'): Promise<RegExpMatchArray> {
    try {
      return await until(String(pattern), () => this[stream].match(pattern) ?? undefined)
    } catch (error) {
      throw new Error(`${stream} does not show ${pattern}:\n${this.#stdout}\n${this.#stderr}`, { cause: error })
    }
  }

  /** Sends SIGINT to the whole group, as a terminal does for Ctrl-C. */
  interrupt(): void {
    process.kill(-this.pid, 'SIGINT')
  }

  /** Kills the process, for tests that fail half-way. */
  async kill(): Promise<void> {
    this.process.kill('SIGKILL')
    await this.ended
  }
}

/** `program` is another program than the command line: a path in the repository, or an absolute one. */
export const run = (
  args: readonly string[],
  input = '',
  env: NodeJS.ProcessEnv = {},
  program = bin,
): Promise<Ended> => {
  const cli = new Cli(args, env, undefined, program)
  cli.process.stdin?.end(input)
  return cli.ended
}
