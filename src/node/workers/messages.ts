import type { Snapshot } from '../../admin/metrics.js'

/** How often processes of a node report to each other. */
export const reportMs = 1000

/** A process counts as silent after this many missing reports. */
export const silentReports = 3

/** This variable passes the options of the member to a worker, as JSON. The config file may have changed since. */
export const optionsVariable = 'OPTIONS_OF_MEMBER'

/** Asks for the metrics of processes, or answers with their JSON texts. A worker sends its own, the member all. */
export interface MetricsMessage {
  readonly metrics: 'wanted' | readonly string[]
}

/** From a worker to the member. */
export type WorkerMessage =
  | MetricsMessage
  /** What the worker does. */
  | { readonly report: Snapshot }
  /** A user of the example page wants to stop this node. */
  | { readonly stop: string }

/** From the member to a worker. */
export type MemberMessage =
  | MetricsMessage
  /** A connection comes with this message. */
  | 'connection'
  | {
      /** The state of all processes together. */
      readonly node: Snapshot
      /** How many connections the worker should pass on. */
      readonly move: number
    }
