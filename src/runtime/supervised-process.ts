import { type ChildProcess, type Serializable, spawn } from 'node:child_process'
import { createInterface } from 'node:readline'

/**
 * Command of a process. It must send a word on its IPC channel when it is ready, and exit when the channel closes: then
 * this process has ended.
 */
export interface ProcessPlan {
  readonly name: string
  readonly command: string
  readonly args: readonly string[]
  readonly env: NodeJS.ProcessEnv
}

/** Starts such a process in another way than by a command. */
interface Launcher {
  readonly name: string
  launch(): ChildProcess
}

export interface ProcessEvents {
  /** The process is ready, for the first time or again. */
  onReady?(): void
  /** Each message that is an object. */
  onMessage?(message: unknown): void
  /** Each line on standard error. Without this, the process writes to the standard error of this process. */
  onLine?(line: string): void
  /**
   * The process ended unasked, for example `by SIGKILL`. It starts again after `restartMs`. This is undefined if the
   * process has failed by itself before it was ever ready, because a restart would not help.
   */
  onCrash(how: string, restartMs: number | undefined): void
}

/**
 * Keeps the young generation of the heap small. A waiting client then takes a third less memory. The systemd unit and
 * the Dockerfile set the same option. A size in `NODE_OPTIONS` replaces it.
 */
export const heapOption = '--max-semi-space-size=2'

/** Options of Node.js for a process that runs a node. */
export const execArgvOfNode: readonly string[] = [
  ...(/--max.semi.space.size/.test(process.env['NODE_OPTIONS'] ?? '') ? [] : [heapOption]),
  ...process.execArgv,
]

const backoffMs = { first: 500, max: 10_000 }
/** After running for this long, a process is restarted without the delay from earlier crashes. */
const steadyMs = 30_000
/** Time limit for SIGTERM. It ensures that a stop takes less than five seconds. */
const stopMs = 3500

/** A process that is restarted after a crash and ends with this process. */
export class SupervisedProcess {
  readonly #plan: ProcessPlan | Launcher
  readonly #events: ProcessEvents
  #process: ChildProcess | undefined
  #closed = Promise.resolve()
  #restart: NodeJS.Timeout | undefined
  #crashes = 0
  /** False while an end means that it cannot start at all. SIGKILL and SIGHUP come from outside, and do not say that. */
  #mayRestart = false
  /** False after `kill` and `stop`. The end of the process is then no crash. */
  #shouldRun = false
  #isOver = false

  constructor(plan: ProcessPlan | Launcher, events: ProcessEvents) {
    this.#plan = plan
    this.#events = events
  }

  get name(): string {
    return this.#plan.name
  }

  get pid(): number | undefined {
    return this.#process?.pid
  }

  /** Resolves when the process is ready or has ended. Does nothing after `stop`. */
  start(): Promise<void> {
    if (this.#isOver) return Promise.resolve()
    const { onLine } = this.#events
    const startedAt = performance.now()
    const child = this.#launch()
    this.#process = child
    this.#shouldRun = true
    if (child.stderr && onLine) createInterface(child.stderr).on('line', onLine)
    let failure = ''
    child.on('error', ({ message }) => {
      if (child.pid === undefined) failure = `without starting (${message})`
    })
    this.#closed = new Promise((resolve) => {
      child.once('close', (code, signal) => {
        resolve()
        const how = signal ? `by ${signal}` : `with status ${code}`
        this.#mayRestart ||= this.#shouldRun && (signal === 'SIGKILL' || signal === 'SIGHUP')
        if (this.#shouldRun) this.#crashed(failure || how, performance.now() - startedAt)
      })
    })
    const ready = new Promise<void>((resolve) => {
      child.on('message', (message) => {
        if (typeof message === 'object') return this.#events.onMessage?.(message)
        this.#mayRestart = true
        this.#events.onReady?.()
        resolve()
      })
    })
    return Promise.race([ready, this.#closed])
  }

  /** Does nothing if the process has ended. */
  send(message: Serializable): void {
    // Without a callback, a failed send would be an error event.
    if (this.#process?.connected) this.#process.send(message, () => {})
  }

  /** Ends the process. It stays down until the next `start`. */
  kill(signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    this.#shouldRun = false
    clearTimeout(this.#restart)
    this.signal(signal)
    return this.#closed
  }

  /** Stops the process for good with SIGTERM, and after `limitMs` with SIGKILL. */
  async stop(limitMs = stopMs): Promise<void> {
    this.#isOver = true
    this.resume()
    const timer = setTimeout(() => void this.kill(), limitMs)
    await this.kill('SIGTERM')
    clearTimeout(timer)
  }

  /** Does nothing if the process has ended. If the signal ends it, that counts as a crash. */
  signal(signal: NodeJS.Signals): void {
    this.#process?.kill(signal)
  }

  pause(): void {
    this.signal('SIGSTOP')
  }

  resume(): void {
    this.signal('SIGCONT')
  }

  #launch(): ChildProcess {
    if ('launch' in this.#plan) return this.#plan.launch()
    const { command, args, env } = this.#plan
    const stderr = this.#events.onLine ? 'pipe' : 'inherit'
    return spawn(command, args, { env, stdio: ['ignore', 'inherit', stderr, 'ipc'], serialization: 'advanced' })
  }

  #crashed(how: string, ranMs: number): void {
    this.#crashes = ranMs >= steadyMs ? 1 : this.#crashes + 1
    const pauseMs = Math.min(backoffMs.max, backoffMs.first * 2 ** (this.#crashes - 1))
    if (this.#mayRestart) this.#restart = setTimeout(() => void this.start(), pauseMs)
    this.#events.onCrash(how, this.#mayRestart ? pauseMs : undefined)
  }
}
