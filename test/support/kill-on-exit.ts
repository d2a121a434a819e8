import { type ChildProcess, spawn } from 'node:child_process'

/** Reads process ids until its parent has ended. Then it stops those processes and removes their folder. */
const script = `
pids=$(cat)
kill -INT $pids
for i in $(seq 100); do kill -0 $pids || break; sleep 0.1; done
kill -KILL $pids
rm -rf "$1"
`

/** Processes of a test must end even if the test is killed and its teardown never runs. */
export class KillOnExit {
  readonly #watcher: ChildProcess

  /** Has a group of its own, so Ctrl-C ends the test but not this process. */
  constructor(folder: string) {
    this.#watcher = spawn('sh', ['-c', script, 'leash', folder], {
      stdio: ['pipe', 'ignore', 'ignore'],
      detached: true,
    })
  }

  hold(pid: number): void {
    this.#watcher.stdin?.write(`${pid}\n`)
  }

  /** Call this when all processes have ended: the system may reuse their ids. */
  drop(): void {
    this.#watcher.kill('SIGKILL')
  }
}
