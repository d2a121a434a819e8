// A message store without a cluster, for tests that choose the origin and the Lamport time of each record.

import { MessageStore } from '../../../../src/core/delivery/message-store.js'
import type { CursorContext } from '../../../../src/core/delivery/read-position.js'
import { joinMessages } from '../../../../src/core/log/block.js'
import type { LamportOrderedLog } from '../../../../src/core/log/lamport-ordered-log.js'
import type { NodeId } from '../../../../src/core/log/node-id.js'
import type { NewMessage } from '../../../../src/core/log/record.js'
import type { Run } from '../../../../src/core/log/record-store.js'
import { Usage } from '../../../../src/core/memory/usage.js'
import { type CoreOptions, coreDefaults } from '../../../../src/core/options.js'
import { Results } from '../../../../src/core/results.js'
import type { Delivery, Effect, From, Subscribe, Subscriber } from '../../../../src/core/step.js'
import { missing } from '../../../../src/shared/missing.js'
import { nodeId } from '../../../support/single-node.js'

export class BareStore {
  readonly effects: Effect[] = []
  readonly results = new Results((effect) => this.effects.push(effect))
  readonly store: MessageStore
  readonly log: LamportOrderedLog
  /** The last sequence number of each discarded log. */
  readonly forgotten = new Map<NodeId, number>()
  /** How old the next committed records are. */
  ageMs = 0

  constructor(given: Partial<CoreOptions> = {}) {
    const options = { ...coreDefaults, ...given }
    const cursors: CursorContext = {
      originStatus: (id, seq) => {
        const end = this.forgotten.get(id) ?? -1
        if (seq > end) return 'beyond'
        return seq < end ? 'missed' : 'known'
      },
      isCurrent: () => true,
    }
    const { results } = this
    const usage = new Usage(options)
    this.store = new MessageStore({ options, results, usage, cursors, ageMs: () => this.ageMs })
    this.log = this.store.orderedLog
    this.log.add(nodeId(1))
  }

  /** Stores messages that form one block, without committing them. */
  append(messages: readonly NewMessage[], number = 1, time = this.log.lastTime + 1): Run {
    const origin = this.log.add(nodeId(number))
    const [block = missing()] = joinMessages(messages, Number.POSITIVE_INFINITY)
    return origin.append(block, origin.received + 1, time, this.results.nowMs, this.store.channels)
  }

  /** Stores and commits messages that form one block, and wakes their subscribers. */
  commit(messages: readonly NewMessage[], number = 1, time = this.log.lastTime + 1): Run {
    const before = this.log.position()
    const run = this.append(messages, number, time)
    this.log.commit(run)
    this.store.commit(run)
    this.store.subscribers.wake(before)
    return run
  }

  get cursor(): string {
    return this.store.subscribers.builder.buildEmpty().cursor
  }

  /** Starts a poll, and returns a function that lists its answers. `results.work` is then the work of the poll. */
  wait(from: From, channels: readonly string[], more: Partial<Subscribe> = {}): () => Delivery[] {
    const subscriber: Subscriber = {}
    this.results.work = 0
    const poll = { subscriber, tenant: 'main', channels, from, limit: 1000, waitMs: 60_000, ...more }
    this.store.subscribers.subscribe({ type: 'subscribe', ...poll })
    return () =>
      this.effects.flatMap((each) =>
        (each.type === 'page' || each.type === 'push') && each.subscribers.includes(subscriber) ? each.delivery : [],
      )
  }

  read(from: From, channels: readonly string[], more: Partial<Subscribe> = {}): Delivery {
    return this.wait(from, channels, { waitMs: 0, ...more })()[0] ?? missing()
  }

  /** The number of exceptions that were logged. */
  get failures(): number {
    return this.effects.filter((each) => each.type === 'report' && each.report.event === 'request_failed').length
  }
}
