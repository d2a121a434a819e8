import type { Job } from './plan.js'
import type { Faults } from './sequence-check.js'

/** Messages from the command to a worker. */
export type Order =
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
  /** Load of the worker's event loop, from 0 to 1. */
  readonly busy: number
}

/** Messages from a worker to the command. */
export type Told =
  | { readonly type: 'prepared' }
  | { readonly type: 'counts'; readonly counts: Counts }
  | { readonly type: 'stopped'; readonly last: readonly (readonly [key: string, last: number])[] }
  | { readonly type: 'finished'; readonly faults: Faults }

/** Interval between the reports of a worker. */
export const tellEveryMs = 250
