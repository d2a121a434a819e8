// Starts the load generator processes, and defines the IPC messages between them and `carillon bench`.

import { createDeferred } from '../src/sdk/client/deferred.js'
import { resolveInDist } from '../src/server/runtime/package-files.js'
import { SupervisedProcess } from '../src/server/runtime/supervised-process.js'
import { CommandError } from '../src/tools/cli/terminal.js'
import type { DeliveryFaults, FailedPublishes } from './message.js'
import type { Timeline } from './overload.js'
import { type Job, sum } from './plan.js'
import type { NodeEvent } from './subscriber.js'

/**
 * Describes one load step (a period at a fixed rate): the total operations per second of all load generators, and the
 * start time `startAt` on the monotonic clock that all processes share.
 */
export interface Offer {
  readonly rate: number
  readonly seconds: number
  readonly startAt: number
  /**
   * The request rate for the second half of the load step, in which the cluster should recover. Present only with
   * `--overload`.
   */
  readonly laterRate?: number | undefined
}

/**
 * What has been published since the benchmark run began. `published` is the number of messages, including failed
 * publishes, for each lane (one publisher's messages on one channel).
 */
export type Ledger = { readonly published: readonly number[]; readonly failed: FailedPublishes }

/** The measurements of one generator for one load step, including the wait for outstanding messages after the step. */
export interface Counts {
  published: number
  delivered: number
  readonly timeline: Timeline
  /** For each subscriber of a killed node, the milliseconds until it was subscribed again (see `measureReconnect`). */
  readonly reconnectMs: readonly number[]
  /** True if operations were delayed because the generator had reached its limit of operations in flight. */
  wasCapped: boolean
  /** Each publish acknowledgement says how many replicas stored the message. These are the distinct values seen. */
  readonly replicas: Set<number>
  /** The time at which the last operation or delivery finished, on the shared monotonic clock. */
  endedAt: number
  /**
   * The maximum latency over time: the load step is divided into `slices` equal intervals, with one value for each. An
   * operation belongs to the interval in which it was scheduled to start.
   */
  readonly course: number[]
  readonly stalls: readonly Stall[]
  /**
   * Serialized histograms of the latency from a message's planned start time to its delivery, and to its
   * acknowledgement.
   */
  readonly latency: string
  readonly acknowledgement: string
  readonly cpuMs: number
  /** The numbers of lost, duplicated and reordered messages that the generator has seen since it started. */
  readonly faults: DeliveryFaults
}

export const slices = 50

/** A time for which a load generator has blocked its own event loop. `slice` is the interval in which it began. */
export type Stall = { readonly slice: number; readonly ms: number }

/**
 * True if the load generators, rather than the nodes, caused the high latency of a load step. That is the case if most
 * intervals with a latency above `limitMs` would have met the limit without the generators' own stalls.
 *
 * The stalls of an interval include those of its two neighbours, which may have delayed the same message. An interval
 * may contain many stalls, but only the two longest are subtracted: one for a message's publish, and one for its
 * delivery.
 */
export const isStalledByGenerator = (all: readonly Pick<Counts, 'course' | 'stalls'>[], limitMs: number): boolean => {
  const stalls = all.flatMap((each) => each.stalls).toSorted((a, b) => b.ms - a.ms)
  const sumStallsNear = (interval: number): number => {
    const near = stalls.filter(({ slice }) => Math.abs(slice - interval) <= 1)
    return sum(near.slice(0, 2).map(({ ms }) => ms))
  }

  const withoutStalls = all.flatMap(({ course }) =>
    course.flatMap((ms, i) => (ms > limitMs ? ms - sumStallsNear(i) : [])),
  )
  const explained = withoutStalls.filter((ms) => ms <= limitMs)
  return explained.length > withoutStalls.length / 2
}

/** The remote procedures that `carillon bench` calls in each generator process. */
export interface Calls {
  /** Connects the subscribers. */
  prepare(job: Job): Promise<void>
  /**
   * Makes this load generator send its share of one load step (a period at a fixed rate). Resolves with the counts of
   * the messages that it has published so far.
   */
  offer(offer: Offer): Promise<Ledger>
  /**
   * Waits until all published messages have been delivered, and until the subscribers of a killed node have
   * reconnected.
   */
  drain(all: Ledger & { readonly kill: NodeEvent | undefined }): Promise<Counts>
}

/**
 * A message from a load generator process to the benchmark's main process: either the result of a remote procedure
 * call, or an error. An error may come at any time, and aborts the benchmark.
 */
export type GeneratorReply = { readonly result: unknown } | { readonly error: string }

type ResultOf<Name extends keyof Calls> = Awaited<ReturnType<Calls[Name]>>

/** The path of the generator's script. */
const program = resolveInDist('bench/generator.js')

/** Controls the generator processes, which exit when this process does. */
export class Generators {
  readonly #processes: readonly SupervisedProcess[]
  readonly #waiting: ((result: unknown) => void)[] = []
  /** Rejects at the first error of any generator, and never resolves. */
  readonly #failure = createDeferred()

  /**
   * Prepares `count` generator processes, which `start` launches. An error or a crash in any of them fails all calls.
   */
  constructor(count: number) {
    // Give the load generator a large V8 young generation. Garbage collections are then rarer, so most messages have
    // been acknowledged and can be freed before a collection would have to copy them.
    //
    // Also turn off V8's pretenuring. With a thousand clients in one heap, V8 would otherwise allocate some short-lived
    // objects directly in the old generation, which makes each garbage collection three times as long.
    const args = ['--max-semi-space-size=64', '--no-allocation-site-pretenuring', ...process.execArgv, program]
    const plan = { name: 'generator', command: process.execPath, args, env: process.env }
    this.#processes = Array.from({ length: count }, (_, i) => {
      const onMessage = (message: unknown): void => {
        const reply = message as GeneratorReply
        if ('error' in reply) this.#failure.settle(new CommandError(1, reply.error))
        else this.#waiting[i]?.(reply.result)
      }
      const onCrash = (how: string): void => this.#failure.settle(new CommandError(1, `a load generator exited ${how}`))
      return new SupervisedProcess(plan, { onMessage, onCrash })
    })
  }

  async start(): Promise<void> {
    await Promise.all(this.#processes.map((generator) => generator.start()))
  }

  /** Calls a remote procedure in every generator, and resolves with all results. */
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
    return Promise.race([this.#failure.promise, Promise.all(results)]) as Promise<ResultOf<Name>[]>
  }

  async end(): Promise<void> {
    await Promise.all(this.#processes.map((generator) => generator.kill()))
  }
}
