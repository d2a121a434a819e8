// The platforms that were made for this suite, and a terminal whose commands can reach no others. README.md describes
// the folder that `CARILLON_PLATFORMS` names.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { carillon } from '../support/paths.js'
import { scratchFolder } from '../support/scratch-folder.js'
import { until, waitLimitMs } from '../support/until.js'

/** Returns the path of one part of the platforms. There is no default, because the tests destroy what they find. */
export const findPlatform = (name: string): string => {
  const folder = process.env['CARILLON_PLATFORMS']
  if (folder && existsSync(join(folder, name))) return join(folder, name)
  throw new Error(`CARILLON_PLATFORMS must name a folder with ${name}: see test/platforms/README.md`)
}

export interface Outcome {
  readonly code: number | null
  readonly stdout: string
  /** Both stdout and stderr. */
  readonly output: string
}

/** Quotes a text as one word of a shell command. */
export const quote = (text: string): string => `'${text.replaceAll("'", `'\\''`)}'`

/** Like `until`, for a question that starts processes, and so must not be asked many times a second. */
export const poll = <T>(what: string, ask: () => Promise<T | undefined | false>): Promise<T> =>
  until(what, async () => {
    const answer = await ask()
    if (answer === undefined || answer === false) await sleep(1000)
    return answer
  })

/** An operator's terminal with a new home folder. Of the caller's environment, it inherits only `PATH`. */
export class Terminal {
  readonly home = scratchFolder()
  readonly env: Record<string, string>

  constructor(readonly folder: string) {
    const programs = join(this.home, 'bin')
    mkdirSync(programs)
    const addProgram = (name: string, command: string): void =>
      writeFileSync(join(programs, name), `#!/bin/bash\n${command}\n`, { mode: 0o755 })
    addProgram('carillon', `exec ${quote(process.execPath)} ${quote(carillon)} "$@"`)
    // The hosts run no SSH server.
    addProgram('ssh', `exec ${quote(findPlatform('host'))} run "\${1#root@}" bash -c "cd; \${*:2}"`)

    this.env = {
      HOME: this.home,
      PATH: `${programs}${delimiter}${process.env['PATH']}`,
      DOCKER_HOST: `unix://${findPlatform('classic-store.sock')}`,
      // A copy, because the commands change its current namespace.
      KUBECONFIG: join(this.home, 'kubeconfig'),
    }
    writeFileSync(join(this.home, 'kubeconfig'), readFileSync(findPlatform('kubeconfig')), { mode: 0o600 })
  }

  /** Runs a script up to its first failing command. */
  async attempt(script: string): Promise<Outcome> {
    const options = { cwd: this.folder, env: this.env, timeout: Math.round(waitLimitMs) }
    const child = spawn('bash', ['-euo', 'pipefail', '-c', script], { ...options, stdio: ['ignore', 'pipe', 'pipe'] })
    let stdout = ''
    let output = ''
    child.stdout.setEncoding('utf8').on('data', (text) => {
      stdout += text
      output += text
    })
    child.stderr.setEncoding('utf8').on('data', (text) => {
      output += text
    })
    const [code] = await once(child, 'close')
    return { code, stdout, output }
  }

  /** Runs a script, and returns its stdout without the final line break. Throws if the script fails. */
  async run(script: string): Promise<string> {
    const { code, stdout, output } = await this.attempt(script)
    if (code !== 0) throw new Error(`exit status ${code} of:\n${script}\n${output.slice(-6000)}`)
    return stdout.trimEnd()
  }

  /** Repeats a script until it succeeds, and returns its stdout. */
  async retry(script: string): Promise<string> {
    const { stdout } = await poll(script, async () => {
      const outcome = await this.attempt(script)
      return outcome.code === 0 && outcome
    })
    return stdout.trimEnd()
  }

  /** Runs a script as root on a Kubernetes worker or a machine with systemd. */
  runOn(host: string, script: string): Promise<string> {
    return this.run(`ssh ${host} ${quote(`set -euo pipefail\n${script}`)}`)
  }

  /** Switches a host on, or cuts its power. */
  async switchHost(host: string, state: 'on' | 'off'): Promise<void> {
    await this.run(`${quote(findPlatform('host'))} ${state} ${host}`)
  }

  /** Replaces a text in a file, as an operator does in an editor. Throws if the file lacks the text. */
  edit(file: string, text: string, replacement: string): void {
    const path = join(this.folder, file)
    const content = readFileSync(path, 'utf8')
    if (!content.includes(text)) throw new Error(`${file} does not contain ${text}`)
    writeFileSync(path, content.replaceAll(text, replacement))
  }
}
