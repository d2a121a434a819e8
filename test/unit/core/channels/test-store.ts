// The channels of one store without an engine, so that a test decides the order, the age and the origin of each record.
import { type Pattern, WaitingSubscription } from '../../../../src/core/channels/channel.js'
import { patternName } from '../../../../src/core/channels/names.js'
import { LamportOrderedLog } from '../../../../src/core/log/lamport-ordered-log.js'
import type { Block } from '../../../../src/core/log/record.js'
import type { Run } from '../../../../src/core/log/record-store.js'
import { Usage } from '../../../../src/core/memory/usage.js'
import { type CoreOptions, coreDefaults } from '../../../../src/core/options.js'
import { Channels } from '../../../../src/core/retention/channels.js'
import { type MessageFields, message, nodeId } from '../../../support/single-node.js'

export const times = <T>(count: number, make: (i: number) => T): T[] => Array.from({ length: count }, (_, i) => make(i))

/** Returns a block with one short message for each of these channels. */
export const blockOn = (channels: readonly string[], more: MessageFields = {}): Block => {
  const first = message(channels[0] ?? '', 0, more)
  const lengths = channels.map(() => first.tail.length)
  return { ...first, tail: first.tail.repeat(channels.length), columns: { channels, lengths } }
}

export class TestStore {
  readonly orderedLog = new LamportOrderedLog()
  readonly origin = this.orderedLog.add(nodeId(1))
  readonly other = this.orderedLog.add(nodeId(2))
  readonly channels: Channels
  readonly usage: Usage
  /** The calls of the presence listener. */
  readonly presence: [name: string, isRetained: boolean][] = []
  nowMs = 0

  constructor(given: Partial<CoreOptions> = {}, usage?: Usage) {
    const options = { ...coreDefaults, retentionMs: 1000, ...given }
    this.usage = usage ?? new Usage(options)
    this.channels = new Channels(this.orderedLog, options, this.usage, { evicted: 0 }, ({ name }, isRetained) => {
      this.presence.push([name, isRetained])
    })
    this.orderedLog.clockMs = () => this.nowMs
    // An eviction only reports its exceptions, so a test would not notice them.
    this.orderedLog.records.onFailure = (error) => {
      throw error
    }
  }

  /** Stores a block without committing it. */
  append(
    block: Block,
    { origin = this.origin, time = this.orderedLog.lastTime + 1, acceptedAtMs = this.nowMs } = {},
  ): Run {
    return origin.append(block, origin.received + 1, time, acceptedAtMs, this.channels)
  }

  /** Stores and commits a block. */
  add(...given: Parameters<TestStore['append']>): Run {
    const run = this.append(...given)
    this.orderedLog.commit(run)
    this.channels.retain(run, this.nowMs)
    return run
  }

  /** Returns the name of the limit that refuses these channels, if any does. */
  reserve(names: readonly string[], principal?: string, tenant = 'main'): string | undefined {
    const items = names.map((channel) => ({ channel }))
    return this.channels.reserve(tenant, items, principal, this.nowMs)?.limit
  }

  /** Opens a pattern, and finds all its channels. */
  match(text: string): Pattern {
    const pattern = this.channels.getOrCreate('main', patternName(text)) as Pattern
    this.channels.search(pattern, Number.POSITIVE_INFINITY)
    return pattern
  }

  /** Lets a subscriber wait on these channels, and returns a function that ends its subscription. */
  wait(...names: string[]): () => void {
    const channels = this.channels.getOrCreateAll({ tenant: 'main', channels: names })
    const subscription = new WaitingSubscription({}, channels, 1, 0, false, undefined)
    subscription.attach()
    return () => {
      subscription.detach()
      for (const channel of channels) this.channels.scheduleRemoval(channel)
    }
  }

  /** Gives the store the work limit of a new step. */
  beginStep(): void {
    this.usage.eviction.work = 0
    this.usage.eviction.isBehind = false
  }

  /** Lets time pass, and then removes what has expired, as far as one step allows. */
  sweep(ms = 0): void {
    this.nowMs += ms
    this.beginStep()
    this.channels.expire(this.nowMs)
    this.channels.sweep(this.nowMs)
  }

  get names(): string[] {
    return Array.from(this.channels.all(), ({ name }) => name)
  }

  /** Returns the Lamport times of a channel's messages. */
  timesIn(name: string): (number | undefined)[] {
    const ring = this.channels.find('main', name)?.ring
    return times(ring?.length ?? 0, (i) => ring?.at(i)?.time)
  }

  /** Returns the sequence number up to which a channel has evicted the messages of an origin. */
  floorOf(name: string, origin = this.origin): number | undefined {
    return this.channels.find('main', name)?.floors.get(origin)?.seq
  }
}
