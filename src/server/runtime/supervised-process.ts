// Runs a child process, and restarts it when it crashes.
import { type ChildProcess, type Serializable, spawn } from 'node:child_process'
import { createInterface } from 'node:readline'

/**
 * The command line of a supervised child process. The child must send a string on its IPC channel when it is ready. It
 * must exit when that channel closes, because its parent has then ended.
 */
export interface ProcessPlan {
  readonly name: string
  readonly command: string
  readonly args: readonly string[]
  readonly env: NodeJS.ProcessEnv
}

/** Starts a supervised process by other means than a command line, for example with `cluster.fork`. */
interface Launcher {
  readonly name: string
  launch(): ChildProcess
}

export interface ProcessEvents {
  /** Called when the process has reported that it is ready: after its first start, and after each restart. */
  onReady?(): void
  /**
   * Called for each IPC message from the child that is an object. Strings are not passed on, because they only signal
   * that the child is ready.
   */
  onMessage?(message: unknown): void
  /**
   * Called with each line that the process writes to standard error. Without this callback, the process inherits our
   * standard error.
   */
  onLine?(line: string): void
  /**
   * Called when the process has exited unexpectedly; `how` is, for example, `by SIGKILL`. The process restarts after
   * `restartMs`. If it failed before it was ever ready, `restartMs` is undefined, because a restart would fail again.
   */
  onCrash(how: string, restartMs: number | undefined): void
}

/**
 * A V8 option that sets the size of the heap's young generation, which by default is larger in newer versions of
 * Node.js. A size of 2 MiB would save 30 MiB, but a busy node would then spend a fifth of its time collecting garbage.
 * The systemd unit and the Dockerfile set the same option. A size in `NODE_OPTIONS` takes precedence.
 */
export const heapOption = '--max-semi-space-size=16'

/** The Node.js command-line options for a child process that runs a Carillon node. */
export const execArgvOfNode: readonly string[] = [
  ...(/--max.semi.space.size/.test(process.env['NODE_OPTIONS'] ?? '') ? [] : [heapOption]),
  ...process.execArgv,
]

const backoffMs = { first: 500, max: 10_000 }
/** When a process has run for this long, its earlier crashes no longer lengthen the delay before a restart. */
const steadyMs = 30_000
/** How long a process gets to exit after SIGTERM, before it is killed. This keeps a stop under five seconds. */
const stopMs = 3500

/** A child process that is restarted with exponential back-off when it crashes, and that exits when its parent does. */
export class SupervisedProcess {
  #process: ChildProcess | undefined
  #closed = Promise.resolve()
  #restart: NodeJS.Timeout | undefined
  #crashes = 0
  /**
   * True if the child process will be restarted when it crashes. It becomes true once the process has reported that it
   * is ready, because an earlier crash means that it cannot start at all. It also becomes true when SIGKILL or SIGHUP
   * ends the process, because those signals come from outside.
   */
  #mayRestart = false
  /** False after `kill` and `stop`, so that the exit of the process is not treated as a crash. */
  #shouldRun = false
  #isOver = false

  constructor(
    private readonly plan: ProcessPlan | Launcher,
    private readonly events: ProcessEvents,
  ) {}

  get name(): string {
    return this.plan.name
  }

  get pid(): number | undefined {
    return this.#process?.pid
  }

  /** Starts the process, and resolves when the process is ready or has exited. Does nothing after `stop`. */
  start(): Promise<void> {
    if (this.#isOver) return Promise.resolve()
    const { onLine } = this.events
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
        if (!this.#shouldRun) return
        const wasEndedFromOutside = signal === 'SIGKILL' || signal === 'SIGHUP'
        if (wasEndedFromOutside) this.#mayRestart = true
        const how = signal ? `by ${signal}` : `with status ${code}`
        this.#onCrash(failure || how, performance.now() - startedAt)
      })
    })

    const ready = new Promise<void>((resolve) => {
      child.on('message', (message) => {
        if (typeof message === 'object') return this.events.onMessage?.(message)
        this.#mayRestart = true
        this.events.onReady?.()
        resolve()
      })
    })
    return Promise.race([ready, this.#closed])
  }

  /** Sends an IPC message to the process. Does nothing if the process has exited. */
  send(message: Serializable): void {
    // Pass an empty callback. Without one, a failed send would emit an `error` event on the child process.
    if (this.#process?.connected) this.#process.send(message, () => {})
  }

  /** Kills the process. It is not restarted until `start` is called again. */
  kill(signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    this.#shouldRun = false
    clearTimeout(this.#restart)
    this.signal(signal)
    return this.#closed
  }

  /** Stops the process permanently: with SIGTERM, and with SIGKILL if it is still running after `limitMs`. */
  async stop(limitMs = stopMs): Promise<void> {
    this.#isOver = true
    this.resume()
    const timer = setTimeout(() => void this.kill(), limitMs)
    await this.kill('SIGTERM')
    clearTimeout(timer)
  }

  /** Sends a signal to the process, if it is running. An exit that the signal causes is treated as a crash. */
  signal(signal: NodeJS.Signals): void {
    this.#process?.kill(signal)
  }

  pause(): void {
    this.signal('SIGSTOP')
  }

  resume(): void {
    this.signal('SIGCONT')
  }

  /** Starts the child process, with an IPC channel. */
  #launch(): ChildProcess {
    if ('launch' in this.plan) return this.plan.launch()
    const { command, args, env } = this.plan
    const stderr = this.events.onLine ? 'pipe' : 'inherit'
    return spawn(command, args, { env, stdio: ['ignore', 'inherit', stderr, 'ipc'], serialization: 'advanced' })
  }

  /**
   * Reports a crash after `ranMs` of running. Schedules a restart if that is allowed, with a delay that doubles with
   * each crash in a row.
   */
  #onCrash(how: string, ranMs: number): void {
    this.#crashes = ranMs >= steadyMs ? 1 : this.#crashes + 1
    const pauseMs = Math.min(backoffMs.max, backoffMs.first * 2 ** (this.#crashes - 1))
    if (this.#mayRestart) this.#restart = setTimeout(() => void this.start(), pauseMs)
    this.events.onCrash(how, this.#mayRestart ? pauseMs : undefined)
  }
}
