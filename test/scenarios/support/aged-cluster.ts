// A cluster in virtual time with long-lived channels, and a day of rolling restarts in it.
import { patternName } from '../../../src/core/channels/names.js'
import type { CoreOptions } from '../../../src/core/options.js'
import { message, textsOf } from '../../support/single-node.js'
import { LastValueCluster } from './last-value-cluster.js'

export const expect = (got: string, wanted: string): string | undefined =>
  got === wanted ? undefined : `the subscriber read "${got}", and should have read "${wanted}"`

/** A cluster whose channels `user:*` outlive all others. */
export class AgedCluster extends LastValueCluster {
  /** The length of the longest id or cursor that `resume` has seen. */
  longestId = 0

  constructor(names: string, options: Partial<CoreOptions> = {}) {
    super(names, { channelRetention: ['user:*=100:1h'], ...options })
  }

  tip(name = 'a'): string {
    return this.page(name, 'now').cursor
  }

  /** Reads one message at a time, from the nodes in turn, and continues from its id. A gap appears as `gap`. */
  resume(names: string, cursor: string, channels: readonly string[]): string {
    const all: unknown[] = []
    for (let [i, from] = [0, cursor]; i < 1000; i++) {
      const node = this.node(names.charAt(i % names.length))
      const delivery = node.deliveries.get(node.poll({ cursor: from }, channels, { limit: 1 }))
      if (!delivery) continue
      all.push(...(delivery.gap ? ['gap'] : []), ...textsOf(delivery))
      from = (!delivery.gap && delivery.messages[0]?.id) || delivery.cursor
      this.longestId = Math.max(this.longestId, from.length, delivery.cursor.length)
      if (delivery.messages.length === 0 && !delivery.more) break
    }
    return all.join(' ')
  }
}

/**
 * Restarts all three nodes once in each of 23 periods, with a notification before each restart. Returns a failure
 * unless a subscriber that was away all that time gets all notifications, with short ids and no gap.
 */
export const awayForADay = (periodMs: number, options: Partial<CoreOptions>): string | undefined => {
  const cluster = new AgedCluster('abc', options)
  const cursor = cluster.tip()
  const numbers: number[] = []
  for (let period = 0; period < 23; period++) {
    const endMs = cluster.net.ms + periodMs
    for (const [name = '', via = ''] of ['ab', 'bc', 'ca']) {
      cluster.publish(name, message('user:1', numbers.push(numbers.length) - 1), message(`job:${period}`, 0))
      cluster.restart(name, via)
    }
    cluster.net.pass(endMs - cluster.net.ms)
  }
  const observer = cluster.net.observe('o', [cluster.node('a')], cluster.options)
  cluster.net.until(() => observer.engine.ready)
  const read = (...channels: string[]): string => cluster.resume('abco', cursor, channels)
  return (
    expect(read('user:1'), numbers.join(' ')) ??
    expect(read(patternName('user:*')), numbers.join(' ')) ??
    expect(read('user:never') + cluster.resume('abco', cluster.tip(), ['user:1']), '') ??
    (cluster.longestId < 300 ? undefined : `an id has ${cluster.longestId} characters`) ??
    expect(`${read('job:0')}, ${read('user:never', 'job:0')}, ${read(patternName('*:0'))}`, 'gap, gap, gap') ??
    cluster.net.nodes.flatMap(({ engine }) => engine.audit())[0]
  )
}
