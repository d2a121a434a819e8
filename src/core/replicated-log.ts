import type { MessageStore } from './channels/message-store.js'
import type { Usage } from './channels/usage.js'
import type { NodeId } from './log/node-id.js'
import type { CoreOptions } from './options.js'
import type { Input, Now, Poll, Publish, Resubscribe, Status, Subscriber } from './protocol.js'
import type { Results } from './results.js'

/** What a log receives from the engine. */
export interface LogContext {
  readonly self: NodeId
  readonly options: CoreOptions
  /** Returns numbers in [0, 1). */
  readonly random: () => number
  readonly now: Now
  readonly results: Results
  readonly usage: Usage
}

/** Inputs from other nodes or from JetStream. */
export type LogInput = Extract<
  Input,
  { readonly type: 'received' | 'linked' | 'unlinked' | 'refused' | 'dialled' | 'log' }
>

/** The part of the status that depends on the log. Its counters and gauges are added to those of the engine. */
export type LogState = Omit<Status, 'id' | 'name' | 'ready' | 'times'>

/** Gives messages the same order on all nodes. There are two: the mesh of the nodes themselves, and JetStream. */
export interface ReplicatedLog {
  /** The messages that this node keeps. The mesh has one store, JetStream one for each database. */
  readonly stores: readonly MessageStore[]
  /** True while the node stops. The engine then refuses all requests. */
  draining: boolean
  /** Why the node is not ready. Undefined if it is ready. */
  readonly unready: string | undefined
  /** True if polls are worth trying. JetStream answers them from memory while its servers are away. */
  readonly serves: boolean
  /** When it next needs `tick`, by the monotonic clock. */
  readonly nextMs: number
  /** Starts a step. */
  begin(now: Now): void
  publish(publish: Publish): void
  poll(poll: Poll): void
  cancel(subscriber: Subscriber): void
  /** Sends these open streams their current cursor. */
  refreshCursors(subscribers: readonly Subscriber[]): void
  /** Changes the channels of an open stream. */
  resubscribe(change: Resubscribe): void
  receive(input: LogInput): void
  tick(): void
  /** Ends requests that would wait for something other than a message. */
  drain(): void
  /** Answers all publishes that are still open, and says goodbye to the other nodes. */
  leave(): void
  /** False until the other nodes go on without this one. Until then, they need its confirmations. */
  readonly hasLeft: boolean
  status(now: Now): LogState
  /** Returns broken invariants of its own. */
  audit(): readonly string[]
}
