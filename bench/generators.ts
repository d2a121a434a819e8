// Starts the processes that generate load, and defines the messages between them and the command.

import { createRequire } from 'node:module'
import { join } from 'node:path'
import { CommandError } from '../src/cli/terminal.js'
import { SupervisedProcess } from '../src/runtime/supervised-process.js'
import type { DeliveryFaults, FailedPublishes } from './message.js'
import type { Timeline } from './overload.js'
import type { Job } from './plan.js'
import type { NodeEvent } from './subscriber.js'

/** One step of load: operations per second over all generators, from `startAt` on by the shared clock. */
export interface Offer {
  readonly rate: number
  readonly seconds: number
  readonly startAt: number
  /** Set for `--overload`: the rate of the second half of the step. */
  readonly laterRate?: number | undefined
}

/** What was published since the start of the run. `published` is the number of messages by lane, failed or not. */
export type Ledger = { readonly published: readonly number[]; readonly failed: FailedPublishes }

/** What a generator has counted in one step, including the time that it took to drain. */
export interface Counts {
  published: number
  delivered: number
  readonly timeline: Timeline
  /** For each subscriber of a killed node, the result of `measureReconnect`. */
  readonly reconnectMs: readonly number[]
  /** True if operations had to wait because the generator allows only so many to be unfinished. */
  wasCapped: boolean
  /** The distinct numbers of replicas that acknowledgements have confirmed. */
  readonly replicas: Set<number>
  /** When the last operation or delivery ended, by the shared clock. */
  endedAt: number
  /** The highest latency in each of `slices` equal parts of the step, by planned time. */
  readonly course: number[]
  /** Packed histograms of the time from the planned start to the delivery, and to the acknowledgement. */
  readonly latency: string
  readonly acknowledgement: string
  readonly cpuMs: number
  /** The lost, repeated and reordered messages that the generator has seen since it started. */
  readonly faults: DeliveryFaults
}

export const slices = 50

/** What the command asks of each generator. */
export interface Calls {
  /** Connects the subscribers. */
  prepare(job: Job): Promise<void>
  /** Generates the load of one step. Resolves with what this generator has published so far. */
  offer(offer: Offer): Promise<Ledger>
  /** Waits for the messages that all generators have published, and for the subscribers of a killed node. */
  drain(all: Ledger & { readonly kill: NodeEvent | undefined }): Promise<Counts>
}

/** A generator answers each call with its result. It may send an error at any time, which ends the benchmark. */
export type GeneratorReply = { readonly result: unknown } | { readonly error: string }

type ResultOf<Name extends keyof Calls> = Awaited<ReturnType<Calls[Name]>>

/** The program of a generator. It is found from the root of the package, because this module is also bundled. */
const program = join(createRequire(import.meta.url).resolve('carillon/package.json'), '../dist/bench/generator.js')

/** Controls the generator processes. They end with this process. */
export class Generators {
  readonly #processes: readonly SupervisedProcess[]
  readonly #waiting: ((result: unknown) => void)[] = []
  #fail: (failure: CommandError) => void = () => {}
  readonly #failed = new Promise<never>((_, reject) => {
    this.#fail = reject
  })

  constructor(count: number) {
    this.#failed.catch(() => {})
    // With a large young generation, most pending messages are gone before a collection has to copy them.
    const args = ['--max-semi-space-size=64', ...process.execArgv, program]
    const plan = { name: 'generator', command: process.execPath, args, env: process.env }
    this.#processes = Array.from({ length: count }, (_, i) => {
      const onMessage = (message: unknown): void => {
        const reply = message as GeneratorReply
        if ('error' in reply) this.#fail(new CommandError(1, reply.error))
        else this.#waiting[i]?.(reply.result)
      }
      const onCrash = (how: string): void => this.#fail(new CommandError(1, `a load generator exited ${how}`))
      return new SupervisedProcess(plan, { onMessage, onCrash })
    })
  }

  async start(): Promise<void> {
    await Promise.all(this.#processes.map((generator) => generator.start()))
  }

  /** Makes a call in every generator, and resolves with all results. */
  call<Name extends keyof Calls>(
    name: Name,
    argumentFor: (index: number) => Parameters<Calls[Name]>[0],
  ): Promise<readonly ResultOf<Name>[]> {
    const results = this.#processes.map((generator, i) => {
      generator.send({ name, argument: argumentFor(i) })
      return new Promise((resolve) => {
        this.#waiting[i] = resolve
      })
    })
    return Promise.race([this.#failed, Promise.all(results) as Promise<ResultOf<Name>[]>])
  }

  async end(): Promise<void> {
    await Promise.all(this.#processes.map((generator) => generator.kill()))
  }
}
