import { createRequire } from 'node:module'
import { join } from 'node:path'
import { SupervisedProcess } from '../src/runtime/supervised-process.js'
import { addFaults, type Faults, noFaults } from './message.js'
import type { Job } from './plan.js'

/** Messages from the command to a generator. */
export type Instruction =
  | { readonly type: 'prepare'; readonly job: Job }
  | { readonly type: 'run' }
  /** Stop publishing. */
  | { readonly type: 'stop' }
  /** Wait for the last messages, given by publisher and channel, then report the errors. */
  | { readonly type: 'finish'; readonly last: readonly (readonly [key: string, last: number])[] }

/** Counts since the last report. */
export interface Counts {
  readonly published: number
  readonly delivered: number
  /** Encoded histograms of the time from planned sending to delivery and to the acknowledgement. */
  readonly delivery: string
  readonly publish: string
  /** Load of the generator's event loop, from 0 to 1. */
  readonly busy: number
}

/** Messages from a generator to the command. */
export type Reply =
  | { readonly type: 'prepared' }
  | { readonly type: 'counts'; readonly counts: Counts }
  | { readonly type: 'stopped'; readonly last: readonly (readonly [key: string, last: number])[] }
  | { readonly type: 'finished'; readonly faults: Faults }

/** Interval between the reports of a generator. */
export const reportMs = 250

/** The program of a generator. It is found from the root of the package, because this module is also bundled. */
const program = join(createRequire(import.meta.url).resolve('carillon/package.json'), '../dist/bench/generator.js')

/** Controls the generator processes. Each step begins when all have finished the previous one. */
export class Generators {
  readonly #processes: readonly SupervisedProcess[]
  readonly #onCounts: (counts: Counts) => void
  #waiting: ((reply: Reply) => void) | undefined
  #fail: (error: Error) => void = () => {}
  /** Rejects if a generator ends by itself. */
  readonly #failed = new Promise<never>((_, reject) => {
    this.#fail = reject
  })

  constructor(jobs: readonly Job[], onCounts: (counts: Counts) => void) {
    this.#onCounts = onCounts
    this.#failed.catch(() => {})
    const plan = {
      name: 'generator',
      command: process.execPath,
      args: [...process.execArgv, program],
      env: process.env,
    }
    this.#processes = jobs.map(
      () =>
        new SupervisedProcess(plan, {
          onMessage: (reply) => this.#received(reply as Reply),
          onCrash: (how) => this.#fail(new Error(`a process that generates load ended ${how}`)),
        }),
    )
  }

  async prepare(jobs: readonly Job[]): Promise<void> {
    await Promise.all(this.#processes.map((generator) => generator.start()))
    await this.#all('prepared', (i) => ({ type: 'prepare', job: jobs[i] as Job }))
  }

  run(): void {
    for (const generator of this.#processes) generator.send({ type: 'run' } satisfies Instruction)
  }

  /** Stops the load and returns the errors of all generators. */
  async finish(): Promise<Faults> {
    const stopped = await this.#all('stopped', () => ({ type: 'stop' }))
    const last = stopped.flatMap((reply) => reply.last)
    const finished = await this.#all('finished', () => ({ type: 'finish', last }))
    const faults = noFaults()
    for (const reply of finished) addFaults(faults, reply.faults)
    return faults
  }

  end(): void {
    for (const generator of this.#processes) void generator.kill()
  }

  #received(reply: Reply): void {
    if (reply.type === 'counts') this.#onCounts(reply.counts)
    else this.#waiting?.(reply)
  }

  /** Sends a command to each generator and collects the responses. */
  #all<Type extends Reply['type']>(
    type: Type,
    instruction: (generator: number) => Instruction,
  ): Promise<readonly Extract<Reply, { type: Type }>[]> {
    type Answer = Extract<Reply, { type: Type }>
    const isAnswer = (reply: Reply): reply is Answer => reply.type === type
    const all = new Promise<readonly Answer[]>((resolve) => {
      const answers: Answer[] = []
      this.#waiting = (reply) => {
        if (isAnswer(reply)) answers.push(reply)
        if (answers.length === this.#processes.length) resolve(answers)
      }
      for (const [i, generator] of this.#processes.entries()) generator.send(instruction(i))
    })
    return Promise.race([all, this.#failed])
  }
}
