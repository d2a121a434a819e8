import { fileURLToPath } from 'node:url'
import { SupervisedProcess } from '../src/runtime/supervised-process.js'
import type { Job } from './plan.js'
import { addFaults, type Faults, noFaults } from './sequence-check.js'
import type { Counts, Order, Told } from './worker-messages.js'

/** The program of a worker: the source or the build, like this file. */
const program = fileURLToPath(new URL('./worker.js', import.meta.url))

/** Controls the worker processes. Each step begins when all have finished the previous one. */
export class Workers {
  readonly #processes: readonly SupervisedProcess[]
  readonly #onCounts: (counts: Counts) => void
  #waiting: ((told: Told) => void) | undefined
  #fail: (error: Error) => void = () => {}
  /** Rejects if a worker ends by itself. */
  readonly #failed = new Promise<never>((_, reject) => {
    this.#fail = reject
  })

  constructor(jobs: readonly Job[], onCounts: (counts: Counts) => void) {
    this.#onCounts = onCounts
    this.#failed.catch(() => {})
    const plan = { name: 'worker', command: process.execPath, args: [...process.execArgv, program], env: process.env }
    this.#processes = jobs.map(
      () =>
        new SupervisedProcess(plan, {
          onMessage: (told) => this.#told(told as Told),
          onCrash: (how) => this.#fail(new Error(`a process that generates load ended ${how}`)),
        }),
    )
  }

  async prepare(jobs: readonly Job[]): Promise<void> {
    await Promise.all(this.#processes.map((worker) => worker.start()))
    await this.#all('prepared', (i) => ({ type: 'prepare', job: jobs[i] as Job }))
  }

  run(): void {
    for (const worker of this.#processes) worker.send({ type: 'run' } satisfies Order)
  }

  /** Stops the load and returns the errors of all workers. */
  async finish(): Promise<Faults> {
    const stopped = await this.#all('stopped', () => ({ type: 'stop' }))
    const last = stopped.flatMap((told) => told.last)
    const finished = await this.#all('finished', () => ({ type: 'finish', last }))
    const faults = noFaults()
    for (const told of finished) addFaults(faults, told.faults)
    return faults
  }

  end(): void {
    for (const worker of this.#processes) void worker.kill()
  }

  #told(told: Told): void {
    if (told.type === 'counts') this.#onCounts(told.counts)
    else this.#waiting?.(told)
  }

  /** Sends a command to each worker and collects the responses. */
  #all<Type extends Told['type']>(
    type: Type,
    order: (worker: number) => Order,
  ): Promise<readonly Extract<Told, { type: Type }>[]> {
    type Answer = Extract<Told, { type: Type }>
    const isAnswer = (told: Told): told is Answer => told.type === type
    const all = new Promise<readonly Answer[]>((resolve) => {
      const answers: Answer[] = []
      this.#waiting = (told) => {
        if (isAnswer(told)) answers.push(told)
        if (answers.length === this.#processes.length) resolve(answers)
      }
      for (const [i, worker] of this.#processes.entries()) worker.send(order(i))
    })
    return Promise.race([all, this.#failed])
  }
}
